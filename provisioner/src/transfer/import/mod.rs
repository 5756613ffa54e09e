//! The command that makes a tenant of an etcd while it serves (`tenure_provisioner::import`).
//!
//! A repeated command first asks the cell what has arrived. The etcd's history is watched from
//! there on if it is still there, and no new snapshot is needed. If the etcd has compacted it, what
//! has arrived is deleted and the import begins again.
//!
//! `--cut-over` opens the tenant in these steps. Each begins when the one before is done, and a
//! write to the etcd in between leads back to the first (`cut_over.rs`):
//!
//! 1. Nothing was written for some seconds, and the cell has all changes.
//! 2. The leases, and the users and roles, become those of the etcd.
//! 3. The tenant is opened with the revision and the compact revision of the etcd.
//! 4. A write to the etcd since then is reported, because the tenant lacks it.

mod arrival;
mod cut_over;
mod follow;
mod report;
mod source;

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use tenure_admin_api::v1 as api;
use tenure_provisioner::import::{ChangeQueue, Follower, WatchStart};
use tenure_provisioner::output::Format;
use tenure_provisioner::restore::FileHistory;
use tenure_storage::Revision;

use crate::args::ImportArgs;
use crate::commands::import::arrival::ArrivalWriter;
use crate::commands::import::follow::{Ended, Following};
use crate::commands::import::report::Report;
use crate::commands::import::source::{Base, Source};
use crate::commands::print::print_tenant;
use crate::commands::restore;
use crate::commands::tenant::read_labels;
use crate::target::Target;

pub(crate) async fn run(target: &Target, format: Format, name: String, args: ImportArgs) -> anyhow::Result<()> {
    tokio::select! {
        done = import(target, format, &name, args) => done,
        _ = tokio::signal::ctrl_c() => bail!(
            "interrupted: the same command goes on from here; tenurectl tenant restore {name} --cancel deletes what has arrived"
        ),
    }
}

async fn import(target: &Target, format: Format, name: &str, args: ImportArgs) -> anyhow::Result<()> {
    let source = Source::connect(&args).await?;
    let (cell, replace) = restore::home(target, name, args.replace).await?;
    let begin = api::BeginRestoreRequest {
        name: name.to_string(),
        source: [format!("etcd {:x}", source.etcd.cluster_id).as_bytes(), &source.selection.source()].concat(),
        limits: Some(args.limits.read()?.0),
        labels: read_labels(&args.labels)?,
        replace,
    };
    let mut arrival = ArrivalWriter::begin(cell, begin).await?;
    let report = Report::new(name);
    let silence = args.cut_over.then(|| Duration::from_secs(args.silence));
    let tenant = loop {
        let following = begin_following(source.clone(), arrival, &report).await?;
        match following.follow(silence, !args.replace, &report).await? {
            Ended::Opened(tenant) => break tenant,
            Ended::Compacted(stale, error) => {
                report.say(&format!("{error}: the import begins again"));
                arrival = stale.begin_again().await?;
            }
        }
    };
    report.finish();
    tenant.tenant.iter().for_each(restore::warn_of_quota);
    eprintln!(
        "tenurectl: {name:?} is open, and nothing may write to the old etcd any more. Next: tenurectl tenant credentials {name} \
         --out DIR, then start the clients with the flags in DIR/apiserver-flags"
    );
    print_tenant(format, &tenant.cell, tenant.tenant)
}

/// Begins to follow the etcd. If nothing has arrived yet, this also makes the base copy.
async fn begin_following(mut source: Source, mut arrival: ArrivalWriter, report: &Report) -> anyhow::Result<Following> {
    let begun = match read(&mut source, arrival.after, report).await {
        Ok(begun) => begun,
        Err(error) => {
            if arrival.after.main == 0 {
                arrival.discard().await;
            }
            return Err(error);
        }
    };
    let Begun { queue, follower, snapshot } = begun;
    let Some((history, base)) = snapshot else {
        return Ok(Following { source, arrival, follower, queue, base: None });
    };
    report.show("write");
    report.show_bytes(0, history.info().bytes);
    arrival.write_base(&history, report.bar()).await?;
    Ok(Following { source, arrival, follower, queue, base: Some(base) })
}

/// An etcd that is being read.
struct Begun {
    queue: ChangeQueue,
    follower: Follower,
    /// `None` if the cell has a part of the history already.
    snapshot: Option<(Arc<FileHistory>, Base)>,
}

/// Watches the etcd from the last change on that the cell has. If it has none, the snapshot is
/// fetched after the watch has begun.
async fn read(source: &mut Source, after: Revision, report: &Report) -> anyhow::Result<Begun> {
    let queue = ChangeQueue::create(&source.spool)?;
    if after.main > 0 {
        let follower = source.follow(WatchStart::after_change(after), queue.clone());
        return Ok(Begun { queue, follower, snapshot: None });
    }
    let revision = source.etcd.revision().await?;
    let follower = source.follow(WatchStart::after_revision(revision), queue.clone());
    let history = Arc::new(source.snapshot(report).await?);
    if source.selection.is_all() {
        follower.know_leases(history.lease_ids()?);
    }
    let base = Base { auth_revision: history.info().auth_revision, end: history.end(None)? };
    Ok(Begun { queue, follower, snapshot: Some((history, base)) })
}
