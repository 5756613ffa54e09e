//! The command that renews all credentials below a directory, and the forwarding records.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::{Cell, Reached};
use tenure_provisioner::fleet::{CellClient, Residence};
use tenure_provisioner::output::{Format, table};
use tenure_provisioner::renewal::{HeldCredentials, Renewal, RenewalWish, directories};
use tenure_provisioner::transfer::moves::forwarding::settle;
use tenure_provisioner::transfer::{Progress, ProgressEvent};

use crate::args::{CredentialsArgs, RenewalArgs};
use crate::commands::credentials::rotate;
use crate::commands::print::{print, print_as};
use crate::target::{Mistake, Target};

/// Stands for the tenant's name in `--namespace` and `--secret-name`.
const TENANT: &str = "{tenant}";

/// One directory, and what becomes of it.
struct Job<'a> {
    dir: &'a Path,
    cell: String,
    tenant: String,
    days: u64,
    need: anyhow::Result<Renewal>,
}

impl<'a> Job<'a> {
    async fn of(dir: &'a Path, chosen: &[Reached], fleet: &[Reached], wish: RenewalWish) -> Self {
        let mut cell = String::new();
        let mut tenant = String::new();
        let mut days = 0;

        let need = async {
            let Some(held) = HeldCredentials::read(dir)? else { return Ok(Renewal::Never("it names no tenant")) };
            tenant.clone_from(&held.tenant);

            let (home, need) = held.judge(chosen, fleet, wish).await?;
            cell = home;
            days = held.days();
            Ok(need)
        }
        .await;
        Job { dir, cell, tenant, days, need }
    }

    fn is_due(&self) -> bool {
        matches!(self.need, Ok(Renewal::Due(_) | Renewal::DueWithRestart(_)))
    }

    fn args(&self, all: &CredentialsArgs) -> CredentialsArgs {
        CredentialsArgs {
            out: Some(self.dir.to_path_buf()),
            namespace: all.namespace.replace(TENANT, &self.tenant),
            secret_name: Some(all.secret_name.as_deref().unwrap_or("{tenant}-etcd").replace(TENANT, &self.tenant)),
            days: all.days.or(Some(self.days)),
            ..all.clone()
        }
    }

    fn row(&self, dry_run: bool) -> [String; 5] {
        let renewed = if dry_run { "due" } else { "renewed" };
        let (result, why) = match &self.need {
            Ok(Renewal::Current) => ("current", String::new()),
            Ok(Renewal::Due(why)) => (renewed, why.to_string()),
            Ok(Renewal::DueWithRestart(why)) => (renewed, format!("{why}: restart its clients")),
            Ok(Renewal::Never(why)) => ("skipped", why.to_string()),
            Err(error) => ("failed", format!("{error:#}")),
        };
        [self.cell.clone(), self.tenant.clone(), self.dir.display().to_string(), result.to_string(), why]
    }
}

pub(super) async fn rotate_all(
    target: &Target,
    format: Format,
    to: &CredentialsArgs,
    mut revoke_old: bool,
    RenewalArgs { dry_run, force, .. }: RenewalArgs,
) -> anyhow::Result<()> {
    let root = to.out.as_deref().context("--out DIR: below which directory are the credentials?")?;
    let found = directories(root)?;
    ensure!(!found.is_empty(), Mistake(format!("no directory below {} has a client.crt", root.display())));

    let chosen = try_join_all(target.chosen().await?.iter().map(Cell::reach))
        .await
        .context("start that cell, or renew the others one by one with --cell")?;
    let fleet = match chosen.as_slice() {
        [only] => [target.beside(only).await, chosen.clone()].concat(),
        all => all.to_vec(),
    };

    // All are judged first, because two directories may have a certificate that the first revokes.
    let wish = RenewalWish { is_forced: force, has_days: to.days.is_some() };
    let mut jobs = Vec::new();
    for dir in &found {
        jobs.push(Job::of(dir, &chosen, &fleet, wish).await);
    }
    if to.format.is_some() {
        check_secrets(&jobs, to)?;
    }

    if !dry_run {
        for job in jobs.iter_mut().filter(|job| job.is_due()) {
            // By its old certificate `check` tells a client that has not restarted.
            let revokes = revoke_old && matches!(job.need, Ok(Renewal::Due(_)));
            if revoke_old && !revokes {
                let dir = job.dir.display();
                eprintln!(
                    "tenurectl: the old certificate of {dir} is not revoked, because its clients must restart first"
                );
            }

            let home =
                chosen.iter().find(|home| home.cell.name == job.cell).context("the tenant's cell is not chosen")?;
            match rotate(&target.narrowed(&home.cell), Format::Table, &job.tenant, job.args(to), revokes).await {
                Ok(()) if to.format.is_some() => print("---\n")?,
                Ok(()) => {}
                Err(error) => {
                    // What has shut one client out would do the same to the next.
                    revoke_old = false;
                    job.need = Err(error);
                }
            }
        }
    }

    let rows = || jobs.iter().map(|job| job.row(dry_run));
    let text = || table(&["CELL", "TENANT", "DIRECTORY", "RESULT", "WHY"], &Vec::from_iter(rows().map(Vec::from)));
    match to.format {
        Some(_) => eprint!("{}", text()),
        None => print_as(format, text, || rows().map(row_data).collect())?,
    }

    if !dry_run {
        renew_records(target, &fleet).await?;
    }
    let failed = jobs.iter().filter(|job| job.need.is_err()).count();
    ensure!(failed == 0, "{failed} of {} directories have failed", jobs.len());
    Ok(())
}

fn row_data([cell, tenant, dir, result, why]: [String; 5]) -> Value {
    json!({ "cell": cell, "tenant": tenant, "dir": dir, "result": result, "why": why })
}

/// A control plane must not get the credentials of another directory.
fn check_secrets(jobs: &[Job<'_>], to: &CredentialsArgs) -> anyhow::Result<()> {
    let mut secrets = BTreeSet::new();
    for job in jobs.iter().filter(|job| job.is_due() || matches!(job.need, Ok(Renewal::Current))) {
        let CredentialsArgs { namespace, secret_name, .. } = job.args(to);
        let secret = format!("{namespace}/{}", secret_name.unwrap_or_default());
        let advice = format!("put {TENANT} into --namespace or --secret-name, and keep one directory for each tenant");
        ensure!(
            secrets.insert(secret.clone()),
            Mistake(format!("two directories would make the Secret {secret}: {advice}"))
        );
    }
    Ok(())
}

/// A forwarding record has the addresses, the CAs and a certificate of the tenant's cell too.
pub(super) async fn renew_records(target: &Target, fleet: &[Reached]) -> anyhow::Result<()> {
    let mut names = BTreeSet::new();
    for mut cell in fleet.iter().cloned() {
        let tenants = cell.tenants(api::ListTenantsRequest::default()).await?.into_iter();
        names.extend(tenants.filter(|tenant| Residence::of(tenant).has_left()).map(|tenant| tenant.name));
    }

    let fleet = Vec::from_iter(fleet.iter().cloned().map(CellClient::from));
    let failures = FailedRecords::default();
    settle(&fleet, &Vec::from_iter(names), &failures).await;

    let is_whole = !target.known_cells().is_ok_and(|known| known.cells.len() > fleet.len());
    ensure!(is_whole && !failures.0.into_inner(), "some forwarding records may not be renewed: repeat the command");
    Ok(())
}

#[derive(Default)]
struct FailedRecords(AtomicBool);

impl Progress for FailedRecords {
    fn event(&self, _: &str, event: ProgressEvent) {
        if let ProgressEvent::TransferNotice(notice) = event {
            eprintln!("tenurectl: {notice}");
            self.0.store(true, Ordering::Relaxed);
        }
    }
}
