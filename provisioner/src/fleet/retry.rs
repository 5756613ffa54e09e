//! Which failed calls are repeated, and how often.

use std::time::Duration;

use tonic::{Code, Status};

use super::refusal::AdminRefusal;

/// Returns whether a call failed because its member or the connection to it was lost.
pub fn is_unanswered(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown)
}

/// Returns whether the same call of the admin API may succeed later, or at another member. A stream
/// that breaks may end with `Internal`.
pub fn is_retryable(status: &Status) -> bool {
    let is_busy = AdminRefusal::of(status) == AdminRefusal::Busy;
    is_unanswered(status) || is_busy || matches!(status.code(), Code::Aborted | Code::Internal)
}

/// How long a client keeps trying. The default outlasts the restart of a member.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// Failures in a row, without progress between them, after which a procedure ends.
    pub attempts: u32,
    /// Pause after a failure.
    pub pause: Duration,
    /// Time for one member to accept a connection and describe its cell.
    pub answer_timeout: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        RetryPolicy { attempts: 30, pause: Duration::from_secs(1), answer_timeout: Duration::from_secs(60) }
    }
}

impl RetryPolicy {
    /// Counts a failure. If another attempt is allowed, pauses and returns true.
    pub(crate) async fn allows(self, failures: &mut u32) -> bool {
        *failures += 1;
        if *failures < self.attempts {
            tokio::time::sleep(self.pause).await;
        }
        *failures < self.attempts
    }
}

/// Makes one call, as in `call!(cell.get_tenant(request))`, and names the cell in its error.
macro_rules! call {
    ($cell:ident.$method:ident($request:expr)) => {{
        let answer = $cell.client.$method($request).await;
        answer.map(tonic::Response::into_inner).map_err(|status| $cell.cell.call_error(status))
    }};
}

/// Repeats a call, or any attempt that returns a `CellsError`, at a member that answers.
macro_rules! retry {
    ($cell:ident.$method:ident($request:expr)) => {
        $crate::fleet::retry!($cell, $crate::fleet::call!($cell.$method($request)))
    };
    ($cell:ident, $attempt:expr) => {{
        let mut failures = 0;
        loop {
            match $attempt {
                Err(error) if error.is_retryable() && $cell.retry.allows(&mut failures).await => {
                    $cell.reconnect().await
                }
                result => break result,
            }
        }
    }};
}

pub(crate) use {call, retry};
