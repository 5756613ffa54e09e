//! A tenant's history for whoever copies it to another cell.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::{HistoryEnd, Piece, Pieces, Profile, ReadError, Revision, RocksEngine, RocksPieces, TenantReader};
use tokio::time::sleep;

use crate::error::CellError;
use crate::tenant::handle::Tenant;

/// Pieces that one reading thread reads in a row.
const PIECES_TOGETHER: usize = 8;

/// Pause before a read is tried again that found too many reads waiting.
const PAUSE: Duration = Duration::from_millis(100);

/// Reads a tenant's history from one point in time, in turns with the tenant's other reads.
pub struct HistoryReader {
    tenant: Tenant,
    /// `None` at the end. The last view of a replaced state removes files, so a reading thread
    /// drops it.
    pieces: Arc<Mutex<Option<RocksPieces>>>,
    ready: VecDeque<Piece>,
    end: Option<HistoryEnd>,
}

/// A part of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryPart {
    Piece(Piece),
    /// What completes the history, with the tenant's present settings.
    End(HistoryEnd, Arc<Profile>),
}

impl HistoryReader {
    /// Opens the history of now, after this change.
    ///
    /// # Errors
    /// `Refusal::Compacted` if changes after it do not exist any more.
    pub async fn open(tenant: &Tenant, after: Revision) -> Result<Self, CellError> {
        // Whatever was acknowledged before is in it.
        tenant.read_barrier().await?;
        let opened = tenant.read(move |reader| pieces_of_now(reader, after));
        let pieces = Arc::new(Mutex::new(Some(tenant.answered(opened.await?)?)));
        Ok(HistoryReader { tenant: tenant.clone(), pieces, ready: VecDeque::new(), end: None })
    }

    /// Returns the next part. After the end there is none.
    ///
    /// # Errors
    /// [`CellError`].
    pub async fn next(&mut self) -> Result<HistoryPart, CellError> {
        while self.ready.is_empty() && self.end.is_none() {
            let pieces = Arc::clone(&self.pieces);
            let read = self.tenant.read(move |_| read_some(&mut pieces.lock()));
            match read.await {
                Ok(read) => (self.ready, self.end) = self.tenant.answered(read)?,
                Err(CellError::TooManyRequests) => sleep(PAUSE).await,
                Err(error) => return Err(error),
            }
        }

        if let Some(piece) = self.ready.pop_front() {
            return Ok(HistoryPart::Piece(piece));
        }
        let end = self.end.clone().expect("the loop ends with one of them");
        Ok(HistoryPart::End(end, self.tenant.profile()))
    }
}

/// Reads the next pieces. At the end it returns that too, and closes the history.
fn read_some(pieces: &mut Option<RocksPieces>) -> Result<(VecDeque<Piece>, Option<HistoryEnd>), ReadError> {
    let mut read = VecDeque::new();
    let mut end = None;
    while read.len() < PIECES_TOGETHER
        && let Some(open) = pieces.as_mut()
    {
        match open.next_piece()? {
            Some(piece) => read.push_back(piece),
            None => {
                end = Some(open.end()?);
                *pieces = None;
            }
        }
    }
    Ok((read, end))
}

fn pieces_of_now(reader: &TenantReader<RocksEngine>, after: Revision) -> Result<RocksPieces, ReadError> {
    let history = reader.history()?;
    // The tenant's own revision may be later by now.
    let revision = history.revision();
    Ok(Pieces::until(history, after, revision)?)
}

#[cfg(test)]
mod tests {
    use tenure_storage::{Command, PutRequest};

    use super::*;
    use crate::testing::TestCell;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_history_opens_while_its_tenant_writes() {
        let test = TestCell::open().await;
        let tenant = test.tenant("other");
        let writer = tenant.clone();
        let writes = tokio::spawn(async move {
            for _ in 0..5_000 {
                writer.propose(Command::Put(PutRequest::new("key", "value"))).await.unwrap().result.unwrap();
            }
        });
        let reader = tenant.reader();
        while !writes.is_finished() {
            let acknowledged = reader.revision();
            assert!(pieces_of_now(reader, Revision::default()).unwrap().revision() >= acknowledged);
        }
        writes.await.unwrap();
    }
}
