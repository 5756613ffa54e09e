//! Remembered counts of ranges that clients request repeatedly.
//!
//! The `count` of a response is the number of keys in the range, whatever the limit. Counting by
//! reading costs a row for each key, however few keys are wanted. kube-apiserver requests it
//! repeatedly, in two ways:
//!
//! - *Pages.* A list continues after the last key of the previous page, at the revision of the
//!   first page. The number of keys left there never changes. It is remembered when a page is
//!   produced, under the range that clients request next.
//! - *Live counters.* The same range is counted at the newest revision: for the first page of a
//!   list, and once a minute for the number of objects of each resource. A range that had to be
//!   counted twice gets a counter, which apply updates from then on.
//!
//! A large tenant also has a census (`census.rs`), which makes any other count cheap.
//!
//! Life of a live counter: a read that is about to count a range for the second time *arms* a
//! counter ([`Counts::arm`]), and only then takes its view of the engine. From then on, the writer
//! announces every key that is created or deleted ([`Counts::announce`]), before the change is in
//! the engine. When the read has counted the range at some revision, it *settles* the counter
//! ([`Counts::settle`]). Announced changes of later revisions are added. Those of earlier revisions
//! are already in the count. Later reads look up the count at the revision of their own view, among
//! the counter's newest changes.
//!
//! What must hold:
//!
//! - Everything that a view shows was announced earlier. So a counter never lacks a change up to
//!   the revision of a view.
//! - Everything announced before a counter is armed is in every view taken afterwards. This is why
//!   no counter is armed during a write ([`Live::writing`]).
//! - A range without a remembered count is counted by reading, so nothing here is needed for a
//!   correct response.
//!
//! All of this is memory of one process. Counters of members may differ, but counts do not.

use std::collections::{BTreeMap, HashMap, VecDeque};

use parking_lot::Mutex;

use super::census::{Census, count_first};
use crate::engine::{Engine, Reader};
use crate::error::Fault;
use crate::key_value::KeyValue;
use crate::limits::{
    COUNTED_ROWS_MIN, COUNTER_CHANGES_MAX, COUNTER_MATCHES_MAX, COUNTERS_MAX, COUNTERS_PER_TENANT_MAX,
    COUNTING_RANGES_MAX, PAGE_COUNTS_MAX, REMEMBERED_RANGE_BYTES_MAX,
};
use crate::mvcc::read::{KeysAt, tenant_row};
use crate::types::{Changes, Event, EventKind, KeyRange, TenantId};
use crate::watch::RangeIndex;

/// Counts of pages, and live counters. See the module's essay.
#[derive(Default)]
pub(crate) struct Counts {
    pages: Mutex<Pages>,
    live: Mutex<Live>,
    /// Held during a step of a census, so that no other step changes or replaces its spans.
    stepping: Mutex<()>,
}

/// Internal. What follows a step of a census.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CensusStep {
    More,
    /// The census cannot begin in the middle of a write.
    Later,
    Done,
}

/// An armed counter, to be settled with the count. If it is dropped instead, the counter is
/// removed, and its range may be armed again.
pub(crate) struct Armed<'a> {
    counts: &'a Counts,
    place: Place,
}

/// Slot of a counter, with the counter's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    slot: usize,
    id: u64,
}

impl Armed<'_> {
    /// Says at which revision the range is being counted. The counter then outlasts any number of
    /// changes during the count, which takes a second for millions of keys.
    pub(crate) fn counts_at(&self, at: i64) {
        if let Some(counter) = self.counts.live.lock().at(self.place) {
            counter.announced.retain(|(revision, _)| *revision > at);
            counter.summed = Some((at, 0));
        }
    }
}

impl Drop for Armed<'_> {
    fn drop(&mut self) {
        self.counts.live.lock().disarm(self.place);
    }
}

impl Counts {
    /// Returns the count of a range at a revision, if it is known. `at` must be the revision of a
    /// view, or an earlier one.
    pub(crate) fn get(&self, tenant: TenantId, at: i64, range: &KeyRange) -> Option<u64> {
        if is_too_long(range) {
            return None;
        }
        let page = self.pages.lock().get(tenant, at, range);
        page.or_else(|| self.live.lock().get(tenant, at, range))
    }

    /// Remembers the number of keys left after a page.
    pub(crate) fn remember_page(&self, tenant: TenantId, at: i64, rest: &KeyRange, left: u64) {
        if is_too_long(rest) {
            return;
        }
        self.pages.lock().insert(PageKey { tenant, at, range: rest.detached() }, left);
    }

    /// Arms a counter, if the range was counted before and has none. Must be called before taking
    /// the view in which the range may be counted.
    pub(crate) fn arm(&self, tenant: TenantId, range: &KeyRange) -> Option<Armed<'_>> {
        if is_too_long(range) {
            return None;
        }
        self.live.lock().arm(tenant, range).map(|place| Armed { counts: self, place })
    }

    /// Records the count of a range that had to be read. `at` must have been the newest revision of
    /// the view.
    pub(crate) fn settle(&self, armed: Option<Armed<'_>>, tenant: TenantId, at: i64, range: &KeyRange, count: u64) {
        match armed {
            Some(armed) => self.live.lock().settle(armed.place, at, count),
            None if count >= COUNTED_ROWS_MIN && !is_too_long(range) => self.live.lock().note_counted(tenant, range),
            None => {}
        }
    }

    /// Announces the events of revisions that are about to be written. [`Counts::written`] ends the
    /// write that this begins.
    ///
    /// # Errors
    /// A [`Fault`], if an event cannot be decoded.
    pub(crate) fn announce<'a>(
        &self,
        revisions: impl Iterator<Item = (TenantId, i64, &'a Changes)>,
    ) -> Result<(), Fault> {
        let mut live = self.live.lock();
        live.writing = true;
        for (tenant, revision, changes) in revisions {
            if let Some(census) = live.censuses.get_mut(&tenant) {
                announce_to(census, revision, changes)?;
            }
            match changes.untold {
                None => live.announce(tenant, revision, &changes.events)?,
                Some(_) => live.forget(tenant),
            }
        }
        Ok(())
    }

    /// Ends a write: everything announced is in the engine.
    pub(crate) fn written(&self) {
        self.live.lock().writing = false;
    }

    /// Drops all live counters, because the whole state is about to be replaced and its changes are
    /// unknown. [`Counts::written`] ends the replacement.
    pub(crate) fn forget_live(&self) {
        let mut live = self.live.lock();
        *live = Live { writing: true, ids: live.ids, ..Live::default() };
    }
}

impl Counts {
    /// Drops the censuses of all other tenants.
    pub(super) fn keep_censuses(&self, tenants: &[TenantId]) {
        self.live.lock().censuses.retain(|tenant, _| tenants.contains(tenant));
    }

    /// Counts one span of a tenant's census, which it begins if there is none.
    pub(super) fn step_census(&self, engine: &impl Engine, tenant: TenantId) -> Result<CensusStep, Fault> {
        let _alone = self.stepping.lock();
        let mut live = self.live.lock();
        if live.writing && !live.censuses.contains_key(&tenant) {
            return Ok(CensusStep::Later);
        }
        let Some(span) = live.censuses.entry(tenant).or_insert_with(Census::new).plan() else {
            return Ok(CensusStep::Done);
        };
        drop(live);
        let view = engine.view();
        let Some(row) = tenant_row(&view, tenant)? else { return Ok(CensusStep::Done) };
        let counted = count_first(&view, tenant, &span)?;
        if let Some(census) = self.live.lock().censuses.get_mut(&tenant) {
            census.record(&span, row.revision, counted);
        }
        Ok(CensusStep::More)
    }

    /// Counts a range with the tenant's census. `None`: no census knows any part of the range.
    pub(super) fn by_census(&self, keys: &KeysAt<'_, impl Reader>, range: &KeyRange) -> Result<Option<u64>, Fault> {
        let first_run = |range: &KeyRange| self.live.lock().censuses.get(&keys.tenant)?.first_run(range, keys.at);
        let (mut count, mut rest) = (None, range.clone());
        while let Some(run) = first_run(&rest) {
            let before = keys.count_keys(&KeyRange::HalfOpen { start: rest.start().clone(), end: run.start })?;
            *count.get_or_insert(0) += before + run.keys;
            let (KeyRange::Single(start) | KeyRange::From(start) | KeyRange::HalfOpen { start, .. }) = &mut rest;
            *start = run.end;
        }
        count.map(|count| Ok(count + keys.count_keys(&rest)?)).transpose()
    }
}

fn announce_to(census: &mut Census, revision: i64, changes: &Changes) -> Result<(), Fault> {
    for event in &changes.events {
        if let Some(added) = keys_added_by(event)? {
            census.change(revision, &event.key, added);
        }
    }
    if let Some(untold) = &changes.untold {
        census.lose(revision, untold);
    }
    Ok(())
}

/// Returns 1 for a creation, -1 for a delete, and `None` for an update.
fn keys_added_by(event: &Event) -> Result<Option<i64>, Fault> {
    Ok(match event.kind {
        EventKind::Delete => Some(-1),
        EventKind::Put => {
            let kv = KeyValue::decode(&event.kv)?;
            (kv.create_revision == kv.mod_revision && kv.version == 1).then_some(1)
        }
    })
}

/// Returns true if a range takes more memory than its count is worth.
fn is_too_long(range: &KeyRange) -> bool {
    let bytes = match range {
        KeyRange::Single(key) | KeyRange::From(key) => key.len(),
        KeyRange::HalfOpen { start, end } => start.len() + end.len(),
    };
    bytes > REMEMBERED_RANGE_BYTES_MAX
}

/// A page in a chain of pages. The same range at the same revision always has the same count.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PageKey {
    tenant: TenantId,
    at: i64,
    range: KeyRange,
}

/// Counts of pages. The oldest is dropped first.
#[derive(Default)]
struct Pages {
    counts: HashMap<PageKey, u64>,
    age: VecDeque<PageKey>,
}

impl Pages {
    fn get(&self, tenant: TenantId, at: i64, range: &KeyRange) -> Option<u64> {
        if self.counts.is_empty() {
            return None;
        }
        self.counts.get(&PageKey { tenant, at, range: range.clone() }).copied()
    }

    fn insert(&mut self, page: PageKey, count: u64) {
        if self.counts.insert(page.clone(), count).is_none() {
            self.age.push_back(page);
        }
        if self.age.len() > PAGE_COUNTS_MAX
            && let Some(oldest) = self.age.pop_front()
        {
            self.counts.remove(&oldest);
        }
    }
}

/// All live counters.
#[derive(Default)]
struct Live {
    /// True if something was announced that may not be in the engine yet.
    writing: bool,
    ids: u64,
    slots: Vec<Option<Counter>>,
    free: Vec<usize>,
    tenants: HashMap<TenantId, TenantCounters>,
    /// Slots to check when a counter must be dropped, in order. A counter that was used since the
    /// last check is kept for another round.
    clock: VecDeque<(usize, u64)>,
    /// Ranges that were counted by reading, the newest last.
    counted: VecDeque<(TenantId, KeyRange)>,
    censuses: BTreeMap<TenantId, Census>,
}

/// Counters of one tenant, found by key and by range.
#[derive(Default)]
struct TenantCounters {
    index: RangeIndex,
    slots: HashMap<KeyRange, usize>,
}

/// Live counter of one range.
struct Counter {
    id: u64,
    tenant: TenantId,
    range: KeyRange,
    used: bool,
    /// Count after each of the newest changes, by revision. The first entry is the count before
    /// them. Empty until the counter is settled.
    counts: VecDeque<(i64, u64)>,
    /// Changes announced before the counter was settled, by revision, the oldest first.
    announced: Vec<(i64, i64)>,
    /// The sum of the changes that `announced` had no room for, and the revision of the last one.
    /// `None` until the revision of the count is known.
    summed: Option<(i64, i64)>,
}

impl Live {
    fn get(&mut self, tenant: TenantId, at: i64, range: &KeyRange) -> Option<u64> {
        let slot = *self.tenants.get(&tenant)?.slots.get(range)?;
        let counter = self.slots[slot].as_mut().expect("a counter that is found is there");
        counter.used = true;
        counter.counts.iter().rev().find(|(revision, _)| *revision <= at).map(|(_, count)| *count)
    }

    fn note_counted(&mut self, tenant: TenantId, range: &KeyRange) {
        let has_counter = self.tenants.get(&tenant).is_some_and(|of| of.slots.contains_key(range));
        if has_counter || self.counted.iter().any(|(of, counted)| *of == tenant && counted == range) {
            return;
        }
        if self.counted.len() >= COUNTING_RANGES_MAX {
            self.counted.pop_front();
        }
        self.counted.push_back((tenant, range.detached()));
    }

    fn arm(&mut self, tenant: TenantId, range: &KeyRange) -> Option<Place> {
        if self.writing {
            return None;
        }
        let place = self.counted.iter().position(|(of, counted)| *of == tenant && counted == range)?;
        self.counted.remove(place);
        if self.tenants.get(&tenant).is_some_and(|of| of.slots.len() >= COUNTERS_PER_TENANT_MAX) {
            self.evict_of(tenant);
        }
        if self.slots.len() - self.free.len() >= COUNTERS_MAX {
            self.evict();
        }
        self.ids += 1;
        let id = self.ids;
        let (counts, announced, range) = (VecDeque::new(), Vec::new(), range.detached());
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let of = self.tenants.entry(tenant).or_default();
        of.index.insert(&range, slot);
        let before = of.slots.insert(range.clone(), slot);
        assert!(before.is_none(), "a range has one counter");
        self.slots[slot] = Some(Counter { id, tenant, range, used: false, counts, announced, summed: None });
        self.clock.push_back((slot, id));
        if self.clock.len() > 2 * COUNTERS_MAX {
            let slots = &self.slots;
            self.clock.retain(|(slot, id)| slots[*slot].as_ref().is_some_and(|counter| counter.id == *id));
        }
        Some(Place { slot, id })
    }

    /// Returns the counter that was armed there, unless it was dropped meanwhile.
    fn at(&mut self, place: Place) -> Option<&mut Counter> {
        let counter = self.slots.get_mut(place.slot).and_then(Option::as_mut);
        counter.filter(|counter| counter.id == place.id)
    }

    /// Removes a counter that was never settled. Its range counts as read once, so it can be armed
    /// again.
    fn disarm(&mut self, place: Place) {
        let Some(counter) = self.at(place).filter(|counter| counter.counts.is_empty()) else { return };
        let (tenant, range) = (counter.tenant, counter.range.clone());
        self.remove(place.slot, place.id);
        self.note_counted(tenant, &range);
    }

    fn settle(&mut self, armed: Place, at: i64, count: u64) {
        let Some(counter) = self.at(armed) else { return };
        let (at, summed) = counter.summed.unwrap_or((at, 0));
        counter.counts.push_back((at, count.checked_add_signed(summed).expect("no more keys go than there are")));
        for (revision, change) in std::mem::take(&mut counter.announced) {
            if revision > at {
                counter.change(revision, change);
            }
        }
    }

    fn announce(&mut self, tenant: TenantId, revision: i64, events: &[Event]) -> Result<(), Fault> {
        let Some(of) = self.tenants.get(&tenant) else { return Ok(()) };
        let mut lost = Vec::new();
        let mut matches = 0;
        for event in events {
            if matches > COUNTER_MATCHES_MAX {
                self.forget(tenant);
                return Ok(());
            }
            let Some(change) = keys_added_by(event)? else { continue };
            of.index.covering(&event.key, |slot| {
                let counter = self.slots[slot].as_mut().expect("a counter in the index is there");
                counter.change(revision, change);
                matches += 1;
                // The read that armed the counter has not returned.
                if counter.announced.len() > COUNTER_CHANGES_MAX {
                    let (revision, oldest) = counter.announced.remove(0);
                    match counter.summed {
                        Some((_, sum)) => counter.summed = Some((revision, sum + oldest)),
                        None => lost.push((slot, counter.id)),
                    }
                }
            });
        }
        for (slot, id) in lost {
            self.remove(slot, id);
        }
        Ok(())
    }

    /// Drops all counters of a tenant.
    fn forget(&mut self, tenant: TenantId) {
        let slots: Vec<usize> =
            self.tenants.get(&tenant).map(|of| of.slots.values().copied().collect()).unwrap_or_default();
        for slot in slots {
            let id = self.slots[slot].as_ref().expect("a counter in the index is there").id;
            self.remove(slot, id);
        }
    }

    /// Drops a counter of this tenant, which has as many as it may have.
    fn evict_of(&mut self, tenant: TenantId) {
        let Some(of) = self.tenants.get(&tenant) else { return };
        let slots = &mut self.slots;
        let mut unused = |slot: usize| slots[slot].as_mut().is_some_and(|counter| !std::mem::take(&mut counter.used));
        let victim = of.slots.values().copied().find(|slot| unused(*slot)).or(of.slots.values().copied().next());
        let victim = victim.and_then(|slot| Some((slot, self.slots[slot].as_ref()?.id)));
        if let Some((slot, id)) = victim {
            self.remove(slot, id);
        }
    }

    /// Drops a counter of any tenant.
    fn evict(&mut self) {
        // Each counter is checked twice at most, because the first check clears its mark.
        for _ in 0..2 * self.clock.len() {
            let Some((slot, id)) = self.clock.pop_front() else { return };
            let Some(counter) = self.slots[slot].as_mut().filter(|counter| counter.id == id) else { continue };
            if std::mem::take(&mut counter.used) {
                self.clock.push_back((slot, id));
                continue;
            }
            return self.remove(slot, id);
        }
    }

    fn remove(&mut self, slot: usize, id: u64) {
        let Some(counter) = self.slots[slot].take_if(|counter| counter.id == id) else { return };
        self.free.push(slot);
        let of = self.tenants.get_mut(&counter.tenant).expect("a counter's tenant is there");
        of.index.remove(&counter.range, slot);
        of.slots.remove(&counter.range);
        if of.slots.is_empty() {
            self.tenants.remove(&counter.tenant);
        }
    }
}

impl Counter {
    fn change(&mut self, revision: i64, change: i64) {
        match self.counts.back_mut() {
            None => match self.announced.last_mut() {
                Some((newest, announced)) if *newest == revision => *announced += change,
                Some(_) | None => self.announced.push((revision, change)),
            },
            Some((newest, count)) => {
                let next = count.checked_add_signed(change).expect("no more keys go than there are");
                if *newest == revision {
                    *count = next;
                    return;
                }
                if self.counts.len() > COUNTER_CHANGES_MAX {
                    self.counts.pop_front();
                }
                self.counts.push_back((revision, next));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const TENANT: TenantId = TenantId(7);

    fn range(number: usize) -> KeyRange {
        KeyRange::HalfOpen { start: Bytes::from(format!("{number:05}/")), end: Bytes::from(format!("{number:05}0")) }
    }

    /// Counts a range twice, like a reader that finds no count.
    fn count_twice(counts: &Counts, tenant: TenantId, range: &KeyRange, at: i64, count: u64) {
        for _ in 0..2 {
            let armed = counts.arm(tenant, range);
            counts.settle(armed, tenant, at, range, count);
        }
    }

    fn created(key: &'static str, revision: i64) -> Event {
        let key = Bytes::from(key);
        let kv = KeyValue {
            key: &key,
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            ..KeyValue::default()
        };
        Event { kind: EventKind::Put, kv: kv.encode(), key, prev_kv: None }
    }

    fn told(events: &[Event]) -> Changes {
        Changes { events: events.to_vec(), with_prev: false, untold: None }
    }

    fn write(counts: &Counts, revision: i64) {
        let events = [created("00001/a", revision)];
        counts.announce([(TENANT, revision, &told(&events))].into_iter()).unwrap();
        counts.written();
    }

    /// A read may be cut short for lack of memory for its response, and is then repeated. The
    /// counter must still be usable.
    #[test]
    fn a_counter_that_nobody_settled_can_be_armed_again() {
        let (counts, range) = (Counts::default(), range(1));
        counts.settle(None, TENANT, 10, &range, COUNTED_ROWS_MIN);
        for _ in 0..3 {
            assert!(counts.arm(TENANT, &range).is_some());
        }
        let armed = counts.arm(TENANT, &range);
        counts.settle(armed, TENANT, 10, &range, 50);
        assert_eq!(counts.get(TENANT, 10, &range), Some(50));
        assert_eq!(counts.live.lock().slots.len(), 1);
    }

    /// Counting millions of keys takes as long as hundreds of creations do.
    #[test]
    fn a_counter_outlasts_the_changes_during_a_long_count() {
        let (counts, range) = (Counts::default(), KeyRange::From(Bytes::from_static(b"a")));
        counts.settle(None, TENANT, 10, &range, COUNTED_ROWS_MIN);
        let armed = counts.arm(TENANT, &range);
        let key = Bytes::from_static(b"b");
        let deletion = [Event { kind: EventKind::Delete, key, kv: Bytes::new(), prev_kv: None }];
        for revision in 11..=1_011 {
            counts.announce([(TENANT, revision, &told(&deletion))].into_iter()).unwrap();
            counts.written();
            armed.iter().filter(|_| revision == 12).for_each(|armed| armed.counts_at(11));
        }
        counts.settle(armed, TENANT, 11, &range, 5_000);
        let count_at = |revision| counts.get(TENANT, revision, &range);
        assert_eq!([1_011, 1_000, 500].map(count_at), [Some(4_000), Some(4_011), None]);
    }

    /// The ends of a range are a client's bytes, and may have megabytes.
    #[test]
    fn ranges_with_very_long_ends_are_not_remembered() {
        let counts = Counts::default();
        let end = Bytes::from(vec![b'z'; REMEMBERED_RANGE_BYTES_MAX + 1]);
        let range = KeyRange::HalfOpen { start: Bytes::from_static(b"a"), end };
        count_twice(&counts, TENANT, &range, 1, 50);
        counts.remember_page(TENANT, 1, &range, 50);
        assert_eq!(counts.get(TENANT, 1, &range), None);
        assert!(counts.live.lock().counted.is_empty() && counts.pages.lock().age.is_empty());
    }

    /// A tenant may have hundreds of counters for ranges with all its keys, and delete all these
    /// keys in one revision.
    #[test]
    fn very_many_changes_drop_counters_instead_of_moving_them() {
        let counts = Counts::default();
        let ranges: Vec<_> = (0..100)
            .map(|n| KeyRange::HalfOpen { start: Bytes::from_static(b"0"), end: Bytes::from(format!("1{n}")) })
            .collect();
        ranges.iter().for_each(|range| count_twice(&counts, TENANT, range, 1, 50));
        let events = vec![created("00001/a", 2); COUNTER_MATCHES_MAX / ranges.len() + 2];
        counts.announce([(TENANT, 2, &told(&events))].into_iter()).unwrap();
        counts.written();
        assert!(ranges.iter().all(|range| counts.get(TENANT, 2, range).is_none()));
        assert!(counts.live.lock().tenants.is_empty());
    }

    #[test]
    fn a_range_has_a_counter_when_it_was_counted_twice() {
        let (counts, range) = (Counts::default(), range(1));
        assert!(counts.arm(TENANT, &range).is_none(), "never counted");
        counts.settle(None, TENANT, 10, &range, COUNTED_ROWS_MIN);
        let armed = counts.arm(TENANT, &range);
        assert!(armed.is_some() && counts.arm(TENANT, &range).is_none(), "one counter a range");
        assert_eq!(counts.get(TENANT, 10, &range), None, "not settled");
        // The first change is in the count, the second is not.
        write(&counts, 11);
        write(&counts, 12);
        counts.settle(armed, TENANT, 11, &range, 50);
        let at = |revision| counts.get(TENANT, revision, &range);
        assert_eq!([at(10), at(11), at(12), at(99)], [None, Some(50), Some(51), Some(51)]);
        assert_eq!(counts.get(TenantId(8), 12, &range), None, "another tenant's");
    }

    #[test]
    fn none_is_armed_in_the_middle_of_a_write_nor_kept_over_a_new_state() {
        let (counts, range) = (Counts::default(), range(1));
        counts.settle(None, TENANT, 10, &range, COUNTED_ROWS_MIN);
        counts.announce([].into_iter()).unwrap();
        assert!(counts.arm(TENANT, &range).is_none());
        counts.written();
        let armed = counts.arm(TENANT, &range);
        assert!(armed.is_some());
        counts.forget_live();
        counts.written();
        counts.settle(armed, TENANT, 10, &range, 50);
        assert_eq!(counts.get(TENANT, 10, &range), None);
    }

    #[test]
    fn what_a_counter_keeps_is_bounded() {
        let (counts, range) = (Counts::default(), range(1));
        count_twice(&counts, TENANT, &range, 0, 50);
        let writes = 10 * i64::try_from(COUNTER_CHANGES_MAX).unwrap();
        (1..=writes).for_each(|revision| write(&counts, revision));
        assert_eq!(counts.get(TENANT, writes, &range), Some(50 + writes.cast_unsigned()));
        assert_eq!(counts.get(TENANT, 1, &range), None, "too long ago");
        // A counter that is armed and never settled is dropped.
        let lost = KeyRange::From(Bytes::from_static(b"0"));
        counts.settle(None, TENANT, writes, &lost, COUNTED_ROWS_MIN);
        let armed = counts.arm(TENANT, &lost);
        (writes + 1..=2 * writes).for_each(|revision| write(&counts, revision));
        counts.settle(armed, TENANT, 2 * writes, &lost, 1);
        assert_eq!(counts.get(TENANT, 2 * writes, &lost), None);
    }

    #[test]
    fn at_the_bounds_what_is_used_stays() {
        let counts = Counts::default();
        let kept = range(0);
        count_twice(&counts, TENANT, &kept, 1, 50);
        for number in 1..3 * COUNTERS_PER_TENANT_MAX {
            assert_eq!(counts.get(TENANT, 1, &kept), Some(50));
            count_twice(&counts, TENANT, &range(number), 1, 40);
        }
        assert_eq!(counts.live.lock().tenants[&TENANT].slots.len(), COUNTERS_PER_TENANT_MAX);
        for tenant in 100..140 {
            for number in 0..COUNTERS_PER_TENANT_MAX {
                count_twice(&counts, TenantId(tenant), &range(number), 1, 40);
            }
            assert_eq!(counts.get(TENANT, 1, &kept), Some(50));
        }
        let live = counts.live.lock();
        assert_eq!(live.slots.len() - live.free.len(), COUNTERS_MAX);
        assert!(live.clock.len() <= 2 * COUNTERS_MAX);
    }
}
