//! The program without a cluster. `tests/apiserver/platform` has it in one.

use std::process::{Command, Output};

fn run(arguments: &[&str]) -> Output {
    let beside = std::env::var_os("TENURED").unwrap_or_else(|| env!("CARGO_BIN_EXE_tenure-operator").into());
    let mut operator = Command::new(std::path::Path::new(&beside).with_file_name("tenure-operator"));
    operator.args(arguments).env_clear().env("KUBECONFIG", "/nonexistent").output().expect("cargo has built it")
}

#[test]
fn the_shipped_definitions_are_those_of_the_program() {
    let shipped = "../deploy/kubernetes/operator/crds.yaml";
    assert!(std::fs::read(shipped).ok() == Some(run(&["--print-crds"]).stdout), "run make manifests");
}

#[test]
fn a_missing_cluster_is_one_line() {
    let ended = run(&[]);
    let said = String::from_utf8_lossy(&ended.stderr);
    assert_eq!((ended.status.code(), said.lines().count()), (Some(1), 1), "{said}");
    assert!(said.ends_with("set KUBECONFIG\n"), "{said}");
}
