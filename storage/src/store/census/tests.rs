//! A census against a model, and the rows that it saves a count.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::apply::{NoObserver, StateMachine};
use crate::command::{Command, Envelope, TenantCommand};
use crate::engine::{Engine, MemoryEngine};
use crate::limits::DELETE_STEP_BYTES;
use crate::mvcc::overlay::Overlay;
use crate::mvcc::read::KeysAt;
use crate::store::CensusStep;
use crate::types::{DeleteRangeRequest, PutRequest, RangeRequest};

const TENANT: TenantId = TenantId(1);

fn key(number: u16) -> Bytes {
    format!("{number:05}").into()
}

fn range(start: u16, end: u16) -> KeyRange {
    KeyRange::HalfOpen { start: key(start), end: key(end) }
}

#[derive(Clone, Debug)]
enum Step {
    /// Creates the missing keys of a range, or deletes those that exist.
    Write {
        start: u16,
        keys: u16,
        creates: bool,
    },
    UntoldDelete {
        start: u16,
        keys: u16,
    },
    /// Plans and reads a span, or records the one that was read some steps ago.
    Count,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..100u16, 1..12u16, prop::bool::weighted(0.7))
            .prop_map(|(start, keys, creates)| Step::Write { start, keys, creates }),
        1 => (0..100u16, 1..12u16).prop_map(|(start, keys)| Step::UntoldDelete { start, keys }),
        10 => Just(Step::Count),
    ]
}

fn count_first_of(keys: &BTreeSet<Bytes>, span: &KeyRange) -> Counted {
    let mut inside = keys.iter().filter(|key| span.contains(key));
    let keys = (1..=SPAN_ROWS).zip(&mut inside).last().map_or(0, |(count, _)| count);
    Counted { keys, rest: inside.next().cloned() }
}

proptest! {
    #[test]
    fn every_answer_is_right_at_every_revision(steps in prop::collection::vec((step(), 0..50u16), 1..100)) {
        let mut live: BTreeSet<_> = (0..100).step_by(5).map(key).collect();
        let mut history = vec![(1, BTreeSet::new()), (2, live.clone())];
        let (mut census, mut read) = (Census::new(), None);
        for ((step, from), revision) in steps.into_iter().zip(3..) {
            match step {
                Step::Write { start, keys, creates } => {
                    for key in (start..start + keys).map(key) {
                        let is_changed = if creates { live.insert(key.clone()) } else { live.remove(&key) };
                        if is_changed {
                            census.change(revision, &key, if creates { 1 } else { -1 });
                        }
                    }
                }
                Step::UntoldDelete { start, keys } => {
                    let untold = Untold { deletes: 0, lowest: key(start), highest: key(start + keys) };
                    live.retain(|key| *key < untold.lowest || *key > untold.highest);
                    census.lose(revision, &untold);
                }
                Step::Count => match read.take() {
                    None => read = census.plan().map(|span| (count_first_of(&live, &span), span, revision)),
                    Some((counted, span, at)) => census.record(&span, at, counted),
                },
            }
            history.push((revision, live.clone()));
            for (at, keys) in &history {
                let Some(run) = census.first_run(&range(from, from + 70), *at) else { continue };
                prop_assert!(key(from) <= run.start && run.end <= key(from + 70));
                prop_assert_eq!(run.keys, keys.range(run.start..run.end).count() as u64);
            }
        }
    }
}

fn apply(state: &mut StateMachine<MemoryEngine>, commands: impl IntoIterator<Item = Command>) {
    let commands = commands.into_iter().map(|command| Envelope::new(TENANT, 1, command).encode()).collect();
    state.apply(vec![(state.applied_index() + 1, commands)]).unwrap();
}

/// Completes the census. Returns the count of a first page, and the rows that such a count reads.
fn count(state: &StateMachine<MemoryEngine>, range: KeyRange) -> (u64, u64) {
    let store = state.store();
    while store.step_census(TENANT).unwrap() != CensusStep::Done {}
    let page = RangeRequest { limit: 1, ..RangeRequest::new(range) };
    let summary = store.reader(TENANT).unwrap().range(&page, &mut |_: &[u8]| ControlFlow::Continue(())).unwrap();
    let reader = Overlay::new(store.engine.view());
    let keys = KeysAt { reader: &reader, tenant: TENANT, at: summary.revision };
    assert_eq!(store.shared.counts.by_census(&keys, &page.range).unwrap(), Some(summary.count));
    (summary.count, reader.visited_rows())
}

#[test]
fn a_count_reads_only_the_ends_of_its_range() {
    let engine = Arc::new(MemoryEngine::default());
    let open = || StateMachine::open(Arc::clone(&engine), Arc::new(NoObserver)).unwrap();
    let put = |key: Bytes| Command::Put(PutRequest::new(key, ""));
    let check = |state: &_, range, wanted| {
        let (keys, rows) = count(state, range);
        assert_eq!(keys, wanted);
        assert!(rows <= 2 * SPAN_KEYS_MAX.unsigned_abs(), "{rows} rows for {keys} keys");
    };
    let mut state = open();
    apply(&mut state, [Command::Tenant(TenantCommand::create("acme"))]);
    apply(&mut state, (0..200).map(key).map(put));
    check(&state, range(3, 190), 187);
    // One span grows tenfold, and the first keys are only updated.
    apply(&mut state, (0..2_000).map(key).map(put));
    check(&state, range(4, 1_904), 1_900);
    // Behind so long a key, a delete no longer tells its keys one by one.
    apply(&mut state, [put([&key(500)[..], &vec![b'x'; DELETE_STEP_BYTES / 2]].concat().into())]);
    apply(&mut state, [Command::DeleteRange(DeleteRangeRequest { range: range(490, 990), prev_kv: false })]);
    check(&state, range(5, 1_905), 1_400);
    check(&open(), KeyRange::From(key(100)), 1_400);
}
