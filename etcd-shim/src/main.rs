//! The program `tenured`: reads its command line and runs a member until a signal stops it. The
//! library does the work.

mod fatal_signals;
#[cfg(all(target_os = "linux", target_env = "gnu", not(target_feature = "crt-static")))]
mod flush_pieces;
#[cfg(debug_assertions)]
mod planted_bug;

use std::ffi::{CStr, OsString, c_uint};
use std::process::ExitCode;
use std::ptr::null_mut;

use anyhow::Context as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_cell::fairness::allocator::on_large_response;
use tenure_cell::fairness::memory::may_keep_freed_pages;
use tenure_etcd_shim::builder::{StartError, runtime};
use tenure_etcd_shim::cell::OpenError;
use tenure_etcd_shim::command_line::{CommandLine, Invocation, parse};
use tenure_etcd_shim::help::usage;
use tenure_etcd_shim::logging;
use tenure_etcd_shim::service::ETCD_VERSION;
use tenure_etcd_shim::service_manager;
use tenure_storage::FaultCause;
use tokio::signal::unix::{SignalKind, signal};

/// Allocator for small blocks that live briefly and are freed on other threads than those that made
/// them. Requests make such blocks, and so does RocksDB, which uses this allocator too.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Options of the allocator. Responses of many megabytes are made and freed many times a second. By
/// default the allocator returns blocks of 8 MiB and more to the operating system at once and has
/// them mapped anew, which was a third of the CPU of a large list (docs/design/replication.md, "The
/// cost of a request"). With the first option it keeps them for its usual ten seconds. With the
/// second a thread trims its cache after each MiB that it allocates, and not after every few
/// requests. With the third a block of 16 KiB, as each connection and the engine's cache have them,
/// takes no further page.
// SAFETY: the allocator reads a pointer to a C string under this name, once, before `main`. The
// first word of a reference to a slice is that pointer, and the bytes end with a zero. There is no
// safe way to set an option before the first allocation.
#[unsafe(export_name = "malloc_conf")]
static MALLOC_CONF: &[u8] = b"oversize_threshold:0,tcache_gc_incr_bytes:1048576,cache_oblivious:false\0";

/// Exit code of a member that its cell has removed for good: starting it again is of no use. The
/// unit of systemd names it too (`RestartPreventExitStatus=`). A member that is removed while it
/// runs exits with 0.
const REMOVED: u8 = 3;

/// Exit code of a member whose data is damaged: it must be replaced. The unit of systemd and the
/// operator know it too.
const DAMAGED: u8 = 4;

fn main() -> ExitCode {
    let arguments = match std::env::args_os().skip(1).map(OsString::into_string).collect::<Result<Vec<_>, _>>() {
        Ok(arguments) => arguments,
        Err(other) => return fail(&format!("{other:?} is not UTF-8")),
    };
    match arguments.as_slice() {
        [command, directory] if command == "verify" && !directory.starts_with('-') => return verify_copy(directory),
        [command, ..] if command == "verify" => return fail("want: tenured verify DIRECTORY"),
        _ => {}
    }
    // Variables of other programs may have any encoding.
    let text = |text: OsString| text.to_string_lossy().into_owned();
    match parse(arguments, std::env::vars_os().map(|(name, value)| (text(name), text(value)))) {
        Ok(Invocation::Help) => print(&usage()),
        Ok(Invocation::Version) => print(&version()),
        Ok(Invocation::Run(command_line)) => start(*command_line),
        Err(error) => fail(&error.to_string()),
    }
}

#[expect(clippy::print_stdout, reason = "what was asked for on the command line")]
fn print(text: &str) -> ExitCode {
    print!("{text}");
    ExitCode::SUCCESS
}

fn fail(line: &str) -> ExitCode {
    eprintln!("tenured: {}", tenure_units::without_passwords(line));
    ExitCode::FAILURE
}

/// Returns the version in etcd's form, which tools parse. The first line names the etcd release
/// whose behaviour this program has.
fn version() -> String {
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: Not provided (tenured {})\nGo Version: none (Rust)\nGo OS/Arch: {}/{}\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        }
    )
}

fn start(command_line: CommandLine) -> ExitCode {
    fatal_signals::record_them();
    #[cfg(debug_assertions)]
    planted_bug::plant_if_asked();
    // For the storm's small form. It is no flag, because no user has a reason to set it.
    if std::env::var_os("TENURE_SMALL_LEVELS").is_some_and(|value| value == "1") {
        tenure_storage::SMALL_LEVELS.store(true, std::sync::atomic::Ordering::Relaxed);
    }
    if let Err(error) = logging::start(&command_line.log) {
        return fail(&format!("open the log: {error}"));
    }
    raise_files_limit();
    on_large_response(use_first_arena);
    if !may_keep_freed_pages() {
        return_freed_pages_at_once();
    }
    let runtime = match runtime(usize::MAX) {
        Ok(runtime) => runtime,
        Err(error) => return fail(&format!("start threads: {error}")),
    };
    match runtime.block_on(run(command_line)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let code = explain(&error);
            fatal_signals::restart_if_dying_again();
            code
        }
    }
}

/// Prints in one line why the member has ended, and returns the exit code.
fn explain(error: &anyhow::Error) -> ExitCode {
    // Some errors have the text of their cause in their own.
    let join = |line: String, cause: String| if line.contains(&cause) { line } else { format!("{line}: {cause}") };
    let line = error.chain().map(ToString::to_string).reduce(join).unwrap_or_default();
    let open = if let Some(StartError::Open(open)) = error.downcast_ref() { Some(open) } else { None };
    let failure = error.downcast_ref::<FaultCause>();
    if open.is_some_and(OpenError::is_damage) || failure.is_some_and(|failure| failure.kind.is_damage()) {
        fail(&format!(
            "this member's data is damaged: keep its data directory, and replace the member as \
             docs/operations/damaged-data.md says. The cause: {line}"
        ));
        return ExitCode::from(DAMAGED);
    }
    let failed = fail(&line);
    if matches!(open, Some(OpenError::Removed)) { ExitCode::from(REMOVED) } else { failed }
}

/// Verifies a copy of a data directory.
fn verify_copy(directory: &str) -> ExitCode {
    match tenure_cell::data_dir::verify::verify(directory.as_ref()) {
        Ok(()) => print(&format!("{directory}: every block of the state and every entry of the log is sound\n")),
        Err(error) => fail(&format!("do not rely on {directory}: {error}")),
    }
}

/// Moves the calling thread to the allocator's first arena, for good. If that fails, the thread
/// keeps its own.
fn use_first_arena() {
    set_in_allocator::<c_uint>(c"thread.arena", 0);
}

/// Has the allocator keep no freed pages: in the first arena, and in those of later threads.
fn return_freed_pages_at_once() {
    set_in_allocator::<isize>(c"arena.0.dirty_decay_ms", 0);
    set_in_allocator::<isize>(c"arenas.dirty_decay_ms", 0);
}

/// Sets a control of the allocator whose value is a number of the type `T`.
fn set_in_allocator<T: Copy>(name: &CStr, mut value: T) {
    // SAFETY: the control reads one `T` through the pointer, during the call, and refuses another
    // size. The null pointers say that the old value is not wanted.
    unsafe {
        tikv_jemalloc_sys::mallctl(name.as_ptr(), null_mut(), null_mut(), (&raw mut value).cast(), size_of::<T>())
    };
}

/// Raises the soft limit of open files to the hard one. Every connection is an open file, and the
/// soft limit is often meant for interactive programs.
fn raise_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(%error, "raise the limit of open files");
    }
}

async fn run(CommandLine { builder, warnings, .. }: CommandLine) -> anyhow::Result<()> {
    for variable in &warnings.unknown_variables {
        tracing::warn!(%variable, "unrecognized environment variable or key of the configuration file");
    }
    for flag in &warnings.without_effect {
        tracing::warn!(%flag, "this flag has no effect");
    }
    for suite in &warnings.suites_without_effect {
        tracing::warn!(%suite, "this TLS 1.2 cipher suite is not offered; those of TLS 1.3 always are");
    }
    let mut terminate = signal(SignalKind::terminate()).context("watch for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("watch for SIGINT")?;
    // Like etcd, the process survives these signals. A handler that was asked for once stays for
    // the life of the process, even when its stream is dropped.
    for harmless in [SignalKind::user_defined1(), SignalKind::user_defined2(), SignalKind::alarm()] {
        drop(signal(harmless).context("watch for a signal")?);
    }
    // A member may wait for the others as long as it takes. A signal ends the wait.
    let tenure = tokio::select! {
        tenure = builder.start() => tenure?,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    for address in tenure.addresses() {
        tracing::info!(%address, "serving client traffic");
    }
    tracing::info!("ready to serve client requests");
    service_manager::tell(service_manager::READY);

    let failure = tokio::select! {
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        failure = tenure.cell().failure() => Some(failure),
        () = tenure.cell().removed() => {
            tracing::warn!("the member has been permanently removed from the cluster");
            None
        }
    };
    if let Some(failure) = failure {
        return Err(FaultCause::new(failure.kind, format!("this member cannot go on: {failure}")).into());
    }
    tracing::info!("stopping");
    service_manager::tell(service_manager::STOPPING);
    // A second signal says that the operator does not want to wait for clients.
    let again = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    tenure.stop_hurried_by(again).await;
    tracing::info!("stopped");
    Ok(())
}
