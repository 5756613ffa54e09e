//! Lets the program keep large responses in one arena of its allocator.
//!
//! An allocator keeps freed memory in the arena of the thread that asked for it. Large responses
//! that follow each other on different reading threads would add up that way, although each is
//! within its budget. The library knows no allocator, so the program says what to do.

use std::cell::Cell;
use std::sync::OnceLock;

/// Size from which a response is large. Each reading thread's own arena may keep so much.
const LARGE_RESPONSE_BYTES: usize = 16 << 20;

static SHARE_ARENA: OnceLock<fn()> = OnceLock::new();

thread_local! {
    static IS_SHARING: Cell<bool> = const { Cell::new(false) };
}

/// Sets the function that a thread calls once, when a response that it reads has become large. The
/// function should move that thread to an arena that is the same for all. The first one set stays.
pub fn on_large_response(share_arena: fn()) {
    SHARE_ARENA.get_or_init(|| share_arena);
}

/// Notes that this thread is reading a response that has reached `bytes`.
pub fn response_grew(bytes: usize) {
    if bytes >= LARGE_RESPONSE_BYTES
        && let Some(share_arena) = SHARE_ARENA.get()
        && !IS_SHARING.replace(true)
    {
        share_arena();
    }
}
