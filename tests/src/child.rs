//! Programs that the tests start. None of them outlives the tests.

use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{LazyLock, Mutex, Once};

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getrlimit, kill_process, set_parent_process_death_signal, setrlimit,
};

use crate::wait::PATIENCE;

type Order = (Command, Sender<io::Result<Child>>);

/// The thread that starts all programs. The system ends a program with the thread that started it,
/// and this thread lives as long as the process.
static STARTER: LazyLock<Mutex<Sender<Order>>> = LazyLock::new(|| {
    let (sender, orders) = channel::<Order>();
    std::thread::spawn(move || {
        for (mut command, reply) in orders {
            // The caller waits for the reply.
            let _ = reply.send(command.spawn());
        }
    });
    Mutex::new(sender)
});

/// A program of the workspace. It lies beside the program that the variable TENURED names, or else
/// in cargo's directory.
pub fn program(name: &str) -> PathBuf {
    existing(std::env::var_os("TENURED").map_or_else(|| built(name), |path| PathBuf::from(path).with_file_name(name)))
}

/// An example of the workspace. It is always cargo's, because no package ships examples.
pub fn example(name: &str) -> PathBuf {
    existing(built("examples").join(name))
}

/// Cargo puts programs beside the directory of the tests. It does not build those of other packages
/// for a test, so they are built here. Whoever sets TENURED has built them already.
fn built(name: &str) -> PathBuf {
    static BUILD: Once = Once::new();
    let test = std::env::current_exe().unwrap();
    let directory = test.ancestors().nth(2).unwrap();
    if std::env::var_os("TENURED").is_none() {
        BUILD.call_once(|| build_programs(directory));
    }
    directory.join(name)
}

/// Brings the programs in the directory of a profile up to date.
fn build_programs(directory: &Path) {
    let profile = if directory.ends_with("debug") { "dev".as_ref() } else { directory.file_name().unwrap() };
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--locked", "--workspace", "--bins", "--examples", "--profile"]).arg(profile);
    cargo.arg("--target-dir").arg(directory.parent().unwrap());
    // Cargo has set these for the test. The build script of ring watches them, so they would make
    // cargo compile ring and all above it again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            cargo.env_remove(name);
        }
    }
    assert!(cargo.status().unwrap().success(), "the programs under test do not build: see cargo's errors above");
}

fn existing(program: PathBuf) -> PathBuf {
    assert!(program.exists(), "{} is missing: run `make programs`", program.display());
    program
}

/// Starts a program that the system kills when this process ends. Drop would not do: it does not
/// run in a test that is killed.
pub(crate) fn spawn(mut command: Command) -> Child {
    let parent = std::process::id();
    // SAFETY: between fork and exec only system calls are made, and nothing is allocated.
    unsafe {
        command.pre_exec(move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have ended before that call.
            if std::os::unix::process::parent_id() == parent { Ok(()) } else { Err(io::ErrorKind::NotFound.into()) }
        });
    }
    let (reply, child) = channel();
    STARTER.lock().unwrap().send((command, reply)).unwrap();
    child.recv().unwrap().unwrap()
}

/// Raises this process's limit of open files to the maximum. Its tests run side by side, some with
/// hundreds of connections.
///
/// The limit belongs to the process, not to a test. So it is only ever raised. A program that needs
/// a lower limit sets it for itself.
pub fn raise_files_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("raise the limit of open files");
}

/// Lines that a program writes to its error output, as it writes them. They are read to the end, so
/// that the program never waits for the test.
pub(crate) fn lines_of(stderr: ChildStderr) -> Lines {
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stderr).lines().map_while(Result::ok) {
            eprintln!("{line}");
            // The test may have stopped listening.
            let _ = sender.send(line);
        }
    });
    Lines(lines)
}

/// Result of [`lines_of`].
pub(crate) struct Lines(Receiver<String>);

impl Lines {
    /// Reads up to a member's ready line. Returns the addresses that it has logged.
    pub(crate) fn until_ready(&self) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        loop {
            let line = self.next().expect("the member says that it is ready");
            if let Some((_, rest)) = line.split_once("\"address\":\"") {
                addresses.push(rest.split('"').next().unwrap().parse().unwrap());
            }
            if line.contains("ready to serve client requests") {
                return addresses;
            }
        }
    }

    /// Returns the next line; `None` if the program has ended.
    pub(crate) fn next(&self) -> Option<String> {
        use std::sync::mpsc::RecvTimeoutError;
        match self.0.recv_timeout(PATIENCE) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("the program says nothing any more"),
        }
    }
}

pub(crate) fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}
