//! A `kubectl` that does not outlive this process, and whose plugins do not either.
//!
//! A login plugin may hold a lock, for which the user's own `kubectl` would then wait. A process
//! group of its own would cut the plugin off from the terminal. And no handler runs at `kill -9`.
//! So a shell waits for the end of a pipe, and then kills the child with all its descendants.

use std::io::{self, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};

use super::endpoint::Kubectl;

/// Gets the child's id. A line in the pipe says that the child has ended by itself.
const GUARD: &str = r#"
end() { kill -STOP "$1"; for child in $(pgrep -P "$1"); do end "$child"; done; kill -KILL "$1"; }
read -r _ || end "$1"
"#;

pub(super) struct TiedChild {
    child: Child,
    /// `None` on a system without a shell.
    guard: Option<Child>,
}

impl TiedChild {
    /// Takes the command, so that its ends of sockets close when the child exits.
    pub(super) fn spawn(mut command: Command) -> io::Result<Self> {
        let child = command.spawn();
        let child =
            child.map_err(|error| io::Error::other(format!("run kubectl, which must be on the PATH: {error}")))?;

        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", GUARD, "tenurectl-guard", &child.id().to_string()]);
        // Its own group keeps an interrupt from the guard.
        guard.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(TiedChild { child, guard: guard.spawn().ok() })
    }

    /// Waits for the child, and spares what it has left, such as the user's browser.
    fn wait(mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait()?;
        if let Some(pipe) = self.guard.as_mut().and_then(|guard| guard.stdin.as_mut()) {
            let _ = pipe.write_all(b"\n");
        }
        Ok(status)
    }
}

impl Drop for TiedChild {
    fn drop(&mut self) {
        // The wait closes the guard's pipe. The child is reaped later, so its id is still its own.
        if let Some(guard) = &mut self.guard {
            let _ = guard.wait();
        }
        if self.child.kill().is_ok() {
            let _ = self.child.wait();
        }
    }
}

/// Runs `kubectl` to its end, and returns what it has printed. It blocks. A login may ask the user
/// something, through the terminal and `complaints`.
pub fn output_of(kubectl: &Kubectl, words: &[&str], complaints: Stdio) -> io::Result<String> {
    // A pipe may have the snapshot that the command is to restore.
    let answers = if io::stdin().is_terminal() { Stdio::inherit() } else { Stdio::null() };
    // A file, because a browser that the login starts would keep a pipe open.
    let mut output = tempfile::tempfile()?;

    let mut command = kubectl.command();
    command.args(words).stdin(answers).stdout(output.try_clone()?).stderr(complaints);
    if !TiedChild::spawn(command)?.wait()?.success() {
        return Err(io::Error::other("kubectl has failed, as it says above"));
    }

    let mut printed = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut printed)?;
    Ok(String::from_utf8_lossy(&printed).trim().to_string())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    fn a_plugin_ends_with_its_kubectl() {
        let (printed, output) = io::pipe().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "sh -c 'echo started; sleep 600; true'; true"]).stdout(output);
        let child = TiedChild::spawn(command).unwrap();
        let mut lines = BufReader::new(printed).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "started");

        drop(child);
        assert!(lines.next().is_none(), "nobody holds the pipe any more");
    }
}
