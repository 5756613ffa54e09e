//! The circumstances of a run: date, commit, machine, versions of the servers.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

/// Describes this machine, the disk below `dir`, the commit in the working directory and both
/// servers. Facts that cannot be found out are null.
pub(crate) fn circumstances(dir: &Path, tenured: &Path, etcd: &Path) -> Value {
    let cpus = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").ok();
    let memory_kib = value_of(&memory, "MemTotal:").and_then(|value| value.trim_end_matches(" kB").parse::<u64>().ok());
    json!({
        "date": output("date", &["-u", "+%F"]),
        "commit": commit(),
        "processor": value_of(&cpus, "model name\t:"),
        "cores": std::thread::available_parallelism().ok().map(usize::from),
        "memory_bytes": memory_kib.map(|kib| kib * 1024),
        "disk": disk(dir),
        "system": value_of(&release, "PRETTY_NAME=").map(|name| name.trim_matches('"').to_string()),
        "kernel": kernel.map(|release| format!("Linux {}", release.trim())),
        "tenured": version(tenured),
        "etcd": version(etcd),
    })
}

/// The rest of the first line that starts with `name`.
fn value_of(text: &str, name: &str) -> Option<String> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(|value| value.trim().to_string())
}

/// The standard output of a program that succeeds, trimmed.
fn output(program: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

/// The commit that is checked out. Changes of documents do not count as changes.
fn commit() -> Option<String> {
    let commit = output("git", &["rev-parse", "--short=12", "HEAD"])?;
    let is_clean =
        output("git", &["diff", "--quiet", "HEAD", "--", ":/", ":(top,exclude)docs", ":(top,exclude)README.md"])
            .is_some();
    Some(if is_clean { commit } else { format!("{commit} with changes") })
}

/// File system and device of a directory.
fn disk(dir: &Path) -> Option<String> {
    let dir = dir.canonicalize().ok()?;
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    // After the mount point: options, then ` - ` and type and device.
    let mounts = mounts.lines().filter_map(|line| {
        let mount_point = line.split(' ').nth(4)?;
        let mut device = line.split_once(" - ")?.1.split(' ');
        dir.starts_with(mount_point).then_some((mount_point.len(), device.next()?, device.next()?))
    });
    // A later mount hides an earlier one on the same directory.
    let (_, file_system, device) = mounts.max_by_key(|(length, ..)| *length)?;
    Some(format!("{file_system} on {device}"))
}

/// The version that a server prints. tenured prints its own after that of etcd.
fn version(program: &Path) -> Option<String> {
    let printed = output(program, &["--version"])?;
    let own = printed.split_once("(tenured ").and_then(|(_, rest)| rest.split_once(')'));
    own.map(|(version, _)| version.to_string()).or_else(|| value_of(&printed, "etcd Version:"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_a_processor_and_a_disk() {
        let none = Path::new("/no/such/program");
        let facts = circumstances(Path::new("."), none, none);
        assert!(facts["cores"].as_u64().unwrap() > 0);
        assert!(facts["memory_bytes"].as_u64().unwrap() > 1 << 20);
        assert!(facts["disk"].as_str().unwrap().contains(" on "));
        assert!(facts["kernel"].as_str().unwrap().starts_with("Linux "));
        assert!(facts["etcd"].is_null(), "a program that cannot be started has no version");
    }
}
