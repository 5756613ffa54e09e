//! The settings of a comparison, which are also the options of `tenure-bench compare`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, FromArgMatches as _};

use super::choice::Choice;
use crate::load::{Load, Stage, Workload};
use crate::servers::server::{Kind, Setup};

/// Settings of a comparison.
#[derive(Args, Clone, Debug)]
pub struct Plan {
    /// The tenured to measure.
    #[arg(long)]
    pub tenured: PathBuf,
    /// The etcd to measure.
    #[arg(long)]
    pub etcd: PathBuf,
    /// The quiet tenant of the section `floods`: the program of `tests/etcd/fleet/quiet`.
    #[arg(long)]
    pub quiet_client: Option<PathBuf>,
    /// Directory for data, report and charts. The servers write to its disk.
    #[arg(long, default_value = "target/bench")]
    pub dir: PathBuf,
    /// Markdown page whose tables a whole run replaces, with those of the pages that it names.
    /// `--only` with a section of `--all` replaces that one's tables. So it does with `objects`,
    /// `sizes`, `floods` or `steady`, after any number of rounds. With other cases, fewer rounds or
    /// other sizes the pages stay unchanged.
    #[arg(long)]
    pub document: Option<PathBuf>,
    #[command(flatten)]
    pub extent: Extent,
    /// One more server, which is already running, as NAME=HOST:PORT; may be repeated.
    #[arg(long = "endpoint", value_parser = named_endpoint)]
    pub endpoints: Vec<(String, String)>,
    /// This program, which also serves the floor and makes noise.
    #[arg(skip)]
    pub bench: PathBuf,
}

impl Plan {
    /// Returns the settings of a section's server, for one tenant in cleartext.
    pub(super) fn setup(&self, kind: Kind, section: &str) -> Setup {
        let program = match kind {
            Kind::Tenured => &self.tenured,
            Kind::Etcd => &self.etcd,
            Kind::Floor => &self.bench,
        };
        let data_dir = self.dir.join("data").join(format!("{section}-{}", kind.name()));
        Setup { kind, program: program.clone(), data_dir, tenants: 1, tls_dir: None, flags: Vec::new() }
    }

    /// Returns the one section whose tables this run writes to the document: a section on request
    /// or of objects, if `--only` names it and nothing else deviates.
    pub fn only_table(&self) -> Option<&str> {
        self.extent.only_table()
    }
}

/// Sections that take minutes. Their tables have their names.
const ON_REQUEST: [&str; 7] = ["fleet", "noisy", "scale", "round-trips", "catch-up", "join", "tenfold"];

/// The sections of objects, and the name for all of them. Their tables name their rounds.
const OF_OBJECTS: [&str; 4] = ["objects", "sizes", "floods", "steady"];

/// The sections of a comparison and their sizes. The defaults make a whole run.
#[derive(Args, Clone, Debug)]
pub struct Extent {
    /// Rounds of each case. The tables hold medians over the rounds.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Measured seconds of each run.
    #[arg(long, default_value = "1.5", value_parser = seconds)]
    pub duration: Duration,
    /// Seconds of load before each run is measured.
    #[arg(long, default_value = "0.3", value_parser = seconds)]
    pub warm_up: Duration,
    /// Tenants of the sections with many tenants; 0 leaves these out.
    #[arg(long, default_value_t = 1000)]
    pub tenants: usize,
    /// Keys of the section with many keys; 0 leaves it out.
    #[arg(long, default_value_t = 1_000_000)]
    pub large_keys: u64,
    /// Revisions that are compacted while tail latency is measured; 0 leaves this section out.
    #[arg(long, default_value_t = 1_000_000)]
    pub tail_revisions: u64,
    /// Tenants of the section with idle tenants; 0 leaves it out.
    #[arg(long, default_value_t = 10_000)]
    pub idle_tenants: usize,
    /// Keys that one of three members misses and catches up with; 0 leaves out the section with
    /// three members.
    #[arg(long, default_value_t = 50_000)]
    pub catch_up_writes: u64,
    /// Size of the cell that a member joins in the section `join`.
    #[arg(long, default_value_t = 10 << 10)]
    pub joined_mib: u64,
    /// Connections of each control plane in the section `fleet`; 0: as many as were recorded.
    #[arg(long, default_value_t = 3)]
    pub fleet_connections: usize,
    /// Adds the sections that take minutes: `fleet`, `noisy`, `scale`, `round-trips`, `catch-up`,
    /// `join` and `tenfold`.
    #[arg(long)]
    pub all: bool,
    /// Only cases whose name contains this text, such as `plain: put`. Also selects the sections
    /// of `--all`, and `sizes`, `floods` or `steady`; `objects` selects these three.
    #[arg(long)]
    pub only: Option<String>,
    #[command(flatten)]
    pub(super) choice: Choice,
}

impl Default for Extent {
    fn default() -> Self {
        let options = Extent::augment_args(clap::Command::new("compare").no_binary_name(true));
        let none = options.get_matches_from(std::iter::empty::<&str>());
        Extent::from_arg_matches(&none).expect("every option has a default")
    }
}

impl Extent {
    /// Options that keep this from being a whole run: fewer rounds, shorter runs, other sizes, or a
    /// selection of cases.
    pub fn deviations(&self) -> Vec<&'static str> {
        let whole = Extent::default();
        let deviating = [
            ("--rounds", self.rounds < whole.rounds),
            ("--duration", self.duration < whole.duration),
            ("--warm-up", self.warm_up < whole.warm_up),
            ("--tenants", self.tenants != whole.tenants),
            ("--large-keys", self.large_keys != whole.large_keys),
            ("--tail-revisions", self.tail_revisions != whole.tail_revisions),
            ("--idle-tenants", self.idle_tenants != whole.idle_tenants),
            ("--catch-up-writes", self.catch_up_writes != whole.catch_up_writes),
            ("--joined-mib", self.joined_mib != whole.joined_mib),
            ("--fleet-connections", self.fleet_connections != whole.fleet_connections),
            ("--only", self.only.is_some()),
        ];
        let all = deviating.into_iter().chain(self.choice.deviating());
        all.filter(|(_, deviates)| *deviates).map(|(option, _)| option).collect()
    }

    fn only_table(&self) -> Option<&str> {
        let only = self.only.as_deref()?;
        let mut deviations = self.deviations();
        if OF_OBJECTS.contains(&only) {
            deviations.retain(|option| *option != "--rounds");
        } else if !ON_REQUEST.contains(&only) {
            return None;
        }
        (deviations == ["--only"]).then_some(only)
    }

    /// True if `--only` selects this name, or was not given.
    pub(super) fn selects(&self, name: &str) -> bool {
        self.only.as_ref().is_none_or(|only| name.contains(only.as_str()))
    }

    /// True if a section that takes minutes is to run. Without a request it does not, so that a
    /// whole run takes no hours.
    pub(super) fn requests(&self, name: &str) -> bool {
        match self.only {
            Some(_) => self.selects(name),
            None => self.all,
        }
    }
}

fn named_endpoint(text: &str) -> Result<(String, String), String> {
    let named = text.split_once('=').filter(|(name, address)| !name.is_empty() && address.contains(':'));
    named
        .map(|(name, address)| (name.to_string(), address.to_string()))
        .ok_or_else(|| "want NAME=HOST:PORT".to_string())
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text.parse().map_err(|error: std::num::ParseFloatError| error.to_string())?;
    Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
}

/// Receiver of the output of a comparison.
pub trait Audience {
    fn line(&self, line: &str);
    fn progress(&self, what: &str, stage: Stage, part: f64);
}

/// The load that cases start from: 100 clients on 100 connections, 10,000 keys, values of 256
/// bytes.
pub(super) fn base(plan: &Plan, workload: Workload) -> Load {
    Load {
        workload,
        clients: 100,
        connections: 100,
        keys: 10_000,
        value_bytes: 256,
        values: None,
        page_keys: 500,
        rate: None,
        tenants: 1,
        zipf: 1.0,
        watchers: 100,
        warm_up: plan.extent.warm_up,
        duration: plan.extent.duration,
        prefix: format!("/bench/{}/", workload.name()),
        requests: None,
        cut: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_run_has_all_cases_and_the_default_sizes() {
        let whole = Extent::default();
        assert!(whole.deviations().is_empty());
        assert!(Extent { rounds: 5, all: true, ..whole.clone() }.deviations().is_empty());
        let smoke = Extent { rounds: 1, tenants: 50, only: Some("put".to_string()), ..whole };
        assert_eq!(smoke.deviations(), ["--rounds", "--tenants", "--only"]);
    }

    #[test]
    fn one_round_of_objects_writes_their_tables_and_chosen_rows_do_not() {
        for (options, table) in [
            ("--only objects --rounds 1", Some("objects")),
            ("--only floods", Some("floods")),
            ("--only noisy", Some("noisy")),
            ("--only noisy --rounds 1", None),
            ("--only sizes --sizes 256,8000", None),
            ("--only sizes --server tenured", None),
            ("--only put", None),
        ] {
            let command = Extent::augment_args(clap::Command::new("compare").no_binary_name(true));
            let extent = Extent::from_arg_matches(&command.get_matches_from(options.split(' '))).unwrap();
            assert_eq!(extent.only_table(), table, "{options}");
        }
    }
}
