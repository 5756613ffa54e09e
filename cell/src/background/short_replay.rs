//! The task that makes the state durable every minute, so that a replay is short.
//!
//! A command that is fatal only in a replay costs its tenant the later writes of that replay. The
//! engine flushes by size alone, which in a quiet cell takes hours.

use std::sync::Weak;
use std::time::Duration;

use crate::member::inner::Inner;

const PERIOD: Duration = Duration::from_secs(60);

pub(crate) async fn keep_replay_short(cell: Weak<Inner>) {
    flush_every(PERIOD, cell).await;
}

async fn flush_every(period: Duration, cell: Weak<Inner>) {
    let mut flushed_index = 0;
    loop {
        tokio::time::sleep(period).await;
        let Some(cell) = cell.upgrade() else { return };
        let status = cell.raft.status();
        if status.applied_index <= status.durable_index.max(flushed_index) || cell.failure.cause.borrow().is_some() {
            continue;
        }

        // A flush that finds no room would end the member.
        if !cell.store.engine().has_room_to_flush() {
            continue;
        }

        let store = cell.store.clone();
        match tenure_tasks::spawn_blocking("flush", move || store.make_durable()).await {
            Ok(Ok(())) => flushed_index = status.applied_index,
            Ok(Err(fault)) => _ = cell.report(fault),
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use tenure_storage::{Command, PutRequest};

    use super::*;
    use crate::{Cell, CellConfig, DEFAULT_TENANT};

    fn has_table(state: &Path) -> bool {
        std::fs::read_dir(state).unwrap().map(|file| file.unwrap().path()).any(|path| {
            path.extension().is_some_and(|extension| extension == "sst") || (path.is_dir() && has_table(&path))
        })
    }

    #[tokio::test]
    async fn a_quiet_cell_makes_its_last_write_durable() {
        let dir = tempfile::tempdir().unwrap();
        let cell = Cell::open(CellConfig::new(dir.path())).await.unwrap();
        cell.tenant(DEFAULT_TENANT).unwrap().propose(Command::Put(PutRequest::new("a", "b"))).await.unwrap();
        assert!(!has_table(&cell.0.data_dir.state()));

        let flushing = tokio::spawn(flush_every(Duration::from_millis(1), Arc::downgrade(&cell.0)));
        while !has_table(&cell.0.data_dir.state()) {
            tokio::task::yield_now().await;
        }
        flushing.abort();
        cell.stop().await;
    }
}
