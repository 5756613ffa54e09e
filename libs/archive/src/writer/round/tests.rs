//! Each test has the name of a rule, and begins with the case in that rule's comment.

use super::*;

const ACME: TenantId = TenantId(7);

fn acme_at(revision: i64) -> TenantSample {
    TenantSample {
        name: "acme".into(),
        revision,
        compact_revision: -1,
        keys: 0,
        leases: 0,
        is_deleted: false,
        profile: Arc::default(),
        auth: Bytes::new(),
    }
}

/// Returns a second in which acme has got this state, or nothing has changed.
fn second(seconds: i64, index: u64, acme: Option<TenantSample>) -> Second {
    let tenants = Vec::from_iter(acme.map(|sample| (ACME, Some(Arc::new(sample)), false)));
    Second {
        dropped: Vec::new(),
        seconds,
        index,
        taken_at: Instant::now(),
        tenants,
        leases: Vec::new(),
        is_cell_changed: false,
        names: BTreeMap::new(),
    }
}

fn backup_until(until: i64, index: u64, is_proven: bool) -> BackupEnd {
    BackupEnd { head: Some(ChainLink { era: 10, until, ..ChainLink::default() }), index, is_proven }
}

fn listed_at(revision: i64) -> Listed {
    Listed { id: ACME.0, revision, ..Listed::default() }
}

#[test]
fn drop_written() {
    for (end, left) in [
        (backup_until(101, 11, true), &[102][..]),
        (backup_until(102, 12, true), &[]),
        // This member has sampled second 101 after one more entry than the last leader.
        (backup_until(101, 10, true), &[101, 102]),
        (backup_until(100, 99, false), &[101, 102]),
        (backup_until(200, 99, false), &[102]),
    ] {
        let mut samples = Samples::default();
        for (seconds, index) in [(100, 10), (101, 11), (102, 12)] {
            samples.add(second(seconds, index, None), true, true);
        }

        end.drop_written(&mut samples);
        assert_eq!(samples.seconds.iter().map(|second| second.seconds).collect::<Vec<_>>(), left);
    }
}

#[test]
fn start_of_round() {
    let end = backup_until(100, 1, true);
    assert_eq!([103, 200, 50].map(|first| end.start_of_round(first)), [(10, 101), (200, 200), (50, 50)]);
    assert_eq!([96, 97, 105, 106].map(|first| end.start_of_round(first).0), [96, 10, 10, 106]);
    assert_eq!(end.start_of_round(10), (11, 11), "the clock is back at the beginning of the era");
    assert_eq!(BackupEnd { head: None, ..end }.start_of_round(103), (103, 103));
}

#[test]
fn until_clock_jump() {
    for (seconds, count) in [([100, 101, 106, 112], 3), ([100, 101, 101, 102], 2), ([100, 99, 100, 101], 1)] {
        let all = seconds.map(|seconds| Arc::new(second(seconds, 1, None)));
        assert_eq!(super::until_clock_jump(&all).len(), count, "{seconds:?}");
    }
}

#[test]
fn collect_steps() {
    let sampled = [second(100, 10, Some(acme_at(2))), second(103, 11, Some(acme_at(3)))].map(Arc::new);
    let steps_after = |known_index, is_continuous| {
        let steps = super::collect_steps(&sampled, &mut TenantSamples::new(), 100, known_index, is_continuous);
        let of_acme = steps.get(&ACME).into_iter().flatten();
        of_acme.map(|step| (step.seconds, step.unknown)).collect::<Vec<_>>()
    };

    let gap = Some(Seconds { from: 101, until: 102 });
    assert_eq!(steps_after(9, true), [(100, None), (103, gap)]);
    assert_eq!(steps_after(10, true), [(103, gap)]);
    assert_eq!(steps_after(11, false), [(100, None)]);
}

#[test]
fn push_unless_ended() {
    let deleted = TenantSample { is_deleted: true, ..acme_at(2) };
    let sampled = [second(100, 10, Some(deleted.clone())), second(101, 11, Some(deleted))].map(Arc::new);
    assert_eq!(super::collect_steps(&sampled, &mut TenantSamples::new(), 100, 0, true)[&ACME].len(), 1);
}

#[test]
fn has_all_changes() {
    let known = listed_at(10);
    assert!(!super::has_all_changes(&known, 20, &acme_at(30)));
    assert!(super::has_all_changes(&known, 10, &acme_at(30)));
    assert!(!super::has_all_changes(&known, 0, &acme_at(9)), "the backup is ahead");
}

#[test]
fn lacks_raise() {
    let raised = 7 + i64::from(SKIPPED_REVISIONS);
    assert!(super::lacks_raise(&listed_at(10), &acme_at(raised)));
    assert!(!super::lacks_raise(&listed_at(raised), &acme_at(raised + 5)));
}

#[test]
fn has_gone_back() {
    assert!(super::has_gone_back(Some(15), 20));
    assert!(!super::has_gone_back(Some(21), 20));
    assert!(!super::has_gone_back(None, 20), "a forced start has raised the revision");
}

#[test]
fn has_rested() {
    let step = |sample| Step { seconds: 100, index: 1, sample: Arc::new(sample), is_set: true, unknown: None };
    let known = Listed { digest: acme_at(10).digest(), ..listed_at(10) };
    assert!(super::has_rested(&known, &[step(acme_at(10))]));
    assert!(!super::has_rested(&known, &[step(acme_at(10)), step(acme_at(10))]));
    assert!(!super::has_rested(&known, &[step(TenantSample { auth: Bytes::from("a user"), ..acme_at(10) })]));

    let with_lease = TenantSample { leases: 1, ..acme_at(10) };
    let known = Listed { digest: with_lease.digest(), ..listed_at(10) };
    assert!(!super::has_rested(&known, &[step(with_lease)]));
}

#[test]
fn give_up_lost_copies() {
    let with_acme = TenantSamples::from([(ACME, Arc::new(acme_at(10)))]);
    for (gone_number, with_rows, waits) in
        [(2, TenantSamples::new(), false), (2, with_acme, true), (0, TenantSamples::new(), true)]
    {
        let mut known = Known::default();
        super::note_listed(&mut known, Listed { gone_number, ..listed_at(10) }, 100);

        super::give_up_lost_copies(&mut known, &with_rows);
        assert_eq!(known.tenants[&ACME.0].copy.awaited().is_some(), waits);
    }
}

#[test]
fn note_listed() {
    let mut known = Known::default();
    super::note_listed(&mut known, Listed { begun: 3, ..listed_at(10) }, 100);
    super::note_listed(&mut known, Listed { begun: 5, ..listed_at(20) }, 110);

    let waits = known.tenants[&ACME.0].copy.awaited().unwrap();
    assert_eq!((waits.number, waits.until_seconds), (5, 100));
}

#[test]
fn a_wish_for_a_catalog_during_a_round_stays_for_the_next_one() {
    let mut known = Known { catalog_wishes: 1, ..Known::default() };
    let first = CatalogWish::of(&mut known, Rules::NEWEST);
    known.catalog_wishes += 1;
    first.fulfil(&mut known, Some(Catalog::default()));

    let second = CatalogWish::of(&mut known, Rules::NEWEST);
    assert!(second.is_whole);
    second.fulfil(&mut known, Some(Catalog::default()));
    assert!(!CatalogWish::of(&mut known, Rules::NEWEST).is_whole);
}
