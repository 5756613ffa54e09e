//! Changes of a cell's members, and the rules for them.
//!
//! The leader alone decides, one change at a time:
//!
//! 1. It waits at the read barrier, so that it knows every change that an earlier leader began.
//! 2. It checks the change against etcd's rules (docs/etcd-behaviour.md,
//!    "Cluster: changes of members").
//! 3. It proposes the change of raft's configuration in one entry with the command that records it.
//!    If another change came in between, it starts again.
//!
//! A member that does not lead asks the leader. It does not repeat that call, because the change
//! may have been made, unless the member asked answers that it does not lead.
//!
//! The rules protect the quorum. A voter is added only if the cell keeps its quorum while the new
//! one is down. A voter is removed only if the rest does not need its vote. A learner gets its vote
//! when it has nearly all of the log. A leader that is to be removed first hands leadership over.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prost::Message as _;
use tenure_raft_server::{ChangeError, MembersChange, Progress};
use tenure_storage::{Command, Envelope, Member, MembersCommand, Membership, Refusal, TenantId};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::cell::Cell;
use crate::error::{CellError, MembershipError};
use crate::ids;
use crate::member::inner::Inner;
use crate::membership::leader_calls::ASK_AGAIN;
use crate::proto::member_change::Kind;
use crate::proto::peer_call::Call;
use crate::proto::{MemberChange, PeerAnswer, PeerCall};
use crate::urls::check_member_url;

/// Part of the leader's log that a learner must have to be promoted, in percent: etcd's own.
const PROMOTABLE_PERCENT: u64 = 90;

/// The refusal of a member without a peer listener, that is, with neither `--listen-peer-urls` nor
/// `Builder::peer_listen`. No member can join it.
const NO_PEER_LISTENER: &str = "etcdserver: this member does not listen for others, so none can join: start it with \
    --listen-peer-urls=http://HOST:2380, give it that URL with etcdctl member update, then add";

/// Pause before the membership is read again.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

impl Cell {
    /// Returns the members of the cell, as this member has applied them.
    pub fn membership(&self) -> Arc<Membership> {
        self.0.store.membership()
    }

    /// Waits until this member has applied a change that was made, no longer than a request may
    /// take. A read barrier would not do: a new voter may have taken the quorum away until it is
    /// started.
    pub async fn wait_for_membership(&self, is_so: impl Fn(&Membership) -> bool) {
        let applied = async {
            while !is_so(&self.membership()) {
                sleep(LOOK_AGAIN).await;
            }
        };
        let _ = timeout(self.0.request_timeout, applied).await;
    }

    /// Waits until this member has applied every write that was acknowledged anywhere before the
    /// call.
    ///
    /// # Errors
    /// [`CellError::TimeoutRead`] if there is no leader.
    pub async fn read_barrier(&self) -> Result<(), CellError> {
        self.0.read_barrier().await
    }

    /// Adds a member and returns its id. The member has to be started with these URLs.
    ///
    /// # Errors
    /// [`MembershipError`], or a refusal if another member has one of the URLs.
    pub async fn add_member(&self, mut peer_urls: Vec<String>, is_learner: bool) -> Result<u64, CellError> {
        if peer_urls.is_empty() || peer_urls.iter().any(|url| check_member_url(url).is_err()) {
            return Err(MembershipError::BadUrls.into());
        }
        peer_urls.sort_unstable();
        let answer =
            self.0.change_members(MemberChange { kind: Kind::Add.into(), id: 0, peer_urls, is_learner }).await?;
        Ok(answer.member_id)
    }

    /// Removes a member, which then stops.
    pub async fn remove_member(&self, id: u64) -> Result<(), CellError> {
        // Without a majority the removal is to be refused promptly.
        let _ = tokio::time::timeout(self.0.election_timeout, self.note_addresses(&[])).await;
        let change = MemberChange { kind: Kind::Remove.into(), id, ..MemberChange::default() };
        self.0.change_members(change).await.map(drop)
    }

    /// Promotes a learner, which gives it a vote.
    pub async fn promote_member(&self, id: u64) -> Result<(), CellError> {
        let change = MemberChange { kind: Kind::Promote.into(), id, ..MemberChange::default() };
        self.0.change_members(change).await.map(drop)
    }

    /// Changes the URLs at which other members reach a member. On return this member has the new
    /// URLs on disk. The member that moves may reach only members that are still at their old URLs,
    /// and those must know where it went.
    pub async fn set_peer_urls(&self, id: u64, peer_urls: Vec<String>) -> Result<(), CellError> {
        let command = Command::Members(MembersCommand::SetPeerUrls { id, peer_urls });
        self.0.propose(TenantId(0), command).await?.result?;
        let store = self.0.store.clone();
        match tenure_tasks::spawn_blocking("flush", move || store.make_durable()).await {
            Ok(durable) => durable.map_err(|fault| self.0.report(fault)),
            Err(_) => Err(CellError::Stopped),
        }
    }

    /// Makes another member the leader. Returns when it leads.
    ///
    /// # Errors
    /// [`MembershipError::NotLeader`] if this member does not lead,
    /// [`MembershipError::BadTransferee`], [`MembershipError::TransferTimeout`].
    pub async fn move_leader(&self, to: u64) -> Result<(), CellError> {
        if self.leader_id() != self.member_id() {
            return Err(MembershipError::NotLeader.into());
        }
        if self.membership().member(to).is_none_or(|member| member.is_learner) {
            return Err(MembershipError::BadTransferee.into());
        }
        if to == self.member_id() {
            return Ok(());
        }
        if self.0.hand_over(to).await { Ok(()) } else { Err(MembershipError::TransferTimeout.into()) }
    }

    /// Waits until this member finds that it was removed from the cell. The program should report
    /// that and end.
    pub async fn removed(&self) {
        let mut removed = self.0.raft.removed();
        if removed.wait_for(|removed| *removed).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn voters_of(membership: &Membership) -> Vec<&Member> {
    membership.members.iter().filter(|member| !member.is_learner).collect()
}

/// Returns whether enough voters have started for a quorum of `voters` and one more.
fn can_add_voter(voters: &[&Member]) -> bool {
    let started = voters.iter().filter(|member| !member.name.is_empty()).count();
    let after = voters.len() + 1;
    // One member may always get a second: that is how a cell grows from a restored member.
    (started == 1 && after == 2) || started > after / 2
}

impl Inner {
    /// Hands leadership to the member `to`, or for 0 to the one with the most of the log. Waits for
    /// that, for at most two election timeouts, and returns whether it happened.
    pub(crate) async fn hand_over(&self, to: u64) -> bool {
        let mut leadership = self.leadership.clone();
        let own = self.identity().member_id;
        self.raft.transfer_leadership(to);
        let moved =
            leadership.wait_for(|now| now.leader_id != own && now.leader_id != 0 && (to == 0 || now.leader_id == to));
        timeout(2 * self.election_timeout, moved).await.is_ok_and(|moved| moved.is_ok())
    }

    /// Returns whether this member and the voters that it is connected to are a majority.
    fn is_connected_to_majority(&self) -> bool {
        let (own, voters) = (self.identity().member_id, self.raft.voters());
        let connected = voters.iter().filter(|id| **id == own || self.has_been_connected(**id).is_some());
        connected.count() > voters.len() / 2
    }

    /// Returns how many of these members count as healthy. This member does.
    fn healthy_among(&self, members: &[&Member]) -> usize {
        let own = self.identity().member_id;
        let connected = |id| self.has_been_connected(id).is_some_and(|time| time >= self.peer_healthy_after);
        members.iter().filter(|member| member.id == own || connected(member.id)).count()
    }

    fn has_been_connected(&self, id: u64) -> Option<Duration> {
        self.peers.stats().into_iter().find(|(known, _)| *known == id)?.1.connected_for()
    }

    async fn change_members(&self, change: MemberChange) -> Result<PeerAnswer, CellError> {
        let own = self.identity().member_id;
        let is_promotion = change.kind() == Kind::Promote;
        self.check_has_quorum(&change)?;
        let changed = async {
            loop {
                let leader = self.leader_id();
                let answer = if leader == own {
                    self.change_members_as_leader(change.clone()).await?
                } else if leader != 0 {
                    let request = PeerCall { call: Some(Call::MemberChange(change.clone())) }.encode_to_vec().into();
                    let answer = self.peers.call(leader, request, self.request_timeout).await;
                    // The change may have been made, so the client has to check.
                    let answer = answer.map_err(|error| {
                        tracing::warn!(%error, "ask the leader to change members");
                        CellError::LeaderChanged
                    })?;
                    PeerAnswer::decode(answer).map_err(|_| CellError::LeaderChanged)?
                } else {
                    PeerAnswer { not_leader: true, ..PeerAnswer::default() }
                };
                if answer.code != 0 {
                    return Err(MembershipError::AtLeader { code: answer.code, text: answer.text }.into());
                }
                if !answer.not_leader {
                    return Ok(answer);
                }
                sleep(ASK_AGAIN).await;
            }
        };
        let late = if is_promotion { CellError::NoLeader } else { CellError::TimeoutWrite };
        timeout(self.request_timeout, changed).await.unwrap_or(Err(late))
    }

    pub(crate) async fn change_members_as_leader(&self, change: MemberChange) -> Result<PeerAnswer, CellError> {
        let _one_at_a_time = self.changing_members.lock().await;
        let own = self.identity().member_id;
        let is_promotion = change.kind() == Kind::Promote;
        if change.kind() == Kind::Remove && change.id == own && self.raft.status().voters > 1 {
            self.check_removal(&self.store.membership(), own)?;
            if !self.hand_over(0).await {
                return Err(MembershipError::TransferTimeout.into());
            }
            return Ok(PeerAnswer { not_leader: true, ..PeerAnswer::default() });
        }
        // A change that came in between is applied first. Then the decision is made again, because
        // it was based on the members before that change.
        let changed = async {
            loop {
                // The previous change may have taken the quorum away. Then this member would wait
                // at the barrier in vain.
                self.check_has_quorum(&change)?;
                let seen = self.raft.conf_index();
                self.read_barrier().await?;
                if is_promotion {
                    self.let_catch_up(change.id).await;
                }
                let (raft_change, command, id) = self.check_change(&self.store.membership(), change.clone())?;
                let command = Envelope::new(TenantId(0), own, Command::Members(command));
                match self.raft.change_members(raft_change, seen, command.encode()).await {
                    Err(ChangeError::UnderWay) => sleep(ASK_AGAIN).await,
                    other => return Ok::<_, CellError>((id, other)),
                }
            }
        };
        let (member_id, changed) =
            timeout(self.request_timeout, changed).await.map_err(|_| CellError::TimeoutWrite)??;
        match changed {
            Ok(outcome) => {
                outcome.outcome.result?;
                self.promotions.made.fetch_add(u64::from(is_promotion), Ordering::Relaxed);
                Ok(PeerAnswer { member_id, ..PeerAnswer::default() })
            }
            Err(ChangeError::NotLeader { .. }) => Err(CellError::LeaderChanged),
            Err(ChangeError::Invalid) => Err(MembershipError::NotEnoughStarted.into()),
            Err(ChangeError::UnderWay) => Err(CellError::TimeoutWrite),
            Err(ChangeError::Propose(error)) => Err(error.into()),
        }
    }

    /// Checks a change against etcd's rules. Returns it as a change of raft's configuration and as
    /// a command, with the member's id.
    fn check_change(
        &self,
        membership: &Membership,
        change: MemberChange,
    ) -> Result<(MembersChange, MembersCommand, u64), CellError> {
        let id = change.id;
        let voters = voters_of(membership);
        Ok(match change.kind() {
            Kind::Add => {
                if !self.listens_for_peers {
                    let (code, text) = (Code::FailedPrecondition.into(), NO_PEER_LISTENER.to_string());
                    return Err(MembershipError::AtLeader { code, text }.into());
                }
                self.check_addition(&voters, change.is_learner)?;
                let taken = membership.members.iter().flat_map(|member| &member.peer_urls);
                if taken.into_iter().any(|url| change.peer_urls.contains(url)) {
                    return Err(Refusal::PeerUrlExists.into());
                }
                let learners = membership.members.len() - voters.len();
                if change.is_learner && learners >= self.max_learners {
                    return Err(MembershipError::TooManyLearners.into());
                }
                let id = new_member_id(membership, &change.peer_urls);
                let is_learner = change.is_learner;
                let raft = if is_learner { MembersChange::AddLearner(id) } else { MembersChange::AddVoter(id) };
                (raft, MembersCommand::Add { id, peer_urls: change.peer_urls, is_learner }, id)
            }
            Kind::Remove => {
                self.check_removal(membership, id)?;
                if membership.member(id).is_none() {
                    return Err(Refusal::MemberNotFound.into());
                }
                (MembersChange::Remove(id), MembersCommand::Remove { id }, id)
            }
            Kind::Promote => {
                self.check_promotion(membership, id).inspect_err(|error| self.promotions.refused(error))?;
                (MembersChange::AddVoter(id), MembersCommand::Promote { id }, id)
            }
        })
    }

    /// Gives a running learner the time to be counted as in sync, for no longer than an election
    /// takes. The leader updates the members' progress once a tick, and a new leader has to receive
    /// it first. A learner that has reported to be ready is not refused for that.
    async fn let_catch_up(&self, id: u64) {
        let own = self.identity().member_id;
        let is_running_learner = |member: &Member| member.is_learner && !member.name.is_empty();
        if !self.store.membership().member(id).is_some_and(is_running_learner) {
            return;
        }
        let counted = async {
            while self.leader_id() == own && !is_in_sync(&self.raft.progress(), own, id) {
                sleep(LOOK_AGAIN).await;
            }
        };
        let _ = timeout(self.election_timeout, counted).await;
    }

    /// Refuses a change at once if it would wait in vain for a quorum. If a rule forbids the
    /// change, the error names that rule. As in etcd, a promotion waits for a leader. A member that
    /// does not lead leaves the check to the leader, if there is one.
    fn check_has_quorum(&self, change: &MemberChange) -> Result<(), CellError> {
        let leader = self.leader_id();
        let leads = leader == self.identity().member_id;
        let has_quorum = leader != 0 && (!leads || self.is_connected_to_majority());
        if has_quorum || !self.strict_reconfig_check {
            return Ok(());
        }
        let membership = self.store.membership();
        match change.kind() {
            Kind::Add => self.check_addition(&voters_of(&membership), change.is_learner)?,
            Kind::Remove => self.check_removal(&membership, change.id)?,
            Kind::Promote => return Ok(()),
        }
        Err(MembershipError::Unhealthy.into())
    }

    fn check_addition(&self, voters: &[&Member], is_learner: bool) -> Result<(), CellError> {
        if !self.strict_reconfig_check {
            return Ok(());
        }
        if !is_learner && !can_add_voter(voters) {
            return Err(MembershipError::NotEnoughStarted.into());
        }
        // The new member counts as down.
        if voters.len() > 1 && self.healthy_among(voters) <= voters.len().div_ceil(2) {
            return Err(MembershipError::Unhealthy.into());
        }
        Ok(())
    }

    fn check_removal(&self, membership: &Membership, id: u64) -> Result<(), CellError> {
        if !self.strict_reconfig_check || membership.member(id).is_some_and(|member| member.is_learner) {
            return Ok(());
        }
        let own = self.identity().member_id;
        let voters = voters_of(membership);
        let left = voters.iter().filter(|member| member.id != id);
        let started = left.clone().filter(|member| !member.name.is_empty()).count();
        if started <= left.count() / 2 {
            return Err(MembershipError::NotEnoughStarted.into());
        }
        // Removing a member that is down takes nothing from the present quorum.
        if id != own && self.has_been_connected(id).is_none() {
            return Ok(());
        }
        if self.healthy_among(&voters).saturating_sub(1) < 1 + (voters.len() - 1) / 2 {
            return Err(MembershipError::Unhealthy.into());
        }
        Ok(())
    }

    fn check_promotion(&self, membership: &Membership, id: u64) -> Result<(), CellError> {
        let member = membership.member(id).ok_or(Refusal::MemberNotFound)?;
        check_learner(member, &self.raft.progress(), self.identity().member_id)?;
        if self.strict_reconfig_check {
            let voters = membership.members.iter().filter(|member| !member.is_learner || member.id == id);
            let (mut started, mut all) = (0, 0);
            for voter in voters {
                started += usize::from(!voter.name.is_empty());
                all += 1;
            }
            if started <= all / 2 {
                return Err(MembershipError::NotEnoughStarted.into());
            }
        }
        Ok(())
    }
}

/// Checks that a member is a learner and may vote from now on. A voter is refused as a voter even
/// if the leader does not know its progress.
fn check_learner(member: &Member, progress: &[Progress], leader: u64) -> Result<(), CellError> {
    if !member.is_learner {
        return Err(Refusal::MemberNotLearner.into());
    }
    if !is_in_sync(progress, leader, member.id) {
        return Err(MembershipError::LearnerNotReady.into());
    }
    Ok(())
}

/// Returns whether a member is near enough to the leader to vote. No member is while the leader
/// knows no progress. The leader updates it once a tick, so a new leader has none at first, not
/// even its own.
fn is_in_sync(progress: &[Progress], leader: u64, id: u64) -> bool {
    let matched = |id: u64| progress.iter().find(|of| of.id == id).map(|of| of.matched_index);
    matched(leader)
        .zip(matched(id))
        .is_some_and(|(leader, member)| member.saturating_mul(100) >= leader.saturating_mul(PROMOTABLE_PERCENT))
}

/// Returns a new id by etcd's formula, from the URLs and the current second. If the id was used
/// before, the next second's is tried.
fn new_member_id(membership: &Membership, peer_urls: &[String]) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let ids = (now..).map(|second| ids::member_id(peer_urls, &second.to_string()));
    let taken = |id: u64| id == 0 || membership.member(id).is_some() || membership.removed.contains(&id);
    ids.into_iter().find(|id| !taken(*id)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    // In the first tick after an election the leader knows no progress, not even its own. A learner
    // that never ran must not count as in sync then.
    #[test]
    fn nobody_is_in_sync_before_the_leader_has_counted() {
        let of = |id, matched_index| Progress { id, matched_index, is_active: true, is_learner: id == 2 };
        assert!(!is_in_sync(&[], 1, 2));
        assert!(!is_in_sync(&[of(1, 100)], 1, 2), "added after the last tick");
        assert!(!is_in_sync(&[of(2, 100)], 1, 2));
        assert!(!is_in_sync(&[of(1, 100), of(2, 89)], 1, 2));
        assert!(is_in_sync(&[of(1, 100), of(2, 90)], 1, 2));
    }

    // Right after an election the leader knows no progress. A voter must still be refused for being
    // a voter, not for lagging.
    #[test]
    fn a_voter_is_no_learner_whatever_the_leader_has_counted() {
        let member = |is_learner| Member { id: 2, is_learner, ..Member::default() };
        let counted: Vec<Progress> =
            [1, 2].map(|id| Progress { id, matched_index: 100, is_active: true, is_learner: id == 2 }).into();
        for progress in [&[], counted.as_slice()] {
            let checked = check_learner(&member(false), progress, 1);
            assert!(matches!(checked, Err(CellError::Refused(Refusal::MemberNotLearner))), "{checked:?}");
        }
        let early = check_learner(&member(true), &[], 1);
        assert!(matches!(early, Err(CellError::Membership(MembershipError::LearnerNotReady))), "{early:?}");
        check_learner(&member(true), &counted, 1).expect("in sync");
    }

    #[test]
    fn voters_are_added_while_a_quorum_has_started() {
        let member = |name: &str| Member { name: name.to_string(), ..Member::default() };
        let (up, down) = (member("m"), member(""));
        assert!(can_add_voter(&[&up]) && can_add_voter(&[&up, &up]) && can_add_voter(&[&up, &up, &up]));
        assert!(!can_add_voter(&[&up, &down]), "two of three would be down");
        assert!(can_add_voter(&[&up, &up, &up, &down]));
    }
}
