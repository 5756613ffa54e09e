//! What one cell and its members say of themselves.

use std::collections::BTreeMap;

use chrono::Utc;
use futures::future::try_join_all;
use tenure_admin_api::v1::get_cell_response::Member;
use tenure_admin_api::v1::get_member_report_response::Forwarding;
use tenure_admin_api::{ENDS_SOON_MS, TENANT_URI_PREFIX, v1 as api};
use tenure_x509::Certificate;
use tenure_x509::files::{certificates, certificates_of};

use super::backups;
use super::clocks::{self, ClockReading};
use super::finding::{Diagnosis, Effect, Finding};
use super::operated::{self, CellChange, cell_object, tenant_object};
use super::patience::{self, is_down};
use super::{hold, members, waits};
use crate::fleet::IMPORT_SOURCE_PREFIX;
use crate::fleet::cell::{Cell, Reached};
use crate::fleet::client_list::ClientList;
use crate::fleet::error::CellsError;
use crate::fleet::features::{CellFeatures, cell_status, empty_if_unknown};
use crate::fleet::hosted::{Loss, STOPPED_LABEL, has_fallen_back, stopped_because};
use crate::fleet::lockout::is_ca;
use crate::fleet::member_problems::MemberProblems;
use crate::fleet::members::{Members, connections, is_without_backup};
use crate::fleet::placement::{CellPlacement, has_left};
use crate::fleet::residence::Residence;
use crate::fleet::retry::call;
use crate::fleet::space::{filler, is_mostly_history, limit_near};
use crate::fleet::zones::{ZoneSpread, ZoneVerdict, Zones};
use crate::output::{bytes, moment, shell_word};

/// The same threshold as that of the alerts.
pub(crate) const NEAR_LIMIT_PERCENT: u64 = 80;

/// Tenants near their limits whose keys one check has the cell read. Each takes a call.
const READ_TENANTS_MAX: usize = 10;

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
    /// Internal. The same, each with what its command does.
    #[doc(hidden)]
    pub diagnoses: Vec<Diagnosis>,
    /// `None`: they are not known.
    pub(super) tenants: Option<Vec<api::Tenant>>,
    pub(super) client_list: ClientList,
    /// What the members that answer say of themselves.
    pub(super) members: Vec<api::GetMemberResponse>,
    /// The newest certificates that end soon, of administrators and of clients that are not seen.
    pub(super) unseen_ends: Vec<String>,
    pub(super) stable_urls: Vec<String>,
    /// The newest valid certificate of each served tenant that has no connection.
    pub(super) unconnected: BTreeMap<String, Signed>,
    pub(super) backup_folder: Option<String>,
    clocks: Vec<ClockReading>,
    /// See [`READ_TENANTS_MAX`].
    read_tenants: usize,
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

impl CellReport {
    /// Returns whether the members have the same data. `None`: they have compared none.
    pub fn members_agree(&self) -> Option<bool> {
        if self.has(DIFFERS) {
            return Some(false);
        }
        if self.status.compared_at_ms == 0 { None } else { Some(true) }
    }

    pub(super) fn has(&self, kind: &str) -> bool {
        self.diagnoses.iter().any(|found| found.finding.kind == kind)
    }

    pub(super) fn member_urls(&self) -> Vec<String> {
        self.status.members.iter().flat_map(|member| member.client_urls.clone()).collect()
    }

    /// Adds a problem for which this command of `tenurectl` is a start in this cell.
    pub(super) fn add(&mut self, kind: &'static str, what: String, command: &str) {
        self.add_with(Effect::Starts, kind, what, command);
    }

    pub(super) fn command(&self, command: &str) -> String {
        format!("tenurectl {command} --cell {}", shell_word(&self.name))
    }

    pub(super) fn renewal(&self) -> &'static str {
        operated::renewal(self.tenants.as_deref().unwrap_or_default())
    }

    /// Adds a problem for each way in which the members' settings of the backup differ.
    fn add_settings(&mut self, differences: impl IntoIterator<Item = String>) {
        for difference in differences {
            let what = format!("{difference}: {}", CellChange::AlignBackup.advice(&self.status));
            self.add("backup", what, "cell status");
        }
    }

    fn add_with(&mut self, effect: Effect, kind: &'static str, what: String, command: &str) {
        self.diagnoses.push(Diagnosis::problem(kind, what, self.command(command)).with(effect));
    }

    fn note(&mut self, kind: &'static str, what: String, remedy: String) {
        self.diagnoses.push(Diagnosis::note(kind, what, remedy));
    }

    /// Returns how a certificate with this end is described, if that is soon.
    fn ends(&self, not_after_ms: i64) -> Option<String> {
        if not_after_ms >= self.status.now_ms + ENDS_SOON_MS {
            return None;
        }

        let verb = if not_after_ms < self.status.now_ms { "has ended" } else { "ends" };
        Some(format!("{verb} {}", moment(not_after_ms)))
    }

    /// It is no problem, because many sites have only one zone.
    fn look_at_zones(&mut self, tenants: &[api::Tenant]) {
        let Some(default) = tenants.iter().find(|tenant| tenant.name == "default") else { return };
        let Some(spread) = ZoneSpread::of(&self.status, &Zones::of_labels(&default.labels)) else { return };

        let what = match spread.verdict() {
            ZoneVerdict::Survives | ZoneVerdict::WeakenedTo(_) => spread.to_string(),
            ZoneVerdict::DependsOn(_) | ZoneVerdict::Unknown => {
                format!("{spread}. With three zones, {}", CellChange::SpreadOverZones.advice(&self.status))
            }
        };
        self.note("zones", what, self.command("cell status"));
    }

    fn look_at_members(&mut self, problems: &MemberProblems) {
        let voters = self.status.members.iter().filter(|of| !of.is_learner).count();
        for member in self.status.members.clone() {
            if let Some(health) = member.health.filter(|health| !health.is_up) {
                let mut what = format!("member {:?} is down: {}", member.name, health.reason);
                if let Some(cell) = cell_object(&self.status) {
                    what += &format!("; kubectl describe cell {cell} has the state of its pod");
                }
                self.add("member", what, "cell status");
            } else if member.is_learner && voters % 2 == 0 {
                // A replacement that was left half done: with this vote one more member could fail.
                let is_copying = problems.of(member.id).is_some_and(|of| of.copy.is_some());
                let first = if is_copying { "wait until it has copied the cell, and then " } else { "" };
                // A member gets its name when it has caught up.
                let name = if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() };
                let what = format!(
                    "member {name:?} has no vote yet, so the cell has only {voters} voters: {first}{}",
                    CellChange::Promote(member.id).advice(&self.status)
                );
                self.add("learner", what, "cell status");
            }
        }
    }

    async fn ask(&mut self, cell: &Cell) -> Result<(), CellsError> {
        let (status, problems) = patience::status(cell).await?;
        self.status = status;
        self.look_at_members(&problems);
        self.diagnoses.extend(members::findings(&self.status, &problems, |command| self.command(command)));
        if !self.status.problem.is_empty() {
            self.add("majority", self.status.problem.clone(), "cell status");
            return Ok(());
        }
        // No further question would get an answer.
        if !self.status.members.is_empty() && self.status.members.iter().all(is_down) {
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
        let down = Vec::from_iter(self.status.members.iter().filter(|member| is_down(member)).map(|member| member.id));
        for error in members.unanswered_except(&down) {
            self.add("unreachable", error.of_one_member(), "cell status");
        }

        let mut accused = Vec::new();
        for (title, mut member) in members.titled() {
            accused.extend(self.ask_member(&title, &mut member).await?);
        }
        self.look_at_differences(&accused);
        self.diagnoses.extend(clocks::finding(&self.clocks, self.command("cell status")));

        self.ask_backup(&mut members).await;
        self.ask_for_reports(&members).await?;
        self.diagnoses.extend(waits::findings(&self.status, &members, |command| self.command(command)).await?);
        // The question needs all members, and waits for one that hangs.
        if self.status.members.iter().filter_map(|member| member.health.as_ref()).all(|health| health.is_up) {
            self.diagnoses.extend(hold::finding(&members, &self.name, self.status.now_ms).await?);
        }

        self.client_list = ClientList::of(&members, "").await?;
        self.members = members.described.clone();
        let tenants = members.tenants().await?;
        let member = &mut members.reached[0];
        self.stable_urls = empty_if_unknown(call!(member.get_access(api::GetAccessRequest {})))?.client_urls;
        self.placement = CellPlacement::of(tenants.iter().find(|tenant| tenant.name == "default").cloned());
        self.look_at_zones(&tenants);

        if self.placement.is_reached_by(&self.status) || self.status.tenants >= self.status.tenants_max {
            let remedy = format!("tenurectl cell capacity {}", shell_word(&self.name));
            let what = format!(
                "it is at its capacity, and gets no new tenants until {}",
                CellChange::RaiseCapacity.advice(&self.status)
            );
            self.note("capacity", what, remedy);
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

            let mut what = format!(
                "{:?} is being written, {} keys so far, or that was abandoned: to go on, repeat the import, move or \
                 restore, because --cancel deletes what has arrived",
                restore.name, restore.keys
            );
            if restore.source.starts_with(IMPORT_SOURCE_PREFIX.as_bytes()) {
                what += &format!(
                    ". If its etcd is lost or was restored, this copy may be the newest state, and {} opens it",
                    self.command(&format!("tenant import {} --open-copy", restore.name))
                );
            }
            self.add_with(Effect::DropsData, "transfer", what, &format!("tenant restore {} --cancel", restore.name));
        }

        for tenant in &tenants {
            if !has_left(tenant) {
                self.look_at(tenant);
                self.ask_space(member, tenant).await;
            }
        }
        self.ask_signed(member, &tenants).await?;
        self.tenants = Some(tenants);
        Ok(())
    }

    /// Looks at what the cell has signed, for those holders that its members do not see.
    async fn ask_signed(&mut self, member: &mut Reached, tenants: &[api::Tenant]) -> Result<(), CellsError> {
        let mut wanted = Vec::from_iter(tenants.iter().filter(|tenant| Residence::of(tenant).is_served()));
        // The administrators' certificates are listed with those of `default`.
        wanted.retain(|tenant| self.are_holders_unseen(tenant) || tenant.name == "default");

        let mut signed = member.certificates(wanted.iter().map(|tenant| tenant.name.clone()).collect()).await?;
        for tenant in wanted {
            self.look_at_signed(tenant, signed.remove(&tenant.name).unwrap_or_default());
        }
        Ok(())
    }

    fn are_holders_unseen(&self, tenant: &api::Tenant) -> bool {
        tenant.trusted_ca_pem.is_empty() && (connections(tenant) == 0 || self.client_list.older_members > 0)
    }

    fn look_at_signed(&mut self, tenant: &api::Tenant, mut all: Vec<Signed>) {
        let are_unseen = self.are_holders_unseen(tenant);
        all.retain(|of| !of.is_revoked && (are_unseen || !of.uri.starts_with(TENANT_URI_PREFIX)));

        let is_usable = |of: &&Signed| of.uri.starts_with(TENANT_URI_PREFIX) && of.not_after_ms > self.status.now_ms;
        if connections(tenant) == 0
            && let Some(newest) = all.iter().rfind(is_usable)
        {
            self.unconnected.insert(tenant.name.clone(), newest.clone());
        }

        all.sort_by_key(|of| of.not_after_ms);
        for last in BTreeMap::from_iter(all.iter().map(|of| ((&of.uri, &of.user), of))).into_values() {
            let Signed { user, uri, serial, .. } = last;
            if let Some(ends) = self.ends(last.not_after_ms) {
                self.unseen_ends.push(format!("{serial} of user {user:?} of {uri} {ends}"));
            }
        }
    }

    /// `accused` has a member once for each one that differs from it. One of them may be the odd
    /// one, so only a majority tells which member to remove.
    fn look_at_differences(&mut self, accused: &[Member]) {
        let voters = self.status.members.iter().filter(|of| !of.is_learner).count();
        for (id, member) in BTreeMap::from_iter(accused.iter().map(|of| (of.id, of))) {
            let reports = accused.iter().filter(|of| of.id == id).count();
            let name = &member.name;
            let tenants = member.differing_tenants.join(", ");
            let what = format!("member {name:?} has other data of {tenants} than {reports} of {voters} voters");
            let step = if reports > voters / 2 {
                CellChange::Remove(id).advice(&self.status)
            } else {
                "etcdctl get --consistency=s at each member shows which is right".to_string()
            };
            self.add(DIFFERS, format!("{what}: {step}, as in members-differ.md"), "cell status");
        }
    }

    /// Returns the members that have other data than this one.
    async fn ask_member(&mut self, title: &str, member: &mut Reached) -> Result<Vec<Member>, CellsError> {
        let asked_ms = Utc::now().timestamp_millis();
        let status = cell_status(&mut member.client).await.map_err(|status| member.cell.call_error(status))?;
        self.clocks.push(ClockReading::new(title, status.now_ms, asked_ms, Utc::now().timestamp_millis()));
        self.status.compared_at_ms = self.status.compared_at_ms.max(status.compared_at_ms);

        let authorities = certificates_of(&status.ca_pem).unwrap_or_default();
        for (file, seconds) in BTreeMap::from_iter(status.certificates_not_after_seconds) {
            let Some(ends) = self.ends(seconds * 1_000) else { continue };
            let ends = if seconds == 0 { "cannot be used" } else { &ends };
            let what = format!("a certificate in {file} of {title} {ends}");
            let is_of_ca = authorities.iter().any(|ca| end_ms(ca) == Some(seconds * 1_000));
            let change = if is_of_ca { CellChange::ReplaceCa } else { CellChange::RenewCertificate };
            self.add("certificate", format!("{what}: {}", change.advice(&self.status)), "cell status");
        }

        Ok(status.members.into_iter().filter(|other| !other.differing_tenants.is_empty()).collect())
    }

    /// Has each member try the forwarding records, and compares their keys.
    async fn ask_for_reports(&mut self, members: &Members) -> Result<(), CellsError> {
        let ask = |(title, mut member): (String, Reached)| async move {
            let report = empty_if_unknown(call!(member.get_member_report(api::GetMemberReportRequest::default())))?;
            Ok::<_, CellsError>((title, report))
        };

        let mut keys = Vec::new();
        for (member, report) in try_join_all(members.titled().into_iter().map(ask)).await? {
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
        Ok(())
    }

    async fn ask_backup(&mut self, members: &mut Members) {
        match patience::backup(members).await {
            Err(error) if is_without_backup(&error) => {
                self.backup_until_seconds = None;
                let what = format!("it keeps no backup: {}", CellChange::StartBackup.advice(&self.status));
                self.add("no-backup", what, "cell status");
            }
            Err(error) => self.add("backup", error.to_string(), "backup status"),
            Ok(state) => {
                self.backup_until_seconds = Some(state.until_seconds);
                self.backup_folder = Some(state.cell.clone());
                if !state.problem.is_empty() {
                    self.add("backup", format!("the backup is not up to date: {}", state.problem), "backup status");
                    return;
                }
                self.add_settings(backups::of_members(members, &state).await);
            }
        }
    }

    /// Returns a clause on what fills a tenant.
    async fn ask_filler(&mut self, member: &mut Reached, tenant: &api::Tenant) -> String {
        if !is_mostly_history(tenant) {
            if self.read_tenants == READ_TENANTS_MAX {
                return format!("{} shows what fills it", self.command(&format!("tenant usage {}", tenant.name)));
            }
            self.read_tenants += 1;
        }
        filler(member, tenant).await.unwrap_or_else(|error| format!("its keys are unknown: {error}"))
    }

    /// A compaction or a deletion destroys data, so it is the administrator's choice and no remedy.
    async fn ask_space(&mut self, member: &mut Reached, tenant: &api::Tenant) {
        let Some(limit) = limit_near(tenant, NEAR_LIMIT_PERCENT) else { return };

        let name = &tenant.name;
        let stored_bytes = tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes);
        let filler = self.ask_filler(member, tenant).await;
        let what = format!("{name:?} stores {} of {}, and {filler}", bytes(stored_bytes), bytes(limit));

        if let Some(object) = tenant_object(tenant) {
            let what = format!("{what}: raise spec.limits.storedBytes of the Tenant {object}");
            return self.add("limit", what, &format!("tenant usage {name}"));
        }
        let raised_limit = limit.max(stored_bytes).saturating_mul(2);
        self.add_with(Effect::Fixes, "limit", what, &format!("tenant limits {name} --stored-bytes {raised_limit}"));
    }

    fn look_at(&mut self, tenant: &api::Tenant) {
        let name = &tenant.name;
        if !Residence::of(tenant).is_served() {
            let remedy = format!("tenurectl tenant move {name} --to-cell {}", shell_word(&self.name));
            let what = format!("the move of {name:?} into this cell is unfinished");
            self.diagnoses.push(Diagnosis::problem("transfer", what, remedy).with(Effect::Fixes));
        }
        if has_fallen_back(tenant) {
            let is_open = tenant.state() != api::State::Suspended;
            let what = if is_open {
                format!(
                    "{name:?} serves, although an etcd has taken over from it: if its clients use that etcd, run {}, \
                     and see way-back.md",
                    self.command(&format!("tenant suspend {name}"))
                )
            } else {
                format!("{name:?} has fallen back to an etcd: come in again as in way-back.md, or delete the tenant")
            };
            let remedy = self.command(&format!("tenant get {name}"));
            self.diagnoses.push(Diagnosis::new("fall-back", is_open, what, remedy));
        }
        if let Some(cause) = stopped_because(tenant) {
            let next = if has_fallen_back(tenant) {
                "an etcd has its clients, so remove that cause before you come in again as in way-back.md"
            } else {
                "bring it back as in stopped-tenant.md"
            };
            let what = format!("{name:?} is stopped, because {cause}: {next}");
            self.add("stopped", what, &format!("tenant get {name}"));
        }
        if let Some(loss) = Loss::of(&tenant.labels) {
            let target = format!("{name} --cell {}", shell_word(&self.name));
            let what = format!("in {name:?}, {}", loss.describe(name, &target));
            self.add("missing", what, &format!("tenant get {name}"));
        }

        let usage = tenant.usage.clone().unwrap_or_default();
        if !usage.alarms.is_empty() {
            let what = format!("{name:?} has the alarm {}", usage.alarms.join(", "));
            self.add("alarm", what, &format!("tenant disarm {name}"));
        }

        let own = certificates_of(&tenant.trusted_ca_pem).unwrap_or_default();
        if !own.iter().all(is_ca) {
            let what = format!(
                "{name:?} trusts single certificates beside its CA. Once its clients have new ones, and before a \
                 downgrade to 0.3.0, give the CA alone to tenurectl tenant trusted-ca --file"
            );
            self.diagnoses.push(Diagnosis::note("certificate", what, self.command(&format!("tenant clients {name}"))));
        }

        let last_end_ms = own.iter().filter(|der| is_ca(der)).filter_map(|der| end_ms(der)).max();
        if let Some(ends) = last_end_ms.and_then(|end| self.ends(end)) {
            let what = format!("the CA of {name:?} {ends}: give the next one to tenurectl tenant trusted-ca --file");
            self.add("certificate", what, &format!("tenant get {name}"));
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

fn end_ms(der: &[u8]) -> Option<i64> {
    let seconds = Certificate::read(der).ok()?.not_after().as_secs();
    i64::try_from(seconds).ok()?.checked_mul(1_000)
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
            report.look_at_members(&MemberProblems::default());
            assert_eq!(report.diagnoses.len(), problems);
            assert!(report.diagnoses.iter().all(|found| found.finding.what.ends_with("etcdctl member promote a")));
        }
    }
}
