//! The manual's lists of flags and metrics are made of what the programs print. After an intended
//! change, `UPDATE_GOLDENFILES=1 make t P=tests F=reference` writes them anew.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use tenure_tests::child::program;
use tenure_tests::cluster::Cluster;
use tenure_tests::load::PATIENCE;
use tenure_tests::server::Server;

const UPDATE: &str = "UPDATE_GOLDENFILES=1 make t P=tests F=reference";

const FLAGS: &str = "# Flags

This is what `--help` prints for [tenured](#tenured), [tenurectl](#tenurectl) and \
[tenure-operator](#tenure-operator). [Settings](../operations/settings.md) has the other ways to configure a member, \
and [Where Tenure differs from etcd](compatibility.md#flags) the flags of etcd that have no effect.

The options under `tenurectl` hold for all its commands. An option that only some commands share is explained at the \
first of them. The argument `<NAME>` is the name of the tenant or the cell, unless a table says more.
";

/// Meanings of the argument `<NAME>` that the top of the page gives for all commands.
const PLAIN_NAMES: [&str; 2] = ["Name of the tenant", "Name of the cell"];

/// A meaning of up to this length is repeated, because a link would be no quicker to read.
const REPEATED_BYTES_MAX: usize = 60;

const METRICS: &str = "# Metrics

This is what `/metrics` describes. [Alerts](../operations/alerts.md) says which to watch, and \
[Where Tenure differs from etcd](compatibility.md#metrics) which differ from etcd's.

- `tenure_tenant_*` have the label `tenant`. Only a member's 500 busiest tenants have their own, and up to \
100 for each alert. The others share `tenant=\"other\"`.
- `tenure_backup_*` need `--backup`, and only the leader has the gauges among them.
- `grpc_server_handling_seconds` needs `--metrics=extensive`.
";

/// The name and the meaning of a flag, an argument, a subcommand or an exit code.
type Entry = (String, String);

#[test]
fn flags_are_those_of_the_programs() {
    let mut page = FLAGS.to_string();
    for name in ["tenured", "tenurectl", "tenure-operator"] {
        describe(&mut page, &[name], &[], &mut BTreeMap::new());
    }
    compare("flags.md", &page);
}

#[tokio::test]
async fn metrics_are_those_of_the_programs() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().display();
    std::fs::write(dir.path().join("key"), "ab".repeat(32)).unwrap();
    let flags =
        [&format!("--backup=file://{path}/backup"), &format!("--backup-key-file={path}/key"), "--metrics=extensive"];
    let server = Server::start_with_flags(&flags, &dir.path().join("data"), &["default", "acme"]);
    // Families of peers and restores are described also while they have no samples.
    let of_member = families(server.address(0), "tenure_backup_behind_seconds").await;
    let of_tenant = families(server.address(1), "etcd_server_has_leader").await;

    // The operator serves its metrics while it waits for a Kubernetes that never answers.
    let kubernetes = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = serde_json::json!({
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": format!("http://{}", kubernetes.local_addr().unwrap())}}],
    });
    std::fs::write(dir.path().join("kubeconfig"), config.to_string()).unwrap();
    // A member that is never started reserves a port.
    let reserved = Cluster::new("http", 1, dir.path(), &[]);
    let address = reserved.members[0].client;
    let mut command = Command::new(program("tenure-operator"));
    command.arg(format!("--listen={address}")).env_clear().env("KUBECONFIG", dir.path().join("kubeconfig"));
    let _operator = KilledAtEnd(command.spawn().unwrap());
    let of_operator = families(address, "tenure_operator_is_leader").await;

    let mut page = METRICS.to_string();
    for (title, place, rows) in [
        ("A member", "On `--listen-metrics-urls`, and to clients of the tenant `default`.", &of_member - &of_tenant),
        (
            "One tenant",
            "To every client, for its own tenant. `--listen-metrics-urls` has them for `default`.",
            of_tenant,
        ),
        ("The operator", "On its `--listen`.", of_operator),
    ] {
        page += &format!("\n## {title}\n\n{place}\n\n| metric | type | meaning |\n|---|---|---|\n");
        page.extend(rows);
    }
    compare("metrics.md", &page);
}

fn compare(name: &str, page: &str) {
    let path = std::env::current_dir().unwrap().join("../docs/reference").join(name);
    let page = format!("<!-- Generated: {UPDATE} -->\n\n{page}");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap();
    let difference = written.lines().zip(page.lines()).find(|(written, made)| written != made);
    assert!(written == page, "docs/reference/{name} is stale, so run `{UPDATE}`: {difference:#?}");
}

/// Puts each example's comment above a block of its commands, because an interactive zsh would run
/// the comment.
fn example_blocks(examples: &str) -> String {
    let lines: Vec<&str> = examples.lines().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
    let mut blocks = String::new();
    for example in lines.join("\n").trim().split("\n\n") {
        let comment: Vec<&str> = example.lines().filter_map(|line| line.strip_prefix("# ")).collect();
        let commands: Vec<&str> = example.lines().filter(|line| !line.starts_with("# ")).collect();
        blocks += &format!("\n{}\n\n```sh\n{}\n```\n", escaped(&comment.join(" ")), commands.join("\n"));
    }
    blocks
}

/// Appends the help of a command and of all its subcommands, without the entries that it inherits.
/// `homes` has, for each entry so far, the link to the command that explains the entry.
fn describe(page: &mut String, command: &[&str], inherited: &[Entry], homes: &mut BTreeMap<Entry, String>) {
    let output = Command::new(program(command[0])).args(&command[1..]).arg("--help").env_clear().output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    *page += &format!("\n{} {}\n", if command.len() == 1 { "##" } else { "###" }, command.join(" "));
    let help = String::from_utf8(output.stdout).unwrap();
    let (help, usage) = cut_block(&help, "Usage:");
    let (help, examples) = cut_block(&help, "Examples:");
    let (mut known, mut subcommands) = (inherited.to_vec(), Vec::new());
    let here = link(command[0], &command[1..].join(" "));
    let mut follows_links = false;
    for (text, mut entries) in sections(&help) {
        // Flags begin with a dash, arguments with a bracket, and exit codes with a digit.
        if entries.first().is_some_and(|(name, _)| name.starts_with(char::is_alphabetic)) {
            for name in entries.iter().filter_map(|(name, _)| name.split(' ').next()) {
                subcommands.extend(Some(name.to_string()).filter(|name| !subcommands.contains(name)));
            }
            if command.len() == 1 {
                let links: Vec<String> = entries.iter().map(|(name, _)| link(command[0], name)).collect();
                *page += &format!("\n- **{text}** {}\n", links.join(", "));
            }
        } else if text == "Usage:" {
            *page += &format!("\n```text\n{}\n```\n", usage.lines().map(str::trim).collect::<Vec<_>>().join("\n"));
        } else if text == "Examples:" {
            *page += &example_blocks(&examples);
        } else if entries.is_empty() {
            // A note on shared options stands once, where those options are explained.
            let paragraph = format!("\n{}\n", escaped(&text));
            if !(follows_links && page.contains(paragraph.as_str())) {
                *page += &paragraph;
            }
        } else {
            entries.retain(|entry| !inherited.contains(entry) && !entry.0.ends_with("--help"));
            entries.retain(|entry| !(entry.0 == "<NAME>" && PLAIN_NAMES.contains(&entry.1.as_str())));
            let (own, shared): (Vec<Entry>, Vec<Entry>) =
                entries.iter().cloned().partition(|entry| !homes.contains_key(entry));
            *page += &table(&text, &own);
            *page += &links_to_homes(&shared, homes);
            follows_links = !shared.is_empty();
            for entry in own.into_iter().filter(|entry| entry.1.len() > REPEATED_BYTES_MAX) {
                homes.insert(entry, here.clone());
            }
            known.extend(entries.into_iter().filter(|(name, _)| name.starts_with('-')));
        }
    }
    for name in subcommands {
        describe(page, &[command, &[&name]].concat(), &known, homes);
    }
}

/// Returns a link to the heading of a program's subcommand, such as `tenant create`.
fn link(program_name: &str, subcommand: &str) -> String {
    format!("[`{subcommand}`](#{program_name}-{})", subcommand.replace(' ', "-"))
}

/// Returns a table of the entries, or nothing if there are none.
fn table(heading: &str, entries: &[Entry]) -> String {
    if entries.is_empty() {
        return String::new();
    }
    let mut table = match heading.strip_suffix(':').filter(|title| title.len() < 20) {
        Some(title) => format!("\n| {title} | meaning |\n|---|---|\n"),
        None => format!("\n{}\n\n| | meaning |\n|---|---|\n", escaped(heading)),
    };
    table.extend(entries.iter().map(|(name, text)| format!("| `{name}` | {} |\n", escaped(text))));
    table
}

/// Names the entries, in one line for each command that explains some of them.
fn links_to_homes(entries: &[Entry], homes: &BTreeMap<Entry, String>) -> String {
    let mut by_home: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for entry in entries {
        let without_value = entry.0.split(" <").next().unwrap();
        by_home.entry(homes[entry].as_str()).or_default().push(format!("`{without_value}`"));
    }
    let mut lines = String::new();
    lines.extend(by_home.iter().map(|(home, names)| format!("\nAs for {home}: {}.\n", names.join(", "))));
    lines
}

/// Takes out what follows a heading, up to the next line that is not indented. Returns the rest of
/// the help, which keeps the heading, and that block.
fn cut_block(help: &str, heading: &str) -> (String, String) {
    let Some((before, after)) = help.split_once(heading) else { return (help.to_string(), String::new()) };
    let mut lines = after.split_inclusive('\n');
    let mut block = lines.next().unwrap_or_default().to_string();
    block.extend(lines.take_while(|line| line.starts_with([' ', '\n'])));
    (format!("{before}{heading}\n\n{}", &after[block.len()..]), block.trim_end().to_string())
}

/// Splits a help into paragraphs, each with the indented entries that follow it.
fn sections(help: &str) -> Vec<(String, Vec<Entry>)> {
    let mut sections: Vec<(String, Vec<Entry>)> = Vec::new();
    let append = |text: &mut String, more: &str| *text = format!("{text} {more}").trim().to_string();
    for (line, before) in help.lines().zip([""].into_iter().chain(help.lines())) {
        let (words, indent) = (line.trim(), line.len() - line.trim_start().len());
        match sections.last_mut() {
            _ if words.is_empty() => {}
            Some((_, entries)) if (1..=6).contains(&indent) => {
                let (name, text) = words.split_once("  ").unwrap_or((words, ""));
                entries.push((name.to_string(), text.trim().to_string()));
            }
            Some((text, entries)) if indent > 0 || !before.is_empty() => {
                append(entries.last_mut().map_or(text, |entry| &mut entry.1), words);
            }
            Some(_) | None => sections.push((words.to_string(), Vec::new())),
        }
    }
    sections
}

fn escaped(text: &str) -> String {
    text.replace('|', r"\|").replace('*', r"\*").replace('<', r"\<")
}

/// Scrapes an address until it has the metric `awaited`. Returns a row for each family.
async fn families(address: SocketAddr, awaited: &str) -> BTreeSet<String> {
    let scrape = || -> io::Result<String> {
        let mut stream = TcpStream::connect(address)?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text).map(|_| text)
    };
    let (began, mut poll) = (Instant::now(), tokio::time::interval(Duration::from_millis(50)));
    let text = loop {
        match scrape() {
            Ok(text) if text.contains(awaited) => break text,
            other => assert!(began.elapsed() < PATIENCE, "{address} lacks {awaited}: {other:?}"),
        }
        poll.tick().await;
    };
    let rows = text.split("# HELP ").skip(1).map(|family| {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
        format!("| `{name}` | {kind} | {} |\n", escaped(help))
    });
    rows.collect()
}

struct KilledAtEnd(Child);

impl Drop for KilledAtEnd {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
