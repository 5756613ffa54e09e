//! The page of a fleet, for its administrators.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tenure_admin_api::v1 as api;

use super::activity;
use super::charts::{legend, meter};
use super::fullness::{FillLevel, Fullness};
use super::history::{ReportedHistory, TenantKey};
use super::html::{
    aside, command, counted, document, duration, escape, figure, notice, number, paragraph, section, signed, table,
    time,
};
use super::timeline::{Span, gaps};
use crate::cells::CellsError;
use crate::fleet::check::{CellReport, Diagnosis};
use crate::fleet::placement::hosted;
use crate::output::{bytes, member_row, state};

/// Cells write their backups at different moments, so a shorter lack of data is not worth a word.
const LACK_SECONDS: i64 = 60;

/// Tenants in the ranking by size.
const LARGEST: usize = 10;

/// A served tenant.
struct TenantRow<'a> {
    cell: &'a str,
    tenant: &'a api::Tenant,
    fullness: Fullness,
    /// `None`: its cell's backup could not be listed.
    restorable: Option<&'a [Span]>,
}

pub(super) struct FleetPage<'a> {
    cells: &'a [CellReport],
    /// Those that need attention come first, and then the fullest.
    tenants: Vec<TenantRow<'a>>,
    history: &'a ReportedHistory,
    missing: &'a [CellsError],
    now_seconds: i64,
}

impl<'a> FleetPage<'a> {
    pub(super) fn new(
        cells: &'a [CellReport],
        history: &'a ReportedHistory,
        missing: &'a [CellsError],
        now_seconds: i64,
    ) -> Self {
        let mut tenants = Vec::new();
        for cell in cells {
            let is_known = cell.backup_until_seconds.is_none() || history.last_second_in(&cell.name).is_some();
            for tenant in cell.served().filter(|tenant| is_used(tenant)) {
                let restorable = match history.restorable.get(&TenantKey::of(tenant)) {
                    Some(spans) => Some(spans.as_slice()),
                    None if is_known => Some(&[][..]),
                    None => None,
                };
                tenants.push(TenantRow { cell: &cell.name, tenant, fullness: Fullness::of(tenant), restorable });
            }
        }

        let urgency = |row: &TenantRow<'_>| (row.fullness.level.max(FillLevel::Roomy), !row.is_well());
        tenants.sort_by(|one, other| {
            urgency(other).cmp(&urgency(one)).then(other.fullness.percent().total_cmp(&one.fullness.percent()))
        });
        FleetPage { cells, tenants, history, missing, now_seconds }
    }

    pub(super) fn html(&self) -> String {
        let tenants = table(
            [
                ("Tenant", 19, "wide"),
                ("State", 12, ""),
                ("Stored, of its limit", 24, ""),
                ("Without history", 12, "figure"),
                ("Objects", 9, "figure"),
                ("Can be restored", 24, "wide"),
            ],
            self.tenants.iter().map(TenantRow::cells),
        );

        let cells = table(
            [
                ("Cell", 19, "wide"),
                ("Members", 24, ""),
                ("Stored, of its capacity", 24, ""),
                ("Tenants", 12, "figure"),
                ("Backup until", 21, ""),
            ],
            self.cells.iter().map(cell_row),
        );

        let sections = [
            section("Findings", &self.findings()),
            section("Tenants", &(self.levels() + &tenants)),
            section("Who stores most", &self.sizes()),
            section("Cells", &cells),
            section("Writes and deletions", &self.changes()),
            section("Tenants that only a backup has", &self.unserved()),
        ];
        document("Tenure fleet", self.now_seconds, &self.notices(), &self.figures(), &sections.concat())
    }

    fn count(&self, is_counted: impl Fn(&TenantRow<'_>) -> bool) -> u64 {
        self.tenants.iter().filter(|row| is_counted(row)).count() as u64
    }

    fn notices(&self) -> String {
        let problems = |cell: &CellReport| cell.findings.iter().filter(|finding| finding.is_problem).count() as u64;
        let affected = self.cells.iter().filter(|cell| problems(cell) > 0).count() as u64;
        let verdict = match self.cells.iter().map(problems).sum() {
            0 => notice("good", "No problems.", "tenurectl check finds nothing to fix."),
            all => {
                let headline = format!("{} in {}.", counted(all, "problem"), counted(affected, "cell"));
                notice("bad", &headline, "The findings below say what to do.")
            }
        };

        let incomplete = self.missing.iter().map(|error| notice("warn", "Incomplete:", &error.to_string()));
        verdict + &incomplete.collect::<String>()
    }

    fn figures(&self) -> [String; 4] {
        let at_level = |level| self.count(|row| row.fullness.level == level);
        let in_state = |wanted| flag("warn", self.count(|row| row.tenant.state() == wanted), state(wanted));
        let tenants = self.tenants.len() as u64;

        let silent = self.cells.iter().filter(|cell| cell.served().next().is_none()).count() as u64;
        let members = || self.cells.iter().flat_map(|cell| &cell.status.members);
        let down = members().filter(|member| member.health.as_ref().is_some_and(|health| !health.is_up)).count();
        let of_cells = flags_or(
            &[flag("bad", silent, "not in these figures"), flag("bad", down as u64, "of the members down")],
            &counted(members().count() as u64, "member"),
        );

        let states = [api::State::Suspended, api::State::ReadOnly, api::State::Deleting];
        let of_tenants = flags_or(&states.map(in_state), "all active");

        let stored_bytes = self.tenants.iter().map(|row| row.fullness.stored_bytes).sum();
        let of_stored = flags_or(
            &[
                flag("bad", at_level(FillLevel::Full), "full"),
                flag("warn", at_level(FillLevel::NearlyFull), "nearly full"),
            ],
            "no tenant is near its limit",
        );

        let unsaved = self.count(|row| row.restorable.is_some_and(<[Span]>::is_empty));
        let unknown = self.count(|row| row.restorable.is_none());
        let of_backups =
            flags_or(&[flag("bad", unsaved, "without"), flag("warn", unknown, "not known")], "every tenant");

        [
            figure("Cells", &number(self.cells.len() as u64), &of_cells),
            figure("Tenants", &number(tenants), &of_tenants),
            figure("Stored", &bytes(stored_bytes), &of_stored),
            figure("In a backup", &number(tenants - unsaved - unknown), &of_backups),
        ]
    }

    fn findings(&self) -> String {
        let mut all: Vec<(&str, &Diagnosis)> = Vec::new();
        for cell in self.cells {
            all.extend(cell.diagnoses.iter().map(|found| (cell.name.as_str(), found)));
        }

        // A kind that hundreds of tenants have must not fold a rare one away.
        let mut frequency = BTreeMap::<&str, usize>::new();
        for (_, Diagnosis { finding, .. }) in &all {
            *frequency.entry(finding.kind).or_default() += 1;
        }
        all.sort_by_key(|(_, Diagnosis { finding, .. })| {
            (!finding.is_problem, frequency.get(finding.kind), finding.kind)
        });

        let row = |(cell, found): (&str, &Diagnosis)| {
            let finding = &found.finding;
            let level = if finding.is_problem { signed("bad", "problem") } else { signed("plain", "note") };
            [format!("{level} in {}", escape(cell)), escape(&found.text()), command(&finding.remedy)]
        };
        table([("Level", 19, "wide"), ("Finding", 36, "wide"), ("Remedy", 45, "wide")], all.into_iter().map(row))
    }

    /// Explains the colours, and says how many tenants have each.
    fn levels(&self) -> String {
        legend(FillLevel::ALL.map(|level| {
            (level.class(), format!("{} ({})", level.meaning(), number(self.count(|row| row.fullness.level == level))))
        }))
    }

    fn sizes(&self) -> String {
        let mut largest: Vec<_> = self.tenants.iter().collect();
        largest.sort_by_key(|row| Reverse(row.fullness.stored_bytes));
        let [first, _, ..] = largest[..] else { return String::new() };

        let row = |TenantRow { tenant, fullness, .. }: &TenantRow<'_>| {
            let length = 100.0 * fullness.stored_bytes as f64 / first.fullness.stored_bytes.max(1) as f64;
            let class = fullness.level.class();
            let limit = signed(class, &fullness.percent_text());
            [escape(&tenant.name), bytes(fullness.stored_bytes), meter(&[(class, length)]), limit]
        };
        let columns = [("Tenant", 19, ""), ("Stored", 10, "figure"), ("", 59, ""), ("Of its limit", 12, "figure")];
        format!("<div class=\"ranking\">{}</div>", table(columns, largest.into_iter().take(LARGEST).map(row)))
    }

    fn changes(&self) -> String {
        let activity = self.history.activity.as_ref();
        let mut html = String::new();
        if let Some(activity) = activity {
            html.extend(self.cells.iter().filter_map(|cell| self.lack_of(cell, activity.timeline.with_data)));
        }

        html + &activity::html(activity, |peak| if self.is_ambiguous(&peak.tenant) { Some(&peak.cell) } else { None })
    }

    /// Returns whether several cells serve a tenant of this name.
    fn is_ambiguous(&self, name: &str) -> bool {
        self.cells.iter().filter(|cell| cell.served().any(|tenant| tenant.name == name)).count() > 1
    }

    /// Says what the charts lack of a cell.
    fn lack_of(&self, cell: &CellReport, drawn: Span) -> Option<String> {
        let Some(known) = self.history.counted.get(&cell.name) else {
            let reason = if cell.backup_until_seconds.is_none() { "keeps no backup" } else { "could not be read" };
            return Some(notice("warn", "Not in the charts:", &format!("cell {}, which {reason}.", cell.name)));
        };

        let lacking: i64 = gaps(drawn, known.clone()).iter().map(|(first, last)| last - first + 1).sum();
        if lacking <= LACK_SECONDS {
            return None;
        }

        let detail = format!("{} of cell {}, whose backup lacks that time.", duration(lacking), cell.name);
        Some(notice("warn", "Not in the charts:", &detail))
    }

    fn unserved(&self) -> String {
        let served: BTreeSet<_> = self.cells.iter().flat_map(CellReport::served).map(TenantKey::of).collect();
        let unserved = self.history.restorable.iter().filter(|(tenant, _)| !served.contains(tenant));
        let rows = unserved.map(|(tenant, spans)| [escape(&tenant.name), restorable(spans)]);
        let list = table([("Tenant", 19, "wide"), ("Can be restored", 81, "wide")], rows);
        if list.is_empty() {
            return list;
        }
        paragraph("Each was deleted, or is served by a cell that is not in these figures.") + &list
    }
}

/// Returns a count with the sign of its class, or nothing for 0.
fn flag(class: &str, count: u64, text: &str) -> String {
    if count == 0 { String::new() } else { signed(class, &format!("{} {text}", number(count))) }
}

/// Returns the flags, or the text if all are empty.
fn flags_or(flags: &[String], text: &str) -> String {
    let html = flags.concat();
    if html.is_empty() { aside(text) } else { html }
}

/// Every cell has the tenant `default`, which few use.
fn is_used(tenant: &api::Tenant) -> bool {
    tenant.name != "default" || tenant.usage.as_ref().is_some_and(|usage| usage.revision > 1)
}

impl TenantRow<'_> {
    fn is_well(&self) -> bool {
        self.tenant.state() == api::State::Active && self.tenant.usage.iter().all(|usage| usage.alarms.is_empty())
    }

    fn cells(&self) -> [String; 6] {
        let usage = self.tenant.usage.clone().unwrap_or_default();
        let phase = state(self.tenant.state());
        let phase = if self.tenant.state() == api::State::Active { phase.to_string() } else { signed("warn", phase) };
        let alarms: String = usage.alarms.iter().map(|alarm| format!("<div>{}</div>", signed("bad", alarm))).collect();
        [
            format!("<b>{}</b>{}", escape(&self.tenant.name), aside(self.cell)),
            phase + &alarms,
            self.fullness.html(),
            bytes(usage.live_bytes),
            number(usage.keys),
            self.restorable.map_or_else(|| signed("warn", "not known"), restorable),
        ]
    }
}

fn restorable(spans: &[Span]) -> String {
    let (Some((first, _)), Some((_, last))) = (spans.first(), spans.last()) else {
        return signed("bad", "no");
    };
    let gaps = if spans.len() > 1 { signed("warn", &counted(spans.len() as u64 - 1, "gap")) } else { String::new() };
    format!("from {}{}{gaps}", time(*first), aside(&format!("until {}", time(*last))))
}

fn cell_row(CellReport { name, status, placement, backup_until_seconds, .. }: &CellReport) -> [String; 5] {
    let title = format!("<b>{}</b>", escape(name)) + &aside(if placement.is_cordoned { "cordoned" } else { "" });
    if status.members.is_empty() {
        return [title, signed("bad", "not reached"), String::new(), String::new(), String::new()];
    }

    let member = |member: &api::get_cell_response::Member| {
        let [name, _, role, _, _, health] = <[String; 6]>::try_from(member_row(member)).unwrap_or_default();
        let health = if health == "up" { health } else { signed("bad", &health) };
        format!("<div>{} ({role}): {health}</div>", escape(&name))
    };

    let capacity = placement.stored_bytes.unwrap_or(status.stored_bytes + status.disk_free_bytes);
    let most_tenants = placement.tenants.unwrap_or(status.tenants_max);
    [
        title,
        status.members.iter().map(member).collect(),
        Fullness::new(status.stored_bytes, Some(capacity)).html(),
        number(hosted(status)) + &aside(&format!("at most {}", number(most_tenants))),
        match backup_until_seconds {
            None => signed("bad", "no backup"),
            Some(0) => signed("bad", "not known"),
            Some(seconds) => time(*seconds),
        },
    ]
}
