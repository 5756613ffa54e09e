//! Finds the changes that a call asks for: in the tenant's history, in the backup, or in the backup
//! and then in the history, which has the last seconds.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_admin_api::v1::{self as api, changes_response::End, list_activity_response::Count};
use tenure_archive::{ArchiveError, ChangesEnd, FoundTenant, PastPart, TimedChanges, TimedPart, Until};
use tenure_cell::error::CellError;
use tenure_cell::now_ms;
use tenure_storage::Revision;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::filter::{ChangeFilter, KeyParts};
use super::history::{LivePast, PageSender, send_page};
use crate::backups::{status_of, until_of};
use crate::reasons::no_backup;
use crate::service::{AdminCalls, Messages};
use crate::tenants::no_tenant;

/// Longest wait for the backup to reach a recent moment, and the time between two listings.
const BACKUP_WAIT: Duration = Duration::from_secs(20);
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Seconds by which a client's clock may be ahead of this member's.
const SKEW_SECONDS: i64 = 5;

/// One call, once its source is found.
struct Scan {
    from: Option<Until>,
    to: Until,
    filter: Arc<ChangeFilter>,
    /// `None`: the cell does not serve the tenant.
    live: Option<LivePast>,
}

/// The tenant in the backup, with the name of the cell's present folder.
type InBackup = (FoundTenant, String, OwnedSemaphorePermit);

impl AdminCalls {
    pub(crate) async fn list_changes(
        &self,
        request: api::ChangesRequest,
    ) -> Result<Messages<api::ChangesResponse>, Status> {
        self.changes(request, &[], false).await
    }

    pub(crate) async fn read_changes(
        &self,
        request: api::ChangesRequest,
    ) -> Result<Messages<api::ChangesResponse>, Status> {
        self.changes(request, &[], true).await
    }

    pub(crate) async fn read_folder_changes(
        &self,
        request: api::ReadFolderChangesRequest,
    ) -> Result<Messages<api::ChangesResponse>, Status> {
        self.changes(request.changes.unwrap_or_default(), &request.folders, request.with_values).await
    }

    async fn changes(
        &self,
        request: api::ChangesRequest,
        folders: &[String],
        with_values: bool,
    ) -> Result<Messages<api::ChangesResponse>, Status> {
        let scan = self.open_scan(&request, with_values).await?;

        let wants_times = request.with_times && scan.from.is_some();
        let in_backup = async || {
            let hangs =
                |_| Status::failed_precondition("the backup's store does not answer: see tenurectl backup status");
            timeout(2 * BACKUP_WAIT, self.in_backup(&request, folders, &scan)).await.map_err(hangs)?
        };
        let backup = match scan.in_history() {
            Some(_) if !wants_times => None,
            Some(_) => in_backup().await.ok(),
            None => Some(in_backup().await?),
        };

        let (pages, mut received) = mpsc::channel(2);
        tenure_tasks::spawn("scan-changes", async move {
            let end = tokio::select! {
                end = tenure_tasks::caught("scan-changes", scan.send(backup, &pages)) => {
                    end.unwrap_or_else(|panicked| Err(Status::internal(panicked.to_string())))
                }
                () = pages.closed() => Err(Status::cancelled("the client has left")),
            };

            // The last view of a replaced state removes files, so a reading thread drops it.
            if let Some(LivePast { history, tenant }) = scan.live {
                let _ = tenant.read(move |_| drop(history)).await;
            }

            let _ = pages.send(end.map(|end| api::ChangesResponse { end: Some(end), ..Default::default() })).await;
        });
        Ok(stream::poll_fn(move |context| received.poll_recv(context)).boxed())
    }

    async fn open_scan(&self, request: &api::ChangesRequest, with_values: bool) -> Result<Scan, Status> {
        let name = &request.tenant;
        let filter = Arc::new(ChangeFilter::new(request, with_values)?);
        let until = |moment: api::PastMoment| until_of(moment.seconds, moment.revision);
        let from = request.from.map(until).transpose()?;
        let to = until(request.to.unwrap_or_default())?;

        self.cell.read_barrier().await?;
        let served = self.cell.tenant(name).filter(|of| {
            !of.reader().is_elsewhere()
                && (request.uid.is_empty() || of.profile().lineage(name).uid_text() == request.uid)
        });
        let live = match served {
            Some(tenant) => Some(LivePast::open(tenant).await?),
            None => None,
        };

        let from = match (from, &live) {
            (Some(Until::Newest), Some(live)) => Some(Until::Revision(live.history.compact_revision().max(1))),
            (Some(Until::Newest), None) => return Err(no_tenant(name)),
            (from, _) => from,
        };

        let reached = live.as_ref().map_or(i64::MAX, |live| live.history.revision());
        let mistake = match (from.unwrap_or(Until::Newest), to) {
            (Until::Seconds(at), _) | (_, Until::Seconds(at)) if at > now_ms() / 1_000 + SKEW_SECONDS => {
                "that moment is in the future: give it with its time zone".to_string()
            }
            (Until::Revision(at), _) | (_, Until::Revision(at)) if at > reached => {
                format!("{name:?} has only reached revision {reached}")
            }
            (Until::Seconds(from), Until::Seconds(to)) | (Until::Revision(from), Until::Revision(to)) if from > to => {
                "the end is before the beginning".to_string()
            }
            _ => return Ok(Scan { from, to, filter, live }),
        };
        Err(Status::failed_precondition(mistake))
    }

    /// Finds the state at which a scan begins: in these folders, or else in the cell's own.
    async fn in_backup(
        &self,
        request: &api::ChangesRequest,
        folders: &[String],
        scan: &Scan,
    ) -> Result<InBackup, Status> {
        let name = &request.tenant;
        let deadline = Instant::now() + BACKUP_WAIT;
        let archiving = self.archiving().map_err(|_| match &scan.live {
            Some(LivePast { history, .. }) => no_backup(format!(
                "this cell keeps no backup, so it knows no times, and of {name:?} only the revisions from {} to {}: \
                 name one of those",
                history.compact_revision().max(1),
                history.revision()
            )),
            None => no_tenant(name),
        })?;

        let turn = self.scan_turn()?;

        let wanted_seconds = seconds_of(scan.from).max(seconds_of(Some(scan.to)));
        // The history goes on where the backup ends, unless it is compacted beyond that.
        let may_join = scan.from.is_some() && !matches!(scan.to, Until::Seconds(_));
        let joined = if may_join { scan.live.as_ref() } else { None };

        loop {
            let backup = self.restores.backup(archiving, folders);
            // Only the cell's own backup grows towards its history.
            let is_late = !folders.is_empty() || Instant::now() >= deadline;
            if is_late || backup.span().await.map_err(status_of)?.restorable_until >= wanted_seconds {
                let found = backup.find(name, scan.from.unwrap_or(scan.to)).await.map_err(|error| {
                    // A tenant that is served was not shredded.
                    let is_missing = matches!(error, ArchiveError::NoTenant(_) | ArchiveError::Shredded(_));
                    if scan.live.is_some() && is_missing {
                        Status::failed_precondition(format!(
                            "the backup does not have {name:?} as of then: tenurectl backup list shows what it has; if \
                             its store is a share, check that it is mounted"
                        ))
                    } else {
                        status_of(error)
                    }
                })?;

                let uid = found.facts.newest.lineage(name).uid_text();
                if !request.uid.is_empty() && uid != request.uid {
                    return Err(Status::failed_precondition(format!(
                        "at that moment the name {name:?} belonged to another tenant (UID {uid}): tenant restore --as \
                         brings that one back under another name"
                    )));
                }

                if is_late || joined.is_none_or(|live| live.history.compact_revision() <= found.facts.newest_revision) {
                    return Ok((found, archiving.backup().name().to_string(), turn));
                }
            }

            sleep(LOOK_PERIOD).await;
        }
    }

    fn scan_turn(&self) -> Result<OwnedSemaphorePermit, CellError> {
        Arc::clone(&self.scans).try_acquire_owned().map_err(|_| CellError::TooManyRequests)
    }

    pub(crate) async fn list_activity(
        &self,
        request: api::ListActivityRequest,
    ) -> Result<Messages<api::ListActivityResponse>, Status> {
        let backup = self.archiving()?.backup();
        let ignored = KeyParts::new(&request.ignored_key_parts)?;
        let turn = self.scan_turn()?;
        let name = Some(request.tenant.as_str()).filter(|name| !name.is_empty());

        let count = move |(tenant, changes): (String, TimedChanges)| {
            // The turn lasts as long as the stream.
            let _turn = &turn;
            count_activity(tenant, &changes, &ignored)
        };
        Ok(backup
            .activity(name, request.from_seconds)
            .await
            .map_err(status_of)?
            .map_ok(count)
            .map_err(status_of)
            .boxed())
    }
}

/// Returns 0 unless the state is named by its time.
fn seconds_of(state: Option<Until>) -> i64 {
    if let Some(Until::Seconds(seconds)) = state { seconds } else { 0 }
}

/// Counts the puts and the deletions of each second.
fn count_activity(tenant: String, changes: &TimedChanges, ignored: &KeyParts) -> api::ListActivityResponse {
    let mut message = api::ListActivityResponse { tenant, ..Default::default() };
    for second in changes.chunk_by(|one, other| one.0 == other.0) {
        let mut count = Count { seconds: second[0].0, ..Count::default() };
        for (_, change) in second {
            message.read_bytes += change.stored.len() as u64;

            let is_counted = change.fields().is_some_and(|fields| ignored.are_in(fields.key) != Some(true));
            if is_counted && change.is_tombstone {
                count.deletions += 1;
            } else if is_counted {
                count.puts += 1;
            }
        }
        message.counts.push(count);
    }
    message
}

impl Scan {
    /// Returns the history and the revisions that are wanted of it, if it has them all.
    fn in_history(&self) -> Option<(&LivePast, (Option<i64>, i64))> {
        let live = self.live.as_ref()?;
        let from = if let Some(from) = self.from { Some(live.revision_of(from)?) } else { None };
        Some((live, (from, live.revision_of(self.to)?)))
    }

    async fn send(&self, backup: Option<InBackup>, pages: &PageSender) -> Result<End, Status> {
        let Some((found, folder, _turn)) = backup else {
            let (live, (from, revision)) = self.in_history().expect("otherwise the backup was opened");
            live.send((from, revision), &self.filter, pages).await?;
            let compact_revision = live.history.compact_revision();
            return Ok(End { from_revision: from.unwrap_or(0), revision, compact_revision, cut_seconds: 0 });
        };

        let ended = || Status::data_loss("the backup's changes have no end");
        if self.from.is_none() {
            let mut parts = found.read(Revision::default(), true).await.map_err(status_of)?;
            loop {
                match parts.try_next().await.map_err(status_of)?.ok_or_else(ended)? {
                    PastPart::Piece(piece) => {
                        self.pass(piece.changes.into_iter().map(|of| (0, of)).collect(), pages).await?
                    }
                    PastPart::End(past) => {
                        let revision = past.end.revision;
                        let compact_revision = past.end.compact_revision;
                        return Ok(End { revision, compact_revision, ..End::default() });
                    }
                }
            }
        }

        let is_old =
            || Status::failed_precondition("version 0.1.0 has written that part of the backup: take a later moment");
        let mut parts = found.changes_until(self.to).await.map_err(status_of)?.ok_or_else(is_old)?;
        loop {
            match parts.try_next().await.map_err(status_of)?.ok_or_else(ended)? {
                TimedPart::Changes(changes) => self.pass(changes, pages).await?,
                TimedPart::End(end) => return self.complete(end, folder, pages).await,
            }
        }
    }

    async fn pass(&self, changes: TimedChanges, pages: &PageSender) -> Result<(), Status> {
        let mut page = api::ChangesResponse::default();
        changes.iter().try_for_each(|(seconds, change)| self.filter.add(&mut page, *seconds, change))?;
        send_page(pages, page).await
    }

    /// Sends the changes that the backup does not have yet.
    async fn complete(&self, end: ChangesEnd, folder: String, pages: &PageSender) -> Result<End, Status> {
        let ChangesEnd { from_revision, revision, cut_seconds, goes_on_in } = end;
        let mut end = End { from_revision, revision, ..End::default() };

        let live = self.live.as_ref().filter(|live| {
            goes_on_in == Some((folder, live.tenant.id().0)) && live.revision_of(Until::Revision(revision)).is_some()
        });
        match (cut_seconds, live.and_then(|live| Some((live, live.revision_of(self.to)?)))) {
            (None, _) => {}
            (_, Some((live, until))) => {
                live.send((Some(revision), until), &self.filter, pages).await?;
                end.revision = until.max(revision);
            }
            (Some(seconds), None) => end.cut_seconds = seconds,
        }

        if end.revision < from_revision {
            return Err(Status::failed_precondition("the end is before the beginning"));
        }
        Ok(end)
    }
}
