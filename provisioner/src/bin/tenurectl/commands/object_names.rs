//! `NAMESPACE/NAME` of a `Tenant` object, in place of the tenant's name in its cell.
//!
//! The operator writes both into the tenant's labels. So the cells are asked, and not Kubernetes.

use std::collections::{BTreeSet, HashMap};

use anyhow::bail;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::CellsError;
use tenure_provisioner::fleet::hosted::{OBJECT_NAME_LABEL, OBJECT_NAMESPACE_LABEL};

use crate::args::past::PastCommands;
use crate::args::{BackupCommands, CellCommands, Commands, TenantCommands};
use crate::target::{Mistake, Target};

/// Replaces each such name in a command.
pub(super) async fn resolve(target: &Target, command: &mut Commands) -> anyhow::Result<()> {
    for text in tenants_of(command) {
        let Some((namespace, name)) = text.split_once('/') else { continue };
        let labels = [(OBJECT_NAMESPACE_LABEL, namespace), (OBJECT_NAME_LABEL, name)];
        let labels = HashMap::from(labels.map(|(label, value)| (label.to_string(), value.to_string())));

        let mut names = BTreeSet::new();
        for mut cell in target.reached_for(text).await? {
            let request = api::ListTenantsRequest { labels: labels.clone(), ..Default::default() };
            let tenants = cell.tenants(request).await?;
            names.extend(tenants.into_iter().map(|tenant| tenant.name));
        }

        match &Vec::from_iter(names)[..] {
            [] => bail!(CellsError::NoTenant(text.clone())),
            [only] => text.clone_from(only),
            several => bail!(Mistake(format!(
                "several tenants have the labels of {text}: give the one in the Tenant's status.nameInCell: {}",
                several.join(", ")
            ))),
        }
    }
    Ok(())
}

/// Returns the names of existing tenants in a command. A deleted tenant is never meant, because its
/// object's name may belong to a new tenant by now.
fn tenants_of(command: &mut Commands) -> Vec<&mut String> {
    match command {
        Commands::Tenant(command) => Vec::from_iter(tenant_of(command)),
        Commands::Report(args) => Vec::from_iter(&mut args.tenant),
        Commands::Backup(BackupCommands::Verify { names, .. }) => Vec::from_iter(names),
        Commands::Backup(BackupCommands::List { name, .. })
        | Commands::Cell(CellCommands::Certificates { tenant: name, .. }) => Vec::from_iter(name),
        Commands::Backup(_) | Commands::Cell(_) | Commands::Check | Commands::Top(_) | Commands::Completion { .. } => {
            Vec::new()
        }
    }
}

fn tenant_of(command: &mut TenantCommands) -> Option<&mut String> {
    match command {
        TenantCommands::Create { .. } | TenantCommands::List { .. } | TenantCommands::Undelete { .. } => None,
        // A mirror must work while no cell answers.
        TenantCommands::Mirror { .. } => None,
        TenantCommands::Clients { name }
        | TenantCommands::Resume { name, .. }
        | TenantCommands::Rotate { name, .. } => name.as_mut(),
        // Beside a file the word names an object in that file.
        TenantCommands::Past(PastCommands::Inspect(args)) if args.file.from.is_some() => None,
        TenantCommands::Past(PastCommands::Show(args)) if args.file.from.is_some() => None,
        TenantCommands::Past(PastCommands::Inspect(args)) => args.name.as_mut(),
        TenantCommands::Past(PastCommands::Show(args)) => Some(&mut args.name),
        TenantCommands::Snapshot(args) => args.name.as_mut(),
        TenantCommands::Past(PastCommands::Diff(args)) => Some(&mut args.name),
        TenantCommands::Past(PastCommands::Log(args)) => Some(&mut args.name),
        TenantCommands::Past(PastCommands::Undo(args)) => Some(&mut args.name),
        TenantCommands::Clone { from: name, .. }
        | TenantCommands::Compact { name, .. }
        | TenantCommands::Credentials { name, .. }
        | TenantCommands::Delete { name, .. }
        | TenantCommands::Disarm { name }
        | TenantCommands::Get { name }
        | TenantCommands::Import { name, .. }
        | TenantCommands::Labels { name, .. }
        | TenantCommands::Limits { name, .. }
        | TenantCommands::Move { name, .. }
        | TenantCommands::Protect { name }
        | TenantCommands::ReadOnly { name }
        | TenantCommands::Restore { name, .. }
        | TenantCommands::Revoke { name, .. }
        | TenantCommands::Suspend { name }
        | TenantCommands::TrustedCa { name, .. }
        | TenantCommands::Unprotect { name }
        | TenantCommands::Usage { name } => Some(name),
    }
}
