//! Discarding a batch in which a command has failed, so that the member need not end.
//!
//! Until a batch is written, its commands change only the overlay and the registry. The overlay is
//! gone with the failure, and the registry is read from the engine again, as at a start. So no
//! memory stays that the command may have half changed.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::StateMachine;
use super::registry::Registry;
use super::space::EventBytes;
use crate::command::Glance;
use crate::engine::Engine;
use crate::error::Fault;
use crate::types::TenantId;

impl<E: Engine> StateMachine<E> {
    /// Internal. Returns to the state before a batch of these commands, which has ended with a
    /// panic or a fault. Returns false if the batch was being written or published. The state
    /// machine must not be used again then.
    ///
    /// # Errors
    /// Same as [`StateMachine::open`].
    #[doc(hidden)]
    pub fn discard_batch(&mut self, commands: &[Bytes]) -> Result<bool, Fault> {
        if self.is_writing {
            return Ok(false);
        }

        let view = self.store.engine.view();
        let mut discarded = std::mem::replace(&mut self.registry, Registry::load(&view)?);
        self.to_skip.clear();

        // A command changes the count of no other tenant, and counting all would take long.
        let concerned: BTreeSet<TenantId> = commands.iter().map(|command| Glance::at(command).tenant).collect();
        for (id, tenant) in &mut self.registry.tenants {
            tenant.event_bytes = match discarded.tenants.remove(id) {
                Some(before) if !concerned.contains(id) => before.event_bytes,
                Some(_) | None => EventBytes::count(&view, *id),
            };
        }

        let of_arrivals = self.registry.arrivals.keys().map(|id| (*id, EventBytes::count(&view, *id)));
        self.registry.arrived_event_bytes = of_arrivals.collect();
        Ok(true)
    }
}
