//! The admin API of a server that a comparison started.

use std::path::Path;
use std::time::{Duration, Instant};

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_provisioner::connect::{TlsFiles, connect};
use tonic::transport::Channel;

const CONNECT_MAX: Duration = Duration::from_secs(300);
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Connects to the admin socket in a data directory. Retries, because the server may still be
/// starting.
pub(crate) async fn connect_admin(data_dir: &Path) -> anyhow::Result<AdminClient<Channel>> {
    let endpoint = format!("unix:{}", std::path::absolute(data_dir.join("admin.sock"))?.display());
    let from = Instant::now();
    loop {
        match connect(&endpoint, &TlsFiles::default()).await {
            Ok(admin) => return Ok(admin),
            Err(error) if from.elapsed() > CONNECT_MAX => return Err(error.into()),
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}

/// True if a tenant exists or is being deleted. The last page of a list holds those being deleted.
pub(crate) async fn is_listed(admin: &mut AdminClient<Channel>, name: &str) -> anyhow::Result<bool> {
    let mut request = api::ListTenantsRequest { deleting: true, ..Default::default() };
    loop {
        let page = admin.list_tenants(request.clone()).await?.into_inner();
        if page.tenants.iter().any(|tenant| tenant.name == name) {
            return Ok(true);
        }
        if page.next_page_token.is_empty() {
            return Ok(false);
        }
        request.page_token = page.next_page_token;
    }
}
