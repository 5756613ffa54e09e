//! The text of `tenured --help`, from the documentation and the defaults of the settings.

use tenure_cell::settings::{Flag, FlagGroup, Settings as _};

use crate::config::command_line::AllFlags;

const INTRODUCTION: &str = "\
tenured is the server of Tenure, a multi-tenant etcd for Kubernetes control
planes. One, three or five members form a cell. Each tenant of the cell is a
virtual etcd, and tenurectl administers the tenants.

Usage: tenured [flags]

Each flag can also be set by a variable: --data-dir by ETCD_DATA_DIR. The server
accepts other flags of etcd with a warning if nothing depends on them, and
refuses the rest by name.

`tenured verify DIRECTORY` checks a copy of a data directory for damage. For a
cell with TLS, `tenurectl cell init` prints the command of each member.

Examples:
  # Serve the tenant \"default\" on localhost:2379, as a single etcd does.
  tenured --data-dir data

  # Serve two tenants without certificates, each on a port of its own.
  tenured --tenant-listen acme=http://127.0.0.1:2401 \\
    --tenant-listen globex=http://127.0.0.1:2402

  # Keep a continuous backup. `openssl rand -hex 32` makes its key.
  tenured --backup file:///var/backups/tenure --backup-key-file backup.key
";

const COLUMNS: usize = 80;

/// The text that `--help` prints.
pub fn usage() -> String {
    let mut flags = Vec::new();
    AllFlags::default().visit(&mut |flag| flags.push((flag.group, described(&flag))));
    // Stable: within a group the order is that of the fields.
    flags.sort_by_key(|(group, _)| *group);

    let mut text = INTRODUCTION.to_string();
    for flags in flags.chunk_by(|(group, _), (next, _)| group == next) {
        text.push_str(&format!("\n{}:\n", heading(flags[0].0)));
        text.extend(flags.iter().map(|(_, flag)| flag.as_str()));
    }
    text
}

fn heading(group: FlagGroup) -> &'static str {
    match group {
        FlagGroup::Member => "Member",
        FlagGroup::Cluster => "Cluster",
        FlagGroup::Clients => "Clients",
        FlagGroup::Tls => "TLS",
        FlagGroup::Administration => "Administration",
        FlagGroup::Limits => "Limits",
        FlagGroup::Logs => "Logs and metrics",
    }
}

/// The flag's name, and below it the first paragraph of its documentation and its default.
fn described(flag: &Flag<'_>) -> String {
    let paragraph = flag.doc.iter().take_while(|line| !line.trim().is_empty());
    let default = if flag.shown.is_empty() { None } else { Some(format!("(default {})", flag.shown)) };

    let mut text = format!("  --{}\n       ", flag.name);
    let mut column = 7;
    for word in paragraph.flat_map(|line| line.split_whitespace()).chain(default.as_deref()) {
        if column + 1 + word.len() > COLUMNS {
            text.push_str("\n       ");
            column = 7;
        }
        text.push(' ');
        text.push_str(word);
        column += 1 + word.len();
    }
    text.push('\n');
    text
}
