//! The command line of `tenurectl`: every subcommand and flag, with its help.
//!
//! Doc comments here are the help texts: each says what the command or flag does, its unit and its
//! default. A text is one paragraph, because a second one makes clap double the lines of the help.

mod backup;
mod cell;
mod credentials;
mod limits;
pub(crate) mod moment;
pub(crate) mod objects;
pub(crate) mod past;
mod tenant;
mod top;
mod transfer;
pub(crate) mod undo;

use clap::builder::FalseyValueParser;
use clap::{Parser, Subcommand};
use tenure_provisioner::output::Format;

pub(crate) use self::backup::{BackupArgs, BackupCommands, StoreArgs};
pub(crate) use self::cell::{AccessArgs, CellCommands, CellRestoreArgs, InitArgs};
pub(crate) use self::credentials::{AdminCredentialsArgs, CredentialsArgs};
pub(crate) use self::limits::LimitArgs;
use self::past::ReportArgs;
pub(crate) use self::tenant::TenantCommands;
pub(crate) use self::top::{Sort, TopArgs};
pub(crate) use self::transfer::{ImportArgs, MoveArgs, RestoreArgs, UndeleteArgs};
use crate::target::Target;

const EXIT_STATUS: &str = "\
Exit status: 0 if done, 2 for unknown flags, else 1. With --detailed-exit-codes:
  1  a check failed, a list is incomplete, or an error of none of these kinds
  2  the command line is wrong
  3  the cell is not reached or is busy: give the command again
  4  there is no such tenant or cell
  5  a certificate is refused, or may not do this
  6  something exists already, or has to be done first";

/// Administers the tenants of Tenure cells. Each tenant is an etcd of its own, for one control
/// plane.
#[derive(Parser)]
#[command(name = "tenurectl", version, max_term_width = 100, after_help = EXIT_STATUS)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) target: Target,
    /// Format of the output.
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = None::<&str>)]
    pub(crate) output: Format,
    /// Tells the kind of a failure by the exit status; tenurectl --help lists them.
    #[arg(long, global = true, env = "TENURECTL_DETAILED_EXIT_CODES", value_parser = FalseyValueParser::new())]
    pub(crate) detailed_exit_codes: bool,
    #[command(subcommand)]
    pub(crate) command: Commands,
}

#[derive(Subcommand)]
pub(crate) enum Commands {
    /// Makes certificates for a new cell, and shows the known cells, their members and limits.
    #[command(subcommand)]
    Cell(CellCommands),
    /// Creates, shows, limits, suspends and deletes tenants, and issues their credentials.
    #[command(subcommand)]
    Tenant(TenantCommands),
    /// Shows and verifies the backup that a cell keeps in an object store.
    #[command(subcommand)]
    Backup(BackupCommands),
    /// Shows all known cells and what is wrong with them, each with its remedy; exits with 1 if
    /// there is a problem. Changes nothing.
    Check,
    /// Writes one page of HTML about all known cells or one tenant: findings, sizes, restorable
    /// times, and writes and deletions over time. It has no values, and needs no network.
    Report(ReportArgs),
    /// Shows what each tenant does, as it happens.
    Top(TopArgs),
    /// Prints the script that completes tenurectl's commands in a shell.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn every_command_and_flag_has_help() {
        let mut commands = vec![super::Cli::command()];
        while let Some(command) = commands.pop() {
            assert!(command.get_about().is_some(), "{command}");
            for argument in command.get_arguments() {
                assert!(argument.get_help().is_some(), "{command} {}", argument.get_id());
            }
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
