//! Load that disturbs a measurement and is not measured itself.
//!
//! It comes from processes of its own, which run only on idle processors
//! ([`process::only_when_idle`]). Threads of the measuring process would disturb its clients, not
//! the server.

use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::Context as _;
use serde_json::Value;

use crate::load::Load;
use crate::servers::process;

/// A process that drives a server with a load. Refusals and closed connections are not reported.
pub(crate) struct Noise {
    workload: String,
    child: Child,
    said: BufReader<ChildStdout>,
}

/// Longer than any measurement.
const SECONDS_MAX: &str = "3600";

impl Noise {
    /// Starts a load whose keys exist already. `bench` is this program.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub(crate) fn begin(bench: &Path, address: &str, load: &Load) -> anyhow::Result<Noise> {
        let workload = load.workload.name();
        // The program appends the workload's name to the prefix.
        let prefix = load.prefix.strip_suffix(&format!("{workload}/")).context("keys of another workload")?;
        let mut command = Command::new(bench);
        command.args([
            "run",
            &workload,
            "--filled",
            "--json",
            "--announce",
            "--prefix",
            prefix,
            "--endpoints",
            address,
        ]);
        command.args(["--warm-up", "0", "--duration", SECONDS_MAX]);
        let numbers = [
            ("--clients", load.clients),
            ("--connections", load.connections as u64),
            ("--keys", load.keys),
            ("--value-bytes", load.value_bytes as u64),
            ("--watchers", load.watchers),
        ];
        for (name, number) in numbers {
            command.args([name, &number.to_string()]);
        }
        if let Some(values) = load.values {
            command.args(["--values", values.name()]);
        }
        if let Some(rate) = load.rate {
            command.args(["--rate", &rate.to_string()]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // A process inherits the scheduling class of the thread that starts it.
        let begun = std::thread::spawn(move || {
            if let Err(error) = process::only_when_idle() {
                eprintln!("the noise competes with what is measured: {error}");
            }
            command.spawn()
        });
        let begun = begun.join().map_err(|_| anyhow::anyhow!("starting the noise panicked"))?;
        let mut child = begun.context("start the noise")?;
        let stdout = child.stdout.take().context("what the noise says")?;
        Ok(Noise { workload, child, said: BufReader::new(stdout) })
    }

    /// Waits until all connections and watches are open.
    ///
    /// # Errors
    /// If the process ended before.
    pub(crate) fn wait_standing(&mut self) -> anyhow::Result<()> {
        let mut line = String::new();
        self.said.read_line(&mut line)?;
        anyhow::ensure!(line.trim_end() == STANDING, "the noise {} did not come to stand", self.workload);
        Ok(())
    }

    /// Tells the process to end, and does not wait for it.
    pub(crate) fn cut(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Ends the process. Returns its own figures, as `run --json` prints them; `None` if the server
    /// cut it off before.
    pub(crate) fn end(mut self) -> Option<Value> {
        self.cut();
        let mut rest = Vec::new();
        self.said.read_to_end(&mut rest).ok()?;
        serde_json::from_slice(&rest).ok()
    }
}

impl Drop for Noise {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The line that `run --announce` prints once all connections and watches are open.
pub const STANDING: &str = "standing";
