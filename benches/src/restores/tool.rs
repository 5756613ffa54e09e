//! Runs the tool that restores, and reads what it has restored.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tenure_admin_api::v1 as api;

use crate::load;
use crate::servers::admin::connect_admin;
use crate::servers::process;
use crate::servers::server::{Server, Setup};

/// One restore. A figure that does not apply is `None`.
#[derive(Default)]
pub(super) struct Row {
    pub(super) took: Duration,
    pub(super) requests: Option<usize>,
    pub(super) tool_bytes: u64,
    pub(super) server_bytes: u64,
    pub(super) p99_us: Option<u64>,
}

/// What was restored, and a row for each restore.
pub(super) type Part = (String, Vec<(&'static str, Row)>);

/// Runs a tool to its end. Its memory is sampled, because the kernel's peak includes mapped files.
pub(super) fn run(tool: &mut Command) -> anyhow::Result<Row> {
    let (log, began, mut tool_bytes) = (tempfile::NamedTempFile::new()?, Instant::now(), 0);
    tool.stdout(std::process::Stdio::null()).stderr(log.reopen()?);
    let mut child = tool.spawn().with_context(|| format!("start {tool:?}"))?;
    while child.try_wait()?.is_none() {
        tool_bytes = tool_bytes.max(process::anonymous_bytes(child.id()));
        std::thread::sleep(Duration::from_millis(10));
    }
    let took = began.elapsed();
    ensure!(child.wait()?.success(), "{tool:?}: {}", std::fs::read_to_string(log.path())?);
    Ok(Row { took, tool_bytes, ..Row::default() })
}

/// Does the same, and adds the peak memory of a server meanwhile.
pub(super) fn run_on(server: &Server, tool: &mut Command) -> anyhow::Result<Row> {
    process::reset_peak(server.pid());
    let row = run(tool)?;
    Ok(Row { server_bytes: process::peak_rss_bytes(server.pid()), ..row })
}

/// Returns the number and the hash of a tenant's keys.
pub(super) fn hash_of(member: &Setup, tenant: &str) -> anyhow::Result<api::HashTenantResponse> {
    load::block_on(async {
        let request = api::HashTenantRequest { name: tenant.to_string(), revision: 0 };
        Ok(connect_admin(&member.data_dir).await?.hash_tenant(request).await?.into_inner())
    })
}
