//! The page of one tenant, which can go to its customer. It gets no finding and no error, because
//! their texts name cells, addresses and other tenants.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_admin_api::v1::{self as api, State};

use super::activity;
use super::charts::{legend, meter};
use super::fullness::{FillLevel, Fullness, NO_SPACE};
use super::history::Activity;
use super::html::{
    aside, counted, document, duration, escape, figure, notice, number, paragraph, section, shortened, signed, table,
    time, times,
};
use super::timeline::Span;
use crate::output::{bytes, state};
use crate::past::inspect::{DetailedInspection, Inspection, RankedObject, StoredSizes};

pub(super) struct TenantPage<'a> {
    pub(super) name: &'a str,
    /// `None`: it is deleted.
    pub(super) present: Option<&'a api::Tenant>,
    pub(super) inspection: &'a DetailedInspection,
    pub(super) restorable: &'a [Span],
    pub(super) activity: Option<&'a Activity>,
    /// Whether every backup could be read.
    pub(super) is_whole: bool,
    pub(super) now_seconds: i64,
}

impl TenantPage<'_> {
    pub(super) fn html(&self) -> String {
        let sections = [
            section("What is stored", &self.sizes()),
            section("Writes and deletions", &activity::html(self.activity, |_| None)),
            section("Moments that can be restored", &self.moments()),
        ];
        let title = format!("Tenant {}", self.name);
        document(&title, self.now_seconds, &self.notices(), &self.figures(), &sections.concat())
    }

    fn notices(&self) -> String {
        let mut html = match self.present {
            None => notice("warn", "Deleted.", "This page shows the last state that the backup has."),
            Some(tenant) => self.space_notice(&Fullness::of(tenant)) + &state_notice(tenant),
        };
        if !self.is_whole {
            html +=
                &notice("warn", "Incomplete.", "A backup could not be read, so changes and moments may be missing.");
        }
        html
    }

    fn space_notice(&self, fullness: &Fullness) -> String {
        let total = self.inspection.summary.total;
        let relief = if total.history_bytes > total.live_bytes {
            format!("Most of the data is history: a compaction frees {}.", bytes(total.history_bytes))
        } else {
            "To make room, delete objects and compact their history, or have the limit raised.".to_string()
        };

        match fullness.level {
            FillLevel::Full => {
                notice("bad", "Full.", &format!("Writes that make the tenant grow are refused. {relief}"))
            }
            FillLevel::NearlyFull => {
                notice("warn", "Nearly full.", &format!("At the limit, writes that add data are refused. {relief}"))
            }
            FillLevel::Roomy | FillLevel::Unlimited => String::new(),
        }
    }

    fn figures(&self) -> [String; 4] {
        let total = self.inspection.summary.total;
        let stored = match self.present.map(Fullness::of) {
            None => figure("Stored", &bytes(total.bytes()), ""),
            Some(fullness) => {
                let limit = fullness.limit.map(|limit| format!(" of the limit of {}", bytes(limit)));
                let share = signed(fullness.level.class(), &(fullness.percent_text() + &limit.unwrap_or_default()));
                figure("Stored", &bytes(fullness.stored_bytes), &(share + &fullness.meter()))
            }
        };

        let created = self.present.map(|tenant| tenant.created_at_ms / 1_000).filter(|seconds| *seconds > 0);
        let sizes = format!("{}, and {} of history", bytes(total.live_bytes), bytes(total.history_bytes));
        [
            figure(
                "State",
                self.present.map_or("deleted", |tenant| state(tenant.state())),
                &created.map(|seconds| aside(&format!("created {}", time(seconds)))).unwrap_or_default(),
            ),
            stored,
            figure("Objects", &number(total.objects), &aside(&sizes)),
            self.backup_figure(),
        ]
    }

    fn backup_figure(&self) -> String {
        let Some((_, last)) = self.restorable.last() else {
            return figure("Backup", if self.is_whole { "none" } else { "not known" }, "");
        };

        let mut detail = aside(&format!("until {}", time(*last)));
        if self.restorable.len() > 1 {
            detail += &signed("warn", &counted(self.restorable.len() as u64 - 1, "gap"));
        }

        let covered_seconds = self.restorable.iter().map(|(first, last)| last - first + 1).sum();
        figure("Backup covers", &duration(covered_seconds), &detail)
    }

    fn sizes(&self) -> String {
        let DetailedInspection { summary, most_history, busiest, .. } = self.inspection;
        let Inspection { total, resources, namespaces, largest, .. } = summary;
        if total.bytes() == 0 {
            return paragraph("Nothing.");
        }

        let panels = [
            ("By resource", groups(resources, "Resource", "(other keys)")),
            ("By namespace", groups(namespaces, "Namespace", "(no namespace)")),
            ("Largest objects", objects(largest)),
            ("Most history", objects(most_history)),
            ("Most written since the last compaction", objects(busiest)),
        ];
        let panel = |(title, html): &(&str, String)| format!("<div><h3>{title}</h3>{html}</div>");
        let panels: String = panels.iter().filter(|(_, html)| !html.is_empty()).map(panel).collect();

        let meanings = [("calm", "live: the newest versions"), ("history", "history: what a compaction frees")];
        legend(meanings.map(|(class, text)| (class, text.to_string())))
            + &format!("<div class=\"panels\">{panels}</div>")
    }

    fn moments(&self) -> String {
        let row = |span: &Span| [times(*span), duration(span.1 - span.0 + 1)];
        table([("Any second from", 50, "wide"), ("Length", 50, "")], self.restorable.iter().rev().map(row))
    }
}

fn state_notice(tenant: &api::Tenant) -> String {
    let phase = match tenant.state() {
        State::Active | State::Unspecified => String::new(),
        State::ReadOnly => notice("warn", "Read-only.", "Writes that make the tenant grow are refused."),
        State::Suspended => notice("warn", "Suspended.", "No client can connect. The data is kept."),
        State::Deleting => notice("warn", "Being deleted.", "No client can connect."),
    };

    let alarms = tenant.usage.iter().flat_map(|usage| &usage.alarms).map(|alarm| {
        let advice = if alarm == NO_SPACE {
            "Once there is room, etcdctl alarm disarm ends it."
        } else {
            "Ask an administrator."
        };
        notice("bad", &format!("Alarm {alarm}."), advice)
    });
    phase + &alarms.collect::<String>()
}

/// Returns a table of resources or namespaces, the largest first.
fn groups(groups: &BTreeMap<String, StoredSizes>, title: &'static str, unnamed: &str) -> String {
    let mut groups: Vec<_> = groups.iter().collect();
    groups.sort_by_key(|(_, sizes)| Reverse(sizes.bytes()));
    let largest = groups.first().map_or(0, |(_, sizes)| sizes.bytes());
    let percent = |part: u64| 100.0 * part as f64 / largest.max(1) as f64;

    let row = |(name, sizes): (&String, &StoredSizes)| {
        let share = meter(&[("calm", percent(sizes.live_bytes)), ("history", percent(sizes.history_bytes))]);
        let name = escape(&shortened(if name.is_empty() { unnamed } else { name }));
        [name + &share, number(sizes.objects), bytes(sizes.live_bytes), bytes(sizes.history_bytes)]
    };

    let columns = [(title, 40, ""), ("Objects", 16, "figure"), ("Live", 22, "figure"), ("History", 22, "figure")];
    table(columns, groups.into_iter().map(row))
}

fn objects(ranking: &[RankedObject]) -> String {
    let row = |RankedObject { object, sizes, .. }: &RankedObject| {
        let place = match (&object.prefix, object.namespace.as_str()) {
            (None, _) => String::new(),
            (Some(_), "") => object.resource.clone(),
            (Some(_), namespace) => format!("{} in {namespace}", object.resource),
        };
        let name = escape(&shortened(&object.name)) + &aside(&shortened(&place));
        [name, number(sizes.writes), bytes(sizes.live_bytes), bytes(sizes.history_bytes)]
    };
    let columns = [("Object", 40, ""), ("Writes", 16, "figure"), ("Live", 22, "figure"), ("History", 22, "figure")];
    table(columns, ranking.iter().map(row))
}
