//! A member that adds itself to a running cell, with no administrator.
//!
//! 1. It asks any member for the list of all, and has the leader add its URLs as a learner.
//! 2. It opens its data directory with the id that it got, and catches up.
//! 3. It has the leader promote it.
//!
//! What must hold: each step follows from the cell's list of members. So a member that crashed at
//! any step goes on from there, and is never added twice.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use prost::Message as _;
use tenure_raft_server::transport::peers::{PeerIdentity, PeerStats, PeersConfig, call_member};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::cell::Cell;
use crate::config::{CellConfig, MemberNames};
use crate::error::{CellError, MembershipError};
use crate::ids::PEER_URL_DEFAULT;
use crate::membership::bootstrap::{Beginning, ask, joining, sorted};
use crate::proto::member_change::Kind;
use crate::proto::peer_call::Call;
use crate::proto::{CellMembers, MemberChange, PeerAnswer, PeerCall};
use crate::urls::is_unspecified;

/// Time for which a member tries to be added. The cell may be starting, or adding another member.
const PATIENCE: Duration = Duration::from_secs(30);

/// Time that the leader has for one attempt.
const ADD_TIMEOUT: Duration = Duration::from_secs(10);

/// Time without a message after which a member asks whether it is where the others look for it.
const SILENCE: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(250);

fn refusal(code: Code, text: String) -> CellError {
    MembershipError::AtLeader { code: code.into(), text }.into()
}

/// Returns the identity of this member in the cell of `seeds`, which adds the member if necessary.
pub(crate) async fn as_learner(
    names: &MemberNames,
    peers: &PeersConfig,
    seeds: &[String],
) -> Result<Beginning, CellError> {
    let deadline = Instant::now() + PATIENCE;
    let mut seeds = Vec::from_iter(seeds);
    let mut logged = String::new();
    loop {
        let added = match ask(peers, &seeds).await {
            Ok(found) => match own_place(names, &found)? {
                Some(beginning) => return Ok(beginning),
                None => add_learner(names, peers, &found).await,
            },
            Err(why) => Err(why),
        };
        let Err(why) = added else { continue };

        if Instant::now() >= deadline {
            return Err(refusal(Code::Unavailable, format!("cannot join within {PATIENCE:?}: {why}")));
        }
        if why != logged {
            tracing::info!(why, "wait to join the cell");
            logged = why;
        }

        // The seed that answers first may be cut off from the others.
        seeds.rotate_left(1);
        sleep(PAUSE).await;
    }
}

/// Returns the place that the cell has for this member. A member with a name has run, and one that
/// has lost its data must not vote again.
fn own_place(names: &MemberNames, found: &CellMembers) -> Result<Option<Beginning>, CellError> {
    let own = found.members.iter().find(|member| sorted(&member.peer_urls) == sorted(&names.peer_urls));
    let namesake = found.members.iter().find(|member| member.name == names.name);
    if let Some(other) = own.filter(|own| !own.name.is_empty()).or(namesake) {
        let text = format!(
            "the cell has a member {:?} at {}, whose data this directory lacks: if that data is lost, remove the \
             member {:x} first, or else join with another name and URL",
            other.name,
            other.peer_urls.join(","),
            other.id
        );
        return Err(refusal(Code::FailedPrecondition, text));
    }
    Ok(own.map(|own| joining(found, own)))
}

/// Asks all voters, of which only the leader acts.
async fn add_learner(names: &MemberNames, peers: &PeersConfig, found: &CellMembers) -> Result<(), String> {
    let peers = PeersConfig { identity: PeerIdentity { member_id: 0, cluster_id: found.cluster_id }, ..peers.clone() };
    let change = MemberChange { kind: Kind::Add.into(), id: 0, peer_urls: sorted(&names.peer_urls), is_learner: true };
    let request = bytes::Bytes::from(PeerCall { call: Some(Call::MemberChange(change)) }.encode_to_vec());

    let mut answers = FuturesUnordered::new();
    for voter in found.members.iter().filter(|member| !member.is_learner) {
        answers.push(call_member(&peers, voter.id, &voter.peer_urls, request.clone(), ADD_TIMEOUT));
    }

    let mut why = "no leader answers".to_string();
    while let Some(answer) = answers.next().await {
        match answer.map(PeerAnswer::decode) {
            Ok(Ok(answer)) if answer.code != 0 => return Err(with_advice(answer.text, found)),
            Ok(Ok(answer)) if !answer.not_leader => return Ok(()),
            Ok(_) => {}
            Err(error) => why = format!("{why}; {error}"),
        }
    }
    Err(why)
}

/// Adds the next step to a refusal in etcd's words.
fn with_advice(text: String, found: &CellMembers) -> String {
    match found.members.iter().find(|member| member.is_learner) {
        Some(learner) if text == MembershipError::TooManyLearners.to_string() => {
            format!("{text}: wait for member {:x} at {}, or remove it", learner.id, learner.peer_urls.join(","))
        }
        _ if text == MembershipError::Unhealthy.to_string() => {
            format!("{text}: start or remove the member that is down")
        }
        _ => text,
    }
}

/// Fails if a member runs at one of `urls`. A host's call that forces a new cell may stay in its
/// code, and would then remove healthy members at each start. It blocks, and needs a runtime.
pub(crate) fn require_gone(peers: PeersConfig, cluster_id: u64, urls: BTreeSet<String>) -> Result<(), CellError> {
    let (tell, told) = oneshot::channel();
    tenure_tasks::spawn("others-gone", async move {
        let mut running = Vec::new();
        for url in urls {
            if ask(&peers, &[&url]).await.is_ok_and(|found| found.cluster_id == cluster_id) {
                running.push(url);
            }
        }
        let _ = tell.send(running);
    });

    let running = told.blocking_recv().map_err(|_| CellError::Stopped)?;
    if running.is_empty() {
        return Ok(());
    }

    let text = format!(
        "force_new_cell would remove the members that run at {}: start without it, or stop them first if the majority \
         is gone for good",
        running.join(", ")
    );
    Err(refusal(Code::FailedPrecondition, text))
}

impl Cell {
    /// Returns only if no leader has ever reached this member, long after it was added.
    pub(crate) async fn never_reached(&self) -> CellError {
        sleep(PATIENCE).await;
        if self.raft_term() != 0 {
            std::future::pending::<()>().await;
        }

        let text = format!(
            "no leader has reached this member within {PATIENCE:?}: check the network to the URL with which it first \
             joined. To change that URL, remove member {:x} and empty its directory",
            self.member_id()
        );
        refusal(Code::Unavailable, text)
    }

    /// Returns only if the others look for this member where it does not listen. It does not tell
    /// them its new URL, because its directory may be a copy of a member that still runs.
    pub(crate) async fn misplaced(&self, config: &CellConfig, peers: PeersConfig) -> CellError {
        loop {
            sleep(SILENCE).await;
            let Some(known) = self.other_urls_in_silence(config) else { continue };

            // Two names may lead to one listener. Then the silence is that of the others.
            let has_run = |stats: &PeerStats| stats.connected_for().is_some_and(|time| time >= SILENCE / 2);
            let others_run = self.peer_stats().iter().any(|(_, stats)| has_run(stats));
            let answer = ask(&peers, &Vec::from_iter(&known)).await;
            if !others_run && answer.is_ok_and(|found| found.cluster_id == self.cluster_id()) {
                continue;
            }

            let text = format!(
                "the other members look for this member at {}, where it does not listen: give that URL to \
                 Builder::cluster or Builder::join. To move it, call Tenure::remove_member at another member, and join \
                 with an empty directory. To change to https, let all members but one leave first",
                known.join(",")
            );
            return refusal(Code::FailedPrecondition, text);
        }
    }

    /// Returns the cell's URLs of this member, if its settings have none of them and it has heard
    /// from nobody.
    fn other_urls_in_silence(&self, config: &CellConfig) -> Option<Vec<String>> {
        let status = self.raft_status();
        let has_heard = status.leader_id != 0 || self.peer_stats().iter().any(|(_, stats)| stats.received_bytes() > 0);
        if has_heard || status.voters < 2 || status.applied_index < status.commit_index {
            return None;
        }

        let known = sorted(&self.membership().member(self.member_id())?.peer_urls);
        let listens_there =
            config.listens_for_peers && sorted(&config.names.peer_urls).iter().any(|url| known.contains(url));
        if listens_there { None } else { Some(known) }
    }

    /// Has this member promoted, unless it votes already. A learner may take long to catch up.
    pub(crate) async fn become_voter(&self) {
        let own = self.member_id();
        while self.membership().member(own).is_some_and(|member| member.is_learner) {
            match self.promote_member(own).await {
                Ok(()) => self.wait_for_membership(|now| now.member(own).is_none_or(|member| !member.is_learner)).await,
                Err(error) => {
                    tracing::info!(%error, "wait to become a voter");
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Gives a member that is alone the URLs of its settings, so that others can join it.
    ///
    /// # Errors
    /// The settings name other members, and this cell never had any. Those would found a second
    /// cell, without the data.
    pub(crate) async fn follow_settings_if_alone(
        &self,
        config: &CellConfig,
        seeds: &[String],
    ) -> Result<(), CellError> {
        let membership = self.membership();
        let [own] = &membership.members[..] else { return Ok(()) };
        if membership.removed.is_empty() && (config.initial_cluster.len() > 1 || !seeds.is_empty()) {
            let text = format!(
                "{} has a store that has always been alone, but the settings name other members: to grow this store, \
                 list only this member in Builder::cluster, and start the others on empty directories with Builder::join",
                config.data_dir.display()
            );
            return Err(refusal(Code::FailedPrecondition, text));
        }

        let urls = &config.names.peer_urls;
        let are_reachable = *urls != [PEER_URL_DEFAULT] && !urls.iter().any(|url| is_unspecified(url));
        if are_reachable && sorted(urls) != sorted(&own.peer_urls) {
            self.set_peer_urls(own.id, urls.clone()).await?;
        }
        Ok(())
    }
}
