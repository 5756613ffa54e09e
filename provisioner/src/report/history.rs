//! What the cells' backups know of tenants: the times that can be restored, and when was written.
//!
//! A cell counts changes by a tenant's name, which several tenants may have had. So a count is used
//! only if the same cell's backup has the wanted tenant in that second.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::get_backup_response::Tenant as Stay;

use super::peaks::{self, Burst, Deleted, IGNORED, Peak};
use super::timeline::{Span, Timeline, gaps, joined};
use crate::cells::CellsError;
use crate::fleet::members::is_without_backup;
use crate::fleet::{CellClient, call};
use crate::transfer::{Progress, ProgressEvent, Step};

const PEAKS: usize = 5;

/// Tells a tenant from its namesakes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TenantKey {
    pub(super) name: String,
    uid: String,
}

impl TenantKey {
    pub(super) fn of(tenant: &api::Tenant) -> Self {
        TenantKey { name: tenant.name.clone(), uid: tenant.lineage.clone().unwrap_or_default().uid }
    }

    fn of_stay(stay: &Stay) -> Self {
        TenantKey { name: stay.name.clone(), uid: stay.lineage.clone().unwrap_or_default().uid }
    }
}

/// The changes in each column of a timeline.
pub(super) struct Activity {
    pub(super) timeline: Timeline,
    /// The times without data.
    pub(super) gaps: Vec<Span>,
    pub(super) writes: Vec<u64>,
    pub(super) deletions: Vec<u64>,
    /// The largest comes first.
    pub(super) peaks: Vec<Peak>,
}

#[derive(Default)]
pub(super) struct ReportedHistory {
    pub(super) restorable: BTreeMap<TenantKey, Vec<Span>>,
    /// The times whose changes are counted, by the name of the cell.
    pub(super) counted: BTreeMap<String, Vec<Span>>,
    /// `None`: no backup has any of the time that was asked for.
    pub(super) activity: Option<Activity>,
    last_seconds: BTreeMap<String, i64>,
}

/// One cell's backup.
struct Listing {
    client: CellClient,
    backup: api::GetBackupResponse,
}

fn spans_of(stay: &Stay) -> impl Iterator<Item = Span> {
    stay.restorable.iter().flat_map(|times| &times.spans).map(|span| (span.from_seconds, span.until_seconds))
}

/// A tenant that was deleted before its first copy has no spans.
fn last_second(stay: &Stay) -> i64 {
    spans_of(stay).map(|(_, last)| last).fold(stay.since_seconds.max(stay.deleted_seconds), i64::max)
}

/// Returns the served tenants, and of each other name the tenant that had it last.
fn wanted<'a>(served: &[TenantKey], stays: impl Iterator<Item = &'a Stay>) -> BTreeSet<TenantKey> {
    let mut stays: Vec<_> = stays.collect();
    stays.sort_by_key(|stay| (last_second(stay), stay.id));
    let mut last_of_name: BTreeMap<_, _> = stays.into_iter().map(|stay| (&stay.name, stay)).collect();
    for tenant in served {
        last_of_name.remove(&tenant.name);
    }
    last_of_name.into_values().map(TenantKey::of_stay).chain(served.iter().cloned()).collect()
}

impl ReportedHistory {
    /// Reads the tenant with this name, or all if the name is empty.
    pub(super) async fn read(
        cells: Vec<CellClient>,
        name: &str,
        served: &[TenantKey],
        from_seconds: i64,
        progress: &dyn Progress,
        missing: &mut Vec<CellsError>,
    ) -> Self {
        let mut answers = join_all(cells.into_iter().map(|client| Listing::of(client, name))).await;
        answers.retain(|answer| !answer.as_ref().is_err_and(is_without_backup));
        let mut listings = successes(answers, missing);

        let wanted = wanted(served, listings.iter().flat_map(|listing| &listing.backup.tenants));
        let mut history = ReportedHistory::default();
        for listing in &mut listings {
            listing.backup.tenants.retain(|stay| wanted.contains(&TenantKey::of_stay(stay)));
            history.add_times(listing);
        }
        for spans in history.restorable.values_mut() {
            *spans = joined(std::mem::take(spans));
        }
        history.restorable.retain(|_, spans| !spans.is_empty());

        history.activity = history.count(&listings, name, from_seconds, progress, missing).await;
        history
    }

    /// Returns the last second that a cell's backup has of the wanted tenants.
    pub(super) fn last_second_in(&self, cell: &str) -> Option<i64> {
        self.last_seconds.get(cell).copied()
    }

    fn add_times(&mut self, listing: &Listing) {
        let cell = &listing.client.cell.name;
        let stays = &listing.backup.tenants;
        for stay in stays {
            self.restorable.entry(TenantKey::of_stay(stay)).or_default().extend(spans_of(stay));
        }

        if let Some(last) = stays.iter().map(last_second).max() {
            self.last_seconds.insert(cell.clone(), last);
        }
        self.counted.insert(cell.clone(), joined(listing.countable().into_values().flatten().collect()));
    }

    async fn count(
        &mut self,
        listings: &[Listing],
        name: &str,
        from_seconds: i64,
        progress: &dyn Progress,
        missing: &mut Vec<CellsError>,
    ) -> Option<Activity> {
        let timeline = Timeline::new(self.counted.values().flatten().copied().collect(), from_seconds)?;
        let answers = join_all(listings.iter().map(|listing| listing.count(name, &timeline, progress))).await;

        let mut writes = vec![0; timeline.columns];
        let mut deletions = vec![0; timeline.columns];
        let mut bursts = Vec::new();
        for (listing, answer) in listings.iter().zip(answers) {
            progress.event(&listing.client.cell.name, ProgressEvent::Ended);
            let counts = match answer {
                Ok(counts) => counts,
                Err(error) => {
                    missing.push(error);
                    self.counted.remove(&listing.client.cell.name);
                    continue;
                }
            };

            for (sum, count) in writes.iter_mut().zip(counts.writes) {
                *sum += count;
            }
            for (tenant, columns) in counts.deletions {
                for (column, sum) in deletions.iter_mut().enumerate() {
                    *sum += columns.get(&column).map_or(0, |burst| burst.deletions);
                }
                let own = peaks::merged(columns.into_values().collect(), timeline.column_seconds);
                bursts.extend(own.into_iter().map(|burst| (listing, tenant.clone(), burst)));
            }
        }

        // What a cell has failed to count must not look like a time without changes.
        let gaps = gaps(timeline.with_data, self.counted.values().flatten().copied().collect());
        if gaps == [timeline.with_data] {
            return None;
        }

        bursts.sort_by_key(|(_, _, burst)| Reverse((burst.deletions, burst.span)));
        let mut peaks = Vec::new();
        for (Listing { client, .. }, tenant, burst) in bursts.into_iter().take(PEAKS) {
            let deleted = Deleted::read(client, &tenant, burst.span, progress).await;
            progress.event(&tenant, ProgressEvent::Ended);
            let deleted = deleted.map_err(|error| missing.push(error)).ok();
            peaks.push(Peak { cell: client.cell.name.clone(), tenant, burst, deleted });
        }
        Some(Activity { timeline, gaps, writes, deletions, peaks })
    }
}

/// One cell's changes by column.
struct Counts {
    writes: Vec<u64>,
    /// By the name of the tenant.
    deletions: BTreeMap<String, BTreeMap<usize, Burst>>,
}

impl Listing {
    async fn of(mut client: CellClient, name: &str) -> Result<Self, CellsError> {
        let request = api::GetBackupRequest { tenant: name.to_string(), without_tenants: false };
        let backup = call!(client.list_backup(request))?;
        Ok(Listing { client, backup })
    }

    /// Returns the times of each tenant in the cell's present folder. A cell counts no others.
    fn countable(&self) -> BTreeMap<&str, Vec<Span>> {
        let mut times = BTreeMap::<_, Vec<_>>::new();
        for stay in self.backup.tenants.iter().filter(|stay| stay.folder == self.backup.cell) {
            times.entry(stay.name.as_str()).or_default().extend(spans_of(stay));
        }
        times
    }

    async fn count(&self, name: &str, timeline: &Timeline, progress: &dyn Progress) -> Result<Counts, CellsError> {
        let mut client = self.client.clone();
        let countable = self.countable();
        let mut counts = Counts { writes: vec![0; timeline.columns], deletions: BTreeMap::new() };
        if countable.is_empty() {
            return Ok(counts);
        }

        let mut messages = call!(client.list_activity(api::ListActivityRequest {
            tenant: name.to_string(),
            from_seconds: timeline.with_data.0,
            ignored_key_parts: vec![IGNORED.into()],
        }))?;
        progress.step(&client.cell.name, Step::Read).await;

        while let Some(message) = messages.message().await.map_err(|status| client.cell.call_error(status))? {
            progress.event(&client.cell.name, ProgressEvent::Written(message.read_bytes));
            let Some(spans) = countable.get(message.tenant.as_str()) else { continue };
            for count in message.counts {
                let is_own = spans.iter().any(|(first, last)| (*first..=*last).contains(&count.seconds));
                if !is_own {
                    continue;
                }
                let Some(column) = timeline.column_of(count.seconds) else { continue };

                if let Some(writes) = counts.writes.get_mut(column) {
                    *writes += count.puts;
                }
                if count.deletions > 0 {
                    let burst = Burst { deletions: count.deletions, span: (count.seconds, count.seconds) };
                    let columns = counts.deletions.entry(message.tenant.clone()).or_default();
                    columns.entry(column).and_modify(|known| known.add(burst)).or_insert(burst);
                }
            }
        }
        Ok(counts)
    }
}

/// Returns the answers, and adds the errors to `missing`.
pub(super) fn successes<T>(answers: Vec<Result<T, CellsError>>, missing: &mut Vec<CellsError>) -> Vec<T> {
    answers.into_iter().filter_map(|answer| answer.map_err(|error| missing.push(error)).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stay(name: &str, uid: &str, until_seconds: i64) -> Stay {
        let spans = vec![api::get_backup_response::Span { from_seconds: 1, until_seconds }];
        Stay {
            name: name.to_string(),
            lineage: Some(api::Lineage { uid: uid.to_string(), ..api::Lineage::default() }),
            restorable: Some(api::get_backup_response::Restorable { spans }),
            ..Stay::default()
        }
    }

    #[test]
    fn a_name_means_its_served_tenant_or_else_its_last() {
        let stays =
            [stay("acme", "served", 5), stay("acme", "later", 9), stay("gone", "last", 8), stay("gone", "first", 3)];
        let wanted = wanted(&[TenantKey::of_stay(&stays[0])], stays.iter());
        assert_eq!(wanted.iter().map(|tenant| tenant.uid.as_str()).collect::<Vec<_>>(), ["served", "last"]);
    }
}
