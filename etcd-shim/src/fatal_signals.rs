//! Has `tenured` record which command aborts it (docs/design/replication.md, "Fatal commands").
//! This is a module of the program, because a library must not install handlers for the whole
//! process.

use std::ffi::c_int;
use std::ptr::null_mut;
use std::sync::OnceLock;

use tenure_cell::member::fatal_commands::blame_this_thread;

/// The signals that a thread's own code causes. SIGBUS is missing, because a bad disk causes it.
const SIGNALS: [c_int; 5] = [libc::SIGABRT, libc::SIGSEGV, libc::SIGILL, libc::SIGFPE, libc::SIGTRAP];

/// What each of these signals did before.
static PREVIOUS: OnceLock<[libc::sigaction; SIGNALS.len()]> = OnceLock::new();

/// Installs the handlers. Call it before any thread is started.
pub(crate) fn record_them() {
    PREVIOUS.get_or_init(|| {
        // SAFETY: zeros are a valid `sigaction` with an empty mask, and both pointers are valid
        // during the call. The handler calls only what is safe in a handler.
        SIGNALS.map(|signal| unsafe {
            let (mut action, mut previous): (libc::sigaction, libc::sigaction) = std::mem::zeroed();
            action.sa_sigaction = on_signal as extern "C" fn(c_int) as libc::sighandler_t;
            // The thread's own stack may have overflowed.
            action.sa_flags = libc::SA_ONSTACK | libc::SA_RESETHAND;
            libc::sigaction(signal, &raw const action, &raw mut previous);
            previous
        })
    });
}

extern "C" fn on_signal(signal: c_int) {
    blame_this_thread();
    let previous = PREVIOUS.get().into_iter().flatten().zip(SIGNALS).find(|(_, of)| *of == signal);
    // SAFETY: both calls are allowed in a handler, and the action is one that the system returned.
    unsafe {
        match previous.filter(|(previous, _)| previous.sa_sigaction != libc::SIG_DFL) {
            // The instruction fails again, and Rust's handler then reports an overflow of the
            // stack.
            Some((previous, _)) => libc::sigaction(signal, previous, null_mut()),
            None => libc::raise(signal),
        };
    }
}
