//! Sends txns so that an etcd takes them in their order, without a round trip for each.
//!
//! etcd starts a goroutine for each request, so requests that arrive together reach its log in any
//! order. A txn that comes too early fails its guard, and so do all after it. A short gap between
//! two txns makes that rare. Only the speed depends on the gap.

use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesOrdered;

/// Longer than an etcd takes from reading a request to proposing it.
const GAP: Duration = Duration::from_micros(400);

/// Returns the answers in order. `None` is that of a failed guard, after which no txn is sent.
pub(super) async fn send_spaced<T, E>(
    txns: impl IntoIterator<Item = impl Future<Output = Result<Option<T>, E>>>,
) -> Result<Vec<Option<T>>, E> {
    let mut answers = Vec::new();
    let mut under_way = FuturesOrdered::new();
    let mut txns = txns.into_iter().peekable();

    while let Some(txn) = txns.next() {
        under_way.push_back(txn);
        if txns.peek().is_none() {
            break;
        }

        // The next txn may go after the gap, or once all before it are answered.
        let mut gap = pin!(gap());
        while !under_way.is_empty() {
            tokio::select! {
                biased;
                Some(answer) = under_way.next() => answers.push(answer?),
                () = &mut gap => break,
            }
        }
        if answers.iter().any(Option::is_none) {
            break;
        }
    }

    while let Some(answer) = under_way.next().await {
        answers.push(answer?);
    }
    Ok(answers)
}

/// Sleeps on a thread, because tokio's timers count whole milliseconds.
async fn gap() {
    let _ = tokio::task::spawn_blocking(|| std::thread::sleep(GAP)).await;
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::time::Instant;

    use tokio::sync::Barrier;

    use super::*;

    #[tokio::test]
    async fn txns_wait_for_the_gap_and_not_for_an_answer() {
        let all_sent = Barrier::new(5);
        let txn = async |number| {
            all_sent.wait().await;
            Ok::<_, ()>(Some(number))
        };

        let began = Instant::now();
        let answers = send_spaced((0..5).map(txn)).await.unwrap();
        assert_eq!(answers, [0, 1, 2, 3, 4].map(Some));
        assert!(began.elapsed() >= 4 * GAP);
    }

    #[tokio::test]
    async fn no_txn_is_sent_once_a_guard_has_failed() {
        let sent = RefCell::new(Vec::new());
        let txn = async |number| {
            sent.borrow_mut().push(number);
            Ok::<_, ()>((number < 2).then_some(number))
        };

        let answers = send_spaced((0..5).map(txn)).await.unwrap();
        assert_eq!(answers, [Some(0), Some(1), None]);
        assert_eq!(sent.take(), [0, 1, 2]);
    }
}
