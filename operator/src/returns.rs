//! Whether clients are still returning to a member that has restarted.
//!
//! A client with the members' addresses returns gradually. A client behind one address stays where
//! it has gone. So no count of connections is sure to be reached, and the sign is that it stops
//! rising. An operator that has forgotten its counts only waits longer.

use std::collections::HashMap;

use parking_lot::Mutex;

/// Time after a member's start from which nobody waits for its clients. A member paces them for
/// half of that time.
pub(crate) const RETURN_SECONDS_MAX: i64 = 300;

/// By a pod's UID: its highest count of connections, and the second in which it was first seen.
#[derive(Default)]
pub(crate) struct ClientReturns(Mutex<HashMap<String, (u64, i64)>>);

impl ClientReturns {
    /// Notes a pod's connections. Returns the seconds for which they have not risen.
    pub(crate) fn steady_seconds(&self, pod: String, connections: u64, now_seconds: i64) -> i64 {
        let mut all = self.0.lock();
        all.retain(|_, (_, since)| now_seconds - *since <= RETURN_SECONDS_MAX);
        let (highest, since) = all.entry(pod).or_insert((connections, now_seconds));
        if connections > *highest {
            *highest = connections;
            *since = now_seconds;
        }
        now_seconds - *since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_high_starts_the_wait_again() {
        let returns = ClientReturns::default();
        let looks = [("a", 10, 0), ("a", 500, 40), ("a", 490, 50), ("a", 500, 70), ("b", 0, 80), ("a", 501, 90)];
        let steady = looks.map(|(pod, connections, now)| returns.steady_seconds(pod.into(), connections, now));
        assert_eq!(steady, [0, 0, 10, 30, 0, 0]);
    }
}
