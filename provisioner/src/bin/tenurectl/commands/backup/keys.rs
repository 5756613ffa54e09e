//! The command that shows which keys of a backup can be retired.
//!
//! What must hold: a key can be removed only if every cell and every folder was asked.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_archive::summary::SummaryScope;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::fleet::life::{CellEvidence, Evidence, Witnesses};
use tenure_provisioner::output::{self, Format, moment};

use crate::commands::print::print_as;
use crate::target::{Target, complete};

/// Seconds by which the copy that the oldest moment needs may be older than that moment.
const COPY_SECONDS: i64 = 24 * 60 * 60;

/// One key, as the members of the chosen cells know it.
#[derive(Default)]
struct Key {
    /// Empty for the keys of format 1.
    id: String,
    /// Its first place in a key file. 0: a member that needs it lacks it.
    position: u32,
    seals: bool,
    objects: u64,
    folders: Vec<String>,
    /// The second until which the folders that expire need it.
    needed_until: i64,
}

impl Key {
    fn shown_id(&self) -> String {
        if self.id.is_empty() { "format-1".to_string() } else { self.id.clone() }
    }

    fn shown_position(&self) -> Option<u32> {
        if self.position > 0 { Some(self.position) } else { None }
    }
}

/// Shows the keys of all members, and until when the backups need each.
pub(crate) async fn list(target: &Target, format: Format) -> anyhow::Result<()> {
    let members = target.reached_members().await?;
    let mut keys = Vec::<Key>::new();
    let mut cells = Vec::<Reached>::new();
    for mut member in members.reached.clone() {
        let answer = member.client.list_backup_keys(api::ListBackupKeysRequest {}).await;
        let listed = answer.map_err(|status| member.cell.call_error(status))?.into_inner();
        let is_first_of_cell = cells.iter().all(|cell| cell.cell.name != member.cell.name);

        for said in listed.keys {
            let at = keys.iter().position(|key| key.id == said.id).unwrap_or_else(|| {
                keys.push(Key { id: said.id.clone(), position: said.position, ..Key::default() });
                keys.len() - 1
            });

            let key = &mut keys[at];
            key.position = key.position.min(said.position);
            key.seals |= said.position == 1;
            let until = said.newest_seconds.saturating_add(listed.retention_seconds).saturating_add(COPY_SECONDS);
            key.needed_until = key.needed_until.max(until);
            if is_first_of_cell {
                key.objects += said.objects;
                key.folders.extend(said.folders);
            }
        }

        if is_first_of_cell {
            cells.push(member);
        }
    }

    let all_members: usize = cells.iter().map(|cell| cell.status.members.len()).sum();
    let known = target.known_cells().map_or(0, |known| known.cells.len());
    let is_whole_fleet = cells.len() >= known;
    if !is_whole_fleet && let Some(first) = cells.first() {
        let chosen: BTreeSet<String> = cells.iter().map(|cell| cell.cell.name.clone()).collect();
        let others = target.beside(first).await.into_iter().filter(|other| !chosen.contains(&other.cell.name));
        cells.extend(others.collect::<Vec<_>>());
    }

    let scope = SummaryScope { tenant: Some("default".to_string()), with_keys: true };
    let evidence = Witnesses::of_cells(cells).ask_cells(&scope).await?;
    let has_told = |cell: &&CellEvidence| cell.unread.is_none() && !cell.sees_only_own;
    let needs = KeyNeeds {
        unasked_members: all_members.saturating_sub(members.reached.len()),
        unasked_cells: known.max(evidence.cells.len()) - evidence.cells.iter().filter(has_told).count(),
        has_format_1: keys.iter().any(|key| key.id.is_empty()),
        is_whole_fleet,
        evidence,
    };

    let rows = || keys.iter().map(|key| needs.row(key)).collect::<Vec<_>>();
    let table = || output::table(&["KEY", "POSITION", "OBJECTS", "STATE"], &rows());
    print_as(format, table, || keys.iter().map(|key| needs.data(key)).collect())?;
    complete(members.missing)
}

/// What may need a key, beside the objects that the members have counted.
struct KeyNeeds {
    evidence: Evidence,
    is_whole_fleet: bool,
    unasked_members: usize,
    unasked_cells: usize,
    has_format_1: bool,
}

impl KeyNeeds {
    fn row(&self, key: &Key) -> Vec<String> {
        let position = key.shown_position().map_or_else(String::new, |at| at.to_string());
        vec![key.shown_id(), position, key.objects.to_string(), self.state(key)]
    }

    fn data(&self, key: &Key) -> Value {
        json!({
            "id": key.shown_id(),
            "position": key.shown_position(),
            "objects": key.objects,
            "backups": key.folders,
            "state": self.state(key),
        })
    }

    fn state(&self, key: &Key) -> String {
        let former = key.folders.iter().find(|folder| self.evidence.writer(folder).is_none());
        let needs_key = |ids: &[u32]| ids.iter().any(|id| *id == 0 || format!("{id:08x}") == key.id);
        let other = self.evidence.folders.iter().find(|folder| needs_key(&folder.key_ids)).map(|folder| &folder.name);

        if key.seals {
            "seals what is written".to_string()
        } else if let Some(former) = former {
            format!("needed while the former backup {former} is kept")
        } else if key.objects > 0 {
            let needed = if key.position == 0 { "MISSING in a key file, and needed" } else { "needed" };
            format!("{needed} until about {}", moment(key.needed_until.saturating_mul(1_000)))
        } else if self.has_format_1 {
            "may be needed by format 1".to_string()
        } else if self.unasked_members > 0 {
            format!(
                "not needed by the backup; {} members were not asked whether they seal with it",
                self.unasked_members
            )
        } else if self.unasked_cells > 0 {
            format!(
                "not needed by these cells; {} cells do not answer, or are too old to list their store",
                self.unasked_cells
            )
        } else {
            match other {
                Some(folder) if self.is_whole_fleet => format!("needed while the folder {folder} is kept"),
                Some(folder) => format!("can be removed from this cell, but keep a copy: the folder {folder} needs it"),
                None => "can be removed".to_string(),
            }
        }
    }
}
