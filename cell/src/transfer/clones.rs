//! A copy of a tenant within its cell.
//!
//! Life of a copy:
//!
//! 1. The arrival names the source and the revision at which it is copied.
//! 2. Reading threads make pieces from one view of the engine, in turns with the tenant's other
//!    reads. Meanwhile the pieces before them are written.
//! 3. The copy is opened.
//!
//! If the member stops on the way, the next call continues, on any member. That needs all changes
//! since then. If the source has compacted some of them, the copy begins again.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::{
    ArrivalRefusal, HistoryEnd, Labels, NamedLeases, Piece, Pieces, Refusal, Revision, RocksPieces, TenantLimits,
};
use tokio::time::sleep;

use crate::cell::Cell;
use crate::error::CellError;
use crate::tenant::handle::Tenant;
use crate::tenant_name::CreateTenantError;
use crate::transfer::arrivals::{BegunArrival, NewArrival};

/// Pieces that are read, and then written together.
const PIECES_TOGETHER: usize = 32;

/// Pause before a read is tried again that found too many reads waiting.
const PAUSE: Duration = Duration::from_millis(100);

/// A copy to be made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewClone {
    pub name: String,
    /// Revision of the source that is copied. `None`: the present one.
    pub at_revision: Option<i64>,
    pub limits: TenantLimits,
    pub labels: Labels,
    /// Replaces the tenant of this name, which may be the source itself. Its clients then read
    /// everything again.
    pub replace: bool,
}

impl Cell {
    /// Copies a tenant, with its history since the last compaction, its leases, users and roles.
    /// The call may be cancelled and repeated, and goes on then.
    ///
    /// # Errors
    /// [`CreateTenantError`]; `Refusal::Compacted` or `Refusal::FutureRevision` for the revision.
    pub async fn clone_tenant(&self, from: &Tenant, new: NewClone) -> Result<Tenant, CreateTenantError> {
        // What this cell has of it is old.
        if from.reader().is_elsewhere() {
            return Err(CellError::from(Refusal::Moved).into());
        }
        let _turn = from.begin_backup().await?;

        loop {
            self.read_barrier().await?;
            let begun = self.arrivals().into_iter().find(|arrival| arrival.name == new.name);
            let begun_at = begun.as_ref().and_then(|arrival| revision_of(from, &arrival.source));
            let revision = new.at_revision.or(begun_at).unwrap_or_else(|| from.reader().state().revision);

            let arrival = self.begin_arrival(NewArrival {
                name: new.name.clone(),
                source: source_of(from, revision).into(),
                limits: new.limits.clone(),
                labels: new.labels.clone(),
                replace: new.replace,
            });
            let arrival = arrival.await?;

            match self.copy(from, arrival, revision).await {
                Ok(end) => return Ok(self.open_arrival(&new.name, arrival.id, end, new.replace).await?),
                // Another member goes on with the same copy, or the reply to a write was lost.
                Err(CellError::Refused(Refusal::Arrival(ArrivalRefusal::NotNext { .. }))) => {}
                Err(CellError::Refused(refusal @ (Refusal::Compacted { .. } | Refusal::FutureRevision))) => {
                    self.cancel_arrival(arrival.id).await?;
                    // A copy that cannot continue begins again. One of a revision that the source
                    // does not have never can.
                    let began_here = arrival.after == Revision::default();
                    if began_here {
                        return Err(CellError::from(refusal).into());
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Writes everything that the arrival lacks. Returns what completes it.
    async fn copy(&self, from: &Tenant, arrival: BegunArrival, revision: i64) -> Result<HistoryEnd, CellError> {
        let history = from.answered(from.reader().history())?;
        let pieces = Arc::new(Mutex::new(Pieces::until(history, arrival.after, revision)?));

        // The leases are those of now, so some that the keys named then have ended.
        let mut named = NamedLeases::default();
        let is_past = revision < from.reader().revision();

        let mut after = arrival.after;
        let mut read = next_pieces(from, &pieces).await?;
        while !read.is_empty() {
            if is_past {
                for piece in &mut read {
                    named.complete(piece);
                }
            }

            let written = self.write_history(arrival.id, read);
            let (written, next) = tokio::join!(written, next_pieces(from, &pieces));
            after = written?;
            read = next?;
        }
        self.write_history(arrival.id, named.ends(after)).await?;

        // Off the async threads: this may be the last view of a replaced state, and remove its
        // files.
        let end =
            tenure_tasks::spawn_blocking("clone", move || pieces.lock().end()).await.map_err(|_| CellError::Stopped)?;
        end.map_err(|fault| from.report(fault))
    }
}

/// Reads some pieces on a reading thread. Returns none at the end.
async fn next_pieces(from: &Tenant, pieces: &Arc<Mutex<RocksPieces>>) -> Result<Vec<Piece>, CellError> {
    let mut read = Vec::new();
    while read.len() < PIECES_TOGETHER {
        let reading = Arc::clone(pieces);
        match from.read(move |_| reading.lock().next_piece()).await {
            Ok(piece) => match piece.map_err(|fault| from.report(fault))? {
                Some(piece) => read.push(piece),
                None => break,
            },
            // The piece was not read.
            Err(CellError::TooManyRequests) => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

/// Names a copy of this tenant at this revision. A copy within the cell's log forks together with
/// its source, so the id tells the source's history from all others.
fn source_of(from: &Tenant, revision: i64) -> String {
    format!("tenant {} {revision}", from.id().0)
}

/// Returns the revision at which a copy of this tenant was begun.
fn revision_of(from: &Tenant, source: &[u8]) -> Option<i64> {
    let revision = std::str::from_utf8(source).ok()?.rsplit(' ').next()?.parse().ok()?;
    if source_of(from, revision).as_bytes() == source { Some(revision) } else { None }
}

#[cfg(test)]
mod tests {
    use tenure_storage::{Command, LeaseId, PutRequest};

    use super::*;
    use crate::testing::TestCell;

    async fn put(tenant: &Tenant, key: usize, lease: LeaseId) -> i64 {
        let put = PutRequest::new(format!("{key:04}"), [7; 500]).with_lease(lease);
        let outcome = tenant.propose(Command::Put(put)).await.unwrap();
        outcome.result.unwrap();
        outcome.revision
    }

    fn named(name: &str) -> NewClone {
        NewClone { name: name.to_string(), ..NewClone::default() }
    }

    #[tokio::test]
    async fn a_copy_that_was_interrupted_goes_on_and_is_whole() {
        let test = TestCell::open().await;
        let from = test.tenant("other");
        let lease = from.grant_lease(LeaseId(7), 100).await.unwrap();
        for key in 0..1_000 {
            put(&from, key % 700, if key % 10 == 0 { lease.id } else { LeaseId::NONE }).await;
        }
        // Dropped once some of it has arrived.
        let copying = test.cell().clone_tenant(&from, named("copy"));
        let arrived = async {
            while test.cell().arrivals().first().is_none_or(|arrival| arrival.usage.versions == 0) {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            _ = copying => panic!("complete before it was interrupted"),
            () = arrived => {}
        }
        assert!(test.cell().tenant("copy").is_none());
        let revision = from.reader().state().revision;
        put(&from, 1, LeaseId::NONE).await;

        let copy = test.cell().clone_tenant(&from, named("copy")).await.unwrap();
        assert_eq!(copy.reader().state().revision, revision, "the moment at which the copy began");
        assert_eq!(copy.reader().hash_kv(revision).unwrap().hash, from.reader().hash_kv(revision).unwrap().hash);
        assert_eq!(copy.renew_lease(lease.id).await.unwrap(), 100, "its leases live");
        assert_eq!(copy.reader().lease_keys(lease.id).unwrap(), from.reader().lease_keys(lease.id).unwrap());
        assert_eq!(put(&copy, 2, LeaseId::NONE).await, revision + 1);
        test.cell().stop().await;
    }

    #[tokio::test]
    async fn a_key_whose_lease_has_ended_since_gets_one_that_ends() {
        let test = TestCell::open().await;
        let from = test.tenant("other");
        let mut revision = 0;
        for id in [LeaseId(7), LeaseId(8)] {
            from.grant_lease(id, 100).await.unwrap();
            revision = put(&from, 1, id).await;
            from.propose(Command::LeaseRevoke { id }).await.unwrap().result.unwrap();
        }
        let copy =
            test.cell().clone_tenant(&from, NewClone { at_revision: Some(revision), ..named("copy") }).await.unwrap();
        assert_eq!(copy.reader().leases().unwrap(), [(LeaseId(8), 10)]);
        assert_eq!(copy.reader().lease_keys(LeaseId(8)).unwrap(), ["0001"]);
        test.cell().stop().await;
    }

    #[tokio::test]
    async fn only_revisions_that_exist_are_copied() {
        let test = TestCell::open().await;
        let from = test.tenant("other");
        for key in 0..5 {
            put(&from, key, LeaseId::NONE).await;
        }
        from.propose(Command::Compact { revision: 3 }).await.unwrap().result.unwrap();
        for revision in [2, 7] {
            let new = NewClone { at_revision: Some(revision), ..named("copy") };
            assert!(test.cell().clone_tenant(&from, new).await.is_err(), "{revision}");
            assert_eq!(test.cell().arrivals(), [], "nothing is left");
        }
        let new = NewClone { at_revision: Some(4), ..named("copy") };
        let copy = test.cell().clone_tenant(&from, new).await.unwrap();
        assert_eq!((copy.reader().state().revision, copy.reader().state().usage.live_keys), (4, 3));
        test.cell().stop().await;
    }
}
