//! The flags of the benchmark, and the programs that they name.

use std::path::PathBuf;
use std::process::Command;

use crate::servers::server::{Kind, Setup};

/// What `tenure-bench restores` measures.
#[derive(clap::Args, Debug)]
pub struct RestorePlan {
    /// Directory with tenured and tenurectl.
    #[arg(long)]
    pub(super) programs: PathBuf,
    /// Directory with etcd, etcdctl, etcdutl and versitygw.
    #[arg(long)]
    pub(super) tools: PathBuf,
    /// Directory in which the data lies during the run.
    #[arg(long, default_value = "target/bench")]
    pub(super) dir: PathBuf,
    /// Multiplies the changes in the backup, and the keys of the snapshot.
    #[arg(long, default_value_t = 1)]
    pub(super) scale: u32,
    /// Measure only the restores from this source.
    #[arg(long, value_parser = ["backup", "snapshot"])]
    pub(super) only: Option<String>,
    /// Tenants in the backup.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) tenants: u32,
    /// Seconds of changes in the backup. It ends earlier if a tenant is due for its second copy.
    #[arg(long, default_value_t = 24 * 60 * 60)]
    pub(super) seconds: u32,
    /// Keys of 1 KiB in the snapshot, before --scale.
    #[arg(long, default_value_t = 300_000)]
    pub(super) keys: u64,
}

impl RestorePlan {
    pub(super) fn setup(&self, kind: Kind, data_dir: PathBuf) -> Setup {
        let program = if kind == Kind::Etcd { &self.tools } else { &self.programs }.join(kind.name());
        Setup { kind, program, data_dir, tenants: 1, tls_dir: None, flags: Vec::new() }
    }

    /// Returns tenurectl for this member, without the variables of whoever runs the benchmark.
    pub(super) fn tenurectl(&self, member: &Setup) -> Command {
        let mut command = Command::new(self.programs.join("tenurectl"));
        command.env_clear().arg(format!("--endpoint=unix:{}/admin.sock", member.data_dir.display()));
        command
    }
}
