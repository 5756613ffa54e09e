//! `tenurectl top` shows what each tenant does now. It subtracts the counters that members report
//! at two times.
//!
//! Each member counts what it serves itself. So every member is asked, and the results are added
//! up. A member that does not answer is left out until it does. Two endpoints of one member count
//! once.

use std::collections::{BTreeMap, HashMap};
use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::future::join_all;
use serde_json::{Value, json};
use tenure_admin_api::v1::get_usage_response::Prefix;
use tenure_admin_api::v1::top_response::Row;
use tenure_admin_api::v1::{GetUsageRequest, GetWaitsResponse, TopRequest};
use tenure_provisioner::cells::{CellsError, Reached};
use tenure_provisioner::fleet::slowness::{MemberWindow, ask_for_warnings};
use tenure_provisioner::output::{self, Format};

use crate::args::{Sort, TopArgs};
use crate::target::{Answering, Target, complete};

/// How long key counts by resource are shown before they are read again. Members do not maintain
/// these counts: each time they read all keys of the tenant.
const RESOURCES_PERIOD: Duration = Duration::from_secs(60);

/// Resources shown for each tenant.
const RESOURCES_SHOWN: usize = 3;

/// The resources with the most keys of each tenant, by cell and tenant, largest first.
#[derive(Default)]
struct Resources {
    asked: Option<Instant>,
    largest: HashMap<(String, String), Vec<Prefix>>,
}

impl Resources {
    /// Reads the resources of the shown tenants again if [`RESOURCES_PERIOD`] has passed. A tenant
    /// whose cell does not answer has none until the next time.
    async fn refresh(&mut self, members: &mut [Reached], shown: &[Rates]) {
        if self.asked.is_some_and(|asked| asked.elapsed() < RESOURCES_PERIOD) {
            return;
        }
        self.asked = Some(Instant::now());
        self.largest.clear();
        for rates in shown {
            let Some(member) = members.iter_mut().find(|member| member.cell.name == rates.cell) else { continue };
            let request = GetUsageRequest { name: rates.row.tenant.clone() };
            if let Ok(answer) = member.client.get_usage(request).await {
                let mut prefixes = answer.into_inner().prefixes;
                prefixes.sort_by(|a, b| b.keys.cmp(&a.keys).then_with(|| a.prefix.cmp(&b.prefix)));
                prefixes.truncate(RESOURCES_SHOWN);
                self.largest.insert((rates.cell.clone(), rates.row.tenant.clone()), prefixes);
            }
        }
    }

    fn of(&self, rates: &Rates) -> &[Prefix] {
        self.largest.get(&(rates.cell.clone(), rates.row.tenant.clone())).map_or(&[], Vec::as_slice)
    }
}

/// What a tenant did per second between two measurements, on all members together.
struct Rates {
    cell: String,
    row: Row,
    requests: f64,
    bytes: f64,
    throttled: f64,
    /// Percent of one processor.
    cpu_percent: f64,
}

/// Counters of one member by tenant, and the time of its clock when it reported them.
#[derive(Default)]
struct Counted {
    now_ms: i64,
    rows: HashMap<String, Row>,
    /// `None`: the member is too old to tell.
    own: Option<GetWaitsResponse>,
}

impl Counted {
    fn since(&self, then: &Counted) -> Option<MemberWindow> {
        Some(MemberWindow::between("", then.own.as_ref()?, self.own.as_ref()?))
    }

    /// Returns the part of the tenants' time in threads for which those had a processor. On a
    /// starved machine that time is mostly waiting, which is no tenant's doing.
    fn real_part(&self, then: &Counted, seconds: f64) -> f64 {
        let grown =
            |(name, row): (&String, &Row)| row.cpu_us.saturating_sub(then.rows.get(name).map_or(0, |old| old.cpu_us));
        let counted = self.rows.iter().map(grown).sum::<u64>() as f64 / 1e6 / seconds;
        let real = self.since(then).and_then(|window| window.processors());
        real.filter(|real| *real < counted).map_or(1.0, |real| real / counted)
    }
}

/// What members reported, by cell and member.
type Measurement = BTreeMap<(String, String), Counted>;

/// Returns the current counters of all tenants, from all members that answer.
///
/// # Errors
/// If no member answers.
async fn measure(members: &mut [Reached]) -> anyhow::Result<Measurement> {
    let asked = members.iter_mut().map(async |of| {
        let answer = of.client.top(TopRequest { limit: u32::MAX }).await;
        let answer = answer.map_err(|status| of.cell.call_error(status))?.into_inner();
        Ok::<_, CellsError>((of.cell.name.clone(), answer, ask_for_warnings(of.clone()).await?))
    });
    let (mut measured, mut last) = (Measurement::new(), None);
    for answer in join_all(asked).await {
        match answer {
            Ok((cell, answer, own)) => {
                let rows = answer.rows.into_iter().map(|row| (row.tenant.clone(), row)).collect();
                measured.insert((cell, answer.member), Counted { now_ms: answer.now_ms, rows, own });
            }
            Err(error) => last = Some(error),
        }
    }
    match last {
        Some(error) if measured.is_empty() => Err(error.into()),
        _ => Ok(measured),
    }
}

fn rates(before: &Measurement, now: &Measurement, sort: Sort) -> Vec<Rates> {
    let mut all: BTreeMap<(&str, &str), Rates> = BTreeMap::new();
    for (of, counted) in now {
        let then = before.get(of);
        let seconds = then.map_or(0.0, |then| (counted.now_ms - then.now_ms) as f64 / 1e3).max(1e-3);
        let real_part = then.map_or(1.0, |then| counted.real_part(then, seconds));
        for (tenant, row) in &counted.rows {
            let sum = all.entry((&of.0, tenant)).or_insert_with(|| Rates {
                cell: of.0.clone(),
                row: Row { watchers: 0, connections: 0, ..row.clone() },
                requests: 0.0,
                bytes: 0.0,
                throttled: 0.0,
                cpu_percent: 0.0,
            });
            sum.row.watchers += row.watchers;
            sum.row.connections += row.connections;
            // A member without an earlier measurement has rates from the next one on.
            let Some(then) = then else { continue };
            let empty = Row::default();
            let old = then.rows.get(tenant).unwrap_or(&empty);
            // The counters of a restarted member begin at 0. Its rates are too low once.
            let rate = |of: fn(&Row) -> u64| of(row).saturating_sub(of(old)) as f64 / seconds;
            sum.requests += rate(|row| row.requests);
            sum.bytes += rate(|row| row.received_bytes.saturating_add(row.sent_bytes));
            sum.throttled += rate(|row| row.throttled);
            sum.cpu_percent += rate(|row| row.cpu_us) * real_part / 1e4;
        }
    }
    let mut all: Vec<Rates> = all.into_values().collect();
    let key = |rates: &Rates| match sort {
        Sort::Requests => rates.requests,
        Sort::Bytes => rates.bytes,
        Sort::Cpu => rates.cpu_percent,
        Sort::Watchers => rates.row.watchers as f64,
        Sort::Stored => rates.row.stored_bytes as f64,
    };
    all.sort_by(|a, b| key(b).total_cmp(&key(a)).then_with(|| a.row.tenant.cmp(&b.row.tenant)));
    all
}

fn warn_of_waits_for_processors(before: &Measurement, now: &Measurement) {
    for (of @ (cell, member), counted) in now {
        if let Some(wait) = before.get(of).and_then(|then| counted.since(then)?.starved_wait()) {
            let milliseconds = wait * 1e3;
            eprintln!(
                "tenurectl: warning: a thread of member {member:?} of {cell:?} waits {milliseconds:.1} ms for a processor"
            );
        }
    }
}

/// Returns the rates as text. `None`: without the column for resources.
fn text(format: Format, all: &[Rates], resources: Option<&Resources>) -> String {
    match format {
        Format::Table => table(all, resources),
        Format::Json | Format::Yaml => output::data(format, &data(all, resources)),
    }
}

fn state_of(row: &Row) -> &'static str {
    if row.is_elsewhere { "moved" } else { output::state(row.state()) }
}

fn table(all: &[Rates], resources: Option<&Resources>) -> String {
    let mut head = vec![
        "CELL",
        "TENANT",
        "REQ/S",
        "BYTES/S",
        "CPU %",
        "THROTTLED/S",
        "WATCHERS",
        "CONNS",
        "KEYS",
        "STORED",
        "STATE",
    ];
    if resources.is_some() {
        head.push("MOST KEYS");
    }
    let row = |rates: &Rates| {
        let bytes = format!("{:.0}", rates.bytes).parse().unwrap_or(0);
        let mut row = vec![
            rates.cell.clone(),
            rates.row.tenant.clone(),
            format!("{:.1}", rates.requests),
            output::bytes(bytes),
            format!("{:.1}", rates.cpu_percent),
            format!("{:.1}", rates.throttled),
            rates.row.watchers.to_string(),
            rates.row.connections.to_string(),
            rates.row.keys.to_string(),
            output::bytes(rates.row.stored_bytes),
            state_of(&rates.row).to_string(),
        ];
        if let Some(resources) = resources {
            let of = resources.of(rates).iter().map(|prefix| format!("{} {}", prefix.prefix, prefix.keys));
            row.push(of.collect::<Vec<_>>().join(", "));
        }
        row
    };
    output::table(&head, &all.iter().map(row).collect::<Vec<_>>())
}

fn data(all: &[Rates], resources: Option<&Resources>) -> Value {
    let row = |rates: &Rates| {
        let mut row = json!({
            "cell": rates.cell,
            "tenant": rates.row.tenant,
            "requests_per_second": rates.requests,
            "bytes_per_second": rates.bytes,
            "cpu_percent": rates.cpu_percent,
            "throttled_per_second": rates.throttled,
            "watchers": rates.row.watchers,
            "connections": rates.row.connections,
            "keys": rates.row.keys,
            "stored_bytes": rates.row.stored_bytes,
            "state": state_of(&rates.row),
        });
        if let Some(resources) = resources {
            let of = resources.of(rates).iter();
            let of = of.map(|prefix| json!({ "prefix": prefix.prefix, "keys": prefix.keys, "bytes": prefix.bytes }));
            row["resources"] = of.collect();
        }
        row
    };
    Value::Array(all.iter().map(row).collect())
}

/// Prints a measurement at each interval until an interrupt, which is no error.
pub(crate) async fn run(target: &Target, format: Format, options: &TopArgs) -> anyhow::Result<()> {
    if let Some(tenant) = &options.tenant {
        return super::slowness::run(target, format, tenant, options.interval).await;
    }

    let Answering { reached, missing } = target.reached_members().await?;
    watch(reached, options, format).await?;
    complete(missing)
}

async fn watch(mut members: Vec<Reached>, options: &TopArgs, format: Format) -> anyhow::Result<()> {
    let mut before = measure(&mut members).await?;
    let mut resources = options.resources.then(Resources::default);
    let is_live = !options.once && std::io::stdout().is_terminal();
    loop {
        tokio::select! {
            () = tokio::time::sleep(options.interval) => {}
            interrupted = tokio::signal::ctrl_c() => return interrupted.context("wait for an interrupt"),
        }
        let now = measure(&mut members).await?;
        let mut all = rates(&before, &now, options.sort);
        all.truncate(options.rows);
        if let Some(resources) = &mut resources {
            resources.refresh(&mut members, &all).await;
        }
        let mut out = std::io::stdout().lock();
        if is_live {
            // Clears the screen and moves the cursor to its top.
            out.write_all(b"\x1b[H\x1b[2J").context("print")?;
        }
        out.write_all(text(format, &all, resources.as_ref()).as_bytes()).and_then(|()| out.flush()).context("print")?;
        warn_of_waits_for_processors(&before, &now);
        if options.once {
            return Ok(());
        }
        before = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(now_ms: i64, rows: &[(&str, u64, u64)]) -> Counted {
        let row = |(tenant, requests, watchers): &(&str, u64, u64)| {
            let (tenant, requests, watchers) = ((*tenant).to_string(), *requests, *watchers);
            let (throttled, cpu_us) = (2 * requests, 50_000 * requests);
            let (received_bytes, sent_bytes) = (3 * requests, requests);
            let row = Row {
                tenant,
                requests,
                received_bytes,
                sent_bytes,
                throttled,
                cpu_us,
                watchers,
                keys: 7,
                ..Row::default()
            };
            (row.tenant.clone(), row)
        };
        Counted { now_ms, rows: rows.iter().map(row).collect(), own: None }
    }

    // Two members serve acme, one of them was restarted, and a third joins.
    #[test]
    fn what_members_say_is_added_up() {
        let of = |member: &str| ("east".to_string(), member.to_string());
        let before = Measurement::from([
            (of("m1"), counted(1_000, &[("acme", 100, 1), ("globex", 10, 0)])),
            (of("m2"), counted(5_000, &[("acme", 900, 1)])),
        ]);
        let now = Measurement::from([
            (of("m1"), counted(3_000, &[("acme", 120, 2), ("globex", 10, 0)])),
            (of("m2"), counted(6_000, &[("acme", 30, 3)])),
            (of("m3"), counted(9_000, &[("acme", 5_000, 4)])),
        ]);
        let all = rates(&before, &now, Sort::Requests);
        let shown: Vec<_> =
            all.iter().map(|of| (of.row.tenant.as_str(), of.requests, of.row.watchers, of.row.keys)).collect();
        assert_eq!(shown, [("acme", 10.0, 9, 7), ("globex", 0.0, 0, 7)]);
        // 50 %: half a processor.
        assert_eq!((all[0].bytes, all[0].throttled, all[0].cpu_percent), (40.0, 20.0, 50.0));
    }

    #[test]
    fn no_tenant_is_blamed_for_the_waits_of_a_starved_member() {
        let at = |now_ms: i64, requests, cpu_us| {
            let own = GetWaitsResponse { uptime_us: now_ms.unsigned_abs() * 1_000, cpu_us, ..Default::default() };
            let counted = Counted { own: Some(own), ..counted(now_ms, &[("acme", requests, 0)]) };
            Measurement::from([(("east".to_string(), "m1".to_string()), counted)])
        };
        // The tenant's threads count a whole second, and the member has run for a twentieth.
        let all = rates(&at(0, 0, 0), &at(1_000, 20, 50_000), Sort::Cpu);
        assert_eq!(all[0].cpu_percent.round(), 5.0);
    }

    #[test]
    fn resources_are_told_beside_their_tenant() {
        let of = ("east".to_string(), "m1".to_string());
        let measured = Measurement::from([(of, counted(1_000, &[("acme", 1, 1), ("globex", 1, 1)]))]);
        let all = rates(&measured, &measured, Sort::Requests);
        let prefix = |prefix: &str, keys| Prefix { prefix: prefix.to_string(), keys, bytes: 10 * keys };
        let largest = vec![prefix("/registry/pods/", 7), prefix("/registry/events/", 2)];
        let largest = HashMap::from([(("east".to_string(), "acme".to_string()), largest)]);
        let resources = Resources { asked: None, largest };
        let table = text(Format::Table, &all, Some(&resources));
        let lines: Vec<&str> = table.lines().map(str::trim_end).collect();
        assert!(lines[0].ends_with("MOST KEYS"), "{table}");
        assert!(lines[1].ends_with("/registry/pods/ 7, /registry/events/ 2"), "{table}");
        assert!(!lines[2].contains("/registry"), "{table}");
        let data: Value = serde_json::from_str(&text(Format::Json, &all, Some(&resources))).expect("JSON");
        assert_eq!(data[0]["resources"][0], json!({ "prefix": "/registry/pods/", "keys": 7, "bytes": 70 }));
        assert_eq!(data[1]["resources"], json!([]));
        assert!(!text(Format::Table, &all, None).contains("MOST KEYS"));
    }
}
