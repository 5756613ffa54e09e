//! Holding, finalizing and lowering the cluster version ([`Rules`]), so that a release can be left.
//!
//! The version is held while any member has the setting, or if the cell was lowered to it. Only
//! [`Cell::finalize`] raises a held version. `background/raise_rules.rs` raises any other.
//!
//! What must hold: once [`Cell::downgrade`] has returned, no member applies an entry of the newer
//! rules again. Each member has made its state durable beyond them, so it neither replays them nor
//! needs them from a leader. A member that is added later begins with a snapshot that knows it,
//! which is later still. So the logs need no truncation. No member has blob files either, and
//! the newest catalog of each of the cell's folders has the older format, if it can.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use prost::Message as _;
use tenure_archive::loss::Loss;
use tenure_storage::limits::EMPTY_TENANT_BYTES;
use tenure_storage::{Command, LifeCommand, Member, Rules, TenantId};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::cell::Cell;
use crate::error::CellError;
use crate::member::hold::can_be_held;
use crate::member::inner::Inner;
use crate::proto::peer_call::Call;
use crate::proto::{FlushAsked, PeerAnswer, PeerCall, RulesAsked};
use crate::status::StatusReason;

/// Time that a member may take to make its state durable.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(25);

/// The part of that time for which a member waits until its blob files are emptied and the backup
/// has the older format, and the time between two looks at them.
const BLOB_FILES_PATIENCE: Duration = Duration::from_secs(10);
const BLOB_FILES_LOOK: Duration = Duration::from_millis(50);

/// Obstacles that a member names. The next attempt names further ones.
const OBSTACLES_MAX: usize = 10;

/// Internal. The cluster version of a cell, as the admin API reports it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ClusterVersion {
    pub version: u32,
    /// The newest version that all members know. 0: a member does not answer.
    pub known_version: u32,
    pub is_held: bool,
    /// 0: it is not held, or that is not known.
    pub held_since_ms: i64,
    pub is_lowered: bool,
}

/// The rules in force, and what each member says of its own.
pub(crate) struct RulesPoll {
    pub(crate) rules: Rules,
    is_lowered: bool,
    answers: Vec<(Member, PeerAnswer)>,
}

impl RulesPoll {
    pub(crate) fn is_held(&self) -> bool {
        let is_wanted = self.is_lowered || self.answers.iter().any(|(_, answer)| answer.holds_rules);
        is_wanted && self.rules < Rules::NEWEST && can_be_held(self.rules)
    }

    /// Returns a member that did not say that it knows these rules.
    pub(crate) fn lacking(&self, number: u32) -> Option<&Member> {
        self.answers.iter().find(|(_, answer)| answer.rules_newest < number).map(|(member, _)| member)
    }

    /// Counts the silent ones among these members as knowing the newest rules.
    pub(crate) fn excuse(&mut self, ids: &[u64]) {
        for (member, answer) in &mut self.answers {
            if answer.rules_newest == 0 && ids.contains(&member.id) {
                answer.rules_newest = Rules::NEWEST.number();
            }
        }
    }

    fn known(&self) -> u32 {
        self.answers.iter().map(|(_, answer)| answer.rules_newest).fold(Rules::NEWEST.number(), u32::min)
    }

    /// Returns the command that raises the rules to the newest that all members know.
    pub(crate) fn raise(&self) -> Command {
        Command::RaiseRules {
            number: self.known(),
            members: self.answers.iter().map(|(member, _)| member.id).collect(),
        }
    }

    fn version(&self) -> ClusterVersion {
        let is_held = self.is_held();
        let times = self.answers.iter().map(|(_, answer)| answer.ahead_since_ms);
        let held_since_ms = if is_held { times.filter(|ms| *ms > 0).min().unwrap_or(0) } else { 0 };
        ClusterVersion {
            version: self.rules.number(),
            known_version: self.known(),
            is_held,
            held_since_ms,
            is_lowered: self.is_lowered,
        }
    }

    fn check_all_answer(&self) -> Result<(), Status> {
        match self.lacking(Rules::FIRST.number()) {
            Some(member) => Err(StatusReason::SilentMember.given_for(Status::failed_precondition(format!(
                "{} does not answer: start it with the newer release, or remove it as in members.md, and \
                 repeat the command",
                named(member)
            )))),
            None => Ok(()),
        }
    }

    /// Refuses if the release of the cluster version `number` could not take over.
    fn check_downgrade(&self, number: u32, obstacles: &[String]) -> Result<(), Status> {
        let lowest = Rules::LOWEST.min(self.rules).number();
        if number < lowest {
            return Err(Status::failed_precondition(format!(
                "the cluster version cannot go below {lowest}: to lose nothing, start a cell of the older release, \
                 and move the tenants there with tenurectl cell drain"
            )));
        }

        if obstacles.is_empty() {
            return Ok(());
        }
        Err(Status::failed_precondition(format!("the older release could not take over: {}", obstacles.join("; "))))
    }
}

impl Cell {
    /// Internal. Returns the cluster version, and whether it is held.
    #[doc(hidden)]
    pub async fn cluster_version(&self) -> Result<ClusterVersion, Status> {
        self.0.read_barrier().await?;
        Ok(self.0.poll_rules().await?.version())
    }

    /// Internal. Raises the cluster version to the newest, even if it is held.
    #[doc(hidden)]
    pub async fn finalize(&self) -> Result<ClusterVersion, Status> {
        let poll = self.poll_all().await?;
        if let Some(member) = poll.lacking(Rules::NEWEST.number()).map(named) {
            return Err(Status::failed_precondition(format!("{member} runs an older release: upgrade it first")));
        }

        self.0.propose(TenantId(0), poll.raise()).await?.result.map_err(|_| changed_meanwhile())?;
        self.cluster_version().await
    }

    /// Internal. Lowers the cluster version, by default to that of the release before. Returns when
    /// that release can start on each member's data. A repeated call completes an interrupted one.
    #[doc(hidden)]
    pub async fn downgrade(&self, number: Option<u32>) -> Result<ClusterVersion, Status> {
        let number = number.unwrap_or(Rules::OF_RELEASE_BEFORE.number());
        let newest = Rules::NEWEST.number();
        if number >= newest {
            return Err(Status::invalid_argument(format!("version {number}: want a cluster version below {newest}")));
        }

        let blockage = self.blockage();
        if blockage.is_none() {
            self.0.read_barrier().await?;
        }
        let poll = self.0.poll_rules().await?;
        poll.check_downgrade(number, &self.0.obstacles(number))?;

        // The version has never risen, so even a member that is down has nothing of the newer
        // rules.
        let highest = poll.rules.number().max(blockage.as_ref().map_or(0, |blockage| blockage.raised_rules));
        if poll.is_held() && !poll.is_lowered && highest <= number {
            if blockage.is_none() {
                self.0.lower_former_folders(&poll, number).await?;
            }
            return Ok(poll.version());
        }

        if let Some(blockage) = blockage {
            // The cell gets past a tenant's command by itself, so the caller may wait.
            let code = if blockage.tenant.is_some() { Code::Unavailable } else { Code::FailedPrecondition };
            let text = format!(
                "the cluster version can be lowered as soon as the cell is past a fatal command. The member {blockage}"
            );
            return Err(Status::new(code, text));
        }

        poll.check_all_answer()?;
        // Otherwise a member may run the older release, which cannot read the command.
        if number < poll.rules.number() {
            let lower = LifeCommand::LowerRules { number };
            self.0.propose(TenantId(0), lower.into()).await?.result.map_err(|_| changed_meanwhile())?;
        }

        // The first round brings into the log what members had proposed under the newer rules. The
        // second makes that durable on all of them.
        for _ in 0..2 {
            let poll = self.poll_all().await?;
            let newer = poll.answers.iter().filter(|(_, answer)| answer.rules_newest > number);
            try_join_all(newer.map(|(member, _)| self.0.ask_to_flush(member))).await?;
        }

        let poll = self.poll_all().await?;
        poll.check_downgrade(number, &self.0.obstacles(number))?;
        let is_rising = !poll.is_held() && poll.known() > number;
        if is_rising || poll.rules.number() > number { Err(changed_meanwhile()) } else { Ok(poll.version()) }
    }

    /// Asks all members, and refuses unless all answer.
    async fn poll_all(&self) -> Result<RulesPoll, Status> {
        self.0.read_barrier().await?;
        let poll = self.0.poll_rules().await?;
        poll.check_all_answer()?;
        Ok(poll)
    }
}

impl Inner {
    /// Asks all members, including learners and those that have not started yet.
    pub(crate) async fn poll_rules(&self) -> Result<RulesPoll, CellError> {
        let members = self.store.membership().members.clone();
        let answers = join_all(members.iter().map(|member| self.ask_rules(member.id))).await;
        let rules = self.store.rules();
        let is_lowered = self.store.was_lowered_to(rules).map_err(|fault| self.report(fault))?;
        Ok(RulesPoll { rules, is_lowered, answers: members.into_iter().zip(answers).collect() })
    }

    /// Returns a member's answer to [`RulesAsked`], which is empty if it gives none.
    pub(crate) async fn ask_rules(&self, id: u64) -> PeerAnswer {
        if id == self.identity().member_id {
            return self.rules_answer();
        }
        self.ask_peer(id, Call::Rules(RulesAsked {}), self.request_timeout).await.unwrap_or_default()
    }

    /// Returns this member's answer to [`RulesAsked`].
    pub(crate) fn rules_answer(&self) -> PeerAnswer {
        PeerAnswer {
            rules_newest: Rules::NEWEST.number(),
            holds_rules: self.hold.is_set,
            ahead_since_ms: self.hold.ahead_since_ms(),
            ..PeerAnswer::default()
        }
    }

    /// Returns what the release of the cluster version `number` could not serve, each with its
    /// remedy.
    fn obstacles(&self, number: u32) -> Vec<String> {
        let older = Rules::of_number(number).unwrap_or(Rules::FIRST);
        let obstacles = self.store.tenants().into_iter().filter_map(|(id, name)| self.obstacle_of(id, &name, older));
        obstacles.take(OBSTACLES_MAX).collect()
    }

    fn obstacle_of(&self, id: TenantId, name: &str, older: Rules) -> Option<String> {
        let tenant = self.store.reader(id)?;
        if !older.record_all_skips()
            && let Some(loss) = Loss::of_profile(&tenant.profile())
        {
            return Some(format!("it would resume {name:?}, although {}", loss.describe(name, name)));
        }

        let is_too_full =
            !older.are_contained() && self.store.is_too_full_to_lower(&tenant) && !tenant.profile().has_left();
        if !is_too_full {
            return None;
        }
        let bytes = (EMPTY_TENANT_BYTES + tenant.state().usage.total_bytes).saturating_mul(2);
        Some(format!("{name:?} is too far above its limit: run tenurectl tenant limits {name} --stored-bytes {bytes}"))
    }

    /// Has a leader of the newer release lower the backup's former folders. A cell that was forced
    /// from an old copy has never left its version, and its former folder may have.
    async fn lower_former_folders(&self, poll: &RulesPoll, number: u32) -> Result<(), Status> {
        if self.store.timeline().former_folders.is_empty() {
            return Ok(());
        }

        let leader_id = self.raft.status().leader_id;
        let leader = poll.answers.iter().find(|(member, _)| member.id == leader_id);
        match leader {
            Some((leader, answer)) if answer.rules_newest > number => self.ask_to_flush(leader).await.map(drop),
            Some(_) | None => Ok(()),
        }
    }

    async fn ask_to_flush(&self, member: &Member) -> Result<PeerAnswer, Status> {
        let name = named(member);
        let answer = if member.id == self.identity().member_id {
            self.flush().await?
        } else {
            self.ask_peer(member.id, Call::Flush(FlushAsked {}), FLUSH_TIMEOUT).await.ok_or_else(|| {
                Status::unavailable(format!("{name} is not ready for the older release yet: repeat the command"))
            })?
        };

        if answer.leftover_blob_bytes > 0 {
            let mib = answer.leftover_blob_bytes.div_ceil(1 << 20);
            return Err(Status::failed_precondition(format!(
                "{name} is still rewriting {mib} MiB of large values for the older release: repeat the command in \
                 a minute. That number may fall only near the end. If anything hinders the member, its log says so"
            )));
        }
        if answer.has_newer_backup {
            return Err(Status::failed_precondition(format!(
                "{name} has not written the backup in the older release's format yet: fix what tenurectl backup \
                 status shows, and repeat the command"
            )));
        }
        Ok(answer)
    }

    /// Answers [`FlushAsked`].
    pub(crate) async fn flush(&self) -> Result<PeerAnswer, CellError> {
        // It changes nothing, every release reads it, and it follows this member's earlier
        // commands.
        let marker = Command::RaiseRules { number: Rules::FIRST.number(), members: Vec::new() };
        self.propose(TenantId(0), marker).await?;

        let store = self.store.clone();
        let flushed = tenure_tasks::spawn_blocking("flush", move || store.make_durable()).await;
        flushed.map_err(|_| CellError::Stopped)?.map_err(|fault| self.report(fault))?;

        let deadline = Instant::now() + BLOB_FILES_PATIENCE;
        while (self.store.leftover_blob_bytes() > 0 || self.has_newer_backup()) && Instant::now() < deadline {
            if self.has_newer_backup() {
                self.retention.wanted.notify_one();
            }
            sleep(BLOB_FILES_LOOK).await;
        }

        Ok(PeerAnswer {
            leftover_blob_bytes: self.store.leftover_blob_bytes(),
            has_newer_backup: self.has_newer_backup(),
            ..PeerAnswer::default()
        })
    }

    /// Returns whether this member leads, and the release of the cluster version may be unable to
    /// read its backup. The member then works on that.
    fn has_newer_backup(&self) -> bool {
        let needs_format_2 = !self.store.rules().amend_backup_catalog();
        needs_format_2 && self.lessor.led_term().is_some() && !self.retention.ask_for_format_2()
    }

    async fn ask_peer(&self, id: u64, call: Call, within: Duration) -> Option<PeerAnswer> {
        let question = PeerCall { call: Some(call) }.encode_to_vec().into();
        let answer = self.peers.call(id, question, within).await.ok()?;
        PeerAnswer::decode(answer).ok()
    }
}

fn named(member: &Member) -> String {
    format!("member {:?} ({:x})", member.name, member.id)
}

fn changed_meanwhile() -> Status {
    Status::aborted("the cell has changed meanwhile: repeat the command")
}
