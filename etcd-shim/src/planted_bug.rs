//! A bug for the tests of fatal commands. Optimized builds of `tenured` lack this module.
//!
//! With `TENURE_PLANTED_BUG=1` in its environment, a member dies at each command with one of the
//! texts below. With `TENURE_PLANTED_DAMAGE`, the program only spoils a row of a stopped member.

use std::hint::black_box;
use std::path::Path;

use tenure_cell::member::fatal_commands::{PLANTED_BUG, PLANTED_KILL_BYTES};
use tenure_storage::engine::{Batch, Engine as _, Family, Reader as _};
use tenure_storage::profile::STOPPED_LABEL;
use tenure_storage::{RocksEngine, RocksOptions};

pub(crate) fn plant_if_asked() {
    if let Ok(row) = std::env::var("TENURE_PLANTED_DAMAGE") {
        spoil(&row);
        std::process::exit(0);
    }
    if std::env::var_os("TENURE_PLANTED_BUG").is_some_and(|value| value == "1") {
        PLANTED_BUG.get_or_init(|| strike);
    }
}

/// Makes a row undecodable. `row` has a tenant's id, the row's tag, and the data directory.
fn spoil(row: &str) {
    let [tenant, tag, data_dir] = row.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("want ID TAG DIR") };
    let tenant: u32 = tenant.parse().expect("a tenant's id");
    let key = [&tenant.to_be_bytes()[..], &[tag.parse().expect("a tag")]].concat();

    let engine = RocksEngine::open(&Path::new(data_dir).join("state"), &RocksOptions::default()).expect("a state");
    let value = engine.view().get(Family::Meta, &key).expect("a read").expect("the row");
    let mut batch = Batch::default();
    batch.put(Family::Meta, key, bytes::Bytes::from([&value[..], &[0xff; 12]].concat()));
    engine.write(&batch).expect("a write");
    engine.flush().expect("a flush");
}

fn strike(command: &[u8]) {
    let has = |text: &str| command.windows(text.len()).any(|window| window == text.as_bytes());
    // The cell's note of a stop repeats the key.
    if has(STOPPED_LABEL) {
        return;
    }

    assert!(!has("planted-panic"), "a planted bug");
    if has("planted-abort") {
        std::process::abort();
    }
    if has("planted-memory") {
        (0..PLANTED_KILL_BYTES >> 20).for_each(|_| _ = black_box(vec![1_u8; 1 << 20].leak()));
    }
    if has("planted-memory") || has("planted-kill") {
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    }
}
