//! The next step towards a managed cell's spec. It follows docs/operations/members.md.
//!
//! What must hold:
//!
//! - A voter that is up is stopped or removed only while all voters are sound and none is missing.
//! - A voter that is stopping is removed only after it has sent its clients away.
//! - A new member is a learner until it has caught up. There is one at a time.
//! - A volume is deleted only after the cell has removed the member whose data it has.
//! - A replacement takes one new volume, because a node may have no second one.
//! - A voter's volume is given up for another size or class only while all voters are sound.
//! - Being down is no reason to replace a member. Its data must be gone or damaged, or given up by
//!   a person.
//! - A damaged member is removed only while all others are sound, and none is being replaced.
//! - A damaged volume is kept before anything else is done, so that it outlives its claim.

/// One ordinal of the StatefulSet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Seat {
    pub(super) member: Option<SeatMember>,
    pub(super) pod: Option<SeatPod>,
    pub(super) volume: Option<SeatVolume>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeatMember {
    pub(super) id: u64,
    pub(super) is_leader: bool,
    pub(super) is_learner: bool,
    /// It has run at some time.
    pub(super) has_started: bool,
    pub(super) is_up: bool,
    pub(super) is_caught_up: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeatPod {
    pub(super) is_running: bool,
    /// It has been ready for `minReadySeconds`.
    pub(super) is_steady: bool,
    pub(super) is_outdated: bool,
    pub(super) is_ending: bool,
    /// It is ending, still runs, and has time left to send its clients away.
    pub(super) is_draining: bool,
    /// The member refused to start, because its volume is empty.
    pub(super) has_no_data: bool,
    /// The member has stopped, because its data is damaged.
    pub(super) is_damaged: bool,
    /// Each start of it removes all other members.
    pub(super) is_forced: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeatVolume {
    /// The member that it is marked for.
    pub(super) member: Option<u64>,
    pub(super) is_ending: bool,
    pub(super) is_lost: bool,
    /// The member has run on this very claim, and not only on one that it is a copy of.
    pub(super) is_own_mark: bool,
    /// It has another class than the spec, is too small and cannot be expanded, or is in a crowded
    /// zone.
    pub(super) is_unfit: bool,
    /// The volume outlives its claim.
    pub(super) is_kept: bool,
}

/// What is done at one seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeatStep {
    /// Notes on the volume whose it is.
    MarkVolume,
    /// Makes a damaged volume outlive its claim.
    KeepVolume,
    /// Deletes claim and pod of a removed member.
    Clear,
    /// Deletes a claim. Its volume lasts for as long as its pod does.
    GiveUpVolume,
    Remove,
    /// Removes a damaged member, unless the data of the others differ.
    RemoveDamaged,
    /// Leaves a damaged member to a person, because it is not the only one to be replaced.
    LeaveDamaged,
    AddLearner,
    Promote,
    /// Deletes a pod that does not serve.
    Recreate,
    /// Evicts a pod that serves.
    Restart,
    /// Takes the last pod from the StatefulSet.
    Stop,
    Wait,
}

impl Seat {
    fn is_down(&self) -> bool {
        self.member.is_some_and(|member| !member.is_up)
    }

    /// Returns whether the member has run, and is down now.
    fn has_gone_down(&self) -> bool {
        self.member.is_some_and(|member| member.has_started && !member.is_up)
    }

    fn is_draining(&self) -> bool {
        self.pod.is_some_and(|pod| pod.is_draining)
    }

    fn is_learner(&self) -> bool {
        self.member.is_some_and(|member| member.is_learner)
    }

    fn is_sound(&self) -> bool {
        self.member.is_some_and(|member| member.is_caught_up)
            && self.pod.is_some_and(|pod| pod.is_steady && !pod.is_ending)
    }

    fn is_outdated(&self) -> bool {
        self.pod.is_some_and(|pod| pod.is_outdated && !pod.is_ending)
    }

    fn loses_data(&self) -> bool {
        // If the member has never run, the pod's refusal concerns the seat's former member.
        self.volume.is_some_and(|volume| volume.is_ending || volume.is_lost)
            || self.has_gone_down() && self.pod.is_some_and(|pod| pod.has_no_data)
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.is_down() && self.pod.is_some_and(|pod| pod.is_damaged)
    }

    /// Returns whether a damaged volume would go with its claim, and nobody has given it up.
    fn needs_keeping(&self) -> bool {
        self.pod.is_some_and(|pod| pod.is_damaged)
            && self.volume.is_some_and(|of| of.member.is_some() && !(of.is_kept || of.is_ending || of.is_lost))
    }

    fn is_unmarked(&self) -> bool {
        let (Some(member), Some(volume)) = (self.member, self.volume) else { return false };
        volume.member != Some(member.id) || (member.is_up && !volume.is_own_mark)
    }

    /// Returns whether the volume may be a new one, which Kubernetes has made before the member of
    /// the former volume was removed. Without a mark the volume stays for that member's successor.
    fn may_have_new_volume(&self) -> bool {
        let is_blank = self.volume.is_some_and(|volume| volume.member.is_none() && !volume.is_lost);
        is_blank && self.has_gone_down() && !self.is_damaged()
    }

    /// Returns whether the pod has failed as a member that is removed by now. A new pod starts
    /// without the kubelet's back-off, and without that member's last words.
    fn has_failed_as_former_member(&self) -> bool {
        self.member.is_none() && self.pod.is_some_and(|pod| pod.has_no_data && !pod.is_ending)
    }

    fn is_unfit(&self) -> bool {
        self.volume.is_some_and(|volume| volume.is_unfit && !volume.is_ending)
    }

    /// Returns whether a removed member's volume is still there.
    fn has_remains(&self) -> bool {
        self.member.is_none() && self.volume.is_some_and(|volume| volume.member.is_some() || volume.is_ending)
    }

    fn is_ending(&self) -> bool {
        self.volume.is_none_or(|volume| volume.is_ending) && self.pod.is_none_or(|pod| pod.is_ending)
    }
}

/// Returns the next step and its ordinal, or `None` if nothing is to be done. No seat has a member
/// if no majority has answered.
pub(super) fn next_step(seats: &[Seat], wanted: usize) -> Option<(SeatStep, usize)> {
    let first =
        |step, is: &dyn Fn(usize, &Seat) -> bool| (0..seats.len()).find(|at| is(*at, &seats[*at])).map(|at| (step, at));

    let members = seats.iter().filter(|seat| seat.member.is_some()).count();
    if let Some(at) = seats.iter().position(|seat| seat.pod.is_some_and(|pod| pod.is_forced)) {
        return Some((SeatStep::Recreate, at));
    }
    if let Some(step) = first(SeatStep::KeepVolume, &|_, seat| seat.needs_keeping()) {
        return Some(step);
    }
    if members == 0 {
        // A wrong image or flag must be possible to take back.
        let is_stopped = |seat: &Seat| seat.pod.is_some_and(|pod| !pod.is_running) && !seat.loses_data();
        return first(SeatStep::Recreate, &|_, seat| seat.is_outdated() && is_stopped(seat));
    }

    // A member that cannot do its work counts as down, but the cell may live on its vote.
    let voters = || seats.iter().filter(|seat| seat.member.is_some() && !seat.is_learner());
    let has_majority = 2 * voters().filter(|seat| !seat.is_down()).count() > voters().count();
    let has_spare_vote = |seat: &Seat| has_majority || seat.pod.is_none_or(|pod| !pod.is_running);
    // A member that is stopping counts as down too, but its removal would cut its clients' writes.
    let is_spare = |seat: &Seat| seat.is_down() && !seat.is_draining() && has_spare_vote(seat);
    // The seat of a removed member keeps a pod or a claim until its successor is added.
    let is_vacated = |at: usize| {
        at < wanted && seats[at].member.is_none() && (seats[at].pod.is_some() || seats[at].volume.is_some())
    };
    let to_replace = (0..seats.len()).filter(|at| seats[*at].is_damaged() || is_vacated(*at)).count();
    let are_others_sound = seats.iter().all(|seat| seat.member.is_none() || seat.is_damaged() || seat.is_sound());
    let needs_mark = |at: usize, seat: &Seat| seat.is_unmarked() && (at >= wanted || !seat.may_have_new_volume());

    // These take no vote away that the cell has.
    let harmless = first(SeatStep::MarkVolume, &needs_mark)
        .or(first(SeatStep::Clear, &|_, seat| seat.has_remains() && !seat.is_ending()))
        .or(first(SeatStep::GiveUpVolume, &|_, seat| seat.is_unfit() && seat.is_learner()))
        .or(first(SeatStep::Remove, &|at, seat| {
            (is_spare(seat) || seat.is_learner()) && (seat.loses_data() || at >= wanted)
        }))
        .or(first(SeatStep::Recreate, &|_, seat| seat.is_outdated() && is_spare(seat)))
        .or(first(SeatStep::Recreate, &|_, seat| seat.has_failed_as_former_member()))
        .or(first(SeatStep::Promote, &|_, seat| seat.member.is_some_and(|of| of.is_learner && of.is_caught_up)))
        .or(first(SeatStep::LeaveDamaged, &|_, seat| seat.is_damaged() && to_replace > 1))
        .or(first(SeatStep::RemoveDamaged, &|_, seat| seat.is_damaged() && are_others_sound && has_majority))
        .or(first(SeatStep::Wait, &|_, seat| (seat.is_down() || seat.is_learner()) && !seat.is_damaged()))
        .or(first(SeatStep::Wait, &|_, seat| seat.is_damaged()))
        .or(first(SeatStep::AddLearner, &|at, seat| at < wanted && seat.member.is_none() && !seat.has_remains()))
        .or(first(SeatStep::Wait, &|at, seat| (at < wanted || seat.member.is_some()) && !seat.is_sound()));

    // A StatefulSet loses its last pod first.
    let surplus = seats.iter().rposition(|seat| seat.member.is_some()).filter(|at| *at >= wanted);
    // A member is stopped before it is removed, so that it answers the requests that it has. With
    // fewer than three that would cost the majority. A volume lasts for as long as its pod runs.
    let replace = if members >= 3 { SeatStep::Restart } else { SeatStep::Wait };
    let shrink = if members >= 3 { SeatStep::Stop } else { SeatStep::Remove };
    harmless
        .or(first(replace, &|at, seat| at < wanted && seat.loses_data()))
        .or(surplus.map(|at| (shrink, at)))
        .or(first(SeatStep::GiveUpVolume, &|_, seat| members >= 3 && seat.member.is_some() && seat.is_unfit()))
        // The leader is last, so that leadership changes once.
        .or(first(SeatStep::Restart, &|_, seat| seat.is_outdated() && seat.member.is_some_and(|of| !of.is_leader)))
        .or(first(SeatStep::Restart, &|_, seat| seat.is_outdated() && seat.member.is_some()))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::seeds::seeds;

    /// A cell whose pods and volumes change some time after they were told to.
    struct ModelCell {
        seats: [Seat; 5],
        wanted: usize,
        last_id: u64,
        /// The volumes that are damaged, of which only a start of their member tells.
        rotten: [bool; 5],
        /// The volumes on which a member has run.
        used: [bool; 5],
        /// Damaged members that the plan has removed.
        replaced: usize,
    }

    impl ModelCell {
        fn new() -> Self {
            let mut seats = [Seat::default(); 5];
            seats[0].member = Some(SeatMember::default());
            ModelCell { seats, wanted: 3, last_id: 0, rotten: [false; 5], used: [false; 5], replaced: 0 }
        }

        /// Returns how many voters are up, and how many there are.
        fn votes(&self) -> (usize, usize) {
            let voters = self.seats.iter().filter(|seat| seat.member.is_some() && !seat.is_learner());
            let up = voters.clone().filter(|seat| !seat.is_down() && seat.pod.is_some_and(|pod| !pod.is_ending));
            (up.count(), voters.count())
        }

        /// Does what Kubernetes and the member do next at a seat.
        fn pass_time(&mut self, at: usize) {
            let seat = &mut self.seats[at];
            match (&mut seat.pod, &mut seat.member) {
                (Some(pod), Some(member)) if pod.is_draining && member.is_up => {
                    (member.is_up, member.is_caught_up) = (false, false);
                }
                (Some(pod), member) if pod.is_ending => {
                    member.iter_mut().for_each(|of| (of.is_up, of.is_caught_up) = (false, false));
                    seat.pod = None;
                }
                (None, member) if seat.volume.is_some_and(|volume| volume.is_ending) => {
                    (self.rotten[at], self.used[at]) = (false, false);
                    seat.volume = member.map(|_| SeatVolume::default());
                    seat.pod = member.map(|_| SeatPod::default());
                }
                (None, Some(_)) => {
                    (seat.pod, seat.volume) = (Some(SeatPod::default()), Some(seat.volume.unwrap_or_default()))
                }
                (Some(pod), _) if self.rotten[at] => pod.is_damaged = true,
                (Some(pod), Some(member)) if member.has_started && !self.used[at] => pod.has_no_data = true,
                (Some(pod), Some(member)) if !pod.has_no_data || !member.has_started => {
                    (pod.has_no_data, member.has_started, self.used[at]) = (false, true, true);
                    pod.is_steady = member.is_caught_up && !member.is_learner;
                    (member.is_caught_up, member.is_up, pod.is_running) = (member.is_up, true, true);
                }
                _ => {}
            }
        }

        /// Changes the spec, or breaks something that the cell can survive.
        fn disturb(&mut self, random: &mut StdRng) {
            let ((up, voters), at) = (self.votes(), random.random_range(0..5));
            match (random.random_range(0..6), &mut self.seats[at]) {
                (0, _) => self.wanted = [1, 3, 5][at % 3],
                (1, _) => self.seats.iter_mut().flat_map(|seat| &mut seat.pod).for_each(|pod| pod.is_outdated = true),
                (2, Seat { volume: Some(volume), .. }) if voters >= 3 => volume.is_ending = true,
                (3, Seat { member: Some(member), pod: Some(pod), .. }) if 2 * up > voters + 2 => {
                    (member.is_up, member.is_caught_up, pod.is_running, pod.is_steady) = (false, false, false, false);
                    pod.is_draining = false;
                    pod.has_no_data |= random.random::<bool>();
                }
                (4, _) => self.seats.iter_mut().flat_map(|seat| &mut seat.volume).for_each(|of| of.is_unfit = true),
                (5, Seat { member: Some(member), pod: Some(pod), volume: Some(volume) })
                    if member.is_up && volume.member.is_some() && (2 * up > voters + 2 || member.is_learner) =>
                {
                    (member.is_up, member.is_caught_up, pod.is_running, pod.is_steady) = (false, false, false, false);
                    pod.is_draining = false;
                    (self.rotten[at], pod.is_damaged) = (true, true);
                }
                _ => {}
            }
        }

        fn take_step(&mut self) {
            let (up, voters) = self.votes();
            let Some((step, at)) = next_step(&self.seats, self.wanted).filter(|_| 2 * up > voters) else { return };
            let others = || self.seats.iter().enumerate().filter(|(of, _)| *of != at).map(|(_, seat)| seat);
            let are_others_sound = others().all(|seat| seat.member.is_none() || seat.is_sound() && !seat.is_learner());
            let are_others_cleared = !others().take(self.wanted - 1).any(|seat| seat.has_remains() && at < self.wanted);
            let seat = &mut self.seats[at];
            match step {
                SeatStep::KeepVolume => {
                    assert!(self.rotten[at]);
                    seat.volume.as_mut().unwrap().is_kept = true;
                }
                SeatStep::RemoveDamaged => {
                    assert!(self.rotten[at] && seat.volume.unwrap().is_kept);
                    assert!(are_others_sound && are_others_cleared && (voters >= 3 || seat.is_learner()));
                    (seat.member, self.replaced) = (None, self.replaced + 1);
                }
                // A person does what the condition says.
                SeatStep::LeaveDamaged => seat.volume.as_mut().unwrap().is_ending = true,
                SeatStep::MarkVolume => {
                    let volume = seat.volume.as_mut().unwrap();
                    (volume.member, volume.is_own_mark) = (Some(seat.member.unwrap().id), seat.member.unwrap().is_up);
                }
                SeatStep::GiveUpVolume => {
                    assert!(seat.is_learner() || (up == voters && voters >= 3));
                    seat.volume.as_mut().unwrap().is_ending = true;
                }
                SeatStep::Clear => {
                    assert!(seat.member.is_none());
                    let volume = seat.volume.unwrap();
                    let is_damaged = seat.pod.is_some_and(|pod| pod.is_damaged);
                    assert!(!is_damaged || volume.is_kept || volume.is_ending, "a damaged volume is deleted");
                    seat.volume.as_mut().unwrap().is_ending = true;
                    seat.pod.iter_mut().for_each(|pod| pod.is_ending = true);
                }
                SeatStep::Remove => {
                    assert!(at >= self.wanted || seat.loses_data());
                    assert!(seat.is_learner() || !seat.is_draining(), "the member still has clients");
                    seat.member = None;
                }
                SeatStep::AddLearner => {
                    assert!(!self.used[at], "a new member starts on an old volume");
                    self.last_id += 1;
                    seat.member = Some(SeatMember { id: self.last_id, is_learner: true, ..SeatMember::default() });
                }
                SeatStep::Promote => seat.member.as_mut().unwrap().is_learner = false,
                SeatStep::Recreate | SeatStep::Restart | SeatStep::Stop => {
                    assert!(voters >= 3 || !seat.loses_data(), "the pod holds its volume");
                    let pod = seat.pod.as_mut().unwrap();
                    (pod.is_ending, pod.is_draining) = (true, pod.is_running);
                }
                SeatStep::Wait => {}
            }
            let (up_after, voters_after) = self.votes();
            assert!(up_after >= up || up == voters, "{step:?} {at} took a second voter: {:#?}", self.seats);
            assert!(
                2 * up_after > voters_after || (voters, step) == (1, SeatStep::Restart),
                "{step:?} {at}: {:#?}",
                self.seats
            );
            assert!(self.seats.iter().filter(|seat| seat.is_learner()).count() <= 1);
        }
    }

    #[test]
    fn no_step_costs_the_majority_and_every_cell_settles() {
        let mut replaced = 0;
        for seed in seeds(1_000) {
            let mut random = StdRng::seed_from_u64(seed);
            let mut cell = ModelCell::new();
            for round in 0..1_500 {
                if round < 400 && random.random_ratio(1, 10) {
                    cell.disturb(&mut random);
                }
                // A smaller cell cannot replace a member. Its condition asks for three.
                if round == 700 && cell.seats[0].loses_data() {
                    cell.wanted = cell.wanted.max(3);
                }
                cell.pass_time(random.random_range(0..5));
                cell.take_step();
            }
            assert_eq!(next_step(&cell.seats, cell.wanted), None, "seed {seed}: {:#?}", cell.seats);
            assert_eq!(cell.votes(), (cell.wanted, cell.wanted), "seed {seed}");
            assert!(!cell.seats.iter().any(|seat| seat.is_outdated() || seat.has_remains()), "seed {seed}");
            assert!(cell.wanted < 3 || !cell.seats.iter().any(Seat::is_unfit), "seed {seed}");
            replaced += cell.replaced;
        }
        assert!(replaced > 100, "only {replaced} damaged members were replaced");
    }

    #[test]
    fn a_replacement_takes_one_volume_however_late_the_operator_looks() {
        for seed in seeds(100) {
            let (mut random, mut cell) = (StdRng::seed_from_u64(seed), ModelCell::new());
            for round in 0..2_000 {
                if round == 1_000 {
                    cell.seats[1].volume.as_mut().unwrap().is_unfit = true;
                }
                cell.pass_time(random.random_range(0..3));
                if random.random_ratio(1, 10) {
                    cell.take_step();
                }
                let is_deleted = cell.seats[1].volume.is_some_and(|volume| volume.is_ending && !volume.is_unfit);
                assert!(!is_deleted, "seed {seed}: the new volume is deleted");
            }
            assert_eq!((next_step(&cell.seats, 3), cell.last_id), (None, 3), "seed {seed}");
        }
    }

    #[test]
    fn a_learner_is_not_removed_for_the_refusal_of_the_former_member() {
        let refused = down(SeatPod { has_no_data: true, ..SeatPod::default() });
        for (has_started, step) in [(false, SeatStep::Wait), (true, SeatStep::Remove)] {
            let member = Some(SeatMember { is_learner: true, has_started, ..SeatMember::default() });
            assert_eq!(next_step(&[sound(), Seat { member, ..refused }, sound()], 3), Some((step, 1)));
        }
    }

    #[test]
    fn a_new_volume_is_not_marked_for_a_learner_that_has_run_on_another() {
        let member = Some(SeatMember { is_learner: true, has_started: true, ..SeatMember::default() });
        let renewed = Seat { member, pod: Some(SeatPod::default()), volume: Some(SeatVolume::default()) };
        assert_eq!(next_step(&[sound(), renewed, sound()], 3), Some((SeatStep::Wait, 1)));
    }

    fn sound() -> Seat {
        Seat {
            member: Some(SeatMember { is_up: true, is_caught_up: true, ..SeatMember::default() }),
            pod: Some(SeatPod { is_running: true, is_steady: true, ..SeatPod::default() }),
            volume: Some(SeatVolume { member: Some(0), is_own_mark: true, ..SeatVolume::default() }),
        }
    }

    fn down(pod: SeatPod) -> Seat {
        Seat { member: Some(SeatMember::default()), pod: Some(pod), ..sound() }
    }

    #[test]
    fn a_damaged_member_is_replaced_only_beside_sound_ones() {
        let found = down(SeatPod { is_damaged: true, ..SeatPod::default() });
        let kept = Seat { volume: found.volume.map(|volume| SeatVolume { is_kept: true, ..volume }), ..found };
        let (ok, unasked) = (sound(), |seat| Seat { member: None, ..seat });
        let restarted = Seat { pod: Some(SeatPod { is_running: true, ..SeatPod::default() }), ..ok };
        let vacated = Seat { pod: Some(SeatPod::default()), ..Seat::default() };
        for (seats, step) in [
            (&[ok, found, ok][..], Some((SeatStep::KeepVolume, 1))),
            (&[ok, kept, ok], Some((SeatStep::RemoveDamaged, 1))),
            (&[ok, kept, ok, ok, Seat::default()], Some((SeatStep::RemoveDamaged, 1))),
            (&[ok, kept, restarted], Some((SeatStep::Wait, 1))),
            (&[ok, kept, ok, down(SeatPod::default()), ok], Some((SeatStep::Wait, 3))),
            (&[ok, kept, ok, kept, ok], Some((SeatStep::LeaveDamaged, 1))),
            (&[ok, kept, ok, vacated, ok], Some((SeatStep::LeaveDamaged, 1))),
            (&[ok, kept], Some((SeatStep::Wait, 1))),
            (&[unasked(found)], Some((SeatStep::KeepVolume, 0))),
            (&[unasked(kept)], None),
        ] {
            assert_eq!(next_step(seats, seats.len()), step, "{seats:#?}");
        }
    }

    #[test]
    fn a_member_that_does_not_work_keeps_a_vote_that_the_cell_needs() {
        let stuck = down(SeatPod { is_running: true, is_outdated: true, ..SeatPod::default() });
        assert_eq!(next_step(&[stuck, sound(), sound()], 3), Some((SeatStep::Recreate, 0)));
        assert_eq!(next_step(&[stuck, down(SeatPod::default()), sound()], 3), Some((SeatStep::Wait, 0)));
    }

    #[test]
    fn no_volume_is_deleted_without_a_majority() {
        let pod = Some(SeatPod { has_no_data: true, ..SeatPod::default() });
        let seat = Seat { member: None, pod, volume: Some(SeatVolume { member: Some(7), ..SeatVolume::default() }) };
        assert_eq!(next_step(&[seat; 3], 3), None);
    }
}
