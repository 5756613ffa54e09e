//! Decides whether a tenant with [`Headroom`] has space for a command.

use bytes::Bytes;

use crate::command::Command;
use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::headroom::{EVENTS, Headroom, Rank, resource_of, split_prefix};
use crate::key::head::{self, Head};
use crate::limits::VERSION_OVERHEAD_BYTES;
use crate::mvcc::read;
use crate::quota::db_size_bytes;
use crate::store::SpaceCause;
use crate::types::{KeyRange, PutRequest, TenantId, TxnOp, TxnRequest, Usage};

/// Rows that are passed one by one before a seek is cheaper.
const STEPS_BEFORE_SEEK: usize = 8;

/// The bytes of a tenant's live events. They are counted when the state is loaded, and then kept up
/// to date. So no command counts, and the number is the same on all members although it is not
/// stored.
pub(super) struct EventBytes(Result<u64, Box<Fault>>);

impl Default for EventBytes {
    fn default() -> Self {
        EventBytes(Ok(0))
    }
}

impl EventBytes {
    /// A fault fails the tenant's next event, as if that command had read the row.
    pub(super) fn count<R: Reader>(reader: &R, tenant: TenantId) -> Self {
        let counted = count_event_bytes(reader, tenant).map_err(Box::new);
        EventBytes(counted.inspect_err(|fault| tracing::warn!(%tenant, %fault, "count the tenant's events")))
    }

    pub(super) fn add(&mut self, added_bytes: i64) {
        if let Ok(bytes) = &mut self.0 {
            *bytes = bytes.saturating_add_signed(added_bytes);
        }
    }

    fn get(&self) -> Result<u64, Fault> {
        self.0.as_ref().copied().map_err(|fault| match &**fault {
            Fault::Corrupt { what, key } => Fault::Corrupt { what, key: key.clone() },
            Fault::Io(_) | Fault::Engine(_) | Fault::Rules { .. } | Fault::Outdated { .. } => {
                Fault::Engine(format!("count the events: {fault}")).with_kind(fault.kind())
            }
        })
    }
}

/// What a tenant holds.
pub(super) struct Space<'a, R> {
    pub(super) reader: &'a R,
    pub(super) tenant: TenantId,
    pub(super) usage: Usage,
    pub(super) event_bytes: &'a EventBytes,
}

impl<R: Reader> Space<'_, R> {
    /// Returns why there is no space for the command. Both branches of a txn count, as in etcd.
    pub(super) fn lack(
        &self,
        headroom: Headroom,
        command: &Command,
        cost_bytes: u64,
    ) -> Result<Option<SpaceCause>, Fault> {
        let size_bytes = db_size_bytes(&self.usage).saturating_add(cost_bytes);
        let mut has_event = false;
        for_each_put(command, &mut |put| has_event |= resource_of(&put.key) == EVENTS);
        if has_event && self.event_bytes.get()? > headroom.event_share_bytes() && size_bytes >= headroom.near_bytes() {
            return Ok(Some(SpaceCause::Events));
        }

        if size_bytes < headroom.ceiling_bytes(Rank::Growth) {
            return Ok(None);
        }

        let mut ceilings = Vec::new();
        for_each_put(command, &mut |put| ceilings.push(self.ceiling_bytes(headroom, put)));
        let lowest = ceilings.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().min();
        let ceiling_bytes = lowest.unwrap_or(headroom.ceiling_bytes(Rank::Heartbeat));

        let is_history = self.usage.total_bytes / 2 > self.usage.live_bytes;
        let cause = if is_history { SpaceCause::History } else { SpaceCause::Objects };
        Ok(if size_bytes >= ceiling_bytes { Some(cause) } else { None })
    }

    fn ceiling_bytes(&self, headroom: Headroom, put: &PutRequest) -> Result<u64, Fault> {
        let live = read::newest(self.reader, self.tenant, &put.key)?.filter(|newest| !newest.tombstone);
        let new_bytes = (2 * put.key.len() + put.value.len()) as u64 + VERSION_OVERHEAD_BYTES;
        let growth_bytes = live.map(|live| new_bytes.saturating_sub(live.size_bytes));
        Ok(headroom.put_ceiling_bytes(put, growth_bytes, &self.usage))
    }
}

fn for_each_put(command: &Command, visit: &mut impl FnMut(&PutRequest)) {
    if let Command::Put(put) = command {
        visit(put);
    } else if let Command::Txn(txn) = command {
        for_each_put_of(txn, visit);
    }
}

fn for_each_put_of(txn: &TxnRequest, visit: &mut impl FnMut(&PutRequest)) {
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            TxnOp::Put(put) => visit(put),
            TxnOp::Txn(inner) => for_each_put_of(inner, visit),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
        }
    }
}

/// Sums the live events under every prefix. It seeks past the other resources.
fn count_event_bytes<R: Reader>(reader: &R, tenant: TenantId) -> Result<u64, Fault> {
    let with_slash = KeyRange::HalfOpen { start: Bytes::from_static(b"/"), end: Bytes::from_static(b"0") };
    let bounds = head::bounds(tenant, &with_slash);
    let mut cursor = reader.cursor(Family::Head, &bounds.lower, &bounds.upper)?;

    let mut bytes = 0;
    let mut steps = 0;
    while let Some((row, stored)) = cursor.entry() {
        let key = head::user_key(row);
        if resource_of(key) == EVENTS {
            let newest = Head::decode(stored)?;
            bytes += if newest.tombstone { 0 } else { newest.size_bytes };
        } else if steps >= STEPS_BEFORE_SEEK
            && let Some((prefix, _)) = split_prefix(key)
        {
            let events = [prefix, EVENTS, b"/"].concat();
            // The digit follows the slash, so that key is the first one after the prefix.
            let next = if key < &events[..] { events } else { [&prefix[..prefix.len() - 1], b"0"].concat() };
            cursor.seek(&head::encode_key(tenant, &next))?;
            steps = 0;
            continue;
        }

        steps += 1;
        cursor.advance()?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::engine::{Batch, Engine as _};
    use crate::{Envelope, MemoryEngine, NoObserver, StateMachine, TenantCommand};

    const ACME: TenantId = TenantId(1);

    /// Returns a state whose only tenant has one event, and no headroom.
    fn with_an_event() -> StateMachine<MemoryEngine> {
        let create = Envelope::new(TenantId(0), 1, Command::Tenant(TenantCommand::create("acme")));
        let put = Envelope::new(ACME, 1, Command::Put(PutRequest::new("/registry/events/a", "x")));
        let mut machine = StateMachine::open(Arc::new(MemoryEngine::new()), Arc::new(NoObserver)).unwrap();
        machine.apply(vec![(1, vec![create.encode(), put.encode()])]).unwrap();
        machine.flush().unwrap();
        machine
    }

    fn after_a_start(machine: &StateMachine<MemoryEngine>) -> Result<u64, Fault> {
        let started = StateMachine::open(Arc::clone(&machine.store.engine), Arc::new(NoObserver)).unwrap();
        started.registry.tenants[&ACME].event_bytes.get()
    }

    // A label or a quota may give the tenant headroom later, and no command may have to count then.
    #[test]
    fn a_start_counts_the_events_of_a_tenant_without_headroom() {
        assert!(after_a_start(&with_an_event()).unwrap() > 0);
    }

    #[test]
    fn the_events_of_a_stopped_tenant_are_counted_too() {
        let mut machine = with_an_event();
        let tenant = machine.registry.tenants.get_mut(&ACME).unwrap();
        let kept = std::mem::take(&mut tenant.event_bytes).get().unwrap();
        tenant.profile = Arc::new(tenant.profile.stopped("a bug".to_string()));
        machine.count_events();
        assert_eq!(machine.registry.tenants[&ACME].event_bytes.get().unwrap(), kept);
    }

    #[test]
    fn an_undecodable_event_fails_no_start_and_stays_the_fault_of_its_tenant() {
        let (machine, mut batch) = (with_an_event(), Batch::default());
        batch.put(Family::Head, head::encode_key(ACME, b"/registry/events/b"), Bytes::new());
        machine.store.engine.write(&batch).unwrap();
        assert!(after_a_start(&machine).unwrap_err().is_undecodable());
    }
}
