//! The commands that start a mirror's etcd on a snapshot.

use std::path::{Path, PathBuf};

use serde_json::json;
use tenure_provisioner::output::{Format, moment, printable, shell_word};
use tenure_provisioner::transfer::mirror::MirrorFile;

use crate::commands::print::print_as;

/// The end of a lease deletes all its keys in one txn, and a tenant may pass etcd's quota of 2 GiB.
const ETCD_FLAGS: &str = "--max-txn-ops 1000000 --max-request-bytes 67108864 --quota-backend-bytes 8589934592";

pub(super) fn data_dir_of(snapshot: &Path) -> PathBuf {
    snapshot.with_extension("etcd")
}

/// Prints the commands that start an etcd on a snapshot.
pub(super) fn print_start(format: Format, path: &Path, file: MirrorFile) -> anyhow::Result<()> {
    let word = |path: &Path| printable(&shell_word(&path.display().to_string()));
    let data_dir = word(&data_dir_of(path));
    let commands = [
        format!("etcdutl snapshot restore {} --data-dir {data_dir}", word(path)),
        format!("etcd --data-dir {data_dir} {ETCD_FLAGS}"),
    ];

    let at = moment(file.complete_seconds * 1_000);
    let data =
        || json!({ "file": path.display().to_string(), "revision": file.revision, "at": at, "commands": commands });
    print_as(format, || commands.join(" &&\n") + "\n", data)
}
