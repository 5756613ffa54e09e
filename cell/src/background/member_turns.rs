//! Members take turns at work that keeps a disk busy for long: the check for rot, and the purge.
//! The other members then stay fast, and members that share their storage do not add up. One member
//! also does one of the two at a time, because a check keeps the files that a purge replaces.
//!
//! A member first says that it has a turn, and then asks the others. So of two that begin at once,
//! at least one sees the other and waits.

use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::member::inner::Inner;

/// Ends when it is dropped.
pub(super) struct Turn(Weak<Inner>);

impl Turn {
    /// Keeps the turn until the member stops.
    pub(super) fn keep(mut self) {
        self.0 = Weak::new();
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(member) = self.0.upgrade() {
            member.turns_taken.fetch_sub(1, Ordering::SeqCst);
        }
    }
}

/// Waits until some work is due and nobody has a turn. It looks about once in `look_period`. It
/// waits for others no longer than `wait_max`, because their work may hang. `None`: the member has
/// stopped.
pub(super) async fn next_turn(
    cell: &Weak<Inner>,
    look_period: Duration,
    wait_max: Duration,
    is_due: impl Fn(&Inner) -> bool,
) -> Option<Turn> {
    let mut waits_since = None;
    loop {
        // Members that have started together would otherwise give way to each other every time.
        sleep(look_period.mul_f64(rand::random_range(0.5..1.0))).await;

        let member = cell.upgrade()?;
        // A member that is not set up may not know the others yet.
        if !is_due(&member) || !member.is_set_up.load(Ordering::Acquire) {
            waits_since = None;
            continue;
        }

        let is_taken_here = member.turns_taken.fetch_add(1, Ordering::SeqCst) > 0;
        let turn = Turn(cell.clone());
        let is_taken = is_taken_here || member.ask_others().await.iter().flatten().any(|other| other.is_verifying);
        if !is_taken || waits_since.get_or_insert_with(Instant::now).elapsed() >= wait_max {
            return Some(turn);
        }
    }
}
