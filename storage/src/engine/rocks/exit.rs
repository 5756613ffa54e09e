//! Lets a program close its engines in `exit`, while RocksDB still works.
//!
//! `exit` destroys RocksDB's static objects, and runs the handlers, in the reverse order of their
//! creation. RocksDB makes some of those objects only at their first use. So the handler is
//! registered twice: when the threads and the compression contexts exist, and when the first
//! database has opened.

use std::sync::{Once, OnceLock};

use super::options::{RocksOptions, database_options};

static HANDLER: OnceLock<extern "C" fn()> = OnceLock::new();

/// Only the first call counts.
pub(super) fn set_handler(handler: extern "C" fn()) {
    HANDLER.get_or_init(|| {
        // The first options make RocksDB's environment.
        drop(database_options(&RocksOptions::default()));
        register(handler);
        handler
    });
}

pub(super) fn note_open_database() {
    static AGAIN: Once = Once::new();
    if let Some(handler) = HANDLER.get() {
        AGAIN.call_once(|| register(*handler));
    }
}

fn register(handler: extern "C" fn()) {
    if let Err(error) = tenure_system::at_exit(handler) {
        tracing::warn!(%error, "an exit may crash this program: stop the store before it");
    }
}
