//! What the archive has of each tenant, as the indexes of its objects tell it together.

use std::collections::BTreeMap;

use crate::moment::ObjectMoment;
use crate::v1::format::{Entry, Index};

/// The state of a cell's archive.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ledger {
    /// All changes up to this second are in the archive; 0 = there is none yet.
    pub until_seconds: i64,
    /// The newest object of changes.
    pub newest: Option<ObjectMoment>,
    /// By the tenant's id.
    pub tenants: BTreeMap<u32, Entry>,
}

impl Ledger {
    /// Adds what one object says. An object that a former leader wrote late may say less than what
    /// is known.
    pub fn add(&mut self, moment: ObjectMoment, index: Index) {
        self.until_seconds = self.until_seconds.max(index.until_seconds);
        self.newest = self.newest.max(Some(moment));

        for entry in index.tenants {
            let known = self.tenants.get(&entry.id);
            let is_later = known.is_none_or(|known| known.gone_seconds == 0 && progress(known) <= progress(&entry));
            if is_later {
                self.tenants.insert(entry.id, entry);
            }
        }
    }

    /// Returns the tenant that had this name at this second. `None`: the newest of that name.
    pub fn named(&self, name: &str, seconds: Option<i64>) -> Option<&Entry> {
        let of_name = self.tenants.values().filter(|entry| entry.name == name);
        let existed = of_name.filter(|entry| {
            seconds.is_none_or(|at| entry.since_seconds <= at && (entry.gone_seconds == 0 || at < entry.gone_seconds))
        });
        // One that exists comes before a deleted one. Ids ascend in time.
        existed.max_by_key(|entry| (entry.gone_seconds == 0, entry.id))
    }
}

/// Returns the revision of a tenant, and that of its newest copy.
fn progress(entry: &Entry) -> (i64, Option<i64>) {
    (entry.revision, entry.copy.as_ref().map(|copy| copy.revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: u32, revision: i64, (since_seconds, gone_seconds): (i64, i64)) -> Entry {
        Entry { id, name: "acme".to_string(), revision, since_seconds, gone_seconds, ..Entry::default() }
    }

    fn index(until_seconds: i64, tenants: Vec<Entry>) -> Index {
        Index { until_seconds, tenants, ..Index::default() }
    }

    #[test]
    fn the_later_of_two_entries_counts_in_any_order() {
        let mut ledger = Ledger::default();
        let moment = |number| ObjectMoment { seconds: 5, term: 1, number };
        ledger.add(moment(1), index(10, vec![entry(1, 7, (3, 0))]));
        ledger.add(moment(0), index(5, vec![entry(1, 6, (3, 0)), entry(2, 1, (4, 0))]));
        assert_eq!((ledger.until_seconds, ledger.newest), (10, Some(moment(1))));
        assert_eq!(ledger.tenants.values().map(|entry| entry.revision).collect::<Vec<_>>(), [7, 1]);
        ledger.add(moment(2), index(11, vec![entry(1, 7, (3, 11))]));
        ledger.add(moment(3), index(12, vec![entry(1, 8, (3, 0))]));
        assert_eq!(ledger.tenants[&1].gone_seconds, 11, "a deleted tenant does not come back");
    }

    #[test]
    fn a_name_belongs_to_one_tenant_at_a_time() {
        let tenants = [entry(1, 7, (3, 10)), entry(5, 9, (12, 0))];
        let ledger = Ledger { tenants: tenants.map(|entry| (entry.id, entry)).into(), ..Ledger::default() };
        let at = |seconds| ledger.named("acme", seconds).map(|entry| entry.id);
        assert_eq!(
            [None, Some(20), Some(12), Some(11), Some(9), Some(2)].map(at),
            [Some(5), Some(5), Some(5), None, Some(1), None]
        );
        assert_eq!(ledger.named("other", None), None);
    }
}
