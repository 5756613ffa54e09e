//! The member's own admin API and metrics, and the kinds of that API's errors.

use hyper_util::rt::TokioIo;
use tenure_admin_api::MESSAGE_BYTES_MAX;
use tenure_admin_api::v1::GetCellRequest;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_etcd_shim::builder::embedded::InProcess;
use tenure_provisioner::cells::{Cell, CellsError, Reached};
use tenure_provisioner::fleet::{CellClient, FailureKind};
use tenure_provisioner::transfer::TransferError;
use tonic::transport::{Endpoint, Uri};
use tonic::{Code, Status};

use crate::error::{Cause, Error, ErrorKind, Result};
use crate::store::Tenure;

/// The name of the cell in messages.
const CELL_NAME: &str = "embedded";

/// These need the feature `hosting`.
impl Tenure {
    /// Returns the metrics of this member and its tenants, in Prometheus' text format. The counts
    /// of requests are those of network clients.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// assert!(store.metrics()?.contains("etcd_server_has_leader 1"));
    /// # Ok(()) }
    /// ```
    pub fn metrics(&self) -> Result<String> {
        self.0.thread.enter(|parts| parts.services.metrics())
    }

    /// Runs a procedure on a connection of its own.
    pub(super) async fn administer<T, F>(&self, procedure: impl FnOnce(CellClient) -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let run = |services| async move { procedure(connect(services).await?).await };
        self.0.call_with_parts(|parts| run(parts.services.clone())).await
    }
}

async fn connect(services: InProcess) -> Result<CellClient> {
    let connector =
        tower::service_fn(move |_: Uri| std::future::ready(std::io::Result::Ok(TokioIo::new(services.administer()))));
    let channel = Endpoint::from_static("http://admin").connect_with_connector_lazy(connector);
    let mut client = AdminClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let answer = client.get_cell(GetCellRequest {}).await;
    let status = answer.map_err(|status| Error::new(ErrorKind::Unavailable, status.message()))?.into_inner();
    Ok(Reached { cell: Cell { name: CELL_NAME.to_string(), ..Cell::default() }, client, status }.into())
}

pub(super) fn refused(status: Status) -> Error {
    let text = status.message().to_string();
    Error::new(Cause::kind(&CellsError::Call { cell: CELL_NAME.to_string(), status }), text)
}

fn kind_of(kind: FailureKind, status: Option<&Status>) -> ErrorKind {
    match (kind, status.map(Status::code)) {
        // The admin API does not say whether such a call has had its effect.
        (FailureKind::Unavailable, _) => ErrorKind::Indeterminate,
        (FailureKind::NotFound, _) | (_, Some(Code::NotFound)) => ErrorKind::TenantNotFound,
        (_, Some(Code::AlreadyExists)) => ErrorKind::TenantExists,
        (_, Some(Code::ResourceExhausted)) => ErrorKind::Exhausted,
        _ => ErrorKind::Invalid,
    }
}

impl Cause for CellsError {
    fn kind(&self) -> ErrorKind {
        kind_of(CellsError::kind(self), self.status())
    }
}

impl Cause for TransferError {
    fn kind(&self) -> ErrorKind {
        if matches!(self.cause(), TransferError::NameInUse { .. } | TransferError::OtherUid(_)) {
            ErrorKind::TenantExists
        } else if self.is_retryable() {
            ErrorKind::Indeterminate
        } else {
            kind_of(TransferError::kind(self), self.status())
        }
    }
}
