//! Has `tenured` record which command aborts it, and start itself again while commands keep ending
//! it (docs/design/replication.md, "Fatal commands"). This is a module of the program, because a
//! library must neither install handlers for the whole process nor replace it.
//!
//! The first such death goes to systemd or the kubelet, which count it and keep a core dump. They
//! would delay each further start for longer.

use std::ffi::{CString, OsString, c_char, c_int};
use std::os::unix::ffi::OsStringExt as _;
use std::ptr::{null, null_mut};
use std::sync::OnceLock;
use std::time::Duration;

use tenure_cell::member::fatal_commands::{RESTART, blame_this_thread, dies_again};

/// The signals that a thread's own code causes. SIGBUS is missing, because a bad disk causes it.
const SIGNALS: [c_int; 5] = [libc::SIGABRT, libc::SIGSEGV, libc::SIGILL, libc::SIGFPE, libc::SIGTRAP];

/// Time in which a dying leader's other threads tell the followers that the entry is committed. All
/// members then fail and restart together. Otherwise the followers would fail only after the
/// leader's restart, so that each tenant would cost two restarts in a row.
const TELLING_THE_COMMIT: Duration = Duration::from_millis(10);

/// What each of these signals did before.
static PREVIOUS: OnceLock<[libc::sigaction; SIGNALS.len()]> = OnceLock::new();

static INVOCATION: OnceLock<Invocation> = OnceLock::new();

/// How this process was started, prepared so that the handler need not allocate.
struct Invocation {
    program: CString,
    /// It ends with null.
    arguments: Vec<*const c_char>,
}

// SAFETY: the pointers lead to strings that are never changed or freed.
unsafe impl Send for Invocation {}
// SAFETY: as above.
unsafe impl Sync for Invocation {}

impl Invocation {
    fn of_this_process() -> Option<Invocation> {
        let terminated = |text: OsString| CString::new(text.into_vec()).ok();
        let program = terminated(std::env::current_exe().ok()?.into())?;

        let mut arguments = Vec::new();
        for argument in std::env::args_os() {
            arguments.push(terminated(argument)?.into_raw().cast_const());
        }
        arguments.push(null());
        Some(Invocation { program, arguments })
    }
}

/// Replaces this process by a new start of its program, if a command has ended its member again.
pub(crate) fn restart_if_dying_again() {
    if dies_again() {
        restart();
    }
}

/// Returns only if it fails.
fn restart() {
    let Some(Invocation { program, arguments }) = INVOCATION.get() else { return };
    // SAFETY: all three calls are allowed in a handler, and the pointers are valid during them. The
    // new program would inherit the signal that a handler has blocked.
    unsafe {
        let mut none: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const none, null_mut());
        libc::execv(program.as_ptr(), arguments.as_ptr());
    }
}

/// Installs the handlers. Call it before any thread is started.
pub(crate) fn record_them() {
    if let Some(invocation) = Invocation::of_this_process() {
        INVOCATION.get_or_init(|| invocation);
        RESTART.get_or_init(|| restart);
    }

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
    if blame_this_thread() {
        // This is one call of `nanosleep`, which is allowed in a handler.
        std::thread::sleep(TELLING_THE_COMMIT);
        restart();
    }

    let previous = PREVIOUS.get().and_then(|actions| actions.iter().zip(SIGNALS).find(|(_, of)| *of == signal));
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
