//! `tenant mirror`.

use std::path::Path;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use tenure_provisioner::output::{Format, printable};
use tenure_provisioner::transfer::mirror::{Mirror, MirrorNotice, MirrorStatus, seed, serve_metrics};
use tenure_units::without_passwords;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::MirrorArgs;
use crate::commands::etcd_start::{data_dir_of, print_start};
use crate::commands::fall_back;
use crate::target::{Mistake, Target};

pub(super) async fn run(target: &Target, format: Format, name: &str, args: MirrorArgs) -> anyhow::Result<()> {
    if name.contains('/') {
        bail!(Mistake("give the Tenant's status.nameInCell, because a mirror must work without the cell".to_string()));
    }
    let access = args.tenant_access()?;
    if let Some(file) = &access.tls.cert
        && let Some(other) = certified_tenant(file).filter(|certified| certified != name)
    {
        bail!(Mistake(format!("{} opens the tenant {other:?}: give the credentials of {name:?}", file.display())));
    }
    // An etcd that starts on earlier data would repeat revisions.
    let snapshot = args.seed.as_deref().or(args.without_cell.as_deref());
    if let Some(data_dir) = snapshot.map(data_dir_of)
        && data_dir.exists()
    {
        bail!(Mistake(format!("{} exists, and would be the new etcd's data: name another file", data_dir.display())));
    }

    if let Some(path) = &args.seed {
        let file = seed(name, &args.with_endpoints(access)?, path).await?;
        eprintln!(
            "tenurectl: the seed has revision {}. Start the etcd with these commands, and with the flags by which \
             the tenant's clients could reach it. Then start the mirror at once, because it needs a new seed after the \
             tenant's next compaction",
            file.revision
        );
        return print_start(format, path, file);
    }
    if let Some(path) = &args.without_cell {
        return fall_back::without_cell(format, name, &args.etcd()?, path).await;
    }
    if args.fall_back {
        return fall_back::run(target, format, name, &args).await;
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
    let access = args.tenant_access()?;
    let mirror = Mirror {
        name,
        from: &|| Ok(args.with_endpoints(access.clone())?),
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

/// Returns the tenant that a certificate names. The connection says why a file cannot be read.
fn certified_tenant(file: &Path) -> Option<String> {
    let chain = tenure_x509::files::certificates(file).ok()?;
    let certificate = tenure_x509::Certificate::read(chain.first()?).ok()?;
    certificate.uris().find_map(|uri| uri.strip_prefix(tenure_admin_api::TENANT_URI_PREFIX)).map(str::to_string)
}
