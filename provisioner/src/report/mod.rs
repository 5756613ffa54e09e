//! A report of a fleet or of one tenant, as one page of HTML.
//!
//! | part | what it does |
//! |---|---|
//! | `history` | asks the backups what can be restored, and when was written and deleted |
//! | `timeline` | divides that time into columns |
//! | `peaks` | finds the largest bursts of deletions, and what they took |
//! | `fullness` | rates a tenant by its limit |
//! | `fleet_page`, `tenant_page` | write the two pages, which share the section in `activity` |
//! | `html`, `charts` | write tables and figures, and draw |
//!
//! What must hold: a page has no script, loads nothing, and has no value of a key. It says if it is
//! incomplete. A read-only administrator can make it. A tenant's page has nothing of a cell or of
//! another tenant, not even of one that had its name.

mod activity;
mod charts;
mod fleet_page;
mod fullness;
mod history;
mod html;
mod peaks;
mod tenant_page;
mod timeline;

use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_kube_data::ObjectSelection;

use self::fleet_page::FleetPage;
use self::history::{ReportedHistory, TenantKey, successes};
use self::tenant_page::TenantPage;
use crate::cells::{Cell, CellsError};
use crate::fleet::CellClient;
use crate::fleet::check::CellReport;
use crate::past::{PastError, PastReader, inspect};
use crate::transfer::Progress;

/// Seconds of writes that a report draws by default, of one tenant and of all.
const TENANT_SECONDS: i64 = 24 * 3_600;
const FLEET_SECONDS: i64 = 3_600;

/// Objects in each ranking of a tenant's page.
const RANKS: usize = 8;

/// A finished page.
pub struct FleetReport {
    html: String,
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
        let now_seconds = chrono::Utc::now().timestamp();
        let mut missing = Vec::new();
        let answers = join_all(cells.iter().map(Cell::reach)).await;
        let reached = successes(answers, &mut missing).into_iter().map(CellClient::from).collect();

        let served: Vec<_> = checked.iter().flat_map(CellReport::served).map(TenantKey::of).collect();
        let from_seconds = from_seconds.unwrap_or(now_seconds - FLEET_SECONDS);
        let history = ReportedHistory::read(reached, "", &served, from_seconds, progress, &mut missing).await;

        let html = FleetPage::new(&checked, &history, &missing, now_seconds).html();
        FleetReport { html, missing }
    }

    /// The first parameter is not read, because the findings of a cell name other tenants.
    ///
    /// # Errors
    /// If the tenant cannot be read.
    pub async fn of_tenant(
        _checked: Vec<CellReport>,
        reader: &mut PastReader<'_>,
        from_seconds: Option<i64>,
    ) -> Result<Self, PastError> {
        let now_seconds = chrono::Utc::now().timestamp();
        let name = reader.name().to_string();
        let present = reader.present.clone();

        let mut missing = Vec::new();
        let served: Vec<_> = present.iter().map(TenantKey::of).collect();
        let from_seconds = from_seconds.unwrap_or(now_seconds - TENANT_SECONDS);
        let history =
            ReportedHistory::read(reader.cells.clone(), &name, &served, from_seconds, reader.progress, &mut missing)
                .await;

        if present.is_none() {
            // Only all backups together tell who had the name last, and only that cell may answer.
            if let Some(error) = missing.pop() {
                return Err(error.into());
            }
            reader.cells.sort_by_key(|client| std::cmp::Reverse(history.last_second_in(&client.cell.name)));
            reader.cells.truncate(1);
        }

        let inspection =
            inspect::details_of_tenant(reader, &ObjectSelection::default(), api::PastMoment::default(), RANKS).await?;
        let page = TenantPage {
            name: &name,
            present: present.as_ref(),
            inspection: &inspection,
            restorable: history.restorable.values().next().map_or(&[], Vec::as_slice),
            activity: history.activity.as_ref(),
            is_whole: missing.is_empty(),
            now_seconds,
        };
        Ok(FleetReport { html: page.html(), missing })
    }

    pub fn html(&self) -> String {
        self.html.clone()
    }
}
