//! Checks the structure of the sources and reports what breaks a rule. It links no other crate of
//! the workspace, so `make t P=tidy` takes seconds. `TIDY_ROOT` names another tree to check.

#![cfg(test)]
#![allow(clippy::unwrap_used, reason = "a test ends where something is not as it should be")]

mod budgets;
mod code;
mod commands;
mod facts;
mod imports;
mod modules;
mod references;
mod tree;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use crate::imports::{Graph, imports, siblings, within_folder};
use crate::modules::Sources;

/// The product's crates, each with those that it may import. Tests and benches may import all of
/// them; no crate of the product imports tests or benches.
const CRATES: &[(&str, &[&str])] = &[
    ("libs/durable", &[]),
    ("libs/system", &[]),
    ("libs/tasks", &[]),
    ("libs/units", &[]),
    ("libs/x509", &[]),
    ("libs/etcd-file", &[]),
    ("libs/kube-data", &[]),
    ("libs/etcd-client", &["libs/x509"]),
    ("storage", &["libs/durable", "libs/system", "libs/tasks"]),
    ("raft-server", &["libs/durable", "libs/system", "libs/tasks", "storage"]),
    ("libs/archive", &["libs/durable", "libs/tasks", "libs/units", "libs/x509", "storage"]),
    (
        "cell",
        &[
            "libs/durable",
            "libs/system",
            "libs/tasks",
            "libs/units",
            "libs/etcd-file",
            "storage",
            "libs/archive",
            "raft-server",
        ],
    ),
    ("admin/api", &["storage", "libs/archive"]),
    ("admin/server", &["libs/tasks", "libs/x509", "storage", "libs/archive", "raft-server", "cell", "admin/api"]),
    (
        "etcd-shim",
        &[
            "libs/durable",
            "libs/system",
            "libs/tasks",
            "libs/units",
            "libs/x509",
            "libs/etcd-file",
            "storage",
            "libs/archive",
            "raft-server",
            "cell",
            "admin/api",
            "admin/server",
        ],
    ),
    (
        "tenure",
        &[
            "libs/durable",
            "libs/tasks",
            "libs/x509",
            "libs/archive",
            "storage",
            "raft-server",
            "cell",
            "admin/api",
            "admin/server",
            "etcd-shim",
            "provisioner",
        ],
    ),
    (
        "provisioner",
        &[
            "libs/durable",
            "libs/units",
            "libs/x509",
            "admin/api",
            "storage",
            "libs/archive",
            "libs/etcd-file",
            "libs/etcd-client",
            "libs/kube-data",
        ],
    ),
    (
        "operator",
        &["libs/tasks", "libs/units", "libs/x509", "admin/api", "libs/archive", "libs/etcd-client", "provisioner"],
    ),
];

/// The order of folders and files in a crate's `src`. Each may import those further right. Those in
/// braces may import one another, if that makes no circle.
const FOLDERS: [(&str, &str); 1] = [(
    "etcd-shim",
    "{main, lib} > config > builder > net > {http, admin} > metrics > {service, clients} \
     > {wire, tls, identity} > known_client > {process, proto, fatal_signals, flush_pieces, planted_bug}",
)];

/// Names that only some files of the product may use.
const NAMES: [(&[&str], &[&str]); 5] = [
    (
        &["libc", "linux", "set_tcp_user_timeout"],
        &["libs/system/", "etcd-shim/src/fatal_signals.rs", "etcd-shim/src/flush_pieces.rs"],
    ),
    (&["openssl"], &["libs/x509/", "etcd-shim/src/service/auth/jwt.rs"]),
    (&["rocksdb"], &["storage/src/engine/rocks"]),
    (&["raft", "raft_engine"], &["raft-server/"]),
    (
        &["etcdserverpb", "mvccpb", "authpb", "leasepb", "v3lockpb", "v3electionpb"],
        &["etcd-shim/", "libs/etcd-client/"],
    ),
];

/// Ways to start a thread or a task, and to hide its panic.
const UNSUPERVISED: [&str; 8] = [
    "spawn",
    "spawn_on",
    "spawn_blocking",
    "spawn_blocking_on",
    "spawn_local",
    "spawn_scoped",
    "TokioExecutor",
    "catch_unwind",
];

/// Sources of time and of randomness.
const UNREPEATABLE: [&str; 7] =
    ["Instant", "SystemTime", "UNIX_EPOCH", "clock_gettime", "RandomState", "rand", "getrandom"];

const COMMENT_COLUMNS_MAX: usize = 100;

/// Root of the tree to look at: `TIDY_ROOT`, or the workspace of this test.
fn root() -> PathBuf {
    // Clones share what is compiled, so the directory is that of the run.
    let of_cargo = || std::env::var("CARGO_MANIFEST_DIR").expect("cargo runs the test") + "/../..";
    std::env::var("TIDY_ROOT").unwrap_or_else(|_| of_cargo()).into()
}

/// Fails with all violations of a rule, so that one run shows everything there is to mend.
#[track_caller]
fn none(rule: &str, violations: &[String]) {
    assert!(violations.is_empty(), "{rule}: {} violations\n\n{}\n", violations.len(), violations.join("\n"));
}

fn is_product(package: &str) -> bool {
    CRATES.iter().any(|(name, _)| *name == package)
}

/// Files that import each other cannot be read, tested or moved alone.
#[test]
fn circles_of_files() {
    let sources = Sources::read(&root());
    let mut graph = Graph::default();
    for import in imports(&sources) {
        let (from, to) = (&sources.files[import.from], &sources.files[import.to]);
        if from.package == to.package {
            graph.add(&from.path, &to.path, &import.name, format!("{}:{}", from.path, import.line));
        }
    }
    none("no files import each other in a circle", &graph.circles());
}

/// The same for folders, and for a folder and a file beside it.
#[test]
fn circles_of_folders() {
    let sources = Sources::read(&root());
    let files: BTreeSet<&str> = sources.files.iter().map(|file| file.path.as_str()).collect();
    let mut graph = Graph::default();
    for import in imports(&sources) {
        let (from, to) = (&sources.files[import.from], &sources.files[import.to]);
        if from.package == to.package {
            let (above, below) = siblings(&within_folder(&from.path, &files), &within_folder(&to.path, &files));
            graph.add(&above, &below, &import.name, format!("{}:{}", from.path, import.line));
        }
    }
    let folders = graph.circles().into_iter().filter(|circle| !circle.lines().next().is_some_and(only_files));
    none("no folders import each other in a circle", &folders.collect::<Vec<_>>());
}

/// A circle of files alone is reported by [`circles_of_files`].
fn only_files(members: &str) -> bool {
    members.split(": ").nth(1).is_some_and(|members| members.split(' ').all(|member| member.ends_with(".rs")))
}

#[test]
fn order_of_crates() {
    let sources = Sources::read(&root());
    let mut violations = BTreeSet::new();
    for import in imports(&sources) {
        let (from, to) = (&sources.files[import.from], &sources.files[import.to]);
        let below = CRATES.iter().find(|(name, _)| *name == from.package).map(|(_, below)| *below);
        if from.package != to.package && below.is_some_and(|below| !below.contains(&to.package.as_str())) {
            violations.insert(format!("{}:{} imports {} of {}", from.path, import.line, import.name, to.package));
        }
    }
    none("crates import only those below them", &violations.into_iter().collect::<Vec<_>>());
}

#[test]
fn order_of_folders() {
    let sources = Sources::read(&root());
    let mut violations = BTreeSet::new();
    for (package, order) in FOLDERS {
        let prefix = format!("{package}/src/");
        let unit = |path: &str| path.strip_prefix(&prefix)?.split(['/', '.']).next().map(str::to_string);
        let place = |unit: &str| {
            let mut places = order.split(" > ").map(|names| names.trim_matches(['{', '}']).split(", "));
            places.position(|mut names| names.any(|name| name == unit))
        };
        for file in &sources.files {
            if let Some(unit) = unit(&file.path).filter(|unit| place(unit).is_none()) {
                violations.insert(format!("{prefix}{unit} has no place in the order (FOLDERS in tidy's lib.rs)"));
            }
        }
        for import in imports(&sources) {
            let (from, to) = (&sources.files[import.from], &sources.files[import.to]);
            if let (Some(above), Some(below)) = (unit(&from.path), unit(&to.path))
                && let (Some(above), Some(below)) = (place(&above), place(&below))
                && above > below
            {
                violations.insert(format!("{}:{} imports {} of {}", from.path, import.line, import.name, to.path));
            }
        }
    }
    none("folders import only those below them", &violations.into_iter().collect::<Vec<_>>());
}

#[test]
fn only_some_files_name_other_crates() {
    let sources = Sources::read(&root());
    let mut violations = BTreeSet::new();
    for (id, module) in sources.modules.iter().enumerate() {
        let file = &sources.files[module.file];
        let is_home = |homes: &[&str]| homes.iter().any(|home| file.path.starts_with(home));
        for (names, homes) in NAMES.iter().filter(|(_, homes)| is_product(&file.package) && !is_home(homes)) {
            for named in &module.code.paths {
                // `raft::X` is the crate; `crate::proto::mvccpb::X` goes through a module of ours.
                let foreign = sources.resolve(id, &named.path).is_none();
                let mut words = named.path.iter().skip(usize::from(!foreign));
                if let Some(name) = words.find(|name| names.contains(&name.as_str())) {
                    violations.insert(format!(
                        "{}:{} names {name}, as only {} may",
                        file.path,
                        named.line,
                        homes.join(" and ")
                    ));
                }
            }
        }
    }
    none("only the files that wrap a crate name it", &violations.into_iter().collect::<Vec<_>>());
}

/// All members must decide alike. Only the engine may read a clock, to pace its work on files.
#[test]
fn apply_sees_no_clock_and_no_randomness() {
    let sources = Sources::read(&root());
    let mut violations = Vec::new();
    for module in &sources.modules {
        let file = &sources.files[module.file];
        if file.package == "storage" && !file.path.starts_with("storage/src/engine/") {
            for named in &module.code.paths {
                let names = named.path.iter().filter(|name| UNREPEATABLE.contains(&name.as_str()));
                violations.extend(names.map(|name| format!("{}:{} names {name}", file.path, named.line)));
            }
        }
    }
    none("storage names no clock and no randomness outside its engine", &violations);
}

/// A task that nobody joins would die unseen. The procedures of `provisioner` await all of theirs.
#[test]
fn threads_and_tasks_are_supervised() {
    let sources = Sources::read(&root());
    let mut violations = Vec::new();
    for module in &sources.modules {
        let file = &sources.files[module.file];
        if !is_product(&file.package) || ["libs/tasks", "provisioner"].contains(&file.package.as_str()) {
            continue;
        }
        let paths = module.code.paths.iter().filter(|named| named.path[0] != "tenure_tasks");
        let in_paths = paths.flat_map(|named| named.path.iter().map(|word| (word.clone(), named.line)));
        for (word, line) in in_paths.chain(module.code.methods.clone()) {
            // That file catches only the faults that it has thrown through raft.
            let is_own_fault = word == "catch_unwind" && file.path == "raft-server/src/log/tail.rs";
            if UNSUPERVISED.contains(&word.as_str()) && !is_own_fault {
                violations.push(format!("{}:{line} names {word}", file.path));
            }
        }
    }
    none("only tenure_tasks starts threads and tasks, and catches panics", &violations);
}

/// Where each command combines raw fields for itself, each fix adds a branch to one of them only.
#[test]
fn facts_have_one_home() {
    none("only their homes read raw fields and the texts of errors", &facts::repeated(&tree::read(&root())));
}

/// A dependency with other features is compiled again, and so is everything above it.
#[test]
fn one_crate_is_built_with_the_features_of_the_workspace() {
    let cargo = |arguments: &[&str]| -> BTreeSet<String> {
        let output = Command::new(env!("CARGO")).args(arguments).current_dir(root()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().lines().map(|line| line.replace(" (*)", "")).collect()
    };
    // Without a target, the tree mixes up the dependencies of build scripts with the others.
    let host = cargo(&["-vV"]).iter().find_map(|line| Some(line.strip_prefix("host: ")?.to_string())).unwrap();
    let tree = |of| cargo(&["tree", "--locked", "--prefix=none", "--format={p} has only {f}", "--target", &host, of]);
    let violations: Vec<String> = tree("--package=tenure-features").difference(&tree("--workspace")).cloned().collect();
    none("tests/features/Cargo.toml adds every feature that the whole workspace has", &violations);
}

#[test]
fn comments_end_at_column_100() {
    let mut violations = Vec::new();
    for text in tree::read(&root()) {
        let comments = text.comments().into_iter().filter(|comment| comment.end > COMMENT_COLUMNS_MAX);
        violations.extend(comments.map(|comment| format!("{}:{} ends at {}", text.path, comment.line, comment.end)));
    }
    none("comments end at column 100", &violations);
}

/// An essay has two sentences at least: the purpose of the folder, and how its parts serve it.
#[test]
fn folders_open_with_an_essay() {
    let texts = tree::read(&root());
    let faces = texts.iter().filter(|text| {
        let name = &text.path[text.folder().len()..];
        matches!(name, "mod.rs" | "lib.rs" | "main.rs")
    });
    let essay = |text: &str| {
        let lines = text.lines().map_while(|line| line.strip_prefix("//!"));
        lines.collect::<Vec<_>>().join("\n")
    };
    let sentences = |essay: &str| essay.split_whitespace().filter(|word| word.ends_with('.')).count();
    let silent = faces.filter(|face| sentences(&essay(&face.text)) < 2);
    let violations: Vec<String> =
        silent.map(|face| format!("{} says too little about its folder", face.path)).collect();
    none("mod.rs, lib.rs and main.rs open with an essay", &violations);
}

#[test]
fn references_lead_somewhere() {
    none("files and headings that are referred to exist", &references::broken(&tree::read(&root())));
}

/// Task pages are read during incidents. Make room by removing repetition, not by denser sentences.
#[test]
fn manual_keeps_its_budgets() {
    none("the manual keeps its budgets of words", &budgets::exceeded(&tree::read(&root())));
}

#[test]
fn commands_can_be_pasted() {
    none("each command works in a new bash or zsh", &commands::unfit_for_pasting(&tree::read(&root())));
}

#[test]
fn documents_are_linked() {
    none("another document links to each document", &references::unlinked(&tree::read(&root())));
}
