//! The steps by which the history of a tenant arrives, for whoever has that history.

use std::ops::ControlFlow;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, FuturesOrdered};
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use tenure_archive::{PastEnd, batches};
use tenure_storage::engine::Pacing;
use tenure_storage::piece::PIECE_BYTES;
use tenure_storage::profile::STOPPED_LABEL;
use tenure_storage::{
    Arrival, ArrivalCommand, ArrivalRefusal, CellRecord, Command, HistoryEnd, KeyRange, Labels, LifeCommand, Outcome,
    Piece, Refusal, Reply, Revision, Rules, TenantId, TenantLimits, next_second_ms,
};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Code;

use crate::administration::now_ms;
use crate::cell::Cell;
use crate::error::{CellError, MembershipError};
use crate::tenant::handle::Tenant;
use crate::tenant_name::{CreateTenantError, check_tenant_name};

/// Bytes of one history that are in the log and not applied yet. There are fewer beside clients'
/// writes, because those wait behind them. A single piece may be larger.
const FLYING_BYTES: usize = 1 << 20;
const FLYING_BESIDE_BYTES: usize = 256 << 10;

/// Beside clients' writes, a history pauses after so many bytes, and at most for so long. The
/// engine flushes meanwhile, which would otherwise stop all writes once its buffers are full.
const STRETCH_BYTES: usize = 4 << 20;
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The pause goes on while the engine's compactions are behind, because the engine would soon slow
/// down the writes of all tenants. It has an end, because clients may be what keeps them behind.
const BEHIND_PAUSE_MAX: Duration = Duration::from_secs(1);
const BEHIND_LOOK_PERIOD: Duration = Duration::from_millis(20);

/// Rows that one step of pruning visits.
const PRUNE_ROWS: u32 = 2_000;

/// A tenant whose history is to arrive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewArrival {
    pub name: String,
    /// Recognizes the source when the transfer is repeated, so that it continues.
    pub source: Bytes,
    /// Limits and labels of a new tenant. A replaced one keeps its own.
    pub limits: TenantLimits,
    pub labels: Labels,
    /// Replaces the tenant of this name, which serves until the history is whole.
    pub replace: bool,
}

/// An arrival that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BegunArrival {
    /// Id that the tenant will have.
    pub id: TenantId,
    /// The next piece continues after this change.
    pub after: Revision,
    /// False if the arrival had begun earlier.
    pub began: bool,
}

impl Cell {
    /// Begins to write the history of a tenant, or continues what the same source began.
    ///
    /// # Errors
    /// [`CreateTenantError`]; `Refusal::TenantNotFound` if there is no tenant to replace,
    /// [`ArrivalRefusal`].
    pub async fn begin_arrival(&self, new: NewArrival) -> Result<BegunArrival, CreateTenantError> {
        let NewArrival { name, source, limits, labels, replace } = new;
        check_tenant_name(&name)?;
        self.know_rules(Rules::have_arrivals, ArrivalRefusal::NotCapable.into()).await?;
        self.read_barrier().await?;

        let replaces = match (replace, self.tenant(&name)) {
            (false, _) => None,
            (true, Some(tenant)) => Some(tenant.id()),
            (true, None) => return Err(CellError::from(Refusal::TenantNotFound).into()),
        };
        let begin =
            ArrivalCommand::Begin { name: name.clone(), source, limits, labels, created_at_ms: now_ms(), replaces };
        let begun = self.arrive(TenantId(0), begin.into()).await;

        // The order that stops an arrival changes its source. That order may lie just before this
        // command in the log, so only the state after the command tells.
        self.check_not_stopped(|of| of.name == name)?;
        Ok(begun?)
    }

    /// Adds pieces, each of which continues the one before. Returns the position after the last.
    ///
    /// # Errors
    /// [`ArrivalRefusal`], or if it is not known which pieces were written. Begin again then, which
    /// returns the position.
    pub async fn write_history(&self, id: TenantId, pieces: Vec<Piece>) -> Result<Revision, CellError> {
        self.write_pieces(id, stream::iter(pieces).map(Ok)).await
    }

    /// Does the same for pieces that come over time. Several are in the log at once, so that they
    /// share its syncs.
    ///
    /// # Errors
    /// Those of [`Cell::write_history`], or the first of `pieces`.
    pub async fn write_pieces<E: From<CellError>>(
        &self,
        id: TenantId,
        pieces: impl Stream<Item = Result<Piece, E>>,
    ) -> Result<Revision, E> {
        let pieces = pieces.map_ok(|piece| stream::iter(piece.admitted()).map(Ok::<_, E>)).try_flatten();
        let (mut pieces, mut flying) = (pin!(pieces.fuse()), FuturesOrdered::new());
        let (mut after, mut flying_bytes, mut failure) = (Revision::default(), 0, None);
        let mut stretch = (Instant::now(), 0);
        loop {
            let room = if self.0.store.pacing() == Pacing::Free { FLYING_BYTES } else { FLYING_BESIDE_BYTES };
            tokio::select! {
                // A piece joins its lane when it is first polled, before the next one is taken.
                biased;
                Some((bytes, written)) = flying.next() => {
                    let written: Result<BegunArrival, CellError> = written;
                    (after, flying_bytes) = (written?.after, flying_bytes - bytes);
                }
                Some(piece) = pieces.next(), if flying_bytes < room && failure.is_none() => match piece {
                    Ok(piece) => {
                        // A piece without changes does not move the position, so the next one would
                        // be taken even if it fails. That one waits for it.
                        let bytes = if piece.changes.is_empty() { FLYING_BYTES } else { piece.stored_bytes() + PIECE_BYTES / 8 };
                        self.throttle(piece.stored_bytes(), &mut stretch).await;
                        flying_bytes += bytes;
                        flying.push_back(async move { (bytes, self.arrive(id, ArrivalCommand::Write(piece).into()).await) });
                    }
                    Err(error) => failure = Some(error),
                },
                else => return failure.map_or(Ok(after), Err),
            }
        }
    }

    /// Waits until `--restore-bytes-per-second` allows so many more bytes. `stretch` has when the
    /// last pause ended, and the bytes since.
    async fn throttle(&self, bytes: usize, stretch: &mut (Instant, usize)) {
        stretch.1 += bytes;
        if stretch.1 >= STRETCH_BYTES {
            if self.0.store.pacing() != Pacing::Free {
                sleep((stretch.0.elapsed() / 4).min(PAUSE_MAX)).await;
            }
            let end = Instant::now() + BEHIND_PAUSE_MAX;
            while self.0.store.pacing() == Pacing::Behind && Instant::now() < end {
                sleep(BEHIND_LOOK_PERIOD).await;
            }
            *stretch = (Instant::now(), 0);
        }
        if self.0.restore_bytes_per_second > 0 {
            let takes = Duration::from_secs_f64(bytes as f64 / self.0.restore_bytes_per_second as f64);
            let due = {
                let mut next = self.0.next_piece_at.lock();
                // A timer is late by a millisecond or so, which must not lower the rate.
                let due = (*next).max(Instant::now() - Duration::from_millis(10));
                *next = due + takes;
                due
            };
            sleep_until(due).await;
        }
    }

    /// Makes a tenant of what has arrived. With `relist`, clients of the replaced tenant have to
    /// read everything again.
    ///
    /// # Errors
    /// [`ArrivalRefusal`].
    pub async fn open_arrival(
        &self,
        name: &str,
        id: TenantId,
        end: HistoryEnd,
        relist: bool,
    ) -> Result<Tenant, CellError> {
        let is_relisted = relist && self.tenant(name).is_some_and(|replaced| replaced.reader().revision() > 1);
        self.prune(id, if is_relisted { end.revision } else { end.compact_revision }, end.revision).await?;
        self.open_with(name, id, ArrivalCommand::Open { end, relist }.into()).await
    }

    /// Makes a tenant of what has arrived, with the settings and the UID that it had. It replaces a
    /// tenant that has data only with `replaces_data`.
    ///
    /// # Errors
    /// [`ArrivalRefusal`].
    pub async fn open_whole(
        &self,
        name: &str,
        id: TenantId,
        past: PastEnd,
        replaces_data: bool,
    ) -> Result<Tenant, CellError> {
        self.know_timeline().await?;
        let PastEnd { end, mut profile } = past;
        // A name that came with a backup's state may have been another tenant's. Only a tenant out
        // of the cell's own past is known to be the one that its certificates were made for.
        let (folder, former) = self.0.folders();
        let is_foreign = |arrival: &Arrival| {
            let source = String::from_utf8_lossy(&arrival.source);
            let of = source.strip_prefix("backup ").and_then(|rest| rest.split(' ').next());
            arrival.id == id && of.is_some_and(|of| of != folder && former.iter().all(|former| former != of))
        };
        if self.tenant(name).is_none_or(|present| present.profile().lineage(name).uid != profile.lineage(name).uid)
            && self.arrivals().iter().any(is_foreign)
            && self.0.store.is_former_name(name).map_err(|fault| self.0.report(fault))?
        {
            profile.revoke_before(next_second_ms(now_ms()));
        }
        self.prune(id, end.compact_revision, end.revision).await?;
        self.open_with(name, id, LifeCommand::Open { end, profile: profile.into(), replaces_data }.into()).await
    }

    /// Makes a deleted tenant of what has arrived, and lets its certificates count again.
    ///
    /// # Errors
    /// [`ArrivalRefusal`].
    pub async fn undelete(&self, name: &str, id: TenantId, past: PastEnd) -> Result<Tenant, CellError> {
        self.know_timeline().await?;
        let PastEnd { end, profile } = past;
        self.prune(id, end.compact_revision, end.revision).await?;
        self.open_with(name, id, LifeCommand::Undelete { end, profile: profile.into() }.into()).await
    }

    /// Internal. Compacts a history that is still arriving, and has all changes up to `revision`.
    ///
    /// # Errors
    /// [`CellError`]. A repeated call continues the work.
    #[doc(hidden)]
    pub async fn compact_arrival(&self, id: TenantId, revision: i64) -> Result<(), CellError> {
        self.prune(id, revision, i64::MAX).await
    }

    /// Reclaims the changes that the source had compacted. Otherwise they would count against the
    /// tenant's quota when it opens, and raise an alarm that it did not have.
    async fn prune(&self, id: TenantId, compact_revision: i64, revision: i64) -> Result<(), CellError> {
        let has_old = |arrival: &Arrival| {
            arrival.id == id && arrival.usage.versions > arrival.usage.live_keys && arrival.after.main <= revision
        };
        let mut more = (1..=revision).contains(&compact_revision)
            && self.0.store.rules().have_timelines()
            && self.arrivals().iter().any(has_old);
        while more {
            self.check_not_stopped(|of| of.id == id)?;
            let step = LifeCommand::Prune { compact_revision, rows_max: PRUNE_ROWS };
            more = self.0.propose(id, step.into()).await?.result == Ok(Reply::Reclaim { more: true });
        }
        Ok(())
    }

    /// Adds what the cell lacks of another cell's own state, which that cell's backup has.
    ///
    /// # Errors
    /// [`ArrivalRefusal::NotCapable`], or if it is not known how much was added. It can be
    /// repeated.
    pub async fn adopt(&self, records: Vec<CellRecord>) -> Result<(), CellError> {
        self.know_timeline().await?;
        for records in batches(records) {
            self.0.propose(TenantId(0), LifeCommand::Adopt { records, are_later: false }.into()).await?.result?;
        }
        Ok(())
    }

    /// Passes the keys of a history that arrives to `take`, on a reading thread. Returns `state`.
    ///
    /// # Errors
    /// [`ArrivalRefusal::NotFound`].
    pub async fn fold_arrived<T: Send + 'static>(
        &self,
        id: TenantId,
        state: T,
        take: fn(&mut T, &[u8]),
    ) -> Result<T, CellError> {
        self.fold_arrived_in(id, KeyRange::From(Bytes::new()), state, take).await
    }

    /// Internal. Does what [`Cell::fold_arrived`] does, for the keys of a range.
    ///
    /// # Errors
    /// [`ArrivalRefusal::NotFound`].
    #[doc(hidden)]
    pub async fn fold_arrived_in<T: Send + 'static>(
        &self,
        id: TenantId,
        range: KeyRange,
        mut state: T,
        take: fn(&mut T, &[u8]),
    ) -> Result<T, CellError> {
        self.read_barrier().await?;
        if self.arrivals().iter().all(|arrival| arrival.id != id) {
            return Err(Refusal::from(ArrivalRefusal::NotFound).into());
        }
        let store = self.0.store.clone();
        let read = move || {
            let read = store.arrived_keys_in(id, &range, &mut |stored: &[u8]| {
                take(&mut state, stored);
                ControlFlow::Continue(())
            });
            read.map(|()| state)
        };
        self.0.read_pool.run(id, read).await?.map_err(|fault| self.0.report(fault))
    }

    /// Makes a tenant of what has arrived, by this command.
    pub(super) async fn open_with(&self, name: &str, id: TenantId, open: Command) -> Result<Tenant, CellError> {
        // The new tenant would take over settings that lack its revocations.
        if self.tenant(name).is_some_and(|replaced| replaced.profile().is_stand_in()) {
            return Err(CellError::undecodable());
        }
        match self.arrive(id, open).await {
            // The reply to an earlier call may have been lost.
            Err(CellError::Refused(Refusal::Arrival(ArrivalRefusal::NotFound))) => {}
            opened => drop(opened?),
        }
        let opened = self.tenant(name).filter(|tenant| tenant.id() == id);
        opened.ok_or_else(|| Refusal::from(ArrivalRefusal::NotFound).into())
    }

    /// Deletes what has arrived.
    ///
    /// # Errors
    /// [`ArrivalRefusal::NotFound`].
    pub async fn cancel_arrival(&self, id: TenantId) -> Result<(), CellError> {
        self.arrive(id, ArrivalCommand::Cancel.into()).await.map(drop)
    }

    /// Returns the tenants whose history arrives.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.0.store.arrivals()
    }

    /// Refuses an arrival whose command has ended members. Its transfer would repeat that command.
    fn check_not_stopped(&self, is_meant: impl Fn(&Arrival) -> bool) -> Result<(), CellError> {
        let stopped = self.arrivals().into_iter().find(|of| of.source == STOPPED_LABEL && is_meant(of));
        let Some(Arrival { name, .. }) = stopped else { return Ok(()) };
        let text = format!(
            "the cell has stopped writing {name:?}, because that data ends members: do not repeat this command \
             before the bug is fixed. Then first run tenurectl tenant restore {name} --cancel \
             (docs/operations/stopped-tenant.md)"
        );
        Err(MembershipError::AtLeader { code: Code::FailedPrecondition.into(), text }.into())
    }

    pub(super) async fn arrive(&self, id: TenantId, command: Command) -> Result<BegunArrival, CellError> {
        if !matches!(command, Command::Arrival(ArrivalCommand::Cancel)) {
            self.check_not_stopped(|of| of.id == id)?;
        }
        let Outcome { result, .. } = self.0.propose(id, command.admitted()).await?;
        if result == Err(Refusal::Suspended) {
            // The cell has skipped this very command.
            self.check_not_stopped(|of| of.id == id)?;
        }
        if result == Err(Refusal::TooManyLeases) {
            // The text that etcd's clients get would ask for another attempt.
            let text = "the history has more leases than a tenant may have. Every member keeps them in memory. \
                        If the members have that memory, raise the limit with `tenurectl cell limits --leases N`, \
                        and repeat this command";
            return Err(MembershipError::AtLeader { code: Code::FailedPrecondition.into(), text: text.into() }.into());
        }
        let Reply::Arrival { id, after, began } = result? else { unreachable!("the reply to a step of an arrival") };
        Ok(BegunArrival { id, after, began })
    }
}
