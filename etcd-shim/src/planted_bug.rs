//! A bug for the tests of fatal commands. Optimized builds of `tenured` lack this module.
//!
//! With `TENURE_PLANTED_BUG=1` in its environment, a member dies at each command with one of the
//! texts below.

use std::hint::black_box;

use tenure_cell::member::fatal_commands::{PLANTED_BUG, PLANTED_KILL_BYTES};
use tenure_storage::profile::STOPPED_LABEL;

pub(crate) fn plant_if_asked() {
    if std::env::var_os("TENURE_PLANTED_BUG").is_some_and(|value| value == "1") {
        PLANTED_BUG.get_or_init(|| strike);
    }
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
