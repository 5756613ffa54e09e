//! The member that all handles share, and its end.

use tenure_cell::Cell;
use tenure_cell::error::CellError;
use tokio::sync::{Mutex, watch};

use crate::error::{Cause, Error, ErrorKind, Result};

pub(crate) struct SharedMember {
    pub(crate) addresses: Vec<std::net::SocketAddr>,
    pub(crate) cell: Cell,
    /// Locked while the member stops, so that a second caller waits too.
    member: Mutex<Option<tenure_etcd_shim::Tenure>>,
    stopping: watch::Sender<bool>,
}

impl SharedMember {
    pub(crate) fn new(member: tenure_etcd_shim::Tenure) -> Self {
        let (addresses, cell) = (member.addresses().to_vec(), member.cell().clone());
        SharedMember { addresses, cell, member: Mutex::new(Some(member)), stopping: watch::Sender::new(false) }
    }

    pub(crate) async fn stop(&self) {
        self.stopping.send_replace(true);
        let mut member = self.member.lock().await;
        match member.take() {
            Some(member) => member.stop().await,
            // An earlier call may have been cancelled halfway.
            None => self.cell.stop().await,
        }
    }

    pub(crate) async fn ended(&self) -> Error {
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            cause = self.cell.failed() => Error::new(ErrorKind::Failed, &*cause),
            () = self.cell.removed() => Error::new(ErrorKind::Failed, "this member was removed from its cell"),
            _ = stopping.wait_for(|stopping| *stopping) => Error::of(CellError::Stopped),
        }
    }

    /// Runs a call until the member ends. Otherwise a read would return old state after the end,
    /// and a watch would wait for ever.
    pub(crate) async fn call<T, E: Cause>(&self, call: impl Future<Output = Result<T, E>>) -> Result<T> {
        tokio::select! {
            biased;
            error = self.ended() => Err(error),
            result = call => result.map_err(Error::of),
        }
    }
}
