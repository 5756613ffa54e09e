//! CPU time, memory and written bytes of a process, from Linux's `/proc`.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit, setrlimit};

/// CPU time and written bytes of a process since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time of all threads, including those that ended. Counted in ticks of 10 ms.
    pub cpu: Duration,
    /// Bytes sent to the disk, not those in the page cache. 0 for a process of another user.
    pub written_bytes: u64,
}

/// Returns what a process has used so far.
///
/// # Errors
/// If there is no such process.
pub fn usage(pid: u32) -> anyhow::Result<Usage> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name, in parentheses, may hold any character. User and system ticks are the 12th and 13th
    // field after it.
    let after_name = stat.rsplit_once(')').map_or("", |(_, after)| after);
    let mut fields = after_name.split_ascii_whitespace().skip(11).map_while(|field| field.parse::<u64>().ok());
    let ticks = fields.next().unwrap_or(0) + fields.next().unwrap_or(0);
    let ticks_per_second = rustix::param::clock_ticks_per_second();
    let written_bytes = fs::read_to_string(format!("/proc/{pid}/io")).map_or(0, |io| line(&io, "write_bytes:"));
    Ok(Usage { cpu: Duration::from_millis(ticks * 1000 / ticks_per_second), written_bytes })
}

/// Returns what several processes have used together.
pub(crate) fn usage_of_all(pids: &[u32]) -> anyhow::Result<Usage> {
    let mut all = Usage::default();
    for pid in pids {
        let usage = usage(*pid)?;
        all.cpu += usage.cpu;
        all.written_bytes += usage.written_bytes;
    }
    Ok(all)
}

/// Resident memory in bytes, with shared pages divided among the processes that share them.
pub(crate) fn pss_bytes(pid: u32) -> u64 {
    fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).map_or(0, |sums| line(&sums, "Pss:") * 1024)
}

pub(crate) fn available_memory_bytes() -> u64 {
    fs::read_to_string("/proc/meminfo").map_or(0, |memory| line(&memory, "MemAvailable:") * 1024)
}

/// Makes the allocations of a process fail beyond this size of its heap and stacks.
pub(crate) fn cap_memory(pid: u32, bytes: u64) -> std::io::Result<()> {
    prlimit(Pid::from_raw(pid.cast_signed()), Resource::Data, Rlimit { current: Some(bytes), maximum: Some(bytes) })?;
    Ok(())
}

/// Raises this process's soft limit of open files to the hard one, and returns that.
pub(crate) fn raise_files_limit() -> std::io::Result<usize> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    Ok(maximum.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX))
}

/// Waits until the processes write less than 1 MiB in half a second, so that their engines have
/// stored what they were filled with. Gives up after two minutes.
pub(crate) fn await_few_writes(pids: &[u32]) -> anyhow::Result<()> {
    for _ in 0..240 {
        let before = usage_of_all(pids)?.written_bytes;
        std::thread::sleep(Duration::from_millis(500));
        if usage_of_all(pids)?.written_bytes - before < 1 << 20 {
            break;
        }
    }
    Ok(())
}

/// Largest resident memory since [`reset_peak`], in bytes.
pub fn peak_rss_bytes(pid: u32) -> u64 {
    fs::read_to_string(format!("/proc/{pid}/status")).map_or(0, |status| line(&status, "VmHWM:") * 1024)
}

/// Resident memory now, in bytes.
pub fn rss_bytes(pid: u32) -> u64 {
    fs::read_to_string(format!("/proc/{pid}/status")).map_or(0, |status| line(&status, "VmRSS:") * 1024)
}

/// Resident memory now without mapped files, in bytes.
pub(crate) fn anonymous_bytes(pid: u32) -> u64 {
    fs::read_to_string(format!("/proc/{pid}/status")).map_or(0, |status| line(&status, "RssAnon:") * 1024)
}

/// Resets the peak of [`peak_rss_bytes`] to the memory that is resident now. Where this is not
/// allowed, the peak stays that of the process's whole life.
pub fn reset_peak(pid: u32) {
    let _ = fs::write(format!("/proc/{pid}/clear_refs"), "5");
}

/// Longest wait of [`settle`].
const SETTLE_MAX: Duration = Duration::from_secs(20);

/// Waits until the process was nearly idle for a second, so that its deferred work is done. Gives
/// up after 20 seconds.
pub fn settle(pid: u32) {
    settle_all(&[pid], SETTLE_MAX);
}

/// Waits until several processes were nearly idle for the same second. Returns false if that has
/// not happened within `patience`, or if one of them has ended.
pub(crate) fn settle_all(pids: &[u32], patience: Duration) -> bool {
    let idle_cpu = Duration::from_millis(50 * pids.len() as u64);
    let began = Instant::now();
    while began.elapsed() < patience {
        let Ok(before) = usage_of_all(pids) else { return false };
        std::thread::sleep(Duration::from_secs(1));
        let Ok(after) = usage_of_all(pids) else { return false };

        if after.cpu - before.cpu <= idle_cpu && after.written_bytes - before.written_bytes <= 1 << 20 {
            return true;
        }
    }
    false
}

/// CPU time of the calling thread. While a load runs, it is that of the whole load generator.
pub fn thread_cpu() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(u64::try_from(time.tv_sec).unwrap_or(0), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// Lets the calling thread run only on processors that are otherwise idle, as if it were on another
/// machine. Else a client that floods a server also floods the processors of the server and of the
/// other clients.
///
/// # Errors
/// If the system refuses.
pub fn only_when_idle() -> std::io::Result<()> {
    let parameters = libc::sched_param { sched_priority: 0 };
    // SAFETY: the pointer is to a value that lives for the call, which reads it; 0 is the calling
    // thread.
    match unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const parameters) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Lets the calling thread interrupt a server's threads when it becomes ready. Otherwise the
/// latency that it measures includes its own wait for a processor.
pub fn before_servers() {
    tenure_etcd_shim::priority::step_back(0);
}

fn line(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    value.and_then(|value| value.split_ascii_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sees_its_own_process() {
        let started = usage(std::process::id()).unwrap().cpu;
        let mut readings = std::iter::repeat_with(|| usage(std::process::id()).unwrap().cpu);
        assert!(readings.find(|cpu| *cpu != started).unwrap() > started);
        // The kernel's counts of memory are approximate, and other tests allocate meanwhile.
        let held = std::hint::black_box(vec![1_u8; 32 << 20]);
        for bytes in [rss_bytes(std::process::id()), peak_rss_bytes(std::process::id())] {
            assert!(bytes > held.len() as u64 / 2, "{bytes}");
        }
    }
}
