//! What one cell and its members say of themselves.

use std::collections::BTreeMap;

use futures::future::{join_all, try_join_all};
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::get_cell_response::Member;
use tenure_admin_api::v1::get_member_report_response::Forwarding;
use tenure_x509::Certificate;
use tenure_x509::files::{certificates, certificates_of};
use tonic::Code;

use super::backups;
use super::finding::Finding;
use super::hold;
use crate::fleet::cell::{Cell, Reached};
use crate::fleet::error::CellsError;
use crate::fleet::features::{CellFeatures, empty_if_unknown};
use crate::fleet::hosted::{STOPPED_LABEL, stopped_because};
use crate::fleet::members::{Members, is_without_backup};
use crate::fleet::placement::{CellPlacement, has_left};
use crate::fleet::residence::Residence;
use crate::fleet::retry::call;
use crate::fleet::space::{filler, limit_near};
use crate::output::{bytes, moment, shell_word};

/// The same thresholds as those of the alerts.
const ENDS_SOON_MS: i64 = 30 * 86_400_000;
pub(crate) const NEAR_LIMIT_PERCENT: u64 = 80;

const DIFFERS: &str = "differs";

/// One cell. What could not be asked has its default.
#[derive(Debug, Default)]
pub struct CellReport {
    pub name: String,
    pub status: api::GetCellResponse,
    pub placement: CellPlacement,
    /// The second as of which all tenants can be restored. `None`: it keeps no backup.
    pub backup_until_seconds: Option<i64>,
    pub findings: Vec<Finding>,
    /// `None`: they are not known.
    pub(super) tenants: Option<Vec<api::Tenant>>,
    /// The certificates that it has signed, by the name of their tenant.
    signed: BTreeMap<String, Vec<Signed>>,
    pub(super) backup_folder: Option<String>,
    /// How each forwarding record has fared at the member where it fared worst.
    pub(super) forwardings: BTreeMap<String, Forwarding>,
}

impl CellReport {
    /// Asks one cell and each of its members.
    pub(super) async fn of(cell: &Cell) -> Self {
        let mut report = CellReport { name: cell.name.clone(), backup_until_seconds: Some(0), ..CellReport::default() };
        if let Err(error) = report.ask(cell).await {
            report.add("unreachable", error.to_string(), "cell status");
        }
        report
    }

    /// Returns the tenants that the cell serves, as far as they are known.
    pub fn served(&self) -> impl Iterator<Item = &api::Tenant> {
        self.tenants.iter().flatten().filter(|tenant| Residence::of(tenant).is_served())
    }
}

type Signed = api::list_credentials_response::Certificate;

/// Looks at the certificates of each served tenant, with those that its former cells have signed.
pub(super) fn look_at_certificates(reports: &mut [CellReport]) {
    let mut of_former = BTreeMap::<(String, i64), Vec<Signed>>::new();
    for report in reports.iter_mut() {
        for tenant in report.tenants.iter().flatten().filter(|tenant| !Residence::of(tenant).is_served()) {
            let signed = report.signed.remove(&tenant.name).unwrap_or_default();
            of_former.entry((tenant.name.clone(), tenant.created_at_ms)).or_default().extend(signed);
        }
    }
    for report in reports {
        for tenant in report.served().cloned().collect::<Vec<_>>() {
            let former = of_former.remove(&(tenant.name.clone(), tenant.created_at_ms));
            report.look_at_certificates(&tenant, former.unwrap_or_default());
        }
    }
}

impl CellReport {
    /// Returns whether the members have the same data. `None`: they have compared none.
    pub fn members_agree(&self) -> Option<bool> {
        let differs = self.has(DIFFERS);
        (differs || self.status.compared_at_ms != 0).then_some(!differs)
    }

    pub(super) fn has(&self, kind: &str) -> bool {
        self.findings.iter().any(|finding| finding.kind == kind)
    }

    pub(super) fn member_urls(&self) -> Vec<String> {
        self.status.members.iter().flat_map(|member| member.client_urls.clone()).collect()
    }

    /// Adds a problem that this command of `tenurectl` mends in this cell.
    pub(super) fn add(&mut self, kind: &'static str, what: String, command: &str) {
        self.problem(kind, what, self.command(command));
    }

    fn command(&self, command: &str) -> String {
        format!("tenurectl {command} --cell {}", shell_word(&self.name))
    }

    /// Adds a problem for each way in which the members' settings of the backup differ.
    fn add_settings(&mut self, differences: impl IntoIterator<Item = String>) {
        for difference in differences {
            let what = format!("{difference}: give all members the same --backup, --backup-retention and key file");
            self.add("backup", what, "cell status");
        }
    }

    fn problem(&mut self, kind: &'static str, what: String, remedy: String) {
        self.findings.push(Finding::problem(kind, what, remedy));
    }

    fn note(&mut self, kind: &'static str, what: String, remedy: String) {
        self.findings.push(Finding::note(kind, what, remedy));
    }

    /// Returns how a certificate with this end is described, if that is soon.
    fn ends(&self, not_after_ms: i64) -> Option<String> {
        let verb = if not_after_ms < self.status.now_ms { "has ended" } else { "ends" };
        (not_after_ms < self.status.now_ms + ENDS_SOON_MS).then(|| format!("{verb} {}", moment(not_after_ms)))
    }

    fn look_at_members(&mut self) {
        let voters = self.status.members.iter().filter(|of| !of.is_learner).count();
        for member in self.status.members.clone() {
            if let Some(health) = member.health.filter(|health| !health.is_up) {
                self.add("member", format!("member {:?} is down: {}", member.name, health.reason), "cell status");
            } else if member.is_learner && voters % 2 == 0 {
                // A replacement that was left half done: with this vote one more member could fail.
                let what = format!(
                    "member {:?} has no vote yet, so the cell has only {voters} voters: run etcdctl member promote {:x}",
                    member.name, member.id
                );
                self.add("learner", what, "cell status");
            }
        }
    }

    async fn ask(&mut self, cell: &Cell) -> Result<(), CellsError> {
        self.status = cell.status().await?;
        self.look_at_members();
        if !self.status.problem.is_empty() {
            self.add("majority", self.status.problem.clone(), "cell status");
            return Ok(());
        }
        if !CellFeatures::of(&self.status).is_current {
            let what = "it has only just started, or a member runs version 0.1.0, which does not report everything: \
                        see upgrade.md";
            self.add("version", what.to_string(), "cell status");
        }
        let own = cell.tls.cert.iter().filter_map(|file| certificates(file).ok()).flatten();
        if let Some(ends) = own.filter_map(|der| end_ms(&der)).min().and_then(|end| self.ends(end)) {
            let command = format!("cell admin-credentials --out admin-{:x}", self.status.cluster_id);
            self.add("certificate", format!("your own certificate {ends}"), &command);
        }
        let mut members = Members::of(cell).await?;
        for error in &members.unanswered {
            self.add("unreachable", error.of_one_member(), "cell status");
        }
        let mut accused = Vec::new();
        for member in &mut members.reached {
            accused.extend(self.ask_member(member).await?);
        }
        self.look_at_differences(&accused);
        self.ask_backup(&mut members).await;
        self.ask_for_reports(&members).await?;
        // The question needs all members, and waits for one that hangs.
        if self.status.members.iter().filter_map(|member| member.health.as_ref()).all(|health| health.is_up) {
            self.findings.extend(hold::finding(&members, &self.name, self.status.now_ms).await?);
        }
        let (tenants, member) = (members.tenants().await?, &mut members.reached[0]);
        self.placement = CellPlacement::of(tenants.iter().find(|tenant| tenant.name == "default").cloned());
        if self.placement.is_reached_by(&self.status) || self.status.tenants >= self.status.tenants_max {
            let remedy = format!("tenurectl cell capacity {}", shell_word(&self.name));
            let what = "it is at its capacity, and gets no new tenants until --tenants or --stored-bytes raises that";
            self.note("capacity", what.to_string(), remedy);
        }
        for restore in member.restores().await? {
            if restore.source == STOPPED_LABEL.as_bytes() {
                let what = format!(
                    "the import, move or restore of {:?} is stopped, because its data ends members: see \
                     stopped-tenant.md",
                    restore.name
                );
                self.add("stopped", what, "cell status");
                continue;
            }
            let what = format!(
                "{:?} is being written, {} keys so far, or that was abandoned: to go on, repeat the import, move or \
                 restore, because --cancel deletes what has arrived",
                restore.name, restore.keys
            );
            self.add("transfer", what, &format!("tenant restore {} --cancel", restore.name));
        }
        for tenant in &tenants {
            if !has_left(tenant) {
                self.look_at(tenant);
                self.ask_space(member, tenant).await;
            }
            self.signed.insert(tenant.name.clone(), signed(member, &tenant.name).await?);
        }
        self.tenants = Some(tenants);
        Ok(())
    }

    /// `accused` has a member once for each one that differs from it. One of them may be the odd
    /// one, so only a majority tells which member to remove.
    fn look_at_differences(&mut self, accused: &[Member]) {
        let voters = self.status.members.iter().filter(|of| !of.is_learner).count();
        for (id, member) in BTreeMap::from_iter(accused.iter().map(|of| (of.id, of))) {
            let reports = accused.iter().filter(|of| of.id == id).count();
            let (name, tenants) = (&member.name, member.differing_tenants.join(", "));
            let what = format!("member {name:?} has other data of {tenants} than {reports} of {voters} voters");
            let step = match reports > voters / 2 {
                true => format!("run etcdctl member remove {id:x}"),
                false => "etcdctl get --consistency=s at each member shows which is right".to_string(),
            };
            self.add(DIFFERS, format!("{what}: {step}, as in members-differ.md"), "cell status");
        }
    }

    /// Returns the members that have other data than this one.
    async fn ask_member(&mut self, member: &mut Reached) -> Result<Vec<Member>, CellsError> {
        let status = member.cell.status().await?;
        self.status.compared_at_ms = self.status.compared_at_ms.max(status.compared_at_ms);
        for (file, seconds) in BTreeMap::from_iter(status.certificates_not_after_seconds) {
            let Some(ends) = self.ends(seconds * 1_000) else { continue };
            let ends = if seconds == 0 { "cannot be used" } else { &ends };
            let what = format!("a certificate in {file} of the member at {} {ends}", member.cell.endpoints.join(","));
            let step = "renew it with tenurectl cell init --add-members, as in certificates.md";
            self.add("certificate", format!("{what}: {step}"), "cell status");
        }
        Ok(status.members.into_iter().filter(|other| !other.differing_tenants.is_empty()).collect())
    }

    /// Has each member try the forwarding records, and compares their keys.
    async fn ask_for_reports(&mut self, members: &Members) -> Result<(), CellsError> {
        let ask = |mut member: Reached| async move {
            let report = empty_if_unknown(call!(member.get_member_report(api::GetMemberReportRequest::default())))?;
            Ok::<_, CellsError>((member.cell.endpoints.join(","), report))
        };
        let mut keys = Vec::new();
        for (member, report) in try_join_all(members.reached.iter().cloned().map(ask)).await? {
            keys.push((member, report.backup_key_ids));
            if report.are_deletions_refused {
                let what = "the backup's store refuses deletions, so expired objects stay: see backup-store.md";
                self.note("store", what.to_string(), self.command("backup status"));
            }
            for probe in report.forwardings {
                if self.forwardings.get(&probe.tenant).is_none_or(|known| known.error.is_empty()) {
                    self.forwardings.insert(probe.tenant.clone(), probe);
                }
            }
        }
        self.add_settings(backups::of_keys(&keys));
        let (asked, all) = (members.reached.len() + members.unanswered.len(), self.status.members.len());
        if asked < all {
            let what = format!(
                "only {asked} of its {all} members are known, so the others' settings are not checked: add the cell \
                 again, with an --endpoint for each member"
            );
            self.note("member", what, self.command("cell status"));
        }
        Ok(())
    }

    async fn ask_backup(&mut self, members: &mut Members) {
        match members.backup().await {
            Err(error) if is_without_backup(&error) => {
                self.backup_until_seconds = None;
                let what = "it keeps no backup: start each member with --backup and --backup-key-file";
                self.add("no-backup", what.to_string(), "cell status");
            }
            Err(error) => self.add("backup", error.to_string(), "backup status"),
            Ok(state) => {
                self.backup_until_seconds = Some(state.until_seconds);
                self.backup_folder = Some(state.cell.clone());
                if !state.problem.is_empty() {
                    self.add("backup", format!("the backup is not up to date: {}", state.problem), "backup status");
                    return;
                }
                let each = members.reached.iter().map(|member| backups::of_member(member.clone(), &state));
                self.add_settings(join_all(each).await.into_iter().flatten());
            }
        }
    }

    /// A compaction or a deletion destroys data, so it is the administrator's choice and no remedy.
    async fn ask_space(&mut self, member: &mut Reached, tenant: &api::Tenant) {
        let Some(limit) = limit_near(tenant, NEAR_LIMIT_PERCENT) else { return };
        let (name, stored_bytes) = (&tenant.name, tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes));
        let filler = filler(member, tenant).await.unwrap_or_else(|error| format!("its keys are unknown: {error}"));
        let what = format!("{name:?} stores {} of {}, and {filler}", bytes(stored_bytes), bytes(limit));
        self.add(
            "limit",
            what,
            &format!("tenant limits {name} --stored-bytes {}", limit.max(stored_bytes).saturating_mul(2)),
        );
    }

    fn look_at(&mut self, tenant: &api::Tenant) {
        let (name, usage) = (&tenant.name, tenant.usage.clone().unwrap_or_default());
        if !Residence::of(tenant).is_served() {
            let remedy = format!("tenurectl tenant move {name} --to-cell {}", shell_word(&self.name));
            self.problem("transfer", format!("the move of {name:?} into this cell is unfinished"), remedy);
        }
        if let Some(cause) = stopped_because(tenant) {
            let what = format!("{name:?} is stopped, because {cause}: bring it back as in stopped-tenant.md");
            self.add("stopped", what, &format!("tenant get {name}"));
        }
        if !usage.alarms.is_empty() {
            self.add(
                "alarm",
                format!("{name:?} has the alarm {}", usage.alarms.join(", ")),
                &format!("tenant disarm {name}"),
            );
        }
        let own = certificates_of(&tenant.trusted_ca_pem).unwrap_or_default();
        if let Some(ends) = own.iter().filter_map(|der| end_ms(der)).max().and_then(|end| self.ends(end)) {
            let what = format!("the CA of {name:?} {ends}: give the next one to tenurectl tenant trusted-ca --file");
            self.add("certificate", what, &format!("tenant get {name}"));
        }
    }

    /// Looks at the last certificate of each user of a tenant. `all` has those of its former cells.
    fn look_at_certificates(&mut self, tenant: &api::Tenant, mut all: Vec<Signed>) {
        all.extend(self.signed.remove(&tenant.name).unwrap_or_default());
        all.retain(|of| !is_revoked(of, tenant));
        let tenant = &tenant.name;
        all.sort_by_key(|of| of.not_after_ms);
        for last in BTreeMap::from_iter(all.iter().map(|of| ((&of.uri, &of.user), of))).into_values() {
            let Some(ends) = self.ends(last.not_after_ms) else { continue };
            let (user, serial) = (&last.user, &last.serial);
            let what =
                format!("the certificate {serial} of user {user:?} of {tenant:?} {ends}; revoke it if it is unused");
            let command = match last.uri.starts_with(tenure_admin_api::TENANT_URI_PREFIX) {
                true => format!("tenant credentials {tenant}"),
                false if last.uri == tenure_admin_api::ADMIN_URI => "cell admin-credentials".to_string(),
                false => "cell admin-credentials --read-only".to_string(),
            };
            self.add("certificate", what, &format!("{command} --user {} --out after-{serial}", shell_word(user)));
        }
    }
}

/// Returns whether a tenant refuses a listed certificate. A cell that the tenant has left lists its
/// own, and does not know of later revocations.
pub fn is_revoked(listed: &Signed, tenant: &api::Tenant) -> bool {
    listed.is_revoked
        || listed.not_before_ms < tenant.credentials_valid_from_ms
        || tenant.revoked_serials.contains(&listed.serial)
}

async fn signed(member: &mut Reached, tenant: &str) -> Result<Vec<Signed>, CellsError> {
    match call!(member.list_credentials(api::ListCredentialsRequest { tenant: tenant.to_string() })) {
        // The tenant was deleted meanwhile.
        Err(error) if error.status().is_some_and(|status| status.code() == Code::NotFound) => Ok(Vec::new()),
        listed => Ok(empty_if_unknown(listed)?.certificates),
    }
}

fn end_ms(der: &[u8]) -> Option<i64> {
    i64::try_from(Certificate::read(der).ok()?.not_after().as_secs()).ok()?.checked_mul(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_is_a_problem_only_where_its_vote_is_missed() {
        for (voters, problems) in [(2, 1), (3, 0)] {
            let mut report = CellReport::default();
            report.status.members = vec![Member::default(); voters];
            report.status.members.push(Member { id: 10, is_learner: true, ..Member::default() });
            report.look_at_members();
            assert_eq!(report.findings.len(), problems);
            assert!(report.findings.iter().all(|finding| finding.what.ends_with("etcdctl member promote a")));
        }
    }
}
