//! Internal. What a stopped tenant lacks, who has it, and how it comes back.
//!
//! Three parties each label the tenant with what they know: the leader that has skipped the writes,
//! the writer of the backup, and a member that has kept a state with them. `check`, the alert, the
//! operator and the refusal of a resume all read those labels here.
//!
//! What must hold: a restore ends a loss only if its source has applied the last missing write.

use std::path::Path;

use tenure_storage::Profile;
use tenure_storage::missing::{
    KEPT_BACKUP_LABEL, KEPT_STATE_LABEL, LOSS_LABELS, MISSING_WRITES_LABEL, MissingWrites, field_of,
};
use tenure_storage::profile::STOPPED_LABEL;

use crate::moment::show_time;

/// The last state of a tenant that the backup has with skipped writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptBackup {
    /// The second to restore.
    pub seconds: i64,
    pub applied_index: u64,
}

impl KeptBackup {
    pub fn to_label(self) -> String {
        format!("until={} entry={}", self.seconds, self.applied_index)
    }

    fn of_label(label: &str) -> Option<KeptBackup> {
        let seconds = field_of(label, "until")?.parse::<u32>().ok()?.into();
        Some(KeptBackup { seconds, applied_index: field_of(label, "entry")?.parse().ok()? })
    }
}

/// A snapshot file on a member's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptState {
    pub applied_index: u64,
    pub member: String,
    /// An absolute path.
    pub file: String,
}

impl KeptState {
    pub fn to_label(&self) -> String {
        format!("{}:{}:{}", self.applied_index, self.member, self.file)
    }

    pub fn of_label(label: &str) -> Option<KeptState> {
        let (applied_index, place) = label.split_once(':')?;
        let (member, file) = place.split_once(":/")?;
        Some(KeptState {
            applied_index: applied_index.parse().ok()?,
            member: member.to_string(),
            file: format!("/{file}"),
        })
    }
}

/// Writes that a tenant may lack, because its cell has skipped them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// `None`: only the backup has noticed, because the leader ran version 0.4.0, or because no
    /// writer got an answer.
    missing: Option<MissingWrites>,
    backup: Option<KeptBackup>,
    kept: Option<KeptState>,
    /// The last entry that the source of the tenant's last restore had applied, or 0.
    restored_index: u64,
    /// False if version 0.4.0, which knows no loss, has resumed the tenant.
    is_stopped: bool,
}

impl Loss {
    /// Returns the loss of the tenant with these labels, if it has one.
    pub fn of<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Option<Loss> {
        let mut loss = Loss { missing: None, backup: None, kept: None, restored_index: 0, is_stopped: false };
        for (name, value) in labels {
            match name.as_str() {
                MISSING_WRITES_LABEL => {
                    loss.missing = MissingWrites::of_label(value);
                    loss.restored_index = field_of(value, "restored").and_then(|index| index.parse().ok()).unwrap_or(0);
                }
                KEPT_BACKUP_LABEL => loss.backup = KeptBackup::of_label(value),
                KEPT_STATE_LABEL => loss.kept = KeptState::of_label(value),
                STOPPED_LABEL => loss.is_stopped = true,
                _ => {}
            }
        }

        let is_stopped_behind_backup = loss.is_stopped && loss.backup.is_some();
        (loss.missing.is_some() || is_stopped_behind_backup).then_some(loss)
    }

    /// Returns the loss of a tenant that this cell serves.
    pub fn of_profile(profile: &Profile) -> Option<Loss> {
        if profile.has_left() {
            return None;
        }
        Loss::of(&profile.labels)
    }

    /// Returns how many writes are missing at most, or 1 if that is not known.
    pub fn writes(&self) -> u64 {
        self.missing.as_ref().map_or(1, |missing| missing.writes)
    }

    /// Returns who has the most of them, as the alert says it.
    pub fn holder(&self) -> &'static str {
        let of_member = self.kept.as_ref().map(|kept| kept.applied_index);
        let of_backup = self.backup.map(|backup| backup.applied_index);
        if of_member > of_backup {
            return "a member";
        }
        if of_backup.is_some() {
            return "the backup";
        }
        if self.away().is_empty() { "nobody known" } else { "a member that was away" }
    }

    fn away(&self) -> &[u64] {
        self.missing.as_ref().map_or(&[], |missing| &missing.away)
    }

    /// Returns whether a state has all missing writes, if it has applied the log up to this entry.
    fn has_all(&self, applied_index: u64) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.last_index <= applied_index)
    }

    /// Returns the last entry that the tenant's backup of this second is known to have, or 0.
    pub fn index_of_backup(&self, seconds: i64) -> u64 {
        self.backup.filter(|backup| backup.seconds == seconds).map_or(0, |backup| backup.applied_index)
    }

    /// Returns the last entry that a file is known to have, or 0. A copy of the kept file keeps its
    /// name.
    pub fn index_of_file(&self, file: &Path) -> u64 {
        let kept = self.kept.as_ref().filter(|kept| Path::new(&kept.file).file_name() == file.file_name());
        kept.map_or(0, |kept| kept.applied_index)
    }

    /// Returns how a restore changes the tenant's labels, if its source has applied the log up to
    /// this entry. `None` removes a label.
    pub fn labels_after_restore(&self, applied_index: u64) -> Vec<(&'static str, Option<String>)> {
        if self.has_all(applied_index) {
            return LOSS_LABELS.map(|label| (label, None)).into();
        }

        let Some(missing) = &self.missing else { return Vec::new() };
        vec![(MISSING_WRITES_LABEL, Some(format!("{} restored={applied_index}", missing.to_label())))]
    }

    /// Says what is missing.
    pub fn amount(&self) -> String {
        match self.missing.as_ref().map(|missing| missing.writes) {
            Some(1) => "1 write is missing that may have been acknowledged".to_string(),
            Some(writes) => format!("up to {writes} acknowledged writes are missing"),
            None => "writes are missing that may have been acknowledged".to_string(),
        }
    }

    /// Says what is missing, who has it, and what to do. `target` has the arguments by which
    /// `tenurectl` finds the tenant. Of two sources only the one with more writes is named.
    pub fn describe(&self, name: &str, target: &str) -> String {
        let mut sentences = vec![self.amount()];

        let mut file_target = format!("{name} --replace");
        let mut backup_target = target.to_string();
        if !self.is_stopped {
            sentences.push("The tenant has run since, so restore beside it, and compare".to_string());
            file_target = format!("{name}-before");
            backup_target = format!("{target} --as {name}-before");
        }

        let backed_up_index = self.backup.map_or(0, |backup| backup.applied_index);
        let kept = self.kept.as_ref().filter(|kept| kept.applied_index > backed_up_index);
        let best_index = kept.map_or(backed_up_index, |kept| kept.applied_index);
        let share = self.share(best_index);

        if best_index > 0 && self.restored_index >= best_index {
            sentences.push("A restore has returned those that the cell knows of, so do not repeat it".to_string());
        } else if let Some(KeptState { member, file, .. }) = kept {
            sentences.push(format!(
                "Member {member:?} has kept {share}: once the bug is fixed, run on its machine tenurectl tenant restore \
                 {file_target} --from {file}"
            ));
        } else if let Some(backup) = self.backup {
            let until = show_time(backup.seconds);
            sentences.push(format!(
                "The backup has {share}: once the bug is fixed, run tenurectl tenant restore {backup_target} --at {until}"
            ));
        } else {
            sentences.push("No backup is known to have them".to_string());
        }

        if self.kept.is_none() && !self.has_all(best_index) && !self.away().is_empty() {
            let away: Vec<String> = self.away().iter().map(|id| format!("{id:x}")).collect();
            sentences.push(format!(
                "First start the members that were away ({}), because one may have more. If they run, and no file is \
                 named here after a minute, they have nothing",
                away.join(", ")
            ));
        }

        sentences.push(format!("To go on without what is missing, run tenurectl tenant resume {target} --accept-loss"));
        sentences.join(". ")
    }

    fn share(&self, applied_index: u64) -> &'static str {
        if self.has_all(applied_index) { "them all" } else { "them, except perhaps the last ones" }
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::Labels;

    use super::*;

    const STOPPED: (&str, &str) = (STOPPED_LABEL, "a bug");
    const MISSING: (&str, &str) = (MISSING_WRITES_LABEL, "writes=31 entry=174 last=204 away=");
    const AWAY: (&str, &str) = (MISSING_WRITES_LABEL, "writes=31 entry=174 last=204 away=8e9e");
    const BACKUP: (&str, &str) = (KEPT_BACKUP_LABEL, "until=60 entry=204");
    const LAGGING_BACKUP: (&str, &str) = (KEPT_BACKUP_LABEL, "until=60 entry=203");
    const KEPT: (&str, &str) = (KEPT_STATE_LABEL, "210:m3:/data/kept/acme-174-210.db");
    const KEPT_PART: (&str, &str) = (KEPT_STATE_LABEL, "180:m3:/data/kept/acme-174-180.db");

    fn loss(labels: &[(&str, &str)]) -> Option<Loss> {
        let labels: Labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Loss::of(&labels)
    }

    #[test]
    fn a_stop_alone_is_no_loss() {
        assert_eq!(loss(&[STOPPED]), None);
        assert!(loss(&[STOPPED, BACKUP]).is_some());
        assert!(loss(&[MISSING]).is_some(), "an older member may have resumed the tenant");
    }

    #[test]
    fn the_text_says_how_much_is_missing_and_who_has_it() {
        for (labels, holder, said) in [
            (&[MISSING][..], "nobody known", "up to 31 acknowledged writes are missing. No backup is known"),
            (
                &[MISSING, BACKUP],
                "the backup",
                "fixed, run tenurectl tenant restore acme --cell west --at 1970-01-01T00:01:00Z",
            ),
            (&[AWAY], "a member that was away", "start the members that were away (8e9e)"),
            (&[AWAY, LAGGING_BACKUP], "the backup", "start the members that were away (8e9e)"),
            (&[AWAY, KEPT, BACKUP], "a member", "restore acme --replace --from /data/kept/acme-174-210.db"),
            (&[AWAY, KEPT_PART, LAGGING_BACKUP], "the backup", "The backup has them, except perhaps the last ones"),
        ] {
            let loss = loss(&[labels, &[STOPPED]].concat()).unwrap();
            let text = loss.describe("acme", "acme --cell west");
            assert!(text.contains(said) && text.ends_with("resume acme --cell west --accept-loss"), "{text}");
            assert_eq!(loss.holder(), holder);
        }
    }

    #[test]
    fn a_tenant_that_has_run_since_is_not_restored_in_place() {
        let said = |labels: &[(&str, &str)]| loss(labels).unwrap().describe("acme", "acme");
        assert!(said(&[MISSING, BACKUP]).contains("restore acme --as acme-before --at "));
        assert!(said(&[MISSING, KEPT]).contains("restore acme-before --from "));
    }

    fn ends(loss: &Loss, applied_index: u64) -> bool {
        loss.labels_after_restore(applied_index).contains(&(MISSING_WRITES_LABEL, None))
    }

    #[test]
    fn only_a_source_with_the_last_write_ends_a_loss() {
        let is_ended_at = |labels: &[(&str, &str)], seconds| {
            let loss = loss(labels).unwrap();
            ends(&loss, loss.index_of_backup(seconds))
        };
        assert!(is_ended_at(&[MISSING, BACKUP], 60));
        assert!(!is_ended_at(&[MISSING, BACKUP], 59) && !is_ended_at(&[MISSING, BACKUP], 61));
        assert!(!is_ended_at(&[MISSING, LAGGING_BACKUP], 60));
        assert!(!is_ended_at(&[STOPPED, BACKUP], 60), "nobody has counted the writes");

        let is_ended_by = |labels: &[(&str, &str)], file| {
            let loss = loss(labels).unwrap();
            ends(&loss, loss.index_of_file(Path::new(file)))
        };
        assert!(is_ended_by(&[AWAY, KEPT], "copy/acme-174-210.db"));
        assert!(!is_ended_by(&[AWAY, KEPT], "yesterday.db"));
        assert!(!is_ended_by(&[AWAY, KEPT_PART], "/data/kept/acme-174-180.db"));
    }

    #[test]
    fn a_restore_is_advised_again_only_from_a_better_source() {
        let (name, value) = loss(&[AWAY, LAGGING_BACKUP]).unwrap().labels_after_restore(203).remove(0);
        let restored = (name, value.as_deref().unwrap());
        let said = |labels: &[(&str, &str)]| loss(labels).unwrap().describe("acme", "acme");
        assert!(!said(&[STOPPED, restored, LAGGING_BACKUP]).contains("tenant restore"));
        assert!(said(&[STOPPED, restored, LAGGING_BACKUP, KEPT]).contains("tenant restore acme --replace"));
    }
}
