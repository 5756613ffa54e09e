//! The figures of a run: recorded while it goes on, summed up at its end.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

/// The figures of a finished run. Latencies are in microseconds.
#[derive(Clone, Debug)]
pub struct Measured {
    pub seconds: f64,
    pub operations: u64,
    /// Those of the operations that ended after the measured time.
    pub late_operations: u64,
    /// Keys, events or operations, see [`super::workload::Workload::unit`].
    pub units: u64,
    pub errors: u64,
    /// Text of the first error.
    pub error: Option<String>,
    pub latency_us: Histogram<u64>,
    /// p99 of the latencies in each second.
    pub p99_us_by_second: Vec<u64>,
    /// From a put to its event at a watcher.
    pub event_latency_us: Histogram<u64>,
    /// From a progress request to its notification.
    pub progress_latency_us: Histogram<u64>,
    pub server_cpu: Option<Duration>,
    pub client_cpu: Duration,
    pub peak_rss_bytes: Option<u64>,
    pub written_bytes: Option<u64>,
}

impl Measured {
    pub fn units_per_second(&self) -> f64 {
        self.units as f64 / self.seconds
    }

    pub fn operations_per_second(&self) -> f64 {
        self.operations as f64 / self.seconds
    }

    pub fn server_cpu_us_per_unit(&self) -> Option<f64> {
        self.server_cpu.map(|cpu| cpu.as_secs_f64() * 1e6 / self.units.max(1) as f64)
    }

    pub fn client_cpu_us_per_unit(&self) -> f64 {
        self.client_cpu.as_secs_f64() * 1e6 / self.units.max(1) as f64
    }
}

/// The figures of a run that goes on.
pub(super) struct Recorder {
    pub(super) measuring: bool,
    /// When the measured time ended, while requests that fell due in it are still open.
    pub(super) ended: Option<Instant>,
    pub(super) operations: u64,
    pub(super) units: u64,
    pub(super) errors: u64,
    pub(super) error: Option<String>,
    begun: Instant,
    pub(super) latency_us: Histogram<u64>,
    /// The same latencies, by the second in which the request was due.
    pub(super) latency_us_by_second: Vec<Histogram<u64>>,
    pub(super) event_latency_us: Histogram<u64>,
    pub(super) progress_latency_us: Histogram<u64>,
}

/// A histogram of times in microseconds, up to two minutes, with this many significant digits.
pub(crate) fn histogram(digits: u8) -> Histogram<u64> {
    Histogram::new_with_bounds(1, 120_000_000, digits).expect("fixed bounds")
}

impl Recorder {
    pub(super) fn new() -> Self {
        Recorder {
            measuring: false,
            ended: None,
            operations: 0,
            units: 0,
            errors: 0,
            error: None,
            begun: Instant::now(),
            latency_us: histogram(3),
            latency_us_by_second: Vec::new(),
            event_latency_us: histogram(3),
            progress_latency_us: histogram(3),
        }
    }

    /// A recorder whose measured time begins now.
    pub(super) fn measuring() -> Self {
        Recorder { measuring: true, ..Recorder::new() }
    }

    /// Records a request that was due at `due` and has ended now, or is given up now.
    pub(super) fn latency(&mut self, due: Instant) {
        let took_us = micros(due.elapsed());
        self.latency_us.saturating_record(took_us);
        let second = due.saturating_duration_since(self.begun).as_secs();
        let second = usize::try_from(second).expect("a run of some minutes");
        if second >= self.latency_us_by_second.len() {
            self.latency_us_by_second.resize_with(second + 1, || histogram(2));
        }
        self.latency_us_by_second[second].saturating_record(took_us);
    }

    pub(super) fn error(&mut self, text: impl FnOnce() -> String) {
        self.errors += 1;
        if self.error.is_none() {
            self.error = Some(text());
        }
    }
}

pub(super) fn nanos_since(started: Instant) -> u64 {
    u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// Whole microseconds, at least one.
pub(super) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `Histogram::new` grows for values beyond its range, but not for those that are recorded as
    /// saturating: it turns them into its smallest ones.
    #[test]
    fn slow_requests_are_recorded_as_slow() {
        let mut times_us = histogram(3);
        times_us.saturating_record(60_000_000);
        assert!(times_us.value_at_quantile(0.5) >= 60_000_000, "{}", times_us.value_at_quantile(0.5));
    }
}
