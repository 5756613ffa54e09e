//! Each test has the name of a rule, and begins with the case in that rule's comment.

use crate::wanted::{COPY_INFIX, COPY_LABEL};
use tenure_storage::{Engine, MemoryEngine, NoObserver, StateMachine};

use super::*;

type View = <MemoryEngine as Engine>::View<'static>;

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

fn known_with(listed: Listed) -> Known {
    let mut known = Known::default();
    super::note_listed(&mut known, listed, 100);
    known
}

/// Returns a round with these states of acme, from second 101 and index 11 on. It is continuous if
/// the backup is proven and ends at index 10.
fn round_after(end: BackupEnd, states: &[Option<TenantSample>]) -> Round<View> {
    let mut samples = Samples::default();
    samples.base_index = 10;
    for ((seconds, index), acme) in (101..).zip(11..).zip(states) {
        samples.add(second(seconds, index, acme.clone()), true, true);
    }

    let machine = StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap();
    let (capture, _) = machine.store().capture();
    Round::of(samples, capture, end).unwrap()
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
fn is_quiet_after() {
    let end = backup_until(100, 10, true);
    assert!(round_after(end, &vec![None; 4]).is_quiet_after(end.head, 5));
    assert!(!round_after(end, &vec![None; 5]).is_quiet_after(end.head, 5));
    assert!(!round_after(end, &[Some(acme_at(2))]).is_quiet_after(end.head, 5));

    let quiet = || round_after(end, &[None]);
    assert!(!Round { is_cell_changed: true, ..quiet() }.is_quiet_after(end.head, 5));
    assert!(!Round { is_cut: true, ..quiet() }.is_quiet_after(end.head, 5));
    assert!(!Round { era: 50, ..quiet() }.is_quiet_after(end.head, 5));
}

#[test]
fn tenants_to_write() {
    let deleted = TenantSample { is_deleted: true, ..acme_at(10) };
    let round = round_after(backup_until(100, 9, true), &[Some(deleted)]);
    assert_eq!(round.tenants_to_write(&known_with(Listed { gone_number: 2, ..listed_at(10) })), []);
    assert_eq!(round.tenants_to_write(&known_with(listed_at(10))), [ACME]);
    assert_eq!(round.tenants_to_write(&Known::default()), [ACME]);

    let mut copy = TenantSample { name: format!("acme{COPY_INFIX}1").into(), ..acme_at(10) };
    Arc::make_mut(&mut copy.profile).labels.insert(COPY_LABEL.to_string(), String::new());
    assert_eq!(round_after(backup_until(100, 10, true), &[Some(copy)]).tenants_to_write(&Known::default()), []);
}

#[test]
fn is_unchanged() {
    let known = Listed { digest: acme_at(10).digest(), ..listed_at(10) };
    let is_unchanged = |end, acme| round_after(end, &[Some(acme)]).is_unchanged(&known);

    let of_last_leader = backup_until(100, 9, true);
    assert!(is_unchanged(of_last_leader, acme_at(10)));
    assert!(!is_unchanged(backup_until(100, 9, false), acme_at(10)));
    assert!(!is_unchanged(of_last_leader, acme_at(11)));
    assert!(!is_unchanged(of_last_leader, TenantSample { leases: 1, ..acme_at(10) }));
    assert!(!is_unchanged(of_last_leader, TenantSample { is_deleted: true, ..acme_at(10) }));
    assert!(!is_unchanged(backup_until(100, 10, true), acme_at(10)), "only a change makes a step here");
}

#[test]
fn can_amend() {
    let round = Round { dropped: vec![ACME], ..round_after(backup_until(100, 10, true), &[None]) };
    let wish = CatalogWish::of(&mut Known { amendable: Some(Arc::default()), ..Known::default() }, Rules::NEWEST);
    let gone = Listed { gone_number: 2, ..listed_at(10) };
    let with_end = known_with(gone.clone());
    let without_end = known_with(listed_at(10));
    let ending = Draft { changed: [(ACME.0, gone)].into(), ..Draft::default() };

    assert!(round.can_amend(&wish, &[], &with_end, &Draft::default()));
    assert!(round.can_amend(&wish, &[], &without_end, &ending));
    assert!(!round.can_amend(&wish, &[], &without_end, &Draft::default()));

    assert!(!round.can_amend(&wish, &["former".to_string()], &with_end, &ending));
    assert!(!round_after(backup_until(100, 9, true), &[None]).can_amend(&wish, &[], &with_end, &ending));
    assert!(!round.can_amend(&CatalogWish { before: None, ..wish }, &[], &with_end, &ending));
}

#[test]
fn begin_anew() {
    let round = round_after(backup_until(100, 10, true), &[10, 20, 30].map(|revision| Some(acme_at(revision))));
    for (reclaimed_revision, copied, later) in [(20, 102, &[103][..]), (0, 101, &[102, 103]), (99, 103, &[])] {
        let (copy, recorded) = round.begin_anew(ACME, reclaimed_revision);
        assert_eq!(copy.seconds, copied);
        assert_eq!(recorded.marks.iter().map(|mark| mark.seconds).collect::<Vec<_>>(), later);
    }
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
