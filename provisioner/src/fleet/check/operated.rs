//! The advice that differs where the operator is in charge. It undoes changes by hand, and its
//! members have no flags or files to edit, so there the advice names the fields of its objects.

use tenure_admin_api::v1 as api;

use crate::fleet::hosted::{OBJECT_NAME_LABEL, OBJECT_NAMESPACE_LABEL};

/// Something that has to be done to a cell.
#[derive(Clone, Copy)]
pub(super) enum CellChange {
    StartBackup,
    AlignBackup,
    Promote(u64),
    Remove(u64),
    RenewCertificate,
    ReplaceCa,
    AddHost,
    RaiseCapacity,
    EnlargeDisks,
    AddMemory,
    SpreadOverZones,
}

impl CellChange {
    /// Returns how to make the change in this cell.
    pub(super) fn advice(self, status: &api::GetCellResponse) -> String {
        cell_object(status).map_or_else(|| self.by_hand(), |cell| self.by_operator(cell))
    }

    fn by_hand(self) -> String {
        match self {
            Self::StartBackup => "start each member with --backup and --backup-key-file".into(),
            Self::AlignBackup => "give all members the same --backup, --backup-retention and key file".into(),
            Self::Promote(id) => format!("run etcdctl member promote {id:x}"),
            Self::Remove(id) => format!("run etcdctl member remove {id:x}"),
            Self::RenewCertificate => "renew it with tenurectl cell init --add-members, as in certificates.md".into(),
            Self::ReplaceCa => "that is a CA, so follow \"Replace the CA\" in certificates.md".into(),
            Self::AddHost => {
                "Add that host to the members' certificates with tenurectl cell init --add-members, as in certificates.md"
                    .into()
            }
            Self::RaiseCapacity => "--tenants or --stored-bytes raises that".into(),
            Self::EnlargeDisks => "enlarge the disks".into(),
            Self::AddMemory => "give the members more memory".into(),
            Self::SpreadOverZones => "give each member its --zone, and replace a member as in members.md".into(),
        }
    }

    fn by_operator(self, cell: &str) -> String {
        let wait = |step| format!("the operator {step}, and kubectl describe cell {cell} shows what it waits for");
        let field = |name| format!("spec.managed.{name} of the Cell {cell} (cell.managed.{name} in the chart)");
        match self {
            Self::StartBackup => format!("set {}", field("backup")),
            Self::AlignBackup => wait("restarts all members with the Cell's backup"),
            Self::Promote(_) => wait("promotes the member"),
            Self::Remove(_) => "check that the majority is right, and delete the member's volume claim".into(),
            Self::RenewCertificate => wait("renews it"),
            Self::ReplaceCa => "that is a CA, so follow \"Replace the CA\" in operator-certificates.md".into(),
            Self::AddHost => format!("Add that host to {}", field("serverNames")),
            Self::RaiseCapacity => format!("spec.capacity of the Cell {cell} raises that"),
            Self::EnlargeDisks => format!("raise {}", field("storage.size")),
            Self::AddMemory => format!("raise the memory in {}", field("resources")),
            Self::SpreadOverZones => format!("set {} to Required", field("zoneSpread")),
        }
    }
}

/// Returns how to renew the credentials of these tenants. Only the administrator knows where the
/// files are, so this is no remedy.
pub(super) fn renewal(tenants: &[api::Tenant]) -> &'static str {
    if tenants.iter().any(|tenant| tenant_object(tenant).is_some()) {
        "Take a Tenant's present credentials from its Secret, and renew other credentials with tenurectl tenant \
         rotate --all --out DIR"
    } else {
        "Renew the credentials with tenurectl tenant rotate --all --out DIR"
    }
}

/// Returns `NAMESPACE/NAME` of a tenant's `Tenant`.
pub(super) fn tenant_object(tenant: &api::Tenant) -> Option<String> {
    Some(format!("{}/{}", tenant.labels.get(OBJECT_NAMESPACE_LABEL)?, tenant.labels.get(OBJECT_NAME_LABEL)?))
}

/// Returns the name of a managed cell's `Cell`. Every release of the operator names the members and
/// their Service after that object.
pub(super) fn cell_object(status: &api::GetCellResponse) -> Option<&str> {
    status.members.iter().find_map(|member| {
        let (cell, _) = member.name.strip_prefix("tenure-")?.rsplit_once('-')?;
        let own = format!("https://{}.tenure-{cell}-members.", member.name);
        if member.client_urls.iter().any(|url| url.starts_with(&own)) { Some(cell) } else { None }
    })
}

#[cfg(test)]
mod tests {
    use tenure_admin_api::v1::get_cell_response::Member;

    use super::*;

    #[test]
    fn only_a_managed_cell_is_told_of_fields() {
        for (name, domain, wanted) in [
            ("tenure-east-1-0", "tenure-east-1-members.tenure.svc", "spec.managed.backup of the Cell east-1 "),
            ("tenure-0", "tenure-members.tenure.svc", "--backup"),
            ("tenure-east-1", "example.com", "--backup"),
        ] {
            let client_urls = vec![format!("https://{name}.{domain}:2379")];
            let members = vec![Member { name: name.to_string(), client_urls, ..Member::default() }];
            let advice = CellChange::StartBackup.advice(&api::GetCellResponse { members, ..Default::default() });
            assert!(advice.contains(wanted), "{name}: {advice}");
        }
    }
}
