//! The cell's side of an import: what has arrived, and calls that go on after failures.

use std::sync::Arc;

use indicatif::ProgressBar;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::{Cell, Reached};
use tenure_provisioner::import::pieces_of;
use tenure_provisioner::restore::FileHistory;
use tenure_storage::{HistoryEnd, Piece, Revision};

use crate::commands::history::{again, begin_or_continue, cancel, finish, write};

/// A tenant whose history is being written.
pub(super) struct ArrivalWriter {
    cell: Reached,
    begin: api::BeginRestoreRequest,
    id: u32,
    /// The id of the arrival that this command began, as opposed to one that it continues.
    own_id: Option<u32>,
    /// The last change that the cell has.
    pub(super) after: Revision,
}

/// A tenant that an import has opened.
pub(super) struct Opened {
    pub(super) cell: Cell,
    pub(super) tenant: Option<api::Tenant>,
}

impl ArrivalWriter {
    /// Begins one, or continues the one that has begun with the same request.
    pub(super) async fn begin(cell: Reached, begin: api::BeginRestoreRequest) -> anyhow::Result<ArrivalWriter> {
        let mut arrival = ArrivalWriter { cell, begin, id: 0, own_id: None, after: Revision::default() };
        arrival.locate(&mut 0).await?;
        Ok(arrival)
    }

    pub(super) fn name(&self) -> &str {
        &self.begin.name
    }

    /// Asks the cell which change is the last one that it has.
    async fn locate(&mut self, failures: &mut u32) -> anyhow::Result<()> {
        let begun = begin_or_continue(&mut self.cell, &self.begin, failures).await?;
        self.id = begun.id;
        self.own_id = begun.began.then_some(begun.id).or(self.own_id);
        self.after = position(begun.after);
        Ok(())
    }

    /// Deletes what has arrived, and begins from nothing.
    pub(super) async fn begin_again(mut self) -> anyhow::Result<ArrivalWriter> {
        let mut failures = 0;
        while let Err(status) = cancel(&mut self.cell, self.id).await {
            again(&mut self.cell, status, &mut failures).await?;
        }
        ArrivalWriter::begin(self.cell, self.begin).await
    }

    /// Deletes an arrival that this command began, so that another source can take its place. If
    /// the cell does not respond, the operator is told so when that is tried.
    pub(super) async fn discard(&mut self) {
        if let Some(id) = self.own_id {
            let _ = cancel(&mut self.cell, id).await;
        }
    }

    /// Writes the history of a snapshot.
    pub(super) async fn write_base(&mut self, history: &Arc<FileHistory>, bar: &ProgressBar) -> anyhow::Result<()> {
        write(&mut self.cell, &self.begin, history, bar).await?;
        self.locate(&mut 0).await
    }

    /// Writes leases, and those changes that the cell does not have yet.
    pub(super) async fn write(&mut self, all: &Piece) -> anyhow::Result<()> {
        let mut failures = 0;
        loop {
            let pieces = pieces_of(all, self.after).map(|piece| piece.encode().into());
            let messages: Vec<_> = pieces.map(|piece| api::WriteHistoryRequest { id: self.id, piece }).collect();
            if messages.is_empty() {
                return Ok(());
            }
            match self.cell.client.write_history(futures::stream::iter(messages)).await {
                Ok(written) => {
                    self.after = position(written.into_inner().after).max(self.after);
                    return Ok(());
                }
                Err(status) => {
                    again(&mut self.cell, status, &mut failures).await?;
                    self.locate(&mut failures).await?;
                }
            }
        }
    }

    /// Opens the tenant.
    pub(super) async fn open(&mut self, end: &HistoryEnd, keep_revisions: bool) -> anyhow::Result<Opened> {
        let tenant = finish(&mut self.cell, &self.begin.name, self.id, end, keep_revisions).await?;
        Ok(Opened { cell: self.cell.cell.clone(), tenant })
    }
}

fn position(at: Option<api::Position>) -> Revision {
    let at = at.unwrap_or_default();
    Revision { main: at.revision, sub: at.sub }
}
