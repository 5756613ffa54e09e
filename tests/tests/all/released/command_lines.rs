//! Command lines of the programs, and variables and configuration files of `tenured`.

#![allow(deprecated, reason = "programs use these names")]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use tenure_etcd_shim::flags::{Flags, Parsed, parse};
use tenure_tests::child::program;

pub(super) fn fixture(name: &str) -> PathBuf {
    std::env::current_dir().unwrap().join("fixtures/released").join(name)
}

/// Words of what a program prints for `--help`.
fn help(name: &str, command: &str) -> BTreeSet<String> {
    let output = Command::new(program(name)).args(command.split_whitespace()).arg("--help").output().unwrap();
    assert!(output.status.success(), "{name} {command} --help: {output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    text.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_').map(str::to_string).collect()
}

/// Fields of a configuration file as flags with their values. Those of a section have its prefix.
fn fields(name: &str) -> Vec<(String, String)> {
    let text = std::fs::read_to_string(fixture(name)).unwrap();
    let mut prefix = "";
    let mut fields = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (field, value) = line.split_once(':').unwrap();
        match (field, field.strip_prefix("  ")) {
            ("client-transport-security", _) => prefix = "",
            ("peer-transport-security", _) => prefix = "peer-",
            (_, Some(field)) => fields.push((format!("{prefix}{field}"), value.trim().to_string())),
            (field, None) => fields.push((field.to_string(), value.trim().trim_matches('\'').to_string())),
        }
    }
    fields
}

fn run(arguments: Vec<String>, variables: Vec<(String, String)>) -> Flags {
    match parse(arguments, variables).unwrap() {
        Parsed::Run(flags) => *flags,
        other @ (Parsed::Version | Parsed::Help) => panic!("{other:?}"),
    }
}

/// The same settings, given in each of the three ways.
fn three_ways(name: &str) -> [Flags; 3] {
    let fields = fields(name);
    let arguments = fields.iter().map(|(field, value)| format!("--{field}={value}")).collect();
    let variable = |field: &str| format!("ETCD_{}", field.to_uppercase().replace('-', "_"));
    let variables = fields.iter().map(|(field, value)| (variable(field), value.clone())).collect();
    let file = format!("--config-file={}", fixture(name).display());
    [run(arguments, vec![]), run(vec![], variables), run(vec![file], vec![])]
}

#[test]
fn tenured_knows_every_flag_variable_and_field() {
    let help = help("tenured", "");
    let named = |flag: &str| help.contains(&format!("--{flag}"));
    let fields = fields("tenured.yaml");
    let flags = fields.iter().map(|(field, _)| field.as_str()).chain(["config-file", "version", "help"]);
    assert_eq!(flags.filter(|flag| !named(flag)).collect::<Vec<_>>(), [""; 0], "missing in tenured --help");

    let [arguments, variables, file] = three_ways("tenured.yaml");
    assert_eq!(arguments.unknown_variables, [""; 0]);
    assert_eq!(arguments.without_effect, [""; 0]);
    assert_eq!(format!("{arguments:?}"), format!("{variables:?}"));
    assert_eq!(format!("{arguments:?}"), format!("{file:?}"));
}

#[test]
fn tenured_still_takes_what_has_no_effect() {
    for flags in three_ways("tenured-without-effect.yaml") {
        assert_eq!(flags.unknown_variables, [""; 0]);
    }
}

#[test]
fn tenurectl_has_every_command_and_flag() {
    let list = std::fs::read_to_string(fixture("tenurectl-commands")).unwrap();
    let lines = list.lines().filter(|line| !line.starts_with('#')).map(|line| line.split_once(':').unwrap());
    let (everywhere, commands): (Vec<_>, Vec<_>) = lines.partition(|(command, _)| *command == "*");
    let everywhere: String = everywhere.into_iter().map(|(_, words)| words).collect();
    let mut missing = Vec::new();
    for (command, words) in commands {
        let help = help("tenurectl", command.trim_start_matches("(none)"));
        let words = everywhere.split_whitespace().chain(words.split_whitespace());
        missing.extend(words.filter(|word| !help.contains(*word)).map(|word| format!("{command} {word}")));
    }
    assert_eq!(missing, [""; 0]);
}

#[test]
fn the_operator_has_every_flag() {
    let help = help("tenure-operator", "");
    let flags = ["--namespace", "--resync-seconds", "--lease-seconds", "--listen", "--print-crds", "--version"];
    assert_eq!(flags.into_iter().filter(|flag| !help.contains(*flag)).collect::<Vec<_>>(), [""; 0]);
}
