//! Whether the operator has saved the Secrets without which a restored cluster has no CA.
//!
//! The operator says so in a label of the tenant. A missing sealing key hits all tenants at once,
//! so one finding has them all.

use tenure_admin_api::v1::Tenant;

use super::finding::Diagnosis;
use super::operated::tenant_object;
use super::report::CellReport;
use crate::fleet::client_list::some_of;
use crate::fleet::labels::UNSAVED_LABEL;

pub(super) fn finding(cell: &CellReport) -> Option<Diagnosis> {
    let described = |tenant: &Tenant| {
        let reason = tenant.labels.get(UNSAVED_LABEL)?;
        Some(format!("{:?} ({})", tenant_object(tenant)?, reason.escape_debug()))
    };
    let unsaved = Vec::from_iter(cell.served().filter_map(described));
    let first = cell.served().find(|tenant| described(tenant).is_some())?;

    let what = format!(
        "the Secrets of these Tenants are not saved, so a cluster that is brought back may lack its CA: {}. Each \
         Tenant's condition SecretsSaved has the cause and the next step, as in saved-secrets.md",
        some_of(&unsaved)
    );
    Some(Diagnosis::problem("secrets", what, cell.command(&format!("tenant get {}", first.name))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::hosted::{OBJECT_NAME_LABEL, OBJECT_NAMESPACE_LABEL};

    fn tenant(name: &str, labels: &[(&str, &str)]) -> Tenant {
        let owner = [(OBJECT_NAMESPACE_LABEL, "shop"), (OBJECT_NAME_LABEL, name)];
        let labels = labels.iter().chain(&owner).map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Tenant { name: name.to_string(), labels, ..Tenant::default() }
    }

    #[test]
    fn one_problem_names_the_tenants_with_unsaved_secrets() {
        let mut cell = CellReport::default();
        cell.tenants.get_or_insert_default().push(tenant("saved", &[]));
        assert!(finding(&cell).is_none());

        let unsaved = ["a", "b"].map(|name| tenant(name, &[(UNSAVED_LABEL, "SecretNotFound")]));
        cell.tenants.get_or_insert_default().extend(unsaved);
        let found = finding(&cell).unwrap().finding;
        assert!(found.is_problem && found.remedy.starts_with("tenurectl tenant get a "));
        assert!(found.what.contains(r#": "shop/a" (SecretNotFound); "shop/b" (SecretNotFound). "#), "{}", found.what);
    }
}
