//! The help and its examples, and the spellings that the command line takes.

#![allow(clippy::unwrap_used)]

use clap::Command;
use clap::error::ErrorKind;
use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_provisioner::limits;

use super::help::{COLUMNS_MAX, TASKS, examples};
use super::objects::objects_of;
use super::past::PastCommands;
use super::{CellCommands, Cli, Commands, TenantCommands};

/// Returns the program and all its commands, each with the words that call it.
fn all_commands() -> Vec<(String, Command)> {
    let (mut all, mut next) = (Vec::new(), vec![("tenurectl".to_string(), Cli::with_help())]);
    while let Some((path, command)) = next.pop() {
        next.extend(command.get_subcommands().map(|below| (format!("{path} {}", below.get_name()), below.clone())));
        all.push((path, command));
    }
    all
}

fn read(line: &str) -> Result<Cli, clap::Error> {
    Cli::read(shlex::split(line).unwrap())
}

/// Returns the help or the error that a command line prints.
fn printed(line: &str) -> String {
    read(line).err().unwrap().to_string()
}

#[test]
fn every_command_and_flag_has_help() {
    Cli::with_help().debug_assert();
    for (path, command) in all_commands() {
        assert!(command.get_about().is_some(), "{path}");
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{path} {}", argument.get_id());
        }
    }
}

#[test]
fn every_command_is_listed_under_one_task() {
    let leaves = all_commands().into_iter().filter(|(_, command)| !command.has_subcommands());
    let mut commands: Vec<_> = leaves.map(|(path, _)| path.replace("tenurectl ", "")).collect();
    let mut listed: Vec<_> = TASKS.iter().flat_map(|(_, commands)| commands.iter().copied()).collect();
    commands.sort();
    listed.sort_unstable();
    assert_eq!(listed, commands);

    let help = printed("tenurectl -h");
    assert!(listed.iter().all(|command| help.contains(&format!("\n  {command} "))), "{help}");
    let help = printed("tenurectl tenant -h");
    assert!(help.contains("\nGet data back:\n  undo ") && !help.contains("Set up cells"), "{help}");
}

#[test]
fn every_command_has_one_to_three_examples_that_parse() {
    for (path, _) in all_commands() {
        let text = examples(&path);
        assert!(text.split("\n\n").count() <= 3, "{path}");
        assert!(text.split("\n\n").all(|example| example.starts_with("# ")), "{path}: say what each example does");
        assert!(text.lines().any(|line| line.starts_with(&path)), "{path}: no example has the command");
        let help = printed(&format!("{path} -h"));
        assert!(text.lines().all(|line| help.contains(line)), "{help}");

        for line in text.replace("\\\n", "").lines().filter(|line| line.starts_with("tenurectl ")) {
            let words = shlex::split(line).unwrap().into_iter().take_while(|word| !word.starts_with(['|', '>']));
            let matches =
                Cli::with_help().try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
            // The values of limits are read only when the command runs.
            let last = std::iter::successors(Some(&matches), |matches| Some(matches.subcommand()?.1)).last().unwrap();
            for value in TENANT_LIMITS.iter().filter_map(|limit| last.try_get_one::<String>(limit.name).ok()?) {
                assert!(limits::parse(value).is_ok(), "{line}");
            }
        }
    }
}

#[test]
fn lines_fit_the_terminal() {
    for (path, _) in all_commands() {
        // Examples and usage lines are never wrapped.
        let help = printed(&format!("{path} -h"));
        let usage = help.split("\n\n").find(|paragraph| paragraph.starts_with("Usage: ")).unwrap();
        let example_lines = help.split_once("\nExamples:\n").unwrap().1.lines();
        assert_eq!(usage.lines().chain(example_lines).find(|line| line.chars().count() > 80), None, "{path}");

        for help in [help, printed(&format!("{path} --help"))] {
            assert_eq!(help.lines().find(|line| line.chars().count() > COLUMNS_MAX), None, "{path}");
        }
    }
}

#[test]
fn rare_flags_are_only_in_the_long_help() {
    let has = |help: &str, flag: &str| help.lines().any(|line| line.trim_start().starts_with(&format!("--{flag} ")));
    for (command, common, rare) in [
        ("tenant restore", "at", "bump-revision"),
        ("tenant restore", "from", "watchers"),
        ("tenant limits", "watchers", "cacert"),
        ("cell limits", "watchers", "endpoint"),
        ("cell restore", "backup", "backup-cell"),
    ] {
        let [short, long] = ["-h", "--help"].map(|flag| printed(&format!("tenurectl {command} {flag}")));
        assert!(has(&short, common) && !has(&short, rare), "{short}");
        assert!(has(&long, common) && has(&long, rare), "{long}");
    }
}

#[test]
fn a_mistake_names_what_was_meant() {
    for (line, meant) in [
        ("tenurectl tenant list --lable a=b", "'--label'"),
        ("tenurectl tenant restore acme --from a.db --keep-revision", "'--keep-revisions'"),
        ("tenurectl inspect a.db", "'tenurectl tenant inspect'"),
        ("tenurectl status", "'tenurectl cell status', 'tenurectl backup status'"),
        ("tenurectl backup save", "'tenurectl tenant snapshot'"),
        ("tenurectl tenant restor acme", "'restore'"),
        ("tenurectl tenant restore acme", "--at <TIME>|"),
    ] {
        assert!(printed(line).contains(meant), "{line}: {}", printed(line));
    }
    let both = read("tenurectl tenant restore acme --from a.db --at-revision 5");
    assert_eq!(both.err().unwrap().kind(), ErrorKind::ArgumentConflict);
}

#[test]
fn objects_are_named_as_kubectl_names_them() {
    for (words, objects) in [
        ("configmaps", "configmaps"),
        ("pods,secrets", "pods,secrets"),
        ("configmap small", "configmap/small"),
        ("cm a b", "cm/a cm/b"),
        ("cm,secret a", "cm/a secret/a"),
        ("cm/a leases", "cm/a leases"),
        ("cm a deploy/web svc b /key", "cm/a deploy/web svc/b /key"),
    ] {
        assert_eq!(objects_of(&shlex::split(words).unwrap()).join(" "), objects);
    }
}

#[test]
fn show_takes_one_object() {
    let object = |words: &str| {
        let command = read(&format!("tenurectl tenant show acme {words}")).unwrap().command;
        let Commands::Tenant(TenantCommands::Past(PastCommands::Show(args))) = command else { panic!("{words}") };
        args.object().map_err(|mistake| mistake.0)
    };
    assert_eq!(object("configmap -n shop small").unwrap(), "configmap/small");
    assert_eq!(object("plain-key").unwrap(), "plain-key");
    assert!(object("").unwrap_err().contains("tenurectl tenant get acme"));
    assert!(object("cm a b").unwrap_err().contains("cm/a, cm/b"));
}

#[test]
fn a_cell_is_named_with_or_without_the_flag() {
    let chosen = |line: &str| {
        let Cli { target, command, .. } = read(&format!("tenurectl {line}")).unwrap();
        let Commands::Cell(CellCommands::Status { cell }) = command else { panic!("{line}") };
        cell.choose(&target).map(|target| target.cell)
    };
    for line in ["cell status west", "cell status --cell west", "cell status west --cell west"] {
        assert_eq!(chosen(line).unwrap().as_deref(), Some("west"), "{line}");
    }
    assert_eq!(chosen("cell status").unwrap(), None);
    assert!(chosen("--cell east cell status west").is_err());
}
