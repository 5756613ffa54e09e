//! The command that changes a tenant's phase together with its labels.
//!
//! A suspension is a phase, and labels that say whose suspension it is. A person and the operator
//! both change those. So each says what it has seen, and `apply` refuses whoever is out of date.

use crate::codec::{Decoder, Encoder};
use crate::error::{Fault, Refusal};
use crate::limits::LABELS_MAX;
use crate::tenant::missing::is_label_of_stop;
use crate::tenant::profile::{self, Labels, Profile, TenantPhase};

/// Internal. A change of a tenant's phase and labels, on the condition that both are as they were
/// seen. It needs [`Rules::change_phase_with_labels`](crate::Rules::change_phase_with_labels).
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PhaseChange {
    pub seen_phase: TenantPhase,
    pub seen_labels: Labels,
    pub phase: TenantPhase,
    /// `None` removes the label.
    pub labels: Vec<(String, Option<String>)>,
}

impl PhaseChange {
    /// The refusal if the tenant is no longer as it was seen. [`Refusal`] is released and cannot
    /// grow, so this is its one kind for a proposer who is out of date.
    pub const OUTDATED: Refusal = Refusal::MembersChanged;

    /// Returns the changed profile.
    ///
    /// # Errors
    /// [`PhaseChange::OUTDATED`], [`Refusal::TooManyLabels`].
    pub(crate) fn applied_to(self, present: &Profile) -> Result<Profile, Refusal> {
        if present.phase != self.seen_phase || present.labels != self.seen_labels {
            return Err(PhaseChange::OUTDATED);
        }

        let mut changed = Profile { phase: self.phase, ..present.clone() };
        for (name, value) in self.labels {
            match value {
                Some(value) => changed.labels.insert(name, value),
                None => changed.labels.remove(&name),
            };
        }

        // The labels of a stop always have room, so a stopped tenant may have more than the limit.
        let counted = changed.labels.keys().filter(|name| !is_label_of_stop(name));
        if counted.count() > LABELS_MAX {
            return Err(Refusal::TooManyLabels);
        }
        Ok(changed)
    }

    pub(crate) fn encode(&self, w: &mut Encoder) {
        self.seen_phase.encode(w);
        profile::encode_labels(w, &self.seen_labels);
        self.phase.encode(w);
        profile::encode_label_changes(w, &self.labels);
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        Ok(PhaseChange {
            seen_phase: TenantPhase::decode(r)?,
            seen_labels: profile::decode_labels(r)?,
            phase: TenantPhase::decode(r)?,
            labels: profile::decode_label_changes(r)?,
        })
    }
}
