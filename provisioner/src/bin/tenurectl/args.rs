//! The command line of `tenurectl`: every subcommand and flag, with its help.
//!
//! Doc comments here and in `args/` are the help texts. A command's first paragraph is its summary,
//! and only `--help` prints the others. A flag's text says what it does, its unit and its default.
//! A rare flag has `hide_short_help`, so that `-h` leaves it out.
//!
//! A new command also needs a task in `args/help.rs`, and an example in `args/examples.txt`.

mod backup;
mod cell;
mod credentials;
pub(crate) mod going_back;
mod help;
mod limits;
mod mirror;
pub(crate) mod moment;
pub(crate) mod objects;
pub(crate) mod past;
mod tenant;
#[cfg(test)]
mod tests;
mod top;
mod transfer;
pub(crate) mod undo;

use std::ffi::OsString;

use clap::builder::FalseyValueParser;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use tenure_provisioner::output::Format;

pub(crate) use self::backup::{BackupArgs, BackupCommands, StoreArgs};
pub(crate) use self::cell::{AccessArgs, CellCommands, CellRestoreArgs, DiscoverArgs, InitArgs};
pub(crate) use self::credentials::{AdminCredentialsArgs, CredentialsArgs, RenewalArgs};
pub(crate) use self::limits::LimitArgs;
pub(crate) use self::mirror::MirrorArgs;
use self::past::ReportArgs;
pub(crate) use self::tenant::TenantCommands;
pub(crate) use self::top::{Sort, TopArgs};
pub(crate) use self::transfer::{ImportArgs, MoveArgs, RestoreArgs, SnapshotArgs, UndeleteArgs};
use crate::target::Target;

const EXIT_STATUS: &str = "\
Exit status: 0 if done, 2 for unknown flags, else 1. With --detailed-exit-codes:
  1  a check failed, a list is incomplete, or an error of none of these kinds
  2  the command line is wrong
  3  the cell is not reached or is busy: give the command again
  4  there is no such tenant or cell
  5  a certificate is refused, or may not do this
  6  something exists already, or has to be done first";

/// Administers Tenure, a multi-tenant etcd. A cell is a cluster of tenured servers, and a tenant is
/// a virtual etcd in a cell, for one Kubernetes control plane.
#[derive(Parser)]
#[command(name = "tenurectl", version, max_term_width = help::COLUMNS_MAX, after_long_help = EXIT_STATUS)]
#[command(mut_args = hide_if_rare)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Format of the output. Errors are always text, on standard error.
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = None::<&str>)]
    pub(crate) output: Format,
    /// Tells the kind of a failure by the exit status; tenurectl --help lists them.
    #[arg(long, global = true, env = "TENURECTL_DETAILED_EXIT_CODES", value_parser = FalseyValueParser::new())]
    pub(crate) detailed_exit_codes: bool,
    #[command(subcommand)]
    pub(crate) command: Commands,
}

/// Leaves all but two of the flags that every command has to the long help.
fn hide_if_rare(flag: clap::Arg) -> clap::Arg {
    let is_rare = !["cell", "output"].contains(&flag.get_id().as_str());
    flag.hide_short_help(is_rare)
}

#[derive(Subcommand)]
pub(crate) enum Commands {
    /// Sets up, registers, shows, limits, drains, retires and restores cells, and issues
    /// certificates for their administrators.
    #[command(subcommand)]
    Cell(CellCommands),
    /// Creates, lists, limits, suspends, moves and deletes tenants, and issues their credentials.
    /// Also migrates an etcd, inspects data, restores a tenant and undoes deletions.
    ///
    /// A tenant of the operator can also be named as NAMESPACE/NAME of its Tenant.
    #[command(subcommand)]
    Tenant(TenantCommands),
    /// Shows and verifies the continuous backup that a cell keeps in an object store, and shreds
    /// the backup of a deleted tenant.
    ///
    /// To get data back, use `tenant undo`, `tenant restore`, `tenant undelete` or `cell restore`.
    #[command(subcommand)]
    Backup(BackupCommands),
    /// Lists what is wrong in all known cells, with a remedy for each problem.
    ///
    /// The command changes nothing in a cell. It exits with 1 if there is a problem.
    Check,
    /// Writes an HTML page of problems, sizes, restorable times, writes and deletions.
    ///
    /// The page covers all known cells, or one tenant. It contains no values, and needs no network.
    Report(ReportArgs),
    /// Shows each tenant's requests, traffic, CPU, watchers and size, or why one is slow.
    Top(TopArgs),
    /// Prints a shell's completion script.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

impl Cli {
    /// Returns the definition of the command line, with its tasks and examples.
    fn with_help() -> clap::Command {
        help::complete(Self::command())
    }

    /// Reads a command line, which begins with the program's name.
    ///
    /// # Errors
    /// If the command line is wrong, or asks for the help or the version.
    pub(crate) fn read(words: impl IntoIterator<Item = impl Into<OsString> + Clone>) -> Result<Self, clap::Error> {
        let matches = Self::with_help().try_get_matches_from(words).map_err(help::suggest)?;
        Self::from_arg_matches(&matches)
    }
}
