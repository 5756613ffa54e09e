//! A plan, and how it is carried out.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use tenure_admin_api::v1::{self as api, PastMoment};
use tenure_kube_data::{ObjectName, ObjectSelection, encryption};
use tokio::time::sleep;

use super::order::{UndoStage, UndoStages, stages};
use super::plan::{PlannedObject, PlannedObjects, UndoAction, UndoOptions, plan};
use super::survey::{UndoSurvey, deleted_since};
use crate::cells::CellsError;
use crate::fleet::retry;
use crate::output;
use crate::past::error::PastError;
use crate::past::reader::PastReader;
use crate::transfer::ProgressEvent;

/// Writes in one call, and the bytes after which it has no further one.
const CALL_WRITES: usize = 100;
const CALL_BYTES: usize = 1 << 20;

/// Time for controllers to see one stage before the next. Their caches are filled by one watch for
/// each resource, and those keep no order among each other.
const SETTLE: Duration = Duration::from_secs(2);

/// Time after which the namespace controller empties a terminating namespace. Of an encrypted one
/// nothing else shows that it was.
const NAMESPACE_GRACE: Duration = Duration::from_secs(6);

/// What an undo would do.
pub struct UndoPlan {
    /// The tenant's revision when the plan was made.
    pub revision: i64,
    planned: PlannedObjects,
    stages: UndoStages,
    selection: ObjectSelection,
    id: u32,
}

/// What an undo has done. It is complete if the last three are empty or 0.
#[derive(Debug, Default)]
pub struct UndoOutcome {
    pub written: usize,
    /// Not written, because the object, its namespace or an address changed after the plan.
    pub changed: Vec<ObjectName>,
    /// Not tried, because they may need one of those.
    pub untried: usize,
    /// Written, and deleted again by somebody.
    pub deleted_again: Vec<ObjectName>,
}

impl UndoPlan {
    /// Compares the selected objects of a moment with those of now. Writes nothing.
    ///
    /// # Errors
    /// [`PastError`].
    pub async fn make(
        reader: &mut PastReader<'_>,
        selection: ObjectSelection,
        to: PastMoment,
        options: UndoOptions,
    ) -> Result<Self, PastError> {
        let tenant = reader.present.as_ref().ok_or_else(|| CellsError::NoTenant(reader.name.clone()))?;
        let (id, name, usage) = (tenant.id, &tenant.name, tenant.usage.clone().unwrap_or_default());
        let quota = tenant.effective_limits.and_then(|limits| limits.stored_bytes).filter(|quota| *quota > 0);
        if tenant.state() != api::State::Active {
            let state = output::state(tenant.state());
            return Err(PastError::Unwritable(format!(
                "{name:?} is {state}: run tenurectl tenant resume {name} first"
            )));
        } else if usage.alarms.iter().any(|alarm| alarm == "NOSPACE")
            || quota.is_some_and(|quota| usage.stored_bytes >= quota)
        {
            return Err(PastError::Unwritable(tenure_admin_api::out_of_space(name)));
        }
        let survey = UndoSurvey::read(reader, &selection, to).await?;
        let planned = plan(&survey, &selection, options)?;
        Ok(UndoPlan { revision: survey.revision, stages: stages(&survey, &planned), planned, selection, id })
    }

    /// Returns the objects that differ between then and now.
    pub fn objects(&self) -> impl Iterator<Item = &PlannedObject> {
        self.planned.values()
    }

    /// Returns the keys that are written, unless a namespace is among them or one is no plain word
    /// of a command line.
    pub fn keys(&self) -> Option<Vec<&str>> {
        let written = self.planned.iter().filter(|(_, of)| of.action <= UndoAction::Delete);
        let is_plain = |key: &&str| key.starts_with('/') && output::printable(key) == *key;
        written
            .map(|(key, of)| str::from_utf8(key).ok().filter(|key| is_plain(key) && !of.object.is("namespaces")))
            .collect()
    }

    /// # Errors
    /// [`PastError`]. Some objects may be written then.
    pub async fn carry_out(self, reader: &mut PastReader<'_>) -> Result<UndoOutcome, PastError> {
        let (mut outcome, mut restored, mut is_stopped) = (UndoOutcome::default(), BTreeMap::new(), false);
        let (mut cell, total) =
            (reader.cells[0].clone(), self.planned.values().filter(|of| of.action <= UndoAction::Delete).count());
        let has_controllers = |restored: &BTreeMap<_, ObjectName>| restored.values().any(|of| of.prefix.is_some());
        for (stage, writes) in &self.stages {
            // The garbage collector looks an owner up that it has not seen, but trusts its memory
            // of that owner's owner having been deleted.
            if *stage > UndoStage::Objects(1) && !is_stopped && has_controllers(&restored) {
                sleep(SETTLE).await;
            }
            let mut rest = &writes[..];
            while !rest.is_empty() && !is_stopped {
                let mut bytes = 0;
                let has_room = |(_, write): &&(_, api::write_keys_request::Write)| {
                    bytes += write.encoded_len();
                    bytes - write.encoded_len() < CALL_BYTES
                };
                let some;
                (some, rest) = rest.split_at(rest.iter().take(CALL_WRITES).take_while(has_room).count());
                let writes = some.iter().map(|(_, write)| write.clone()).collect();
                let request = api::WriteKeysRequest { tenant: reader.name.clone(), id: self.id, writes };
                for ((name, write), is_done) in some.iter().zip(retry!(cell.write_keys(request.clone()))?.done) {
                    let action =
                        self.planned.get(&write.key).map(|of| of.action).filter(|_| *stage != UndoStage::Reserve);
                    if !is_done {
                        outcome.changed.push(name.clone());
                        is_stopped |= action.is_none_or(|action| action == UndoAction::Restore);
                    } else if action == Some(UndoAction::Restore) {
                        restored.insert(write.key.clone(), name.clone());
                    }
                    outcome.written += usize::from(is_done && action.is_some());
                }
                reader
                    .progress
                    .event(&reader.name, ProgressEvent::State(format!("write: {} of {total}", outcome.written)));
            }
            outcome.untried += rest.len();
        }
        if !is_stopped && has_controllers(&restored) {
            let is_sealed = |(name, write): &(ObjectName, api::write_keys_request::Write)| {
                name.is("namespaces") && write.value.as_deref().and_then(encryption).is_some()
            };
            sleep(if self.stages.values().flatten().any(is_sealed) { NAMESPACE_GRACE + SETTLE } else { SETTLE }).await;
            outcome.deleted_again = deleted_since(reader, &self.selection, restored, self.revision).await?;
        }
        Ok(outcome)
    }
}
