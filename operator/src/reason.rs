//! Why an object is not as its spec says, in the one word that conditions, events and a metric
//! show. Scripts and alerts match these words, so none is renamed.

/// Defines [`Reason`] from rows of `REASONS: IS_STALLED => REMEDY;`. A test writes the rows into
/// the manual.
macro_rules! reasons {
    ($($($reason:ident),+: $is_stalled:ident => $remedy:literal;)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Reason {
            $($($reason,)+)+
        }

        impl Reason {
            pub(crate) fn as_str(self) -> &'static str {
                match self {
                    $($(Reason::$reason => stringify!($reason),)+)+
                }
            }

            /// Returns whether the reason lasts until a person acts.
            pub(crate) fn is_stalled(self) -> bool {
                match self {
                    $($(Reason::$reason)|+ => $is_stalled,)+
                }
            }
        }

        #[cfg(test)]
        const REMEDIES: &[(&[Reason], &str)] = &[$((&[$(Reason::$reason),+], $remedy)),+];
    };
}

const STALLED: bool = true;
const PASSING: bool = false;

reasons! {
    Creating, Deleting, Moving, Cancelling, Restoring, Recovering, TimedOut, KubernetesFailed: PASSING => "Wait.";
    AddingMember, PromotingMember, RestartingMember, StoppingMember, RemovingMember, WaitingForMember, MarkingVolume,
    KeepingVolume, ExpandingVolume, ReplacingVolume, DeletingVolume, DeletingClaim, UpdatingCertificates,
    WaitingForStatefulSet, WaitingForClients: PASSING =>
        "Wait for this [step](#what-the-operator-does). If the step lasts, the message says what holds it up.";
    ReplacingCa: PASSING => "See [the CA](../operations/operator-certificates.md#replace-the-ca).";
    Draining, ClientsRemain, Forwarding: PASSING => "Wait, or move or restart what the message names. See [Moves](#moves).";
    CellNotFound, NoCell: PASSING => "Create or open the Cell, or choose another.";
    CellUnreachable: PASSING =>
        "[Look at the cell](../operations/status.md). A new cell has this reason until two members run. A serving cell \
         may have it for a minute after a node of the cluster's DNS has died.";
    CellNotFounded, Founding: PASSING =>
        "Look at the Cell. A new Cell with a backup waits until it has listed the store.";
    CellInUse: PASSING => "The deletion waits. Delete, move or restart what the message names.";
    DataStoreInUse: PASSING =>
        "The deletion waits, because a control plane uses the tenant. If the deletion is a mistake, \
         [get the Tenant back](../start/kamaji.md#only-the-tenant-was-deleted).";
    SourceNotFound: PASSING =>
        "Wait if the backup has not reached the time. Otherwise name another source.";
    SecretNotFound, SigningFailed: PASSING => "Certificates are not renewed meanwhile. Follow the message.";
    BackupUnread: PASSING =>
        "A new Tenant waits for a backup's store. See [recovery](../operations/operator-recovery.md#the-objects-are-lost).";
    KamajiNotFound: PASSING => "Install Kamaji.";
    BackupFailing: PASSING => "Run `tenurectl backup status`. Only the condition `BackupCurrent` has this reason.";
    SecretsUnsaved: PASSING =>
        "Follow the message of the Tenant's condition `SecretsSaved`. Only that condition and the metric have this \
         reason.";
    MembersDiffer: PASSING =>
        "See [members that differ](../operations/members-differ.md). Only the condition `MembersAgree` has this reason.";
    ClientsRefused, ClientsLost, CertificateEnds, ConnectionsUsedUp: PASSING =>
        "[List the clients](../operations/status.md#list-the-clients). Only a Tenant's condition `ClientsAtRisk` has these \
         reasons. That condition is absent while all is well, and does not change `Ready`.";
    Panicked: PASSING => "Report this bug with the operator's log. The operator tries again.";
    Outdated: PASSING => "Nothing. The object changed while the operator worked on it. Only the metric has this reason.";

    CellNotShared, NotAllowed: STALLED => "Share the Cell or let the Tenant in, or choose another Cell.";
    InvalidLimits, InvalidSpec, CellRefused, KubernetesRefused, CellUnfit, VolumeUnfit, NoZone, OldKeys,
    SecretsUnreadable: STALLED =>
        "Correct what the message names.";
    MemberStuck: STALLED =>
        "A member's pod has not run for five minutes. Correct the cause that the message names, or see \
         [a lost node](../operations/operator-recovery.md#a-node-is-lost).";
    NameTaken: STALLED => "A Secret or another object of that name is somebody else's. Choose another name.";
    InvalidSecret, ForeignCa: STALLED => "Certificates are not renewed meanwhile. Follow the message.";
    DataStoreShared, DataStoreOverridden: STALLED => "Give each control plane one Tenant.";
    PlaneMissesData: STALLED =>
        "A control plane of Kamaji has another prefix or user than the tenant's data. \
         [Correct the control plane](../start/kamaji.md#the-control-plane-misses-its-data).";
    Erased: STALLED =>
        "Kamaji has deleted the tenant's control plane. \
         [Bring it back](../start/kamaji.md#bring-a-deleted-cluster-back), or begin empty.";
    SecretsDiffer: STALLED =>
        "The namespace has other Secrets than the tenant has saved. \
         [Choose between them](../operations/saved-secrets.md#a-secret-differs-from-the-saved-one).";
    Suspended: STALLED => "Only the platform can end [this suspension](#suspend-a-tenant).";
    Stopped: STALLED => "The tenant has met a bug of Tenure. [Bring it back](../operations/stopped-tenant.md).";
    ForeignMember: STALLED =>
        "The cell has a member that is none of its pods. Remove that member with the command in the message.";
    Full, FullOfHistory: STALLED =>
        "The tenant refuses new objects. [Free some space](../operations/limits.md#a-tenant-is-out-of-space), or raise \
         its limit.";
    Alarm: STALLED => "See [out of space](../operations/limits.md#a-tenant-is-out-of-space).";
    Lost: STALLED =>
        "No Cell has the tenant. The operator puts no empty tenant in its place. \
         [Undelete or restore the tenant](../operations/continuous-backup.md) under its name.";
    WouldShutOut: STALLED =>
        "A move or a change of addresses waits for the clients that the message names. Restart them with the present \
         Secret, or set the annotation in the message.";
    SourceUsed: STALLED => "The `source` has [acted before](#copies). Undelete the later data, or ask for another copy.";
    NotMoved: STALLED => "Allow the move, or set `spec.cell` to where the tenant is.";
    Moved: STALLED =>
        "Add the Cell that serves the tenant. If the tenant was deleted, `tenurectl check` says how to delete its \
         forwarding record. If one of the two cells runs 0.1.0, set `spec.cell` and restart the kube-apiservers at \
         once, because the old cell refuses the new certificate.";
    Ambiguous, Namesake, MemberDamaged, MajorityLost, VolumesLost, VolumesRestored, EarlierBackup, RestoreFailed,
    InvalidSurvivor: STALLED => "See [recovery](../operations/operator-recovery.md).";
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "../docs/reference/operator.md";
    const BEGIN: &str = "<!-- Generated: UPDATE_GOLDENFILES=1 make t P=operator F=reason -->\n";
    const END: &str = "<!-- end -->";

    #[test]
    fn the_manual_has_every_reason() {
        let mut table = "| reason | `Stalled` | what to do |\n|---|---|---|\n".to_string();
        for (reasons, remedy) in REMEDIES {
            let words: Vec<_> = reasons.iter().map(|reason| format!("`{}`", reason.as_str())).collect();
            let stalled = if reasons[0].is_stalled() { "yes" } else { "no" };
            table += &format!("| {} | {stalled} | {remedy} |\n", words.join(", "));
        }
        let page = std::fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(BEGIN).unwrap();
        let (written, after) = rest.split_once(END).unwrap();
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            return std::fs::write(PAGE, [before, BEGIN, &table, END, after].concat()).unwrap();
        }
        assert_eq!(written, table, "the table is stale: {BEGIN}");
    }
}
