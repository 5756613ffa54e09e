//! The commands of `tenurectl`, one function each. A file has the commands for one kind of thing.

mod access;
mod backup;
mod cell;
mod check;
mod clients;
mod cluster_version;
mod credentials;
mod discover;
mod etcd_start;
pub(crate) mod exit;
mod fall_back;
mod going_back;
mod into_etcd;
mod lockout;
mod mirror;
mod moves;
mod next_ca;
mod object_names;
mod past;
mod placement;
mod print;
mod relay;
mod renewal;
mod restore;
mod slowness;
mod snapshot;
mod stopped;
mod tenant;
mod terminal;
mod top;
mod undo;

use clap::CommandFactory as _;
use tenure_admin_api::v1::State;
use tenure_provisioner::cells::Cells;
use tenure_provisioner::fleet::PROTECTED_LABEL;
use tenure_provisioner::fleet::placement::PlacementChange;
use tenure_provisioner::kubectl;
use tenure_provisioner::transfer::TransferError;

use crate::args::past::PastCommands;
use crate::args::{BackupCommands, CellCommands, Cli, Commands, TenantCommands};
use crate::commands::stopped::Consent;
use crate::discovery;

/// Runs the command that the command line names.
pub(crate) async fn run(mut cli: Cli) -> anyhow::Result<()> {
    kubectl::session::begin();
    // With --endpoint a command needs no list of cells.
    if let Ok(path) = cli.target.path_of_cells() {
        Cells::guard_connections(path);
    }

    let target = cli.target.clone();
    let is_for_all = target.means_all() && is_for_all_cells(&cli.command);
    object_names::resolve(&target, &mut cli.command).await?;
    run_until_interrupt(cli).await.inspect_err(|error| {
        let causes = error.chain().find_map(|cause| cause.downcast_ref::<TransferError>());
        print::print_candidates(causes.map(TransferError::candidates).unwrap_or_default());
    })?;

    if is_for_all && discovery::has_asked() {
        discovery::require_all(&target.known_cells()?).await?;
    }
    Ok(())
}

/// Returns whether a command speaks of all cells, and not of one cell or of some tenants.
#[expect(clippy::wildcard_enum_match_arm, reason = "most commands name their tenant or their cell")]
fn is_for_all_cells(command: &Commands) -> bool {
    match command {
        Commands::Check | Commands::Top(_) | Commands::Cell(CellCommands::List) => true,
        Commands::Report(args) => args.tenant.is_none(),
        Commands::Backup(BackupCommands::Status | BackupCommands::Keys) => true,
        Commands::Backup(BackupCommands::Verify { names, .. }) => names.is_empty(),
        Commands::Tenant(TenantCommands::List { .. }) => true,
        Commands::Tenant(TenantCommands::Snapshot(args)) => args.all,
        Commands::Backup(BackupCommands::List { name, .. })
        | Commands::Tenant(
            TenantCommands::Clients { name }
            | TenantCommands::Resume { name, .. }
            | TenantCommands::Rotate { name, .. },
        ) => name.is_none(),
        _ => false,
    }
}

async fn run_until_interrupt(cli: Cli) -> anyhow::Result<()> {
    let Some(left) = left_by_interrupt(&cli.command) else { return dispatch(cli).await };
    tokio::select! {
        biased;
        // A command that has done its work answers an interrupt itself.
        ended = dispatch(cli) => ended,
        Ok(()) = tokio::signal::ctrl_c() => anyhow::bail!("interrupted: {left}"),
    }
}

/// Returns what a long command leaves in the cells if it is interrupted.
fn left_by_interrupt(command: &Commands) -> Option<String> {
    let or_cancel = |name: &str| {
        format!("the same command goes on from here; tenurectl tenant restore {name} --cancel deletes what has arrived")
    };
    Some(match command {
        Commands::Tenant(TenantCommands::Move { name, .. }) => format!(
            "{name:?} is in one of the two cells, and works; the same command goes on from here, and tenurectl tenant \
             move {name} --cancel deletes an unfinished copy"
        ),
        Commands::Tenant(TenantCommands::Restore { name, args }) => or_cancel(args.new_name.as_ref().unwrap_or(name)),
        Commands::Tenant(TenantCommands::Import { name, .. }) => {
            format!("the import is unfinished until a run with --cut-over succeeds; {}", or_cancel(name))
        }
        Commands::Tenant(TenantCommands::Mirror { args, .. }) if args.fall_back => {
            "the tenant may be suspended, and the etcd is not ready; the same command goes on from here".to_string()
        }
        Commands::Tenant(TenantCommands::Undelete { name, .. }) => or_cancel(name),
        Commands::Tenant(TenantCommands::Clone { name, .. }) => {
            format!("the cell completes the copy by itself, unless you run tenurectl tenant restore {name} --cancel")
        }
        Commands::Tenant(TenantCommands::Past(PastCommands::Undo(_))) => {
            "if it had begun to write, some objects are back; the same command with the same moment goes on".into()
        }
        Commands::Cell(CellCommands::Drain { name, .. }) => format!(
            "all tenants work, and cell {name:?} may be cordoned; the same command goes on from here, and tenurectl \
             check lists unfinished moves"
        ),
        Commands::Cell(CellCommands::Downgrade { .. }) => {
            "the cell works, but the older release may not start yet; the same command goes on from here".to_string()
        }
        Commands::Cell(CellCommands::Restore(_)) => {
            "some tenants may be missing; the same command goes on from here".to_string()
        }
        Commands::Backup(BackupCommands::Verify { .. }) => {
            "a copy may be left; tenurectl tenant list shows it, and the next verification says how to delete it".into()
        }
        Commands::Tenant(_)
        | Commands::Cell(_)
        | Commands::Backup(_)
        | Commands::Check
        | Commands::Report(_)
        | Commands::Top(_)
        | Commands::Completion { .. } => return None,
    })
}

async fn dispatch(cli: Cli) -> anyhow::Result<()> {
    let Cli { target, output: format, command, .. } = cli;
    let target = &target;
    let cordoned = |is| PlacementChange { is_cordoned: Some(is), ..PlacementChange::default() };
    match command {
        Commands::Cell(command) => match command {
            CellCommands::Init(args) => cell::init(&args),
            CellCommands::Add { name } => cell::add(target, name).await,
            CellCommands::Discover(args) => discover::run(target, format, &args).await,
            CellCommands::Bind { name } => cell::bind(target, format, &name).await,
            CellCommands::Relay => relay::run(target).await,
            CellCommands::Remove { name } => cell::remove(target, &name),
            CellCommands::List => cell::list(target, format).await,
            CellCommands::Status { cell } => cell::status(&cell.choose(target)?, format).await,
            CellCommands::AdminCredentials { cell, args } => {
                credentials::issue_admin(&cell.choose(target)?, format, &args).await
            }
            CellCommands::Limits { cell, limits } => cell::limits(&cell.choose(target)?, format, &limits).await,
            CellCommands::Access { cell, args } => access::run(&cell.choose(target)?, format, args).await,
            CellCommands::Certificates { cell, tenant } => {
                access::certificates(&cell.choose(target)?, format, tenant).await
            }
            CellCommands::CheckCa { cell, file } => next_ca::check(&cell.choose(target)?, &file).await,
            CellCommands::Finalize { cell } => cluster_version::finalize(&cell.choose(target)?, format).await,
            CellCommands::Downgrade { cell, to } => cluster_version::downgrade(&cell.choose(target)?, format, to).await,
            CellCommands::Skip { cell, entry, accept_loss } => {
                stopped::skip(&cell.choose(target)?, format, entry, accept_loss).await
            }
            CellCommands::Drain { name, to_cell, how } => {
                moves::drain(target, format, &name, to_cell.as_deref(), how).await
            }
            CellCommands::Cordon { name } => placement::set(target, format, &name, cordoned(true)).await,
            CellCommands::Uncordon { name } => placement::set(target, format, &name, cordoned(false)).await,
            CellCommands::Capacity { name, tenants, stored_bytes } => {
                let change = PlacementChange { is_cordoned: None, tenants, stored_bytes };
                placement::set(target, format, &name, change).await
            }
            CellCommands::Retire { name, keep_backup } => placement::retire(target, format, &name, keep_backup).await,
            CellCommands::Restore(args) => backup::cells::restore(target, format, args).await,
        },
        Commands::Tenant(command) => match command {
            TenantCommands::Create { name, limits, labels } => {
                tenant::create(target, format, name, &limits, &labels).await
            }
            TenantCommands::Restore { name, args } => restore::restore(target, format, name, *args).await,
            TenantCommands::Import { name, args } => restore::import(target, format, name, *args).await,
            TenantCommands::Mirror { name, args } => mirror::run(target, format, &name, *args).await,
            TenantCommands::Snapshot(args) => snapshot::run(target, format, args).await,
            TenantCommands::Clone { from, name, at_revision, limits, labels } => {
                let new = restore::new_tenant(&name, &limits, &labels, false)?;
                restore::clone(target, format, &from, at_revision.unwrap_or(0), new).await
            }
            TenantCommands::Move { name, to_cell: Some(to_cell), take_over: true, how, .. } => {
                moves::take_over(target, format, &name, &to_cell, how).await
            }
            TenantCommands::Move { name, to_cell: Some(to_cell), cancel: false, how, .. } => {
                moves::run(target, format, &name, &to_cell, how).await
            }
            TenantCommands::Move { name, .. } => moves::cancel(target, format, &name).await,
            TenantCommands::Get { name } => tenant::get(target, format, &name).await,
            TenantCommands::List { labels, deleting } => tenant::list(target, format, &labels, deleting).await,
            TenantCommands::Limits { name, limits } => tenant::limits(target, format, name, &limits).await,
            TenantCommands::Labels { name, labels } if labels.is_empty() => {
                tenant::show_labels(target, format, &name).await
            }
            TenantCommands::Labels { name, labels } => tenant::labels(target, format, name, labels).await,
            TenantCommands::Suspend { name } => tenant::suspend(target, format, name).await,
            TenantCommands::Resume { name: Some(name), accept_loss, end_fall_back, .. } => {
                stopped::resume(target, format, &name, Consent { accept_loss, end_fall_back }).await
            }
            TenantCommands::Resume { name: None, accept_loss, .. } => {
                stopped::resume_stopped(target, format, accept_loss).await
            }
            TenantCommands::ReadOnly { name } => tenant::set_state(target, format, name, State::ReadOnly).await,
            TenantCommands::Compact { name, revision } => tenant::compact(target, format, name, revision).await,
            TenantCommands::Disarm { name } => tenant::disarm(target, format, name).await,
            TenantCommands::Protect { name } => tenant::protect(target, format, name).await,
            TenantCommands::Unprotect { name } => {
                tenant::labels(target, format, name, vec![format!("{PROTECTED_LABEL}-")]).await
            }
            TenantCommands::Delete { name, yes } => tenant::delete(target, format, name, yes).await,
            TenantCommands::Undelete { name, args } => undo::undelete(target, format, &name, args).await,
            TenantCommands::Past(command) => past::run(target, format, command).await,
            TenantCommands::Usage { name } => tenant::usage(target, format, name).await,
            TenantCommands::Credentials { name, to, force } => {
                credentials::issue(target, format, &name, &to, force).await
            }
            TenantCommands::Clients { name } => clients::list(target, format, name.as_deref()).await,
            TenantCommands::Rotate { name: None, to, revoke_old, all } => {
                renewal::rotate_all(target, format, &to, revoke_old, all).await
            }
            TenantCommands::Rotate { name: Some(name), to, revoke_old, all: _ } => {
                credentials::rotate(target, format, &name, to, revoke_old).await
            }
            TenantCommands::Revoke { name, serial: Some(serial), .. } => {
                credentials::revoke_one(target, format, name, serial).await
            }
            TenantCommands::Revoke { name, serial: None, all: _, before } => {
                credentials::revoke_all(target, format, name, before.as_deref()).await
            }
            TenantCommands::TrustedCa { name, file, of_cell: _ } => {
                credentials::set_trusted_ca(target, format, name, file.as_deref()).await
            }
        },
        Commands::Backup(command) => match command {
            BackupCommands::List { name, backup } => backup::list(target, format, name, &backup).await,
            BackupCommands::Cells(store) => backup::cells::list(target, format, &store).await,
            BackupCommands::Status => backup::status(target, format).await,
            BackupCommands::Keys => backup::keys::list(target, format).await,
            BackupCommands::Shred { name, uid, yes: _ } => backup::shred::run(target, format, name, uid).await,
            BackupCommands::Verify { names, at, backup } => backup::verify(target, format, names, at, &backup).await,
        },
        Commands::Report(args) => past::report(target, args).await,
        Commands::Check => check::run(target, format).await,
        Commands::Top(args) => top::run(target, format, &args).await,
        Commands::Completion { shell } => {
            // The library panics if it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "tenurectl", &mut script);
            print::unless_unread(print::print(&String::from_utf8_lossy(&script)))
        }
    }
}
