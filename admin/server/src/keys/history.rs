//! A tenant's own history, from one point in time and in pages.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tenure_admin_api::v1 as api;
use tenure_archive::Until;
use tenure_cell::Tenant;
use tenure_cell::error::CellError;
use tenure_storage::{Fault, PastChange, ReadError, Revision, RocksHistory};
use tokio::sync::mpsc::Sender;
use tonic::Status;

use super::filter::ChangeFilter;

/// Bytes of keys and values after which a page ends.
const PAGE_BYTES: u64 = 256 << 10;

/// Pause before a read is tried again that found too many reads waiting.
const PAUSE: Duration = Duration::from_millis(100);

/// Time that a client gets to take a page. Meanwhile the engine keeps what the history shows.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) type PageSender = Sender<Result<api::ChangesResponse, Status>>;

/// Sends a page, unless the client takes none for too long.
pub(super) async fn send_page(pages: &PageSender, page: api::ChangesResponse) -> Result<(), Status> {
    let sent = pages.send_timeout(Ok(page), PATIENCE).await;
    sent.map_err(|_| Status::aborted("the client took too long for the changes: give the command again"))
}

pub(super) struct LivePast {
    pub(super) history: Arc<RocksHistory>,
    pub(super) tenant: Tenant,
}

impl LivePast {
    pub(super) async fn open(tenant: Tenant) -> Result<Self, CellError> {
        let history = tenant.answered(tenant.read(|reader| reader.history()).await?)?;
        Ok(LivePast { history: Arc::new(history), tenant })
    }

    /// Returns the revision of a state, if the history has that state and all changes after it.
    pub(super) fn revision_of(&self, state: Until) -> Option<i64> {
        match state {
            Until::Newest => Some(self.history.revision()),
            Until::Revision(revision) if revision >= self.history.compact_revision() => Some(revision),
            Until::Revision(_) | Until::Seconds(_) => None,
        }
    }

    /// Sends the changes after a revision, or all that are stored, up to another revision.
    pub(super) async fn send(
        &self,
        (after, until): (Option<i64>, i64),
        filter: &Arc<ChangeFilter>,
        pages: &PageSender,
    ) -> Result<(), Status> {
        let mut next = Some(Revision { main: after.map_or(0, |after| after + 1), sub: 0 });
        while let Some(from) = next.filter(|next| next.main <= until) {
            let history = Arc::clone(&self.history);
            let filter = Arc::clone(filter);
            match self.tenant.read(move |_| page(&history, (from, until), after.is_some(), &filter)).await {
                Err(CellError::TooManyRequests) => tokio::time::sleep(PAUSE).await,
                read => {
                    let page;
                    (page, next) = self.tenant.answered(read?.map_err(ReadError::from))?;
                    send_page(pages, page).await?;
                }
            }
        }
        Ok(())
    }
}

/// Returns a page, and where the next one begins. It reads a version only for its value, or if the
/// call `is_range`, because the index of revisions has the rest.
fn page(
    history: &RocksHistory,
    (from, until): (Revision, i64),
    is_range: bool,
    filter: &ChangeFilter,
) -> Result<(api::ChangesResponse, Option<Revision>), Fault> {
    let mut page = api::ChangesResponse::default();
    let mut bytes = 0;
    let next = history.records(from, &mut |record| {
        let at = record.at();
        let key = record.user_key();
        let is_deletion = record.is_tombstone();
        if at.main > until {
            return Ok(ControlFlow::Break(()));
        }

        if !filter.has(key) {
            page.read_bytes += record.size_bytes();
        } else if !is_deletion && (is_range || filter.has_value(key)) {
            let change = PastChange { at, is_tombstone: false, stored: history.value(record)? };
            filter
                .add(&mut page, 0, &change)
                .map_err(|_| Fault::Corrupt { what: "stored version", key: record.key() })?;
            bytes += record.size_bytes();
        } else {
            bytes += key.len() as u64;
            page.read_bytes += record.size_bytes();
            page.changes.push(api::KeyChange {
                key: key.to_vec(),
                revision: at.main,
                is_deletion,
                bytes: record.size_bytes(),
                ..Default::default()
            });
        }

        Ok(if bytes < PAGE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok((page, next))
}
