//! `tenant mirror`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use serde_json::json;
use tenure_etcd_client::EtcdAddress;
use tenure_provisioner::output::{Format, moment, printable, shell_word};
use tenure_provisioner::transfer::mirror::{
    FallBack, Mirror, MirrorFile, MirrorNotice, MirrorStatus, rescue, seed, serve_metrics,
};
use tenure_units::without_passwords;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::MirrorArgs;
use crate::commands::print::print_as;
use crate::commands::tenant::suspend;
use crate::target::{Mistake, Target};

/// The end of a lease deletes all its keys in one txn, and a tenant may pass etcd's quota of 2 GiB.
const ETCD_FLAGS: &str = "--max-txn-ops 1000000 --max-request-bytes 67108864 --quota-backend-bytes 8589934592";

pub(super) async fn run(target: &Target, format: Format, name: &str, args: MirrorArgs) -> anyhow::Result<()> {
    if name.contains('/') {
        bail!(Mistake("give the Tenant's status.nameInCell, because a mirror must work without the cell".to_string()));
    }
    if let Some(other) = args.from_access.certified_tenant().filter(|certified| certified != name) {
        bail!(Mistake(format!("--from-cert opens the tenant {other:?}: give the credentials of {name:?}")));
    }
    // An etcd that starts on earlier data would repeat revisions.
    let snapshot = args.seed.as_deref().or(args.without_cell.as_deref());
    if let Some(data_dir) = snapshot.map(data_dir_of)
        && data_dir.exists()
    {
        bail!(Mistake(format!("{} exists, and would be the new etcd's data: name another file", data_dir.display())));
    }

    if let Some(path) = &args.seed {
        let file = seed(name, &args.from_access.address(args.from.clone())?, path).await?;
        eprintln!(
            "tenurectl: the seed has revision {}. Start the etcd with these commands, and with the flags by which \
             the tenant's clients could reach it. Then mirror at once, before the tenant compacts that revision",
            file.revision
        );
        return print_start(format, path, file);
    }
    if let Some(path) = &args.without_cell {
        return fall_back_without_cell(format, name, &args.etcd()?, path).await;
    }
    if args.fall_back {
        return fall_back(target, format, name, &args.etcd()?).await;
    }

    if args.compare_every.is_zero() {
        bail!(Mistake("--compare-every must be more than 0".to_string()));
    }
    // The first process of a container is not ended by a signal that it does not handle.
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        stopped = follow(name, &args) => stopped,
        _ = terminated.recv() => Ok(()),
    }
}

async fn follow(name: &str, args: &MirrorArgs) -> anyhow::Result<()> {
    let status = Mutex::new(MirrorStatus::new(chrono::Utc::now().timestamp_millis()));
    let say = |text: String| eprintln!("tenurectl: {name}: {}", printable(&without_passwords(&text)));
    let mirror = Mirror {
        name,
        from: args.from_access.address(args.from.clone())?,
        to: args.etcd()?,
        compare_period: args.compare_every,
        status: &status,
        tell: &|notice: MirrorNotice<'_>| say(notice.to_string()),
    };
    let Some(address) = args.listen_metrics else { bail!(mirror.follow().await) };

    let listener = TcpListener::bind(address).await.with_context(|| format!("listen at {address} for metrics"))?;
    let follow = async {
        let error = mirror.follow().await;
        if !error.is_final() {
            return error;
        }
        // An exit would take the verdict out of the metrics, and no restart mends it.
        say(format!("stopped, and only serves metrics: {error}"));
        std::future::pending().await
    };
    tokio::select! {
        error = follow => bail!(error),
        never = serve_metrics(listener, name, &status) => match never {},
    }
}

async fn fall_back(target: &Target, format: Format, name: &str, to: &EtcdAddress) -> anyhow::Result<()> {
    let unreached = "nothing is changed (if the cell is lost, --without-cell FILE takes the etcd as it is)";
    let (cell, _) = target.tenant(name).await.context(unreached)?;
    let mut fall_back = FallBack { cell: cell.into(), name, to };
    fall_back.check().await.context("nothing is changed")?;

    suspend(target, format, name.to_string()).await?;
    let revision = fall_back.finish().await.with_context(|| {
        format!(
            "{name:?} is suspended, and the fall-back is unfinished: repeat the command. If no client uses the etcd, \
             tenurectl tenant resume {name} gives up"
        )
    })?;
    eprintln!(
        "tenurectl: the etcd has taken over, with all writes of {name:?} up to its last revision {revision}. Next: give \
         the clients the etcd's address, and stop the mirror. Never resume the tenant while they use the etcd"
    );
    Ok(())
}

async fn fall_back_without_cell(format: Format, name: &str, to: &EtcdAddress, path: &Path) -> anyhow::Result<()> {
    let file = rescue(name, to, path).await?;
    let complete_at = moment(file.complete_seconds * 1_000);

    if file.has_differed {
        eprintln!(
            "tenurectl: warning: the mirror had stopped because this etcd differs from the tenant. So earlier data may \
             be wrong too, and any write after {complete_at} may be missing. Prefer a backup of the cell"
        );
    } else {
        eprintln!(
            "tenurectl: warning: all writes after revision {} are missing. Those were made after {complete_at}, and a \
             backup of the cell may have some of them",
            file.revision
        );
    }
    eprintln!(
        "tenurectl: the etcd refuses writes now, because it would repeat revisions. Stop it and the mirror, and start it \
         with these commands and its other flags. Then give the clients its address, and restart the controllers. If \
         the cell is back, run tenurectl tenant suspend {name} at once"
    );
    print_start(format, path, file)
}

fn data_dir_of(snapshot: &Path) -> PathBuf {
    snapshot.with_extension("etcd")
}

/// Prints the commands that start an etcd on a snapshot.
fn print_start(format: Format, path: &Path, file: MirrorFile) -> anyhow::Result<()> {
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
