//! A plan, and how it is carried out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use prost::Message as _;
use serde_json::Value;
use tenure_admin_api::v1::write_keys_request::{Guard, Write};
use tenure_admin_api::v1::{self as api, PastMoment};
use tenure_kube_data::{ObjectName, ObjectSelection, has_other_content, set_field};
use tokio::time::sleep;

use super::actions::{DetailedAction, DetailedObject, UndoOptions};
use super::actions::{PlannedObject, summary};
use super::content::add_owner_references;
use super::order::{UndoOrder, UndoStage, order};
use super::plan::plan;
use super::planner::Decisions;
use super::release::before_uninstall;
use super::room::{check_room, needed_bytes};
use super::stored::{StoredObject, StoredObjects};
use super::survey::{UndoSurvey, deleted_since, outbid, read_keys};
use crate::cells::CellsError;
use crate::fleet::retry;
use crate::output;
use crate::past::error::PastError;
use crate::past::reader::PastReader;
use crate::transfer::ProgressEvent;

/// Writes in one call, and the bytes after which it has no further one.
const CALL_WRITES: usize = 100;
const CALL_BYTES: usize = 1 << 20;

/// Attempts to write an object whose controller writes it too.
const ATTEMPTS: usize = 5;

/// Writes of a record by one `helm uninstall` that an undo goes back over. With more, the record is
/// blocked.
const UNINSTALL_WRITES_MAX: usize = 20;

/// Time for controllers to see one stage before the next. Their caches are filled by one watch for
/// each resource, and those keep no order among each other.
const SETTLE: Duration = Duration::from_secs(2);

/// Time after which the namespace controller empties a terminating namespace. Of an encrypted one
/// nothing else shows that it was.
const NAMESPACE_GRACE: Duration = Duration::from_secs(6);

/// Time for which written objects are watched after a cancelled deletion. A controller finishes the
/// pass that it has begun, and nothing in the store shows when that ends.
const PASS_WATCH: Duration = Duration::from_secs(60);

/// What an undo would do.
pub struct UndoPlan {
    /// The tenant's revision when the plan was made.
    pub revision: i64,
    /// The revision that is taken in place of the moment, because Helm was uninstalling a selected
    /// release by then.
    pub earlier_revision: Option<i64>,
    decisions: Decisions,
    summaries: Vec<PlannedObject>,
    order: UndoOrder,
    /// The objects that are written over, as they were when the plan was made.
    surveyed: StoredObjects,
    id: u32,
    /// What the writes add to the tenant's size.
    needed_bytes: u64,
    /// How long the written objects have to stay.
    watch: Duration,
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
        require_writable(tenant)?;
        let id = tenant.id;

        let mut survey = UndoSurvey::read(reader, &selection, to).await?;
        let mut earlier_revision = None;
        for _ in 0..UNINSTALL_WRITES_MAX {
            let Some(revision) = before_uninstall(&survey, &selection) else { break };
            survey = UndoSurvey::read(reader, &selection, PastMoment { seconds: 0, revision }).await?;
            earlier_revision = Some(revision);
        }

        let decisions = plan(&survey, &selection, options)?;
        let order = order(&survey, &decisions);
        let watch = watch_time(&survey, &decisions, &order);

        let needed_bytes = needed_bytes(&order, &decisions, &survey.now);
        let mut surveyed = survey.now;
        surveyed.retain(|key, _| decisions.written.contains_key(key));
        let summaries = decisions.objects.values().filter_map(summary).collect();
        let revision = survey.revision;
        Ok(UndoPlan { revision, earlier_revision, decisions, summaries, order, surveyed, id, needed_bytes, watch })
    }

    /// Internal. Checks that the writes fit into the tenant's quota now.
    ///
    /// # Errors
    /// [`PastError::Unwritable`] names a limit that is enough.
    #[doc(hidden)]
    pub async fn check_room(&self, reader: &PastReader<'_>) -> Result<(), PastError> {
        let mut cell = reader.cells[0].clone();
        let tenant = retry!(cell, cell.tenant(&reader.name).await)?;
        check_room(&tenant.ok_or_else(|| CellsError::NoTenant(reader.name.clone()))?, self.needed_bytes)
    }

    /// Returns the selected objects that differ between then and now.
    pub fn objects(&self) -> impl Iterator<Item = &PlannedObject> {
        self.summaries.iter()
    }

    /// Returns those objects with their exact actions, and the others of their burst.
    pub fn details(&self) -> impl Iterator<Item = &DetailedObject> {
        self.decisions.objects.values()
    }

    /// Returns true if it only cancels deletions, among them that of a Namespace or a CRD. The rest
    /// needs a new plan afterwards.
    pub fn only_cancels(&self) -> bool {
        self.order.only_cancels
    }

    /// Returns the keys that are restored, overwritten or deleted, unless a namespace is among them
    /// or one is no plain word of a command line.
    pub fn keys(&self) -> Option<Vec<&str>> {
        let actions = DetailedAction::Restore..=DetailedAction::Delete;
        let written = self.decisions.objects.iter().filter(|(_, planned)| actions.contains(&planned.action));
        let is_plain = |key: &&str| key.starts_with('/') && output::printable(key) == *key;
        written
            .map(|(key, planned)| {
                str::from_utf8(key).ok().filter(|key| is_plain(key) && !planned.object.is("namespaces"))
            })
            .collect()
    }

    /// # Errors
    /// [`PastError`]. Some objects may be written then.
    pub async fn carry_out(self, reader: &mut PastReader<'_>) -> Result<UndoOutcome, PastError> {
        self.check_room(reader).await?;

        let mut outcome = UndoOutcome::default();
        let mut revived = BTreeMap::new();
        let mut is_stopped = false;
        let total: usize = self.order.stages.range(UndoStage::Objects(0)..).map(|(_, writes)| writes.len()).sum();
        let has_controllers = |revived: &BTreeMap<_, ObjectName>| revived.values().any(|name| name.prefix.is_some());
        for (stage, writes) in &self.order.stages {
            if *stage > UndoStage::Objects(0) && !is_stopped && has_controllers(&revived) {
                sleep(SETTLE).await;
            }

            for batch in batches(writes) {
                if is_stopped {
                    outcome.untried += batch.len();
                    continue;
                }

                let refused =
                    self.write_planned(reader, batch.iter().map(|(_, write)| write.clone()).collect()).await?;
                for (name, write) in batch {
                    let action = if *stage == UndoStage::Reserve { None } else { self.decisions.action(&write.key) };
                    if refused.contains(&write.key) {
                        outcome.changed.push(name.clone());
                        is_stopped |= action.is_none_or(|action| action == DetailedAction::Restore);
                        continue;
                    }
                    if action.is_some_and(|action| action <= DetailedAction::Restore) {
                        revived.insert(write.key.clone(), name.clone());
                    }
                    outcome.written += usize::from(action.is_some());
                }

                let state = format!("write: {} of {total}", outcome.written);
                reader.progress.event(&reader.name, ProgressEvent::State(state));
            }
        }

        if self.order.only_cancels {
            let rest = DetailedAction::Restore..=DetailedAction::Delete;
            outcome.untried += self.details().filter(|planned| rest.contains(&planned.action)).count();
        } else if outcome.changed.is_empty() {
            self.resize(reader, &mut outcome).await?;
        }

        if is_stopped || !has_controllers(&revived) {
            return Ok(outcome);
        }
        if !self.order.links.is_empty() {
            sleep(SETTLE).await;
            outcome.changed.extend(self.link(reader).await?);
        }

        if self.watch > SETTLE {
            let state = format!("wait {} s for controllers that may still delete", self.watch.as_secs());
            reader.progress.event(&reader.name, ProgressEvent::State(state));
        }
        sleep(self.watch).await;

        if !self.order.only_cancels {
            // What has finished is cleaned up as a matter of course.
            revived.retain(|key, _| self.decisions.written.get(key).is_some_and(|object| !object.traits().is_finished));
            outcome.deleted_again = deleted_since(reader, revived, self.revision).await?;
        }
        Ok(outcome)
    }

    /// Returns the keys whose conditions have failed.
    async fn write(&self, reader: &PastReader<'_>, writes: &[Write]) -> Result<BTreeSet<Vec<u8>>, PastError> {
        if writes.is_empty() {
            return Ok(BTreeSet::new());
        }

        let mut cell = reader.cells[0].clone();
        let request = api::WriteKeysRequest { tenant: reader.name.clone(), id: self.id, writes: writes.to_vec() };
        let done = retry!(cell.write_keys(request.clone()))?.done;
        Ok(writes.iter().zip(done).filter(|(_, is_done)| !is_done).map(|(write, _)| write.key.clone()).collect())
    }

    /// Writes planned objects, and returns the keys that are refused. Controllers report all the
    /// time, so a write is made again if nothing but the status of its object has changed.
    async fn write_planned(
        &self,
        reader: &mut PastReader<'_>,
        mut writes: Vec<Write>,
    ) -> Result<BTreeSet<Vec<u8>>, PastError> {
        let objects: Vec<_> = writes.iter().filter_map(|write| self.decisions.written.get(&write.key)).collect();
        let mut refused = outbid(reader, &objects).await?;
        writes.retain(|write| !refused.contains(&write.key));
        refused.append(&mut self.write(reader, &writes).await?);

        for _ in 1..ATTEMPTS {
            writes.retain(|write| refused.contains(&write.key) && self.surveyed.contains_key(&write.key));
            let keys = writes.iter().map(|write| write.key.clone()).collect();
            let fresh = read_keys(reader, &keys, PastMoment::default()).await?;

            let again =
                |write: &Write| with_fresh_status(write, self.surveyed.get(&write.key)?, fresh.get(&write.key)?);
            writes = writes.iter().filter_map(again).collect();
            for write in &writes {
                refused.remove(&write.key);
            }
            refused.append(&mut self.write(reader, &writes).await?);
        }
        Ok(refused)
    }

    /// Resizes the ReplicaSets of rollouts until they stay so, because their controller may act on
    /// a part of the writes.
    async fn resize(&self, reader: &mut PastReader<'_>, outcome: &mut UndoOutcome) -> Result<(), PastError> {
        let rollouts = &self.decisions.rollouts;
        let keys: BTreeSet<_> = rollouts.iter().flat_map(|rollout| &rollout.sets).map(|(key, _)| key.clone()).collect();
        if keys.is_empty() {
            return Ok(());
        }

        let mut written = BTreeSet::new();
        for attempt in 0..=ATTEMPTS {
            sleep(SETTLE).await;
            let fresh = read_keys(reader, &keys, PastMoment::default()).await?;
            let resized: Vec<_> = rollouts.iter().flat_map(|rollout| rollout.resized(&fresh)).collect();
            if resized.is_empty() || attempt == ATTEMPTS {
                outcome.changed.extend(resized.into_iter().map(|(set, _)| set.name.clone()));
                break;
            }

            let writes: Vec<_> = resized.iter().filter_map(|(set, json)| edit(set, json)).collect();
            for batch in batches(&writes) {
                let batch: Vec<_> = batch.iter().map(|(_, write)| write.clone()).collect();
                let refused = self.write(reader, &batch).await?;
                written.extend(batch.into_iter().map(|write| write.key).filter(|key| !refused.contains(key)));
            }
        }

        outcome.written += written.len();
        Ok(())
    }

    /// Gives objects the owners that they were written without. Returns those that lack one still.
    async fn link(&self, reader: &mut PastReader<'_>) -> Result<Vec<ObjectName>, PastError> {
        let mut pending: BTreeSet<_> = self.order.links.keys().cloned().collect();
        for _ in 0..ATTEMPTS {
            let fresh = read_keys(reader, &pending, PastMoment::default()).await?;
            pending.clear();

            let mut writes = Vec::new();
            for (key, object) in fresh {
                // A controller may have adopted it.
                let mut json = object.json();
                add_owner_references(&mut json, self.order.links.get(&key).cloned().unwrap_or_default());
                match edit(&object, &json) {
                    Some((_, write)) if write.value.as_ref() == Some(&object.version.value) => {}
                    Some(write) => writes.push(write),
                    None => _ = pending.insert(key),
                }
            }

            for batch in batches(&writes) {
                let batch: Vec<_> = batch.iter().map(|(_, write)| write.clone()).collect();
                pending.append(&mut self.write(reader, &batch).await?);
            }
        }
        Ok(pending.iter().map(|key| reader.layout.name(key)).collect())
    }
}

/// Refuses a tenant that is not active, or that is full.
fn require_writable(tenant: &api::Tenant) -> Result<(), PastError> {
    let name = &tenant.name;
    if tenant.state() != api::State::Active {
        let state = output::state(tenant.state());
        return Err(PastError::Unwritable(format!("{name:?} is {state}: run tenurectl tenant resume {name} first")));
    }

    let usage = tenant.usage.clone().unwrap_or_default();
    let quota = tenant.effective_limits.and_then(|limits| limits.stored_bytes).filter(|quota| *quota > 0);
    let has_alarm = usage.alarms.iter().any(|alarm| alarm == "NOSPACE");
    if has_alarm || quota.is_some_and(|quota| usage.stored_bytes >= quota) {
        return Err(PastError::Unwritable(tenure_admin_api::out_of_space(name)));
    }
    Ok(())
}

/// Returns how long the written objects have to stay.
fn watch_time(survey: &UndoSurvey, decisions: &Decisions, order: &UndoOrder) -> Duration {
    let written = || decisions.written.values();
    let may_be_emptied = written().any(|object| object.name.is("namespaces") && !object.is_readable());
    if !order.only_cancels && written().any(|object| survey.is_in_emptied(&object.name)) {
        PASS_WATCH
    } else if order.only_cancels || may_be_emptied {
        NAMESPACE_GRACE + SETTLE
    } else {
        SETTLE
    }
}

/// Returns a write of other fields over this very version. `None`: it cannot be edited.
fn edit(object: &StoredObject, json: &Value) -> Option<(ObjectName, Write)> {
    let key = object.key().to_vec();
    let value = Some(object.with_json(json)?.version.value);
    let guards = vec![Guard { key: key.clone(), revision: object.version.revision }];
    Some((object.name.clone(), Write { key, value, guards, is_strict: false }))
}

/// Splits writes into those of one call each.
fn batches(mut rest: &[(ObjectName, Write)]) -> impl Iterator<Item = &[(ObjectName, Write)]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let has_room = |(_, write): &&(_, Write)| {
            bytes += write.encoded_len();
            bytes - write.encoded_len() < CALL_BYTES
        };
        let count = rest.iter().take(CALL_WRITES).take_while(has_room).count();
        rest.split_off(..count).filter(|batch| !batch.is_empty())
    })
}

/// Returns a write that was made for the `surveyed` version of an object as one for the `fresh`
/// version. `None`: they differ in more than their status.
pub(super) fn with_fresh_status(write: &Write, surveyed: &StoredObject, fresh: &StoredObject) -> Option<Write> {
    let before = surveyed.whole_json()?;
    let after = fresh.whole_json()?;
    if has_other_content(&before, &after) || surveyed.has_other_unknown_fields(fresh) {
        return None;
    }

    let planned = surveyed.with_value(write.value.clone()?);
    let mut json = planned.json();
    // A status that the plan has changed on purpose stays as it is planned.
    if json["status"] == before["status"] {
        set_field(&mut json, "/status", after.get("status").cloned());
    }

    let mut write = write.clone();
    write.value = Some(planned.with_json(&json)?.version.value);
    write.guards.first_mut()?.revision = fresh.version.revision;
    Some(write)
}
