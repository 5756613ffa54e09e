//! Deletes of many keys: those of a range, and those of a lease.
//!
//! A few bytes of the log can name all keys of a tenant. So a delete first measures its keys, and
//! then deletes them a step at a time. Only the rows that it writes stay in memory, packed.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::bounded::Bounded;
use super::read;
use super::write::{Step, Writer, visit_attached};
use crate::engine::{Family, Reader};
use crate::error::{Fault, Refusal};
use crate::key::head::Head;
use crate::key::lease::{self, Grant};
use crate::limits::{
    DELETE_STEP_BYTES, SHARED_REVOKE_BYTES_MAX, TXN_REPLY_BYTES_MAX, TXN_ROWS_MAX, delete_memory_bytes,
};
use crate::types::{DeleteRangeRequest, KeyRange, LeaseId};

/// How far a revoke has come.
pub(crate) enum Revoked {
    /// The lease is gone. It had this TTL.
    Wholly { ttl_seconds: i64 },
    /// Its keys are too large for one revision. The first of them are gone.
    Partly,
    /// Its keys are too large for an entry that has other commands too. Nothing has changed.
    NotYet,
}

/// The keys of one step, with their newest versions.
#[derive(Default)]
struct Doomed {
    keys: Vec<(Bytes, Head)>,
    /// What deleting all keys that were offered takes, including those beyond the step.
    memory_bytes: usize,
}

impl Doomed {
    /// Keeps the key unless the step is full. Breaks once it is.
    fn offer(&mut self, key: &[u8], live: Head) -> ControlFlow<()> {
        if self.memory_bytes < DELETE_STEP_BYTES {
            self.keys.push((Bytes::copy_from_slice(key), live));
        }
        self.memory_bytes += delete_memory_bytes(key, live.lease != LeaseId::NONE);
        stop_if(self.memory_bytes >= DELETE_STEP_BYTES)
    }

    /// Returns the last key, if the step is full and more may follow.
    fn continues_at(self) -> Option<Bytes> {
        if self.memory_bytes < DELETE_STEP_BYTES {
            return None;
        }
        self.keys.last().map(|(key, _)| key.clone())
    }
}

fn stop_if(is_done: bool) -> ControlFlow<()> {
    if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

impl<R: Reader> Writer<'_, R> {
    /// Deletes every key in the range. Returns their number, and their last versions if requested.
    /// If the delete is refused, nothing has changed.
    pub(crate) fn delete_range(&mut self, delete: &DeleteRangeRequest) -> Step<(u64, Vec<Bytes>)> {
        let Some(mut doomed) = self.first_step(delete, TXN_ROWS_MAX)? else { return Ok(Err(Refusal::TxnTooLarge)) };

        let mut deleted = 0;
        let mut prev_kvs = Vec::new();
        loop {
            for (key, live) in &doomed.keys {
                let old = self.delete(key, *live, delete.prev_kv)?;
                if delete.prev_kv {
                    prev_kvs.extend(old);
                }
                deleted += 1;
            }

            let rest = match (doomed.continues_at(), &delete.range) {
                (None, _) | (_, KeyRange::Single(_)) => return Ok(Ok((deleted, prev_kvs))),
                (Some(start), KeyRange::HalfOpen { end, .. }) => KeyRange::HalfOpen { start, end: end.clone() },
                (Some(start), KeyRange::From(_)) => KeyRange::From(start),
            };

            doomed = Doomed::default();
            // The first step has counted these rows as work.
            self.overlay.uncounted(|overlay| {
                read::live_heads(overlay, self.tenant, &rest, &mut |key, live| Ok(doomed.offer(key, live)))
            })?;
        }
    }

    /// Measures the whole delete, and returns its first keys. `None`: it exceeds a bound.
    fn first_step(&self, delete: &DeleteRangeRequest, rows_max: u64) -> Result<Option<Doomed>, Fault> {
        let mut doomed = Doomed::default();
        let mut keys = 0;
        let mut reply_bytes = 0usize;
        let mut fits = true;

        // Deleted keys have rows until they are compacted, and no other bound counts those.
        let reader = Bounded::new(&*self.overlay, self.rules, self.overlay.visited_rows() + rows_max);
        read::live_heads(&reader, self.tenant, &delete.range, &mut |key, live| {
            let _ = doomed.offer(key, live);
            keys += 1;
            if delete.prev_kv {
                reply_bytes = reply_bytes.saturating_add(usize::try_from(live.size_bytes).unwrap_or(usize::MAX));
            }
            fits = reply_bytes <= TXN_REPLY_BYTES_MAX && self.may_delete(keys, doomed.memory_bytes + reply_bytes);
            Ok(stop_if(!fits))
        })?;

        Ok(if fits && !reader.is_exceeded() { Some(doomed) } else { None })
    }

    /// Removes a lease, and its keys in ascending order in the same revision. Nobody could be
    /// refused when a lease expires, so a revoke that exceeds a bound has to be repeated instead.
    /// `is_alone`: the command has an entry of its own.
    pub(crate) fn revoke(&mut self, id: LeaseId, is_alone: bool) -> Step<Revoked> {
        let Some(stored) = self.overlay.get(Family::Lease, &lease::grant_key(self.tenant, id))? else {
            return Ok(Err(Refusal::LeaseNotFound(id)));
        };

        let mut keys = 0;
        let mut memory_bytes = 0;
        let mut fits = true;
        visit_attached(self.overlay, self.tenant, id, b"", &mut |key| {
            memory_bytes += delete_memory_bytes(key, true);
            fits = if !self.rules.are_contained() {
                true
            } else if is_alone {
                keys == 0 || self.may_delete(keys + 1, memory_bytes)
            } else {
                memory_bytes <= SHARED_REVOKE_BYTES_MAX
            };
            keys += usize::from(fits);
            Ok(stop_if(!fits))
        })?;

        let revoked = if fits {
            self.overlay.delete(Family::Lease, lease::grant_key(self.tenant, id));
            self.row.usage.leases -= 1;
            Revoked::Wholly { ttl_seconds: Grant::decode(stored)?.ttl_seconds }
        } else if is_alone {
            Revoked::Partly
        } else {
            return Ok(Ok(Revoked::NotYet));
        };
        self.delete_attached(id, keys)?;
        Ok(Ok(revoked))
    }

    /// Deletes the first keys of a lease.
    fn delete_attached(&mut self, id: LeaseId, mut keys_left: usize) -> Result<(), Fault> {
        let mut next = Some(Bytes::new());
        while keys_left > 0
            && let Some(from) = next
        {
            let mut doomed = Doomed::default();
            visit_attached(self.overlay, self.tenant, id, &from, &mut |key| {
                Ok(doomed.offer(key, self.live(key)?.expect("an attached key exists")))
            })?;

            for (key, live) in doomed.keys.iter().take(keys_left) {
                self.delete(key, *live, false)?;
                keys_left -= 1;
            }
            next = doomed.continues_at();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{Engine, MemoryEngine};
    use crate::key::meta::TenantRow;
    use crate::mvcc::overlay::Overlay;
    use crate::rules::Rules;
    use crate::types::{PutRequest, TenantId};

    #[test]
    fn deleted_keys_count_as_rows_unless_the_rules_are_older() {
        for (rules, is_bounded) in [(Rules::NEWEST, true), (Rules::LOWEST, false)] {
            let (engine, all) = (MemoryEngine::new(), DeleteRangeRequest::from(KeyRange::prefix("k")));
            let (mut overlay, mut row) = (Overlay::new(engine.view()), TenantRow::new("t".to_string()));
            let mut writer = Writer::new(&mut overlay, TenantId(1), &mut row, rules, false);
            for number in 0..20 {
                writer.put(&PutRequest::new(format!("k{number}"), "v")).unwrap().unwrap();
            }
            writer.delete_range(&all).unwrap().unwrap();
            assert!(writer.first_step(&all, 30).unwrap().is_some());
            assert_eq!(writer.first_step(&all, 10).unwrap().is_none(), is_bounded);
        }
    }
}
