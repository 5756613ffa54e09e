//! The count of ticks for which one kind of work gets nothing done.

/// How far one kind of work has come, and how far it should.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Work {
    pub(crate) done: u64,
    pub(crate) due: u64,
}

/// Ticks for which one kind of work has stood still.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Standstill {
    done: u64,
    pub(crate) ticks: usize,
    /// Further ticks of this standstill, which do not count.
    excused_ticks: usize,
}

impl Standstill {
    pub(crate) fn on_tick(&mut self, work: Work) {
        self.on_tick_excusing(work, 0);
    }

    /// Does not count this tick, unless the standstill has had so many such ticks.
    pub(crate) fn on_tick_excusing(&mut self, Work { done, due }: Work, excused_ticks_max: usize) {
        let stands_still = done < due && done == self.done;
        if !stands_still {
            *self = Standstill { done, ..Standstill::default() };
        } else if self.excused_ticks < excused_ticks_max {
            self.excused_ticks += 1;
        } else {
            self.ticks += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Otherwise a leader whose own link only trickles would lead for ever.
    #[test]
    fn an_excuse_delays_a_standstill_and_does_not_end_it() {
        let mut standstill = Standstill::default();
        for done in [0, 1] {
            standstill.on_tick(Work { done, due: done });
            (0..30).for_each(|_| standstill.on_tick_excusing(Work { done, due: 9 }, 20));
            assert_eq!(standstill.ticks, 10);
        }
    }
}
