//! The task that raises the cell's [`Rules`] when all members know newer ones.
//!
//! It works like etcd's cluster version. The leader asks every member which rules it knows,
//! including learners and members that have not started yet, and proposes the newest rules that all
//! of them know. A member that does not answer holds this up: it may run any release, and would
//! stop at a rule that it does not know.
//!
//! A new cell waits only briefly for a founder that has never started, as while its zone is down.
//! Without a raise the cell could not even be restored into. That founder has no data yet. If it
//! later starts with an older release, it stops at the raise and loses nothing.
//!
//! The command names the members that were asked, so that a member added in the meantime is asked
//! first. It is proposed in the leader's own term or not at all.
//!
//! The leader then gives the cell its first timeline. It leaves rules alone that are held
//! (`cluster_version.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::try_join_all;
use tenure_storage::{Refusal, Rules, TenantId};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use crate::cell::Cell;
use crate::error::CellError;
use crate::member::inner::Inner;
use crate::tenant_name::DEFAULT_TENANT;

/// Time between two attempts.
const PERIOD: Duration = Duration::from_secs(1);

/// Time between two log lines that name the member which holds this up.
const SAY_PERIOD: Duration = Duration::from_secs(60);

/// Time for which a member that hangs delays [`Cell::expect_timeline`].
const EXPECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time from a new cell's start for which it waits for its founders, and time between two looks.
const FOUNDERS_PATIENCE: Duration = Duration::from_secs(5);
const FOUNDERS_LOOK: Duration = Duration::from_millis(50);

impl Cell {
    /// Waits for the first timeline of a new or upgraded cell, unless a member holds that up. So
    /// whoever finds no timeline afterwards knows that asking again is of no use.
    pub async fn expect_timeline(&self) {
        if self.0.store.timeline().id != 0 {
            return;
        }

        let deadline = Instant::now() + FOUNDERS_PATIENCE;
        while self.0.waits_for_founders() && !self.0.absent_founders().is_empty() && Instant::now() < deadline {
            sleep(FOUNDERS_LOOK).await;
        }

        let mut ids: Vec<u64> = self.membership().members.iter().map(|member| member.id).collect();
        let absent = self.0.absent_founders();
        ids.retain(|id| !absent.contains(id));
        let knows = |id: u64| async move {
            let known = self.0.ask_rules(id).await.rules_newest.min(Rules::NEWEST.number());
            if Rules::of_number(known).is_some_and(Rules::have_timelines) { Ok(()) } else { Err(()) }
        };
        let all = try_join_all(ids.into_iter().map(knows));

        if self.0.store.rules().have_timelines() || matches!(timeout(EXPECT_TIMEOUT, all).await, Ok(Ok(_))) {
            if let Some(term) = self.0.lessor.led_term() {
                // The task repeats an attempt that fails.
                let _ = attempt(&self.0, term).await;
            }
            let _ = self.know_timeline().await;
        }
    }
}

impl Inner {
    /// Returns the members of a new cell that have never started.
    fn absent_founders(&self) -> Vec<u64> {
        if self.store.rules() != Rules::FIRST {
            return Vec::new();
        }

        let membership = self.store.membership();
        membership.members.iter().filter(|member| member.name.is_empty()).map(|member| member.id).collect()
    }

    fn waits_for_founders(&self) -> bool {
        self.retention.set_up_at.get().is_none_or(|at| at.elapsed() < FOUNDERS_PATIENCE)
    }
}

/// Raises the cell's rules while this member leads, until they are the newest that this release
/// knows.
pub(crate) async fn raise(cell: Weak<Inner>) {
    let mut attempts = interval(PERIOD);
    attempts.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut said: Option<Instant> = None;
    loop {
        attempts.tick().await;
        let Some(cell) = cell.upgrade() else { return };

        cell.hold.follow(cell.store.rules(), cell.data_dir.path()).await;
        if cell.store.timeline().id != 0 && cell.store.rules() == Rules::NEWEST {
            continue;
        }

        let Some(term) = cell.lessor.led_term() else { continue };
        match attempt(&cell, term).await {
            Ok(None) => {}
            Ok(Some(holds_up)) => {
                if said.is_none_or(|said| said.elapsed() >= SAY_PERIOD) {
                    said = Some(Instant::now());
                    let rules = cell.store.rules().number();
                    let newest = Rules::NEWEST.number();
                    let member = format!("{holds_up:x}");
                    tracing::info!(
                        member,
                        rules,
                        newest,
                        "the cell keeps its rules: a member did not say that it knows newer ones"
                    );
                }
            }
            Err(error) => tracing::debug!(%error, "raise the cell's rules"),
        }
    }
}

/// Asks the members and proposes newer rules if all know some. Returns the member that holds this
/// up, if there is one.
async fn attempt(cell: &Arc<Inner>, term: u64) -> Result<Option<u64>, CellError> {
    cell.read_barrier().await?;
    let holds_up = if cell.store.rules() == Rules::NEWEST { None } else { raise_to_known(cell, term).await? };

    // The first folder of the backup is named after that tenant's creation.
    if cell.store.rules().have_timelines()
        && cell.store.timeline().id == 0
        && cell.store.tenant_id(DEFAULT_TENANT).is_some()
    {
        cell.propose_in(Some(term), TenantId(0), cell.fork(false).into()).await?;
    }
    Ok(holds_up)
}

async fn raise_to_known(cell: &Arc<Inner>, term: u64) -> Result<Option<u64>, CellError> {
    let mut poll = cell.poll_rules().await?;
    if !cell.waits_for_founders() {
        poll.excuse(&cell.absent_founders());
    }
    if poll.is_held() {
        return Ok(None);
    }

    if let Some(member) = poll.lacking(poll.rules.number() + 1) {
        return Ok(Some(member.id));
    }

    match cell.propose_in(Some(term), TenantId(0), poll.raise()).await?.result {
        Ok(_) | Err(Refusal::MembersChanged) => Ok(None),
        Err(refusal) => Err(refusal.into()),
    }
}
