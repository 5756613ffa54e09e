//! A report of a fleet or of one tenant, as one page of HTML. This file asks the cells, `page.rs`
//! writes the sections, and `charts.rs` draws.
//!
//! What must hold: the page has no script, loads nothing, and has no value of a key. What could not
//! be asked is named on it. A read-only administrator can make it.

mod charts;
mod page;

use std::collections::BTreeMap;

use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_kube_data::ObjectSelection;

use self::page::{Activity, BUCKETS, PageContent};
use crate::cells::{Cell, CellsError};
use crate::fleet::check::CellReport;
use crate::fleet::members::is_without_backup;
use crate::fleet::{CellClient, call};
use crate::past::{PastError, PastReader, inspect};
use crate::transfer::{Progress, ProgressEvent, Step};

/// Seconds of writes that a report draws by default, of one tenant and of all.
const TENANT_SECONDS: i64 = 24 * 3_600;
const FLEET_SECONDS: i64 = 3_600;

/// Events expire all the time, which would hide the deletions that somebody has asked for.
const IGNORED: &[u8] = b"/events/";

/// All that the page shows.
pub struct FleetReport {
    content: PageContent,
    /// Why cells have not told all.
    pub missing: Vec<CellsError>,
}

impl FleetReport {
    /// `checked` is the result of [`check`](crate::fleet::check::check) for `cells`.
    pub async fn of_fleet(
        checked: Vec<CellReport>,
        cells: &[Cell],
        from_seconds: Option<i64>,
        progress: &dyn Progress,
    ) -> Self {
        let mut report = FleetReport::new(checked, from_seconds, FLEET_SECONDS);
        let span = (report.content.from_seconds, report.content.bucket_seconds());
        let ask = async |cell: &Cell| {
            let mut cell = CellClient::from(cell.reach().await?);
            let listed = call!(cell.list_backup(api::GetBackupRequest::default()))?.tenants;
            Ok::<_, CellsError>((listed, activity(&mut cell, "", span, progress).await?))
        };
        for answer in join_all(cells.iter().map(ask)).await {
            let Some((listed, activity)) = report.unless_missing(answer) else { continue };
            report.add(activity);
            for tenant in listed {
                let spans = tenant.restorable.unwrap_or_default().spans.into_iter();
                report
                    .content
                    .restorable
                    .entry(tenant.name)
                    .or_default()
                    .extend(spans.map(|of| (of.from_seconds, of.until_seconds)));
            }
        }
        report
    }

    /// # Errors
    /// If the tenant cannot be read.
    pub async fn of_tenant(
        mut checked: Vec<CellReport>,
        reader: &mut PastReader<'_>,
        from_seconds: Option<i64>,
    ) -> Result<Self, PastError> {
        let name = reader.name().to_string();
        checked.retain(|cell| cell.served().any(|tenant| tenant.name == name));
        let mut report = FleetReport::new(checked, from_seconds, TENANT_SECONDS);
        let inspection = inspect::of_tenant(reader, &ObjectSelection::default(), api::PastMoment::default(), 0).await?;
        let spans = report.unless_missing(reader.spans().await);
        report.content.restorable.extend(spans.filter(|spans| !spans.is_empty()).map(|spans| (name.clone(), spans)));
        let span = (report.content.from_seconds, report.content.bucket_seconds());
        for cell in &mut reader.cells {
            let counted = report.unless_missing(activity(cell, &name, span, reader.progress).await);
            report.add(counted.unwrap_or_default());
        }
        report.content.tenant = Some((name, inspection));
        Ok(report)
    }

    fn new(cells: Vec<CellReport>, from_seconds: Option<i64>, seconds: i64) -> Self {
        let now_seconds = chrono::Utc::now().timestamp();
        let seconds = from_seconds.map_or(seconds, |from| now_seconds - from.clamp(1, now_seconds - 1));
        // Each column has whole seconds, and the last one ends now.
        let from_seconds = now_seconds - seconds.unsigned_abs().next_multiple_of(BUCKETS as u64).cast_signed();
        FleetReport {
            content: PageContent { cells, from_seconds, now_seconds, ..PageContent::default() },
            missing: Vec::new(),
        }
    }

    fn unless_missing<T>(&mut self, answer: Result<T, CellsError>) -> Option<T> {
        answer.map_err(|error| self.missing.extend(Some(error).filter(|error| !is_without_backup(error)))).ok()
    }

    fn add(&mut self, activity: Activity) {
        for (place, [puts, deletions]) in activity {
            let sum = self.content.activity.entry(place).or_default();
            *sum = [sum[0] + puts, sum[1] + deletions];
        }
    }

    pub fn html(&self) -> String {
        self.content.html(&self.missing)
    }
}

/// Counts the changes in a cell's backup, in buckets of so many seconds from a second on.
async fn activity(
    cell: &mut CellClient,
    tenant: &str,
    (from_seconds, bucket_seconds): (i64, i64),
    progress: &dyn Progress,
) -> Result<Activity, CellsError> {
    let request =
        api::ListActivityRequest { tenant: tenant.to_string(), from_seconds, ignored_key_parts: vec![IGNORED.into()] };
    let (mut messages, mut all) = (call!(cell.list_activity(request))?, BTreeMap::<_, [u64; 2]>::new());
    progress.step(&cell.cell.name, Step::Read).await;
    while let Some(message) = messages.message().await.map_err(|status| cell.cell.call_error(status))? {
        progress.event(&cell.cell.name, ProgressEvent::Written(message.read_bytes));
        for count in message.counts {
            let bucket = usize::try_from((count.seconds - from_seconds) / bucket_seconds).unwrap_or(0).min(BUCKETS - 1);
            let sum = all.entry((bucket, message.tenant.clone())).or_default();
            *sum = [sum[0] + count.puts, sum[1] + count.deletions];
        }
    }
    progress.event(&cell.cell.name, ProgressEvent::Ended);
    Ok(all)
}
