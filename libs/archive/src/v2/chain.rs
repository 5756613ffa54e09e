//! The listed objects in the order in which they continue each other.

use super::folder::{Inventory, Stored};
use super::messages::Listed;
use super::names::{ChainLink, CopyName, CopyPart, STEP};
use crate::keys::OperatorKeys;

/// The whole objects that lead to the newest one, the oldest first. A pack stands for its objects.
/// There is a hole wherever one does not continue the one before it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chain(pub(crate) Vec<Stored<ChainLink>>);

/// Objects whose seconds follow each other without a jump of the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Era {
    /// The last object of the era before.
    pub(crate) after: u64,
    pub(crate) last: u64,
    pub(crate) from: i64,
    pub(crate) until: i64,
}

impl Era {
    pub(crate) fn has(&self, copy: &CopyName) -> bool {
        copy.era == self.from && (self.after + 1..=self.last).contains(&copy.number)
    }
}

/// A copy that has all of its parts.
#[derive(Clone, Debug)]
pub(crate) struct WholeCopy {
    pub(crate) name: CopyName,
    pub(crate) parts: Vec<CopyPart>,
}

impl WholeCopy {
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }
}

impl Chain {
    /// Follows the objects back from the newest one that is not later than `last`.
    pub(crate) fn of(inventory: &Inventory, keys: &OperatorKeys, last: u64) -> Self {
        Chain(inventory.leading_to(last, keys))
    }

    pub(crate) fn links(&self) -> impl DoubleEndedIterator<Item = ChainLink> {
        self.0.iter().map(|link| link.name)
    }

    pub(crate) fn last(&self) -> Option<ChainLink> {
        self.links().next_back()
    }

    /// Returns the objects that have something later than this number.
    pub(crate) fn after(&self, number: u64) -> &[Stored<ChainLink>] {
        &self.0[self.0.partition_point(|link| link.name.last <= number)..]
    }

    /// Returns the first hole that has something later than this number: the object before it, if
    /// there is one.
    pub(crate) fn hole_after(&self, number: u64) -> Option<Option<ChainLink>> {
        let first = self.0.len() - self.after(number).len();
        for at in first..self.0.len() {
            let before = at.checked_sub(1).map(|at| self.0[at].name);
            let previous = self.0[at].name.previous;
            if previous > number && before.is_none_or(|before| before.last != previous) {
                return Some(before);
            }
        }
        None
    }

    /// Returns whether a number belongs to no object that leads to the newest one. A leader that
    /// had lost its term may have written it.
    pub(crate) fn is_void(&self, number: u64) -> bool {
        let Some(next) = self.after(number.saturating_sub(1)).first().map(|next| next.name) else { return true };
        let is_own = match next.is_pack {
            // The objects of a pack have no numbers between them, and have one term.
            true => number >> 32 == next.last >> 32,
            false => number + STEP > next.last,
        };
        number > next.previous && !is_own
    }

    pub(crate) fn eras(&self) -> Vec<Era> {
        let mut eras: Vec<Era> = Vec::new();
        for link in self.links() {
            match eras.last_mut() {
                Some(era) if era.from == link.era => {
                    era.last = link.last;
                    era.until = link.until;
                }
                before => {
                    let after = before.map_or(0, |era| era.last);
                    eras.push(Era { after, last: link.last, from: link.era, until: link.until });
                }
            }
        }
        eras
    }

    /// Returns the copies of a tenant that can be read, the oldest first.
    pub(crate) fn copies(&self, inventory: &Inventory, keys: &OperatorKeys, tenant: &Listed) -> Vec<WholeCopy> {
        let usable =
            |copy: &CopyName| keys.has(copy.key) && copy.number >= tenant.salted_since && !self.is_void(copy.number);
        whole_copies(inventory, tenant.id).filter(|copy| usable(&copy.name)).collect()
    }

    /// Returns the copy from which a tenant's present can be restored, as far as a listing tells.
    pub(crate) fn present_copy(
        &self,
        inventory: &Inventory,
        keys: &OperatorKeys,
        tenant: &Listed,
    ) -> Option<WholeCopy> {
        let copy = self.copies(inventory, keys, tenant).pop().filter(|copy| copy.name.number >= tenant.begun)?;

        let mut reached = copy.name.number;
        for link in self.after(reached).iter().map(|link| link.name) {
            if reached >= tenant.last || link.previous > reached || inventory.is_damaged(|| link.place(), tenant.id) {
                break;
            }
            reached = link.last;
        }

        (reached >= tenant.last && inventory.salts.contains(&tenant.id)).then_some(copy)
    }
}

pub(crate) fn parts_of(inventory: &Inventory, tenant: u32) -> &[Stored<CopyPart>] {
    let start = inventory.parts.partition_point(|part| part.name.copy.tenant < tenant);
    let end = inventory.parts.partition_point(|part| part.name.copy.tenant <= tenant);
    &inventory.parts[start..end]
}

pub(crate) fn whole_copies(inventory: &Inventory, tenant: u32) -> impl Iterator<Item = WholeCopy> {
    parts_of(inventory, tenant).chunk_by(|one, other| one.name.copy == other.name.copy).filter_map(whole_copy)
}

/// Returns the copy of which these are the listed parts, unless one is missing.
fn whole_copy(listed: &[Stored<CopyPart>]) -> Option<WholeCopy> {
    // A copy that was tried again has some parts twice, with the same content.
    let mut parts = Vec::new();
    for attempts in listed.chunk_by(|one, other| one.name.number == other.name.number) {
        parts.push(attempts.iter().find(|part| part.is_whole)?.name);
    }

    for (at, part) in parts.iter().enumerate() {
        let is_last = at + 1 == parts.len();
        if part.number as usize != at || part.is_last != is_last {
            return None;
        }
    }
    Some(WholeCopy { name: parts[0].copy, parts })
}
