//! What a history passes before it is proposed, whichever way it comes: from a file, an import, a
//! move, a clone or a backup.
//!
//! `apply` itself refuses changes, leases and revisions that no etcd has (`apply/arrivals.rs`).
//! Here is what `apply` would take and fail on later. It is settled before the log, so that it
//! holds under every cluster version. It is mended and not refused, because a tenant that exists
//! may have it, and must stay restorable.

use super::access::AccessCommand;
use super::envelope::{ArrivalCommand, Command};
use super::life::LifeCommand;
use crate::piece::{HistoryEnd, Piece};

/// Leases, and changes, that one command brings. Each takes up to 2 KiB while it is applied.
/// Tenure's own pieces are far smaller.
const ARRIVING_ROWS_MAX: usize = 10_000;

impl Command {
    /// Internal. Returns a command of an arrival with numbers that leave room for later changes.
    #[doc(hidden)]
    #[must_use]
    pub fn admitted(mut self) -> Command {
        if let Some(auth) = self.history_end().and_then(|end| end.auth.as_mut()) {
            auth.leave_room();
        }
        self
    }

    fn history_end(&mut self) -> Option<&mut HistoryEnd> {
        if let Command::Arrival(ArrivalCommand::Open { end, .. } | ArrivalCommand::Await { end, .. }) = self {
            return Some(end);
        }
        let Command::Access(AccessCommand::Life(command)) = self else { return None };
        let (LifeCommand::Open { end, .. } | LifeCommand::Undelete { end, .. }) = &mut **command else { return None };
        Some(end)
    }
}

impl Piece {
    /// Internal. Returns the piece in parts that are small enough for one command each.
    #[doc(hidden)]
    pub fn admitted(self) -> Vec<Piece> {
        if self.leases.len() + self.changes.len() <= ARRIVING_ROWS_MAX {
            return vec![self];
        }

        let mut parts = Vec::new();
        for leases in self.leases.chunks(ARRIVING_ROWS_MAX) {
            parts.push(Piece { after: self.after, leases: leases.to_vec(), changes: Vec::new() });
        }
        for changes in self.changes.chunks(ARRIVING_ROWS_MAX) {
            let after = parts.last().map_or(self.after, Piece::last);
            parts.push(Piece { after, leases: Vec::new(), changes: changes.to_vec() });
        }
        parts
    }
}
