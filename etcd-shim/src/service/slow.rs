//! Slow requests: their phases for the tenant's sums, and their lines in the log
//! (`--warning-unary-request-duration`).
//!
//! A method says which keys its request is about, and when it begins to wait for something else.
//!
//! What must hold: a line has keys and sizes, and never a value. Each tenant has its own limit of
//! lines, so that one tenant neither fills the log nor hides the slow requests of another. All
//! tenants together have a limit too.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_cell::fairness::waits::{Phase, SLOW_CALL, Waits};
use tonic::metadata::MetadataMap;

use crate::identity::ConnectionIdentity;
use crate::known_client::KnownClient;
use crate::proto::etcdserverpb::TxnRequest;
use crate::proto::etcdserverpb::request_op::Request;

/// etcd's default.
pub(crate) const SLOW_DEFAULT: Duration = Duration::from_millis(300);

/// A longer key is cut in the log.
const KEY_BYTES_MAX: usize = 256;

/// The methods whose work is to wait for other clients.
const WAITING: [&str; 5] = ["lock", "campaign", "observe", "watch", "lease_keep_alive"];

/// The unary methods of the KV service, which name their stages.
const STAGED: [&str; 5] = ["range", "put", "delete_range", "txn", "compact"];

/// A range is a large list from so many keys or bytes on.
const LIST_KEYS_MIN: u64 = 1_000;
const LIST_BYTES_MIN: usize = 1 << 20;

/// Returns the phase of a read that has counted these keys, and has returned these bytes.
pub(crate) fn phase_of_read(keys: u64, bytes: usize) -> Phase {
    if keys >= LIST_KEYS_MIN || bytes >= LIST_BYTES_MIN { Phase::List } else { Phase::Read }
}

/// What a call spends its time on.
#[derive(Clone, Copy)]
pub(crate) enum Stage {
    Other,
    /// Waits until the leader is confirmed, and this member has applied all earlier writes.
    Confirm,
    /// Waits for a reading thread and for the response's memory, and reads.
    Read,
    /// Waits for the response's memory, the log, the other members and apply.
    Commit,
}

/// Where the time of one call goes.
pub(crate) struct Timing {
    method: &'static str,
    stage: Stage,
    since: Instant,
    /// By stage.
    spent: [Duration; 4],
    /// A key, and the end of its range.
    keys: Option<(Bytes, Bytes)>,
    request_bytes: Option<usize>,
    pub(crate) response_bytes: Option<usize>,
    /// What [`Stage::Read`] counts as.
    pub(crate) read_phase: Phase,
}

impl Timing {
    pub(crate) fn begin(method: &'static str) -> Self {
        Timing {
            method,
            stage: Stage::Other,
            since: Instant::now(),
            spent: Default::default(),
            keys: None,
            request_bytes: None,
            response_bytes: None,
            read_phase: Phase::Read,
        }
    }

    pub(crate) fn enter(&mut self, stage: Stage) {
        let now = Instant::now();
        self.spent[self.stage as usize] += now - self.since;
        self.stage = stage;
        self.since = now;
    }

    pub(crate) fn about(&mut self, request: &impl prost::Message, key: &Bytes, range_end: &Bytes) {
        self.request_bytes = Some(request.encoded_len());
        self.keys = Some((key.clone(), range_end.clone()));
    }

    /// A txn is described by the keys of its first operation.
    pub(crate) fn about_txn(&mut self, txn: &TxnRequest) {
        let none = &Bytes::new();
        let (key, range_end) = match txn.success.iter().chain(&txn.failure).find_map(|op| op.request.as_ref()) {
            Some(Request::RequestRange(range)) => (&range.key, &range.range_end),
            Some(Request::RequestPut(put)) => (&put.key, none),
            Some(Request::RequestDeleteRange(delete)) => (&delete.key, &delete.range_end),
            Some(Request::RequestTxn(_)) | None => {
                txn.compare.first().map_or((none, none), |of| (&of.key, &of.range_end))
            }
        };
        self.about(txn, key, range_end);
    }

    /// Ends the call, whose headers arrived at `arrived`.
    pub(crate) fn end(&mut self, identity: &ConnectionIdentity, metadata: &MetadataMap, arrived: Instant) {
        let Some(client) = &identity.client else { return };
        let took = arrived.elapsed();
        let is_counted = self.may_be_slow(took);
        if (!is_counted && took < client.slow_log.threshold) || WAITING.contains(&self.method) {
            return;
        }

        self.enter(Stage::Other);
        if is_counted
            && STAGED.contains(&self.method)
            && let Some(waits) = identity.waits()
        {
            self.add_to(waits, took);
        }
        if took > client.slow_log.threshold {
            self.log(identity, client, metadata, took);
        }
    }

    /// A large response is sent after its method has ended, and that may take most of the time.
    fn may_be_slow(&self, took: Duration) -> bool {
        took >= SLOW_CALL || self.response_bytes.is_some_and(|bytes| bytes >= LIST_BYTES_MIN)
    }

    fn add_to(&self, waits: &Waits, took: Duration) {
        let [_, confirm, read, commit] = self.spent;
        waits.spend(Phase::Queue, took.saturating_sub(confirm + read + commit));
        waits.spend(Phase::Confirm, confirm);
        waits.spend(self.read_phase, read);
        waits.spend(Phase::Commit, commit);
    }

    fn log(&self, identity: &ConnectionIdentity, client: &KnownClient, metadata: &MetadataMap, took: Duration) {
        let Some(left_out) = client.slow_log.line(self.since) else { return };

        let (key, range_end) = self.keys.clone().unwrap_or_default();
        let [other_ms, confirm_ms, read_ms, commit_ms] = self.spent.map(milliseconds);
        tracing::warn!(
            tenant = identity.tenant(),
            user = client.id.user(),
            from = client.id.host.map(|host| host.to_string()),
            call = self.method,
            trace_id = trace_id(metadata),
            key = printed(&key),
            range_end = printed(&range_end),
            request_bytes = self.request_bytes,
            response_bytes = self.response_bytes,
            took_ms = milliseconds(took),
            queue_ms = milliseconds(took.saturating_sub(self.spent.iter().sum())),
            confirm_ms,
            read_ms,
            commit_ms,
            other_ms,
            left_out,
            "request took too long"
        );
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the id in the header `traceparent` of W3C Trace Context.
fn trace_id(metadata: &MetadataMap) -> Option<&str> {
    let id = metadata.get("traceparent")?.to_str().ok()?.split('-').nth(1)?;
    let is_id = id.len() == 32 && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_id { Some(id) } else { None }
}

/// Returns a key as logs and administrators get it.
pub(crate) fn printed(key: &[u8]) -> Option<String> {
    if key.is_empty() {
        return None;
    }
    Some(key.get(..KEY_BYTES_MAX).unwrap_or(key).escape_ascii().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_list_counts_although_it_was_read_quickly() {
        let mut timing = Timing::begin("range");
        for (bytes, is_counted) in [(LIST_BYTES_MIN - 1, false), (LIST_BYTES_MIN, true)] {
            timing.response_bytes = Some(bytes);
            assert_eq!(timing.may_be_slow(SLOW_CALL / 10), is_counted);
        }
    }

    #[test]
    fn only_a_well_formed_trace_id_reaches_the_log() {
        let id = "4bf92f3577b34da6a3ce929d0e0e4736";
        for (header, wanted) in [
            (format!("00-{id}-00f067aa0ba902b7-01"), Some(id)),
            (format!("00-{id}0-00f067aa0ba902b7-01"), None),
            (format!("00-{}-00f067aa0ba902b7-01", "\"".repeat(32)), None),
            (id.to_string(), None),
        ] {
            let mut metadata = MetadataMap::new();
            metadata.insert("traceparent", header.parse().unwrap());
            assert_eq!(trace_id(&metadata), wanted, "{header}");
        }
    }
}
