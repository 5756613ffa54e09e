//! The calls that say how clients reach the cell, and what a read-only administrator may call.

use std::time::Duration;

use tenure_admin_api::v1 as api;
use tenure_cell::Cell;
use tenure_cell::urls::{check_member_url, is_unspecified};
use tenure_storage::AccessCommand;
use tonic::Status;

use crate::service::{Access, AdminCalls, CALLS, Sharing};

/// Most URLs of a stable address, and most bytes of one. More are refused.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 300;

/// Pause between two attempts to record that the cell is shared.
const SHARE_AGAIN: Duration = Duration::from_secs(1);

/// Checks that a read-only administrator may make the call with this path.
pub fn check_read_only(path: &str) -> Result<(), Status> {
    match path.rsplit_once('/') {
        Some((_, call)) if is_read_only(call) => Ok(()),
        Some(_) | None => Err(Status::permission_denied("the certificate is a read-only administrator's")),
    }
}

/// Looks a call up by its name in the `.proto`: `GetCell` has the row `get_cell`.
fn is_read_only(call: &str) -> bool {
    let mut rows = CALLS.iter().filter(|(_, access)| *access == Access::ReadOnly);
    rows.any(|(row, _)| row.split('_').map(capitalized).collect::<String>() == call)
}

fn capitalized(word: &str) -> String {
    word[..1].to_uppercase() + &word[1..]
}

/// Records that the cell is shared, as soon as all members know what that means.
pub async fn share(cell: &Cell) {
    while !cell.store().access().stays_shared {
        if !matches!(cell.change_access(None, AccessCommand::SetShared(true)).await, Ok(true)) {
            tokio::time::sleep(SHARE_AGAIN).await;
        }
    }
}

fn check_urls(urls: &[String]) -> Result<(), Status> {
    if urls.len() > URLS_MAX {
        return Err(Status::invalid_argument(format!("client_urls: want up to {URLS_MAX} URLs")));
    }
    match urls.iter().find(|url| !is_usable_url(url)) {
        Some(url) => Err(Status::invalid_argument(format!(
            "client_urls: {url:.80}: want https://HOST:PORT, with a host that clients can reach"
        ))),
        None => Ok(()),
    }
}

fn is_usable_url(url: &str) -> bool {
    // The URLs become a flag of a kube-apiserver, with commas between them.
    url.len() <= URL_BYTES_MAX
        && url.starts_with("https://")
        && url.chars().all(|c| c.is_ascii_alphanumeric() || "-._:/[]".contains(c))
        && check_member_url(url).is_ok()
        && !is_unspecified(url)
}

impl AdminCalls {
    pub(super) async fn access(&self) -> Result<api::GetAccessResponse, Status> {
        self.cell.read_barrier().await?;
        let client_urls = self.cell.store().access().client_urls;
        Ok(api::GetAccessResponse { is_shared: self.sharing.is_on(&self.cell), client_urls })
    }

    pub(super) async fn update_access(
        &self,
        request: api::UpdateAccessRequest,
    ) -> Result<api::GetAccessResponse, Status> {
        let api::UpdateAccessRequest { is_shared, client_urls, reset_client_urls } = request;
        check_urls(&client_urls)?;
        self.cell.read_barrier().await?;

        if is_shared == Some(false) && self.sharing == Sharing::Always {
            return Err(Status::failed_precondition("start the members without --shared-cell first"));
        }
        if is_shared == Some(false) && self.cell.store().totals().tenants > 1 {
            return Err(Status::failed_precondition(
                "a cell with several tenants is shared: delete the others, or give \"default\" a listener of its own \
                 with --tenant-listen",
            ));
        }

        if let Some(is_shared) = is_shared {
            self.change_cell_access(AccessCommand::SetShared(is_shared)).await?;
        }
        if reset_client_urls || !client_urls.is_empty() {
            self.change_cell_access(AccessCommand::SetClientUrls(client_urls)).await?;
        }

        self.access().await
    }

    async fn change_cell_access(&self, command: AccessCommand) -> Result<(), Status> {
        if !self.cell.change_access(None, command).await? {
            return Err(Status::failed_precondition(
                "a member is down or runs an earlier release: upgrade all members first",
            ));
        }
        Ok(())
    }
}
