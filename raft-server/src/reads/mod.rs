//! Linearizable reads: from when on the local state shows everything that was acknowledged.
//!
//! A reader waits for its *read point*: an index that covers every write acknowledged anywhere
//! before the read began. Once that much is applied here, the caller reads the local state. A
//! member that is alone in its group needs none of this: what it has applied is what was
//! acknowledged.
//!
//! # The protocol
//!
//! The read point comes from a *read round*: one exchange of messages that confirms the leader for
//! all readers that joined before it began. A reader never joins a round that has begun, because a
//! write may have been acknowledged since; it waits for the next one. What confirms a round
//! confirms the rounds that began before it. A round is confirmed in one of three ways:
//!
//! 1. **A follower asks its leader** for an index (`MsgReadIndex`). If the two members are a
//!    quorum, as in a group of three, the leader answers at once with its commit index: two
//!    messages.
//! 2. **A leader asks one follower** whether it still follows. The two must be a quorum. The read
//!    point is the commit index at the beginning of the round. The same follower is asked for as
//!    long as it answers, then the next one.
//! 3. **Raft asks everybody** (its ReadIndex) and waits for a quorum. This way serves groups of
//!    five and more, a leader beside which nobody else votes, and rounds that were lost.
//!
//! A request that the leader may not answer at once joins the leader's next round, like a reader,
//! and is answered with the index of that round. Such requests come from a follower that is no
//! quorum with the leader, from a learner, which has no vote, and from an earlier release, whose
//! names carry no term. Of one member's requests the newest counts.
//!
//! # Why the first two ways are right
//!
//! The claim: member *L* leads term *t*, member *A* follows it, and the two are a quorum. If at
//! some moment neither of them has voted in a later term, then everything acknowledged by that
//! moment was committed by *L* or by a leader before it.
//!
//! The reason: a leader of a later term needs the votes of a quorum. Any two quorums have a member
//! in common, so it needs the vote of *A* or of *L*, and was not elected yet. The commit index of
//! *L* covers what was acknowledged, as soon as *L* has committed an entry of its own term; before
//! that *L* does not know what earlier leaders have committed.
//!
//! - In the first way, that moment is when *A* makes its request. The request names term *t*, and a
//!   member that votes in a later term is in that term from then on; so *A* had not. *L* reads the
//!   request later and is still in term *t*; so *L* had not either. *L* answers with the commit
//!   index that it reads after that.
//! - In the second way, that moment is when *L* begins the round. *L* is in term *t* then. *A*
//!   answers later that it follows *L* in term *t*, so it had not voted in a later term. The read
//!   point is the commit index of that moment, whatever becomes of *L* until the answer arrives.
//!
//! "Commit index" here includes an entry for which *L* has vouched (`node/commit.rs`).
//!
//! The readers of the round joined before that moment. The proof holds for any delay of the
//! messages, for a leader that stood still meanwhile, and for clocks that jump: nothing is
//! measured.
//!
//! # Without raft's thread
//!
//! Waking raft's thread is expensive, and the first two ways need little of what it knows: a term,
//! who leads it, and the commit index. Raft's thread publishes these
//! ([`ReadRole`](rounds::ReadRole)). A task of the reader's runtime begins a round, the thread that
//! receives a question answers it, and the thread that receives the answer lets the readers go on
//! ([`exchange`]).
//!
//! Raft's thread publishes its role and its commit index *before* it sends any message. So as long
//! as a role is published, no vote of this member for a later term is on its way to anybody: that
//! is what the proof asks of both members. It also raises the published commit index before entries
//! up to there are applied, so that index covers whatever this member acknowledges.
//!
//! Raft's thread still handles the rounds of the third way, answers whose index is not applied yet,
//! answers that other members wait for too, and lost rounds.
//!
//! # Life of a read at a follower
//!
//! [`Reads::join`](exchange::Reads::join) puts the reader into the list for the next round. If
//! nothing else sees to that round, it starts a task. The task runs after the tasks that are ready
//! on its thread, because the readers that those bring share the round. It sends the question. The
//! answer carries the name of the round. If its index is applied, the readers get it at once.
//! Otherwise the answer goes to raft's thread, which keeps the readers until the apply thread has
//! come that far (`node/reads.rs`).
//!
//! # What must hold
//!
//! - A round serves only readers that joined before it began.
//! - While readers wait and a round may begin, a task was started, or raft's thread will poll. The
//!   state machine in [`rounds`] sees to that, with as few wake-ups as possible.
//! - An answer confirms only the round that it names, and those before it. The name contains the
//!   member, and a random number of its incarnation: the answer to a round of an earlier
//!   incarnation may carry an index that is too old. It also contains the term in which the round
//!   began.
//! - The question to a follower and its answer are heartbeats with a mark, so that earlier releases
//!   answer them too. Raft's own heartbeats go on beside them. A follower's clock hears only those;
//!   the leader's check of its quorum also hears the few answers that raft's thread handles.
//! - Messages may be lost. Raft repeats a round under a new name after [`rounds::RETRY_TICKS`].
//!   The first name stays valid, because the answer of a far member takes longer than that.
//!
//! # Left out
//!
//! Leader leases, which need no round: a leader that stood still (SIGSTOP, a virtual machine that
//! moves) would answer from a lease that ran out meanwhile. Asking a quorum without the leader for
//! its newest index: such a read may wait for entries that are never committed.
//! docs/design/replication.md, "Reads", has the design.

pub(crate) mod exchange;
pub(crate) mod messages;
pub(crate) mod rounds;
