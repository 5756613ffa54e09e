//! Tests of the state machine of read rounds: every event in every state, and the rules one by one.

use std::fmt::Write as _;

use super::*;

type Receiver = oneshot::Receiver<Result<u64, ReadError>>;

fn rounds_of(member_id: u64) -> ReadRounds {
    ReadRounds::new(member_id, 7, 10, true)
}

fn reader(rounds: &mut ReadRounds) -> Receiver {
    join(rounds).0
}

fn join(rounds: &mut ReadRounds) -> (Receiver, RoundAction) {
    let (sender, receiver) = oneshot::channel();
    (receiver, rounds.join(sender).unwrap())
}

/// Begins a round on raft's thread, which has to ask everybody. Returns its name.
fn begin_by_raft(rounds: &mut ReadRounds, term: u64) -> Vec<u8> {
    name_for_raft(rounds.step(RoundEvent::RaftBegins { term, read_point: &AtomicU64::new(0) }))
}

fn name_for_raft(action: RoundAction) -> Vec<u8> {
    let RoundAction::AskRaft(name) = action else { panic!("{action:?}") };
    name
}

fn task_runs(rounds: &mut ReadRounds, read_point: u64) -> RoundAction {
    rounds.step(RoundEvent::TaskRuns { read_point: &AtomicU64::new(read_point) })
}

/// Begins a round with a question to one member.
fn ask(rounds: &mut ReadRounds, read_point: u64) -> Question {
    let action = task_runs(rounds, read_point);
    let RoundAction::Ask(question) = action else { panic!("{action:?}") };
    question
}

/// Begins a round of a leader of term 3. Returns the follower that it asks, and the round's name.
fn ask_follower(rounds: &mut ReadRounds, read_point: u64) -> (u64, Vec<u8>) {
    let Question { name, asked } = ask(rounds, read_point);
    let Asked::Follower { id, term: 3 } = asked else { panic!("{asked:?}") };
    (id, name)
}

fn on_applied(rounds: &mut ReadRounds, applied_index: u64) {
    for sender in rounds.take_applied(applied_index) {
        sender.send(Ok(applied_index)).unwrap();
    }
}

const STATES: [RoundState; 4] = [RoundState::Idle, RoundState::TaskStarted, RoundState::RaftPolls, RoundState::Closed];

/// Returns every event once, and raft's poll twice, because its effect depends on whether a round
/// can begin.
fn events(read_point: &AtomicU64) -> Vec<(&'static str, RoundEvent<'_>)> {
    vec![
        ("readers wait", RoundEvent::ReadersWait),
        ("task runs", RoundEvent::TaskRuns { read_point }),
        ("no task", RoundEvent::NoTask),
        ("raft polls", RoundEvent::RaftPolls { can_begin: true }),
        ("raft polls in vain", RoundEvent::RaftPolls { can_begin: false }),
        ("raft begins", RoundEvent::RaftBegins { term: 3, read_point }),
        ("role changes", RoundEvent::RoleChanges(ReadRole::None)),
        ("raft confirms", RoundEvent::RaftConfirms),
        ("tick", RoundEvent::Tick),
        ("rounds lost", RoundEvent::RoundsLost { term: 3 }),
        ("closes", RoundEvent::Closes),
    ]
}

/// Next state and action for every event in every state. The columns: nobody waits for a round;
/// somebody waits, and only raft can ask; somebody waits, and there is a member to ask.
const TABLE: &str = "
Idle         readers wait       | Idle        Wait        | RaftPolls   NotifyRaft  | TaskStarted StartTask
Idle         task runs          | Idle        Wait        | RaftPolls   NotifyRaft  | Idle        Ask
Idle         no task            | Idle        Wait        | RaftPolls   NotifyRaft  | RaftPolls   NotifyRaft
Idle         raft polls         | Idle        Wait        | RaftPolls   PublishRole | RaftPolls   PublishRole
Idle         raft polls in vain | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
Idle         raft begins        | Idle        Wait        | Idle        AskRaft     | Idle        Ask
Idle         role changes       | Idle        Wait        | Idle        Wait        | Idle        Wait
Idle         raft confirms      | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
Idle         tick               | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
Idle         rounds lost        | Idle        AskRaft     | Idle        AskRaft     | Idle        AskRaft
Idle         closes             | Closed      Wait        | Closed      Wait        | Closed      Wait
TaskStarted  readers wait       | TaskStarted Wait        | TaskStarted Wait        | TaskStarted Wait
TaskStarted  task runs          | Idle        Wait        | RaftPolls   NotifyRaft  | Idle        Ask
TaskStarted  no task            | Idle        Wait        | RaftPolls   NotifyRaft  | RaftPolls   NotifyRaft
TaskStarted  raft polls         | TaskStarted Wait        | TaskStarted Wait        | TaskStarted Wait
TaskStarted  raft polls in vain | TaskStarted Wait        | TaskStarted Wait        | TaskStarted Wait
TaskStarted  raft begins        | Idle        Wait        | Idle        AskRaft     | Idle        Ask
TaskStarted  role changes       | TaskStarted Wait        | TaskStarted Wait        | TaskStarted Wait
TaskStarted  raft confirms      | TaskStarted Wait        | TaskStarted Wait        | TaskStarted Wait
TaskStarted  tick               | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
TaskStarted  rounds lost        | TaskStarted AskRaft     | TaskStarted AskRaft     | TaskStarted AskRaft
TaskStarted  closes             | Closed      Wait        | Closed      Wait        | Closed      Wait
RaftPolls    readers wait       | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
RaftPolls    task runs          | Idle        Wait        | RaftPolls   NotifyRaft  | Idle        Ask
RaftPolls    no task            | Idle        Wait        | RaftPolls   NotifyRaft  | RaftPolls   NotifyRaft
RaftPolls    raft polls         | Idle        Wait        | RaftPolls   PublishRole | RaftPolls   PublishRole
RaftPolls    raft polls in vain | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
RaftPolls    raft begins        | Idle        Wait        | Idle        AskRaft     | Idle        Ask
RaftPolls    role changes       | Idle        Wait        | Idle        Wait        | Idle        Wait
RaftPolls    raft confirms      | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
RaftPolls    tick               | RaftPolls   Wait        | RaftPolls   Wait        | RaftPolls   Wait
RaftPolls    rounds lost        | RaftPolls   AskRaft     | RaftPolls   AskRaft     | RaftPolls   AskRaft
RaftPolls    closes             | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       readers wait       | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       task runs          | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       no task            | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       raft polls         | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       raft polls in vain | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       raft begins        | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       role changes       | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       raft confirms      | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       tick               | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       rounds lost        | Closed      Wait        | Closed      Wait        | Closed      Wait
Closed       closes             | Closed      Wait        | Closed      Wait        | Closed      Wait
";

#[test]
fn every_event_in_every_state() {
    let read_point = AtomicU64::new(20);
    let mut table = String::from("\n");
    for state in STATES {
        for number in 0..events(&read_point).len() {
            let mut line = String::new();
            for (waits, asks) in [(false, true), (true, false), (true, true)] {
                let (name, event) = events(&read_point).swap_remove(number);
                let mut rounds = rounds_of(2);
                if asks {
                    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
                }
                let _reader = waits.then(|| reader(&mut rounds));
                rounds.state = state;
                let action = rounds.step(event);
                let next = rounds.state;
                let action = format!("{action:?}");
                let action = action.split('(').next().unwrap_or_default();
                let begins = next != RoundState::Idle || action.starts_with("Ask");
                // Raft's thread polls after these.
                let polls = matches!(name, "role changes" | "rounds lost");
                assert!(!waits || begins || polls, "readers wait for ever: {name} in {state:?}");
                if line.is_empty() {
                    line = format!("{:<12} {name:<19}", format!("{state:?}"));
                }
                let _ = write!(line, "| {:<12}{action:<12}", format!("{next:?}"));
            }
            table.push_str(line.trim_end());
            table.push('\n');
        }
    }
    assert_eq!(table, TABLE, "the table is now:{table}");
}

// A reader that comes while a round is under way waits for the next: a write acknowledged in
// between would be missing from the round's index.
#[test]
fn a_round_serves_only_those_who_came_before_it() {
    let mut rounds = rounds_of(1);
    let mut early = [reader(&mut rounds), reader(&mut rounds)];
    let first = begin_by_raft(&mut rounds, 3);
    let mut late = reader(&mut rounds);
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::Wait, "one round at a time");
    rounds.confirm(&first, 20);
    on_applied(&mut rounds, 19);
    assert!(early[0].try_recv().is_err(), "not applied yet");
    on_applied(&mut rounds, 21);
    for reader in &mut early {
        assert_eq!(reader.try_recv(), Ok(Ok(21)));
    }
    assert!(late.try_recv().is_err());
    let second = begin_by_raft(&mut rounds, 3);
    assert_ne!(first, second);
    rounds.confirm(&second, 21);
    on_applied(&mut rounds, 21);
    assert_eq!(late.try_recv(), Ok(Ok(21)));
}

#[test]
fn lost_rounds_are_repeated() {
    let mut rounds = rounds_of(1);
    let mut waiting = reader(&mut rounds);
    let lost = begin_by_raft(&mut rounds, 3);
    assert_eq!(rounds.on_tick(3), RoundAction::Wait);
    let again = name_for_raft(rounds.on_tick(4));
    assert_eq!((term_of(&lost), term_of(&again)), (Some(3), Some(4)));
    rounds.confirm(&again, 6);
    on_applied(&mut rounds, 6);
    assert_eq!(waiting.try_recv(), Ok(Ok(6)));
}

#[test]
fn an_answer_confirms_its_round_however_often_that_was_repeated() {
    let mut rounds = rounds_of(1);
    let mut early = reader(&mut rounds);
    rounds.join_member(2, b"far".to_vec());
    let slow = begin_by_raft(&mut rounds, 3);
    let mut late = reader(&mut rounds);
    let actions: Vec<_> = (0..7).map(|_| rounds.on_tick(3)).collect();
    let repeated: Vec<_> = actions.into_iter().filter(|action| *action != RoundAction::Wait).collect();
    assert_eq!(repeated.len(), 3);

    assert_eq!(rounds.confirm(&slow, 5), BTreeMap::from([(2, b"far".to_vec())]));
    on_applied(&mut rounds, 5);
    assert_eq!(early.try_recv(), Ok(Ok(5)));

    // The repetitions neither hold up the next round nor confirm it.
    let next = begin_by_raft(&mut rounds, 3);
    for action in repeated {
        rounds.confirm(&name_for_raft(action), 5);
    }
    on_applied(&mut rounds, 6);
    assert!(late.try_recv().is_err());
    rounds.confirm(&next, 6);
    on_applied(&mut rounds, 6);
    assert_eq!(late.try_recv(), Ok(Ok(6)));
}

#[test]
fn readers_time_out_wherever_they_wait() {
    let mut rounds = ReadRounds::new(1, 7, 3, true);
    let mut confirmed = reader(&mut rounds);
    let name = begin_by_raft(&mut rounds, 3);
    rounds.confirm(&name, 100);
    let mut current = reader(&mut rounds);
    begin_by_raft(&mut rounds, 3);
    let mut joining = reader(&mut rounds);
    for _ in 0..4 {
        let _ = rounds.on_tick(3);
    }
    for reader in [&mut confirmed, &mut current, &mut joining] {
        assert_eq!(reader.try_recv(), Ok(Err(ReadError::Timeout)));
    }
    assert_eq!(rounds.timed_out, 3);
    assert!(rounds.underway.is_empty() && rounds.confirmed.is_empty());
}

// The request of another member is served by the leader's next round, not by the one under way,
// like a reader. Its newest name counts.
#[test]
fn members_that_ask_share_the_leaders_rounds() {
    let mut rounds = rounds_of(1);
    let mut own = reader(&mut rounds);
    rounds.join_member(2, b"early".to_vec());
    let first = begin_by_raft(&mut rounds, 3);
    rounds.join_member(3, b"lost".to_vec());
    rounds.join_member(3, b"late".to_vec());
    assert_eq!(rounds.confirm(&first, 20), BTreeMap::from([(2, b"early".to_vec())]));
    on_applied(&mut rounds, 20);
    assert_eq!(own.try_recv(), Ok(Ok(20)));
    let second = begin_by_raft(&mut rounds, 3);
    assert_eq!(rounds.confirm(&second, 21), BTreeMap::from([(3, b"late".to_vec())]), "a member alone is reason enough");
    rounds.join_member(2, b"again".to_vec());
    let (older, newer, of_next_life) = (round_name(4, 9, 1, 3), round_name(4, 9, 2, 3), round_name(4, 8, 1, 3));
    for (name, kept) in [(&newer, &newer), (&older, &newer), (&of_next_life, &of_next_life)] {
        rounds.join_member(4, name.clone());
        assert_eq!(rounds.joining_members.get(&4), Some(kept), "two threads may send in any order");
    }
    let third = begin_by_raft(&mut rounds, 3);
    rounds.join_member(3, b"more".to_vec());
    rounds.forget_members();
    assert!(rounds.confirm(&third, 22).is_empty(), "a member that leads no more answers nobody");
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::Wait);
}

#[test]
fn a_round_for_members_alone_times_out_with_its_repetitions() {
    let mut rounds = rounds_of(1);
    rounds.join_member(2, b"name".to_vec());
    let lost = begin_by_raft(&mut rounds, 3);
    for _ in 0..10 {
        let _ = rounds.on_tick(3);
    }
    assert!(rounds.is_underway(&lost));
    assert_eq!((rounds.on_tick(3), rounds.underway.len()), (RoundAction::Wait, 0));
}

#[test]
fn readers_that_go_away_are_forgotten() {
    let mut rounds = rounds_of(1);
    drop(reader(&mut rounds));
    let stays = reader(&mut rounds);
    let _ = rounds.on_tick(3);
    assert_eq!((rounds.joining.len(), rounds.timed_out), (1, 0));
    begin_by_raft(&mut rounds, 3);
    drop(stays);
    let _ = rounds.on_tick(3);
    assert!(rounds.underway.is_empty());
}

// One wake-up of raft's thread serves many readers.
#[test]
fn one_reader_notifies_raft_for_many() {
    let mut rounds = rounds_of(1);
    let (_first, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::NotifyRaft);
    let (_second, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::Wait);
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::PublishRole);
    let (_third, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::Wait, "a round is about to begin");
    let name = begin_by_raft(&mut rounds, 3);
    let (_fourth, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::Wait, "raft's thread polls when that round ends");
    rounds.confirm(&name, 5);
    let (_fifth, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::Wait, "raft's thread polls next");
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: false }), RoundAction::Wait);
    let (_sixth, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::Wait, "raft's thread is the first to see a leader");
}

#[test]
fn a_member_that_ends_refuses_all_readers() {
    let mut rounds = rounds_of(2);
    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
    let mut waiting = vec![reader(&mut rounds)];
    let name = ask(&mut rounds, 0).name;
    rounds.confirm(&name, 9);
    waiting.push(reader(&mut rounds));
    ask(&mut rounds, 0);
    waiting.push(reader(&mut rounds));
    rounds.close();
    for mut reader in waiting {
        assert_eq!(reader.try_recv(), Ok(Err(ReadError::Stopped)));
    }
    assert!(rounds.join(oneshot::channel().0).is_none());
    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
    assert!(!rounds.follows(1, 3), "it may have ended long ago");
    assert_eq!(rounds.answers_in_term(2, &name), None);
}

// A follower's readers ask its leader themselves, and raft's thread sees nothing of it.
#[test]
fn rounds_of_a_follower_come_one_after_the_other_without_raft() {
    let mut rounds = rounds_of(2);
    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
    let (mut early, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::StartTask);
    let _with_it = reader(&mut rounds);
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::Wait, "a task comes");
    let first = ask(&mut rounds, 0);
    assert_eq!(task_runs(&mut rounds, 0), RoundAction::Wait, "nobody waits");
    assert_eq!((&first.asked, term_of(&first.name)), (&Asked::Leader(1), Some(3)));
    let (mut late, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::StartTask);
    assert!(rounds.answered(&first.name, 20, 19).is_none(), "not applied yet");
    assert!(rounds.answered(b"of an earlier life", 5, 19).is_none());
    let (ready, action) = rounds.answered(&first.name, 19, 19).unwrap();
    ready.into_iter().for_each(|sender| sender.send(Ok(19)).unwrap());
    assert_eq!((early.try_recv(), late.try_recv().is_err()), (Ok(Ok(19)), true));
    assert_eq!(action, RoundAction::Wait, "the task comes, for the reader that came meanwhile");
    let second = ask(&mut rounds, 0);
    assert_ne!(first, second);
    assert!(rounds.answered(&first.name, 19, 30).is_none(), "an answer that came twice");
    let (ready, action) = rounds.answered(&second.name, 21, 30).unwrap();
    assert_eq!((ready.len(), action), (1, RoundAction::Wait));
}

#[test]
fn a_follower_has_two_rounds_under_way_and_the_later_answer_serves_both() {
    let mut rounds = rounds_of(2);
    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
    let _first: Vec<_> = (0..3).map(|_| reader(&mut rounds)).collect();
    let slow = ask(&mut rounds, 0);
    let (_second, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::StartTask, "beside the one under way");
    let quick = ask(&mut rounds, 0);
    let (_third, action) = join(&mut rounds);
    assert_eq!(action, RoundAction::Wait, "two at a time");
    let (ready, action) = rounds.answered(&quick.name, 30, 30).unwrap();
    assert_eq!((ready.len(), action), (4, RoundAction::StartTask));
    assert!(rounds.answered(&slow.name, 30, 30).is_none());
    let last = ask(&mut rounds, 0);
    assert_eq!(
        rounds.answered(&last.name, 30, 30).map(|(ready, action)| (ready.len(), action)),
        Some((1, RoundAction::Wait))
    );
}

#[test]
fn readers_left_without_a_leader_are_for_rafts_thread() {
    let mut rounds = rounds_of(2);
    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
    let _first = reader(&mut rounds);
    let question = ask(&mut rounds, 0);
    rounds.set_role(ReadRole::None);
    let _second = reader(&mut rounds);
    let (ready, action) = rounds.answered(&question.name, 21, 30).unwrap();
    assert_eq!((ready.len(), action), (1, RoundAction::NotifyRaft), "nobody is left to ask");
    rounds.set_role(ReadRole::Asks { term: 4, leader: 3 });
    assert_eq!(join(&mut rounds).1, RoundAction::StartTask);
    rounds.set_role(ReadRole::None);
    assert_eq!(task_runs(&mut rounds, 0), RoundAction::NotifyRaft);
}

#[test]
fn a_leader_answers_members_that_are_a_quorum_with_it_in_its_own_term() {
    let mut rounds = rounds_of(1);
    let name = |term| round_name(2, 9, 1, term);
    assert_eq!(rounds.answers_in_term(2, &name(3)), None);
    rounds.set_role(ReadRole::Answers { term: 3, members: vec![2, 3] });
    assert_eq!([2, 3].map(|id| rounds.answers_in_term(id, &name(3))), [Some(3); 2]);
    for (id, name, why) in [
        (4, name(3), "no voter"),
        (2, name(2), "it may have voted for another since"),
        (2, name(4), "the leader may have been replaced"),
        (2, b"no term".to_vec(), "an earlier release's"),
    ] {
        assert_eq!(rounds.answers_in_term(id, &name), None, "{why}");
    }
    rounds.set_role(ReadRole::Answers { term: 3, members: vec![] });
    assert_eq!(join(&mut rounds).1, RoundAction::NotifyRaft, "with more members to ask, its own rounds are raft's");
}

// Whatever the follower has seen committed meanwhile: the readers came before the round, and what
// was committed then is what they need.
#[test]
fn a_leader_reads_at_what_was_committed_when_a_follower_was_asked() {
    let mut rounds = rounds_of(1);
    rounds.set_role(ReadRole::Answers { term: 3, members: vec![2, 3] });
    assert_eq!(join(&mut rounds).1, RoundAction::StartTask);
    let (asked, name) = ask_follower(&mut rounds, 20);
    assert_eq!((asked, rounds.is_underway(&name)), (2, true));
    assert_eq!(join(&mut rounds).1, RoundAction::Wait, "one at a time");
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::Wait);
    assert_eq!(rounds.index_followed(2, &name, 4), None, "not of the term in which it was asked");
    assert_eq!(rounds.index_followed(3, &name, 3), None, "it was not asked");
    assert_eq!(rounds.index_followed(2, &name, 3), Some(20));
    assert!(rounds.answered(&name, 20, 19).is_none(), "not applied: for raft's thread");
    let (ready, action) = rounds.answered(&name, 20, 20).unwrap();
    assert_eq!((ready.len(), action), (1, RoundAction::StartTask));
    assert_eq!((rounds.index_followed(2, &name, 3), rounds.is_underway(&name)), (None, false), "a second answer");

    let (_, second) = ask_follower(&mut rounds, 21);
    rounds.set_role(ReadRole::None);
    let members = rounds.index_followed(2, &second, 3).map(|index| rounds.confirm(&second, index));
    assert_eq!((members, rounds.take_applied(21).len()), (Some(BTreeMap::new()), 1), "it was asked in time");
    let _next = reader(&mut rounds);
    let by_raft = begin_by_raft(&mut rounds, 4);
    assert_eq!((rounds.index_followed(2, &by_raft, 4), rounds.is_underway(&by_raft)), (None, true));
}

#[test]
fn a_leader_asks_another_follower_when_one_does_not_answer() {
    let mut rounds = rounds_of(1);
    rounds.set_role(ReadRole::Answers { term: 3, members: vec![2, 3] });
    let mut waits = reader(&mut rounds);
    let (_, lost) = ask_follower(&mut rounds, 20);
    assert_eq!(rounds.on_tick(3), RoundAction::Wait);
    let again = name_for_raft(rounds.on_tick(3));
    assert_eq!((rounds.is_underway(&lost), rounds.index_followed(2, &again, 3)), (true, None));
    rounds.confirm(&again, 20);
    on_applied(&mut rounds, 20);
    assert_eq!(waits.try_recv(), Ok(Ok(20)));

    let _next = reader(&mut rounds);
    let (asked, name) = ask_follower(&mut rounds, 20);
    assert_eq!((asked, rounds.on_unreachable(2, 3)), (3, RoundAction::Wait), "the round does not need that member");
    let again = name_for_raft(rounds.on_unreachable(3, 3));
    assert_eq!((rounds.is_underway(&name), rounds.is_underway(&again)), (true, true));
    rounds.confirm(&again, 20);
    let _last = reader(&mut rounds);
    assert_eq!(ask_follower(&mut rounds, 20).0, 2);
}

// The runtime of the task may have ended.
#[test]
fn a_round_that_no_task_begins_is_begun_by_rafts_thread() {
    let mut rounds = rounds_of(1);
    rounds.set_role(ReadRole::Answers { term: 3, members: vec![2, 3] });
    let _waits = reader(&mut rounds);
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::Wait);
    let _ = rounds.on_tick(3);
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::PublishRole);
    ask_follower(&mut rounds, 20);
    let _waits = reader(&mut rounds);
    rounds.set_role(ReadRole::Answers { term: 4, members: vec![] });
    assert_eq!(rounds.on_unreachable(2, 4), RoundAction::Wait, "no follower is asked any more");
    assert_eq!(rounds.step(RoundEvent::RaftPolls { can_begin: true }), RoundAction::Wait, "one is under way");
}

#[test]
fn a_follower_answers_the_leader_that_it_follows_in_its_term() {
    let mut rounds = rounds_of(2);
    assert!(!rounds.follows(1, 3));
    rounds.set_role(ReadRole::Asks { term: 3, leader: 1 });
    assert!(rounds.follows(1, 3));
    assert!(!rounds.follows(1, 2) && !rounds.follows(1, 4) && !rounds.follows(3, 3));
}

#[test]
fn names_differ_between_members_and_lives() {
    let name = |id, nonce| {
        let mut rounds = ReadRounds::new(id, nonce, 3, true);
        let _reader = reader(&mut rounds);
        begin_by_raft(&mut rounds, 3)
    };
    assert!(name(1, 7) != name(2, 7) && name(1, 7) != name(1, 8));
}
