//! A timer of nanoseconds. The runtime's own timers count whole milliseconds, which is too coarse
//! for thousands of requests a second.

use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};

pub(crate) struct Timer(tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>);

impl Timer {
    pub(crate) fn new() -> Self {
        let fd = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC);
        // SAFETY: the registration owns the descriptor, which stays the same and is closed after
        // it was deregistered.
        let registered = unsafe { tokio::io::unix::AsyncFd::register(fd.expect("a timer")) };
        Timer(registered.expect("a runtime"))
    }

    pub(crate) async fn wait_until(&self, due: Instant) {
        let wait = due.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
        let it_value = Timespec { tv_sec: wait.as_secs().cast_signed(), tv_nsec: wait.subsec_nanos().into() };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once).expect("a timer that was made");
        let mut ready = self.0.readable().await.expect("the runtime's");
        let mut count = [0; 8];
        let _ = rustix::io::read(self.0.get_ref(), &mut count);
        ready.clear_ready();
    }
}
