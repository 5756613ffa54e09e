//! `tenurectl` administers the tenants of one or more cells from the command line.
//!
//! Life of a command: `args.rs` parses the command line, and `commands/` has a function for each
//! command. That function finds and connects to the cells that the flags choose (`target.rs`),
//! calls their admin API and prints the result. What other programs can use too is in the library
//! (`lib.rs`).
//!
//! Exit status: 0 for success, 2 for an invalid command line, 1 for any other error, or with
//! `--detailed-exit-codes` its kind (`commands/exit.rs`). An error is one line on standard error
//! that says what to do next. If a cell does not answer, a list of several cells is printed without
//! its part, and the exit status is 1.

/// Takes the place of the standard macro, which panics once a reader such as `head` has left. A
/// procedure must not end halfway because nobody reads its messages.
macro_rules! eprint {
    ($($arguments:tt)*) => {
        drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($arguments)*)))
    };
}

macro_rules! eprintln {
    ($($arguments:tt)*) => { eprint!("{}\n", format_args!($($arguments)*)) };
}

mod args;
mod commands;
mod discovery;
mod target;

use std::process::ExitCode;

use tenure_provisioner::output::printable;
use tenure_units::without_passwords;

use crate::args::Cli;
use crate::commands::exit;

/// Variables of others that this program reads.
const OTHER_VARIABLES: [&str; 2] = ["TMPDIR", "XDG_CONFIG_HOME"];

fn main() -> ExitCode {
    unset_empty_variables();
    let cli = Cli::read(std::env::args_os()).unwrap_or_else(|error| exit_with(&error));
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return fail(&error.into(), exit::OTHER),
    };

    let is_detailed = cli.detailed_exit_codes;
    let ended = runtime.block_on(commands::run(cli));
    // After an interrupt, a thread may still be reading a large file.
    runtime.shutdown_background();

    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error, if is_detailed { exit::status_of(&error) } else { exit::OTHER }),
    }
}

/// A template leaves a variable empty that is not wanted. Those of `kubectl` and its plugins stay,
/// because some mean something when they are empty.
fn unset_empty_variables() {
    for (name, value) in std::env::vars_os() {
        let is_read =
            name.to_str().is_some_and(|name| name.starts_with("TENURECTL_") || OTHER_VARIABLES.contains(&name));
        if is_read && value.is_empty() {
            // SAFETY: `main` calls this first, when the program has only one thread.
            unsafe { std::env::remove_var(name) };
        }
    }
}

/// Prints the help, or a mistake in the command line. Both repeat what the user has given.
fn exit_with(error: &clap::Error) -> ! {
    let text = error.to_string();
    match without_passwords(&text) {
        same if same == text => error.exit(),
        hidden => eprint!("{hidden}"),
    }
    std::process::exit(error.exit_code())
}

fn fail(error: &anyhow::Error, status: u8) -> ExitCode {
    // Some errors have the text of their cause in their own.
    let join = |line: String, cause: String| if line.contains(&cause) { line } else { format!("{line}: {cause}") };
    let line = error.chain().map(ToString::to_string).reduce(join).unwrap_or_default();
    eprintln!("tenurectl: {}", printable(&without_passwords(&line).replace('\n', " ")));
    ExitCode::from(status)
}
