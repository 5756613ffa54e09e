//! The members of the cell, and the state of this one.

use std::fmt;
use std::time::Duration;

use tenure_cell::{Cell, MemberHealth, MemberState};
use tokio::time::{Instant, sleep, timeout};

use crate::error::{End, Error, ErrorKind, Result};
use crate::running::RETRY_PAUSE;
use crate::store::Tenure;

/// Time for which a removal is repeated. A member counts as healthy five seconds after it connects.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(15);

/// How long a list of the members waits for a majority.
const NEWEST_WITHIN: Duration = Duration::from_secs(1);

/// The id of a member. It prints in hexadecimal, as in `etcdctl member list`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Debug for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemberId({:#x})", self.0)
    }
}

/// A member of the cell, from [`Tenure::members`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// A member that leaves and joins again gets another id.
    pub id: MemberId,
    /// Empty until the member has caught up for the first time.
    pub name: String,
    /// Where the other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients with credentials reach it.
    pub client_urls: Vec<String>,
    /// It is joining, and has no vote yet.
    pub is_learner: bool,
    /// Why it does not serve, for people to read. `None`: it answers and makes progress.
    pub problem: Option<String>,
}

/// The state of this member, from [`Tenure::status`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The member that leads the replication, as far as this one knows. For work that only one
    /// program may do, use [`Client::campaign`](crate::Client::campaign).
    pub leader: Option<MemberId>,
    /// Why this member cannot serve, for people to read. `None`: it is healthy.
    pub problem: Option<String>,
}

impl Status {
    fn of(cell: &Cell) -> Self {
        let leader = Some(MemberId(cell.leader_id())).filter(|id| id.0 != 0);
        let problem = match cell.stall() {
            Some(stall) => Some(stall.to_string()),
            None if leader.is_none() => Some("has no leader".to_string()),
            None if !cell.is_set_up() => Some("is starting".to_string()),
            None if cell.disk().is_full() => Some("has a full disk".to_string()),
            None => cell.lacks_room().then(|| "refuses writes, because most other members have full disks".to_string()),
        };
        Status { leader, problem }
    }
}

impl Tenure {
    /// Returns the id of this member. [`Tenure::status`] has an example.
    pub fn id(&self) -> MemberId {
        MemberId(self.0.thread.member_id.get().copied().unwrap_or_default())
    }

    /// Returns the leader and this member's health, without asking other members.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let status = store.status()?;
    /// let (is_ready, leads) = (status.problem.is_none(), status.leader == Some(store.id()));
    /// # Ok(()) }
    /// ```
    pub fn status(&self) -> Result<Status> {
        self.0.thread.enter(|parts| Status::of(&parts.cell))
    }

    /// Waits until the status differs from `known`, and returns it. It looks ten times a second.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let mut status = store.status()?;
    /// while status.problem.is_none() {
    ///     status = store.status_change(&status).await?;
    ///     println!("the leader is {:?}", status.leader);
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn status_change(&self, known: &Status) -> Result<Status> {
        self.0.call_locally(|cell| status_change(cell, known.clone())).await
    }

    /// Returns all members, and asks each for its health. It also works without a majority.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// for member in store.members().await? {
    ///     println!("{} {}", member.name, member.problem.as_deref().unwrap_or("is up"));
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn members(&self) -> Result<Vec<Member>> {
        self.0.call_locally(members).await
    }

    /// Removes a member for good, such as one whose machine is lost. Removing it again does
    /// nothing. The call fails if the others would have no healthy majority.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// for lost in store.members().await?.iter().filter(|member| member.name == "m3") {
    ///     store.remove_member(lost.id).await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn remove_member(&self, id: MemberId) -> Result<()> {
        let removed = self.0.call(|cell| remove(cell, id)).await;
        // This member may learn of its removal before it gets the answer.
        if id == self.id() && removed.as_ref().err().is_none_or(|error| error.end() == Some(End::Removed)) {
            self.0.stop(Error::removed()).await;
            return Ok(());
        }
        removed
    }

    /// Removes this member from its cell, and ends it with [`End::Removed`]. A leader hands over
    /// first. The last member cannot leave.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.leave().await?;
    /// assert_eq!(store.ended().await.end(), Some(tenure::End::Removed));
    /// # Ok(()) }
    /// ```
    pub async fn leave(&self) -> Result<()> {
        self.remove_member(self.id()).await
    }
}

async fn status_change(cell: Cell, known: Status) -> Result<Status> {
    loop {
        let status = Status::of(&cell);
        if status != known {
            return Ok(status);
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn members(cell: Cell) -> Result<Vec<Member>> {
    let _ = timeout(NEWEST_WITHIN, cell.read_barrier()).await;
    loop {
        // The cell uses an answer again for a moment, also after a change of the members.
        let health = cell.health().await;
        if health.iter().map(|of| &of.member).eq(&cell.membership().members) {
            return Ok(health.iter().map(|of| describe(&cell, of.clone())).collect());
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn describe(cell: &Cell, MemberHealth { member, state }: MemberHealth) -> Member {
    let tenure_storage::Member { id, name, peer_urls, client_urls, is_learner, .. } = member;
    let problem = match state {
        MemberState::Up { .. } if id == cell.member_id() => Status::of(cell).problem,
        MemberState::Up { .. } => None,
        MemberState::Down { reason } => Some(reason),
    };
    Member { id: MemberId(id), name, peer_urls, client_urls, is_learner, problem }
}

async fn remove(cell: Cell, id: MemberId) -> Result<()> {
    let deadline = Instant::now() + REMOVAL_PATIENCE;
    loop {
        match try_remove(&cell, id).await {
            Err(error) if error.may_pass() && Instant::now() < deadline => sleep(RETRY_PAUSE).await,
            // The leader may have begun one of the attempts.
            Err(error) if error.may_pass() => {
                let text = format!(
                    "remove member {id}: {error}: start those that Tenure::members shows as down, or see \
                     Builder::force_new_cell if the majority is gone for good"
                );
                return Err(Error::new(ErrorKind::Indeterminate, text));
            }
            done => return done,
        }
    }
}

async fn try_remove(cell: &Cell, MemberId(id): MemberId) -> Result<()> {
    cell.read_barrier().await.map_err(Error::of)?;
    let membership = cell.membership();
    if membership.removed.contains(&id) {
        return Ok(());
    }
    if membership.members.iter().all(|member| member.id == id || member.is_learner) {
        return Err(Error::invalid("the last member cannot be removed, because it has the only copy of the data"));
    }
    cell.remove_member(id).await.map_err(Error::of)
}
