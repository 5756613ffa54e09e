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
}

impl Standstill {
    pub(crate) fn on_tick(&mut self, Work { done, due }: Work) {
        let stands_still = done < due && done == self.done;
        self.ticks = if stands_still { self.ticks + 1 } else { 0 };
        self.done = done;
    }
}
