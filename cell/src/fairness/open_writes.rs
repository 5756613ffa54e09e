//! Counts the bytes of writes that are proposed, and not answered yet.

use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Debug, Default)]
pub(crate) struct OpenWrites(AtomicUsize);

impl OpenWrites {
    /// Counts a write until the result is dropped.
    pub(crate) fn count(&self, bytes: usize) -> OpenWrite<'_> {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        OpenWrite { all: self, bytes }
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) struct OpenWrite<'a> {
    all: &'a OpenWrites,
    bytes: usize,
}

impl Drop for OpenWrite<'_> {
    fn drop(&mut self) {
        self.all.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
