//! The memory that this process may use, which bounds its connections and its responses.

use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// Returns the least of the machine's memory, the limits of the process's control groups, and its
/// own limit on data. Reads some files of the system.
pub fn usable_memory_bytes() -> Option<usize> {
    let of_process = getrlimit(Resource::Data).current.and_then(|bytes| usize::try_from(bytes).ok());
    least_limit(|path| std::fs::read_to_string(path).ok()).into_iter().chain(of_process).min()
}

fn least_limit(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let field = |file: &str, name: &str| {
        Some(read(file.as_ref())?.lines().find_map(|line| line.strip_prefix(name))?.to_owned())
    };
    let machine_kib: usize = field("/proc/meminfo", "MemTotal:")?.split_whitespace().next()?.parse().ok()?;
    let (groups, own) = (Path::new("/sys/fs/cgroup"), field("/proc/self/cgroup", "0::/").unwrap_or_default());
    let files = Path::new(&own).ancestors().map(|group| groups.join(group).join("memory.max"));
    // The last file is that of a container under version 1 of control groups.
    let limits =
        files.chain([groups.join("memory/memory.limit_in_bytes")]).filter_map(|file| read(&file)?.trim().parse().ok());
    limits.chain([machine_kib.saturating_mul(1024)]).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_limit_counts() {
        let files = [
            ("/proc/meminfo", "MemTotal:       16 kB\nMemFree: 1 kB\n"),
            ("/proc/self/cgroup", "0::/system.slice/tenured.service\n"),
            ("/sys/fs/cgroup/system.slice/tenured.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "8192\n"),
            ("/sys/fs/cgroup/memory.max", "4096\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2048\n"),
        ];
        let with = |count| {
            least_limit(|path| Some(files.iter().take(count).find(|file| path == Path::new(file.0))?.1.to_owned()))
        };
        assert_eq!([0, 3, 4, 5, 6].map(with), [None, Some(16_384), Some(8_192), Some(4_096), Some(2_048)]);
        assert!(usable_memory_bytes() > Some(1 << 20));
    }
}
