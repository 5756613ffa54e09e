//! Shows, raises and lowers the cluster version.

use tenure_admin_api::v1::{self as api, ClusterVersionResponse};
use tenure_cell::ClusterVersion;
use tenure_storage::Rules;
use tonic::Status;

use crate::service::AdminCalls;

impl AdminCalls {
    pub(super) async fn get_cluster_version(
        &self,
        _: api::GetClusterVersionRequest,
    ) -> Result<ClusterVersionResponse, Status> {
        self.cell.cluster_version().await.map(response)
    }

    pub(super) async fn finalize_cell(&self, _: api::FinalizeCellRequest) -> Result<ClusterVersionResponse, Status> {
        self.cell.finalize().await.map(response)
    }

    pub(super) async fn downgrade_cell(
        &self,
        request: api::DowngradeCellRequest,
    ) -> Result<ClusterVersionResponse, Status> {
        let older = request.version.map_or(Some(Rules::OF_RELEASE_BEFORE), Rules::of_number);
        if older.is_some_and(|older| !older.are_contained()) {
            self.check_only_cas_are_trusted().await?;
        }

        self.cell.downgrade(request.version).await.map(response)
    }
}

fn response(of: ClusterVersion) -> ClusterVersionResponse {
    let ClusterVersion { version, known_version, is_held, held_since_ms, is_lowered, .. } = of;
    ClusterVersionResponse { version, known_version, is_held, held_since_ms, is_lowered }
}
