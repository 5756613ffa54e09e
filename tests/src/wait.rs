//! Waits for conditions.

use std::time::Duration;

/// Upper limit of a wait that should have ended long ago. It judges no performance.
pub const PATIENCE: Duration = Duration::from_secs(300);

/// Repeats an attempt until it has a result.
pub async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let mut look = tokio::time::interval(Duration::from_millis(20));
    let repeated = async {
        loop {
            look.tick().await;
            if let Some(result) = attempt().await {
                return result;
            }
        }
    };
    tokio::time::timeout(PATIENCE, repeated).await.expect(what)
}
