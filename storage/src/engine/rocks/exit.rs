//! Lets a program close its engines in `exit`, while RocksDB still works.
//!
//! `exit` destroys RocksDB's static objects, and runs the handlers, in the reverse order of their
//! creation. RocksDB makes some of those objects only at their first use. So the handler is
//! registered three times:
//!
//! 1. Before RocksDB is used. Another thread's `exit` may destroy the first objects while they are
//!    made, and no engine may open after that.
//! 2. When the threads and the compression contexts exist.
//! 3. When the first database has opened.

use std::sync::{Once, OnceLock};

use super::options::{RocksOptions, database_options};

static HANDLER: OnceLock<extern "C" fn()> = OnceLock::new();

/// Only the first call counts.
pub(super) fn set_handler(handler: extern "C" fn()) {
    HANDLER.get_or_init(|| {
        register(handler);

        // The first options make RocksDB's environment. They are never dropped, because they share
        // the maker of checksums with a static object, and so keep it from being freed.
        std::mem::forget(database_options(&RocksOptions::default()));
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
