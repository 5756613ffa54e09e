//! Internal. What a stopped tenant lacks, who has it, and how it comes back.
//!
//! Three parties each label the tenant with what they know: the leader that has skipped the writes,
//! the writer of the backup, and a member that has kept a state with them. `check`, the alert, the
//! operator and the refusal of a resume all read those labels here.

use tenure_storage::missing::{MISSING_WRITES_LABEL, MissingWrites};
use tenure_storage::profile::STOPPED_LABEL;
use tenure_storage::{Labels, Profile};

use crate::going_back::{BEHIND_BACKUP_LABEL, LostWrites};
use crate::moment::show_time;

/// The label of a tenant whose missing writes a member has kept. Its value is a [`KeptState`].
pub const KEPT_STATE_LABEL: &str = "tenure.dev/kept-state";

/// A restore removes these labels, and so does an administrator who accepts the loss.
pub const LOSS_LABELS: [&str; 3] = [MISSING_WRITES_LABEL, BEHIND_BACKUP_LABEL, KEPT_STATE_LABEL];

/// A snapshot file on a member's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptState {
    pub member: String,
    /// An absolute path.
    pub file: String,
}

impl KeptState {
    pub fn to_label(&self) -> String {
        format!("{}:{}", self.member, self.file)
    }

    fn of_label(value: &str) -> Option<KeptState> {
        let (member, file) = value.split_once(":/")?;
        Some(KeptState { member: member.to_string(), file: format!("/{file}") })
    }
}

/// Writes that a tenant may lack, because its cell has skipped them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// `None`: only the backup has noticed, because the leader ran version 0.4.0, or because no
    /// writer got an answer.
    missing: Option<MissingWrites>,
    /// The second up to which the backup has the tenant with skipped writes.
    backed_up_seconds: Option<i64>,
    kept: Option<KeptState>,
}

impl Loss {
    /// Returns the loss of the tenant with these labels, if it has one.
    pub fn of<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Option<Loss> {
        let is_needed = |name: &str| name == STOPPED_LABEL || LOSS_LABELS.contains(&name);
        let needed = labels.into_iter().filter(|(name, _)| is_needed(name));
        let labels: Labels = needed.map(|(name, value)| (name.clone(), value.clone())).collect();

        let missing = labels.get(MISSING_WRITES_LABEL).and_then(|value| MissingWrites::of_label(value));
        let behind = labels.get(BEHIND_BACKUP_LABEL).and_then(|value| LostWrites::of_label(value));
        let backed_up_seconds = behind.filter(|lost| !lost.is_deleted).map(|lost| lost.seconds);
        let kept = labels.get(KEPT_STATE_LABEL).and_then(|value| KeptState::of_label(value));

        let is_stopped_behind_backup = labels.contains_key(STOPPED_LABEL) && backed_up_seconds.is_some();
        (missing.is_some() || is_stopped_behind_backup).then_some(Loss { missing, backed_up_seconds, kept })
    }

    /// Returns the loss of a tenant that this cell serves.
    pub fn of_profile(profile: &Profile) -> Option<Loss> {
        Loss::of(&profile.labels).filter(|_| !profile.has_left())
    }

    /// Returns how many writes are missing at most, or 1 if that is not known.
    pub fn writes(&self) -> u64 {
        self.missing.as_ref().map_or(1, |missing| missing.writes)
    }

    /// Returns who has the most of them, as the alert says it.
    pub fn holder(&self) -> &'static str {
        if self.kept.is_some() {
            return "a member";
        }
        if self.backed_up_seconds.is_some() {
            return "the backup";
        }
        if self.away().is_empty() { "nobody known" } else { "a member that was away" }
    }

    fn away(&self) -> &[u64] {
        self.missing.as_ref().map_or(&[], |missing| &missing.away)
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
    /// `tenurectl` finds the tenant.
    pub fn describe(&self, name: &str, target: &str) -> String {
        let mut sentences = vec![self.amount()];

        if let Some(KeptState { member, file }) = &self.kept {
            sentences.push(format!(
                "Member {member:?} has kept the tenant as it was there: on its machine, run tenurectl tenant restore \
                 {name} --from {file} --replace"
            ));
        } else if !self.away().is_empty() {
            let away: Vec<String> = self.away().iter().map(|id| format!("{id:x}")).collect();
            sentences.push(format!(
                "Start the members that were away ({}), because one of them may have those writes, and then keeps them",
                away.join(", ")
            ));
        }

        if let Some(until) = self.backed_up_seconds.map(show_time) {
            sentences.push(format!(
                "The backup has the tenant until {until}: to get that state, run tenurectl tenant restore {target} \
                 --at {until}"
            ));
        } else if self.kept.is_none() {
            sentences.push("No backup is known to have them".to_string());
        }

        sentences.push(format!("To go on without them, run tenurectl tenant resume {target} --accept-loss"));
        sentences.join(". ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STOPPED: (&str, &str) = (STOPPED_LABEL, "a bug");
    const MISSING: (&str, &str) = (MISSING_WRITES_LABEL, "writes=31 entry=174 away=");
    const AWAY: (&str, &str) = (MISSING_WRITES_LABEL, "writes=1 entry=174 away=8e9e");
    const BEHIND: (&str, &str) = (BEHIND_BACKUP_LABEL, "60");
    const KEPT: (&str, &str) = (KEPT_STATE_LABEL, "m3:/data/kept/acme-174.db");

    fn loss(labels: &[(&str, &str)]) -> Option<Loss> {
        let labels: Labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Loss::of(&labels)
    }

    #[test]
    fn neither_a_stop_nor_a_forced_start_alone_is_such_a_loss() {
        assert_eq!(loss(&[STOPPED]), None);
        assert_eq!(loss(&[BEHIND]), None);
        assert!(loss(&[STOPPED, BEHIND]).is_some());
        assert!(loss(&[MISSING]).is_some(), "an older member may have resumed the tenant");
    }

    #[test]
    fn the_text_says_how_much_is_missing_and_who_has_it() {
        for (labels, holder, said) in [
            (&[MISSING][..], "nobody known", "up to 31 acknowledged writes are missing. No backup is known"),
            (&[MISSING, BEHIND], "the backup", "tenurectl tenant restore acme --cell west --at 1970-01-01T00:01:00Z"),
            (&[AWAY], "a member that was away", "Start the members that were away (8e9e)"),
            (&[AWAY, KEPT], "a member", "tenurectl tenant restore acme --from /data/kept/acme-174.db --replace"),
        ] {
            let loss = loss(labels).unwrap();
            let text = loss.describe("acme", "acme --cell west");
            assert!(text.contains(said) && text.ends_with("resume acme --cell west --accept-loss"), "{text}");
            assert_eq!(loss.holder(), holder);
        }
    }
}
