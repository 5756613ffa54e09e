//! Programs that the tests start. None of them outlives the tests.

use std::io::{self, BufRead as _, BufReader};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{LazyLock, Mutex};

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

/// Cargo puts programs beside the directory of the tests.
fn built(name: &str) -> PathBuf {
    std::env::current_exe().unwrap().ancestors().nth(2).unwrap().join(name)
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
