//! Lists that mix large and small values return what was written, at every revision.
//!
//! Why: after a large value a list takes another way through RocksDB, which the memory engine
//! never takes.

#![cfg(feature = "rocksdb")]

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use tenure_storage::key_value::KeyValue;
use tenure_storage::{
    Command, DeleteRangeRequest, Engine as _, Envelope, KeyRange, NoObserver, PutRequest, RangeRequest, Reply,
    RocksEngine, RocksOptions, StateMachine, TenantCommand, TenantId, TenantReader,
};

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, usize),
    Delete(Vec<u8>),
    Flush,
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop_oneof![Just(0), Just(b'a'), Just(b'b')], 1..3)
}

fn step() -> impl Strategy<Value = Step> {
    let value_bytes = prop_oneof![1 => 0..10_usize, 1 => 4_000..4_200_usize, 4 => Just(9_000)];
    prop_oneof![
        6 => (key(), value_bytes).prop_map(|(key, bytes)| Step::Put(key, bytes)),
        2 => key().prop_map(Step::Delete),
        1 => Just(Step::Flush),
    ]
}

fn list(reader: &TenantReader<RocksEngine>, request: &RangeRequest) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut listed = Vec::new();
    let mut sink = |stored: &[u8]| {
        let kv = KeyValue::decode(stored).unwrap();
        listed.push((kv.key.to_vec(), kv.value.to_vec()));
        ControlFlow::Continue(())
    };
    reader.range(request, &mut sink).unwrap();
    listed
}

/// Applies the steps. Returns the tenant's reader, and its keys at each revision.
fn apply(engine: &Arc<RocksEngine>, steps: Vec<Step>) -> (TenantReader<RocksEngine>, BTreeMap<i64, Keys>) {
    let mut machine = StateMachine::open(Arc::clone(engine), Arc::new(NoObserver)).unwrap();
    let create = Envelope::new(TenantId(0), 1, Command::Tenant(TenantCommand::create("t"))).encode();
    let created = machine.apply(vec![(1, vec![create])]).unwrap().remove(0).remove(0);
    let Ok(Reply::Tenant { id: tenant, .. }) = created.result else { panic!("{created:?}") };

    let (mut keys, mut history) = (Keys::new(), BTreeMap::new());
    let mut index = 1;
    for step in steps {
        let command = match step {
            Step::Put(key, bytes) => {
                let value = vec![u8::try_from(index).unwrap(); bytes];
                keys.insert(key.clone(), value.clone());
                Command::Put(PutRequest::new(key, value))
            }
            Step::Delete(key) => {
                keys.remove(&key);
                Command::DeleteRange(DeleteRangeRequest { range: KeyRange::Single(key.into()), prev_kv: false })
            }
            Step::Flush => {
                engine.use_blob_files(true).unwrap();
                engine.flush().unwrap();
                continue;
            }
        };

        index += 1;
        let entry = (index, vec![Envelope::new(tenant, 1, command).encode()]);
        let outcome = machine.apply(vec![entry]).unwrap().remove(0).remove(0);
        history.insert(outcome.revision, keys.clone());
    }
    (machine.store().reader(tenant).unwrap(), history)
}

proptest! {
    #[test]
    fn a_list_of_large_and_small_values_is_right_at_every_revision(
        steps in prop::collection::vec(step(), 1..40), start in key(), end in key(), limit in 0..5_usize,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let engine = Arc::new(RocksEngine::open(dir.path(), &RocksOptions::default()).unwrap());
        let (reader, history) = apply(&engine, steps);

        for (revision, keys) in history {
            let all = RangeRequest { revision: Some(revision), ..RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0"))) };
            prop_assert!(list(&reader, &all).into_iter().eq(keys.clone()), "at {revision}");

            let range = KeyRange::HalfOpen { start: start.clone().into(), end: end.clone().into() };
            let page = RangeRequest { range, limit: limit as u64, ..all };
            let within = keys.into_iter().filter(|(key, _)| start <= *key && *key < end);
            let expected = within.take(if limit == 0 { usize::MAX } else { limit });
            prop_assert!(list(&reader, &page).into_iter().eq(expected), "a page at {revision}");
        }
    }
}
