//! etcd's command line: one or two dashes, `--f v`, `--f=v`, switches that stand alone, and
//! `ETCD_*` variables.
//!
//! The settings themselves are declared where they act, with their flags. `AllFlags` holds all
//! such structs, and a new setting needs no line here. This file decides which text each flag gets,
//! fills the structs, and checks what several flags say together.
//!
//! Of equal flags the last one counts. A variable counts where its flag is not given, and an empty
//! one says nothing. A configuration file replaces them all.
//!
//! Flags that only etcd has are accepted with a warning, or refused by name if the operator relies
//! on their effect: see `etcd_flags.rs`. Every error is one line.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use tenure_cell::settings;
use tenure_cell::settings::{Flag, FlagKind, Invalid, Settings, one_of, parse_duration, parse_number, switch, text};
use tenure_cell::{AutoCompactionFlags, CellConfig, EngineFlags};

use crate::admin::IssuerFlags;
use crate::builder::Builder;
pub use crate::config::error::FlagError;
use crate::config::etcd_flags::{NOT_BUILT, OTHER_NAMES, WITHOUT_EFFECT};
use crate::config::file::{self, FileFlags};
use crate::config::listeners::{ListenFlags, listen_url};
use crate::process::logging::LogSettings;
use crate::service::REQUEST_BYTES_BOUND;
use crate::service::auth::jwt::Jwt;
use crate::tls::files::{PeerTlsFlags, TlsFlags};
use crate::tls::protocol::ProtocolFlags;

/// Prefix of flags that etcd once tried out. Kubernetes' tests still use
/// `--experimental-watch-progress-notify-interval`.
const TRIED_OUT: &str = "experimental-";

/// The default of `--auth-token`.
const SIMPLE_TOKEN: &str = "simple";

/// Longest election timeout, as in etcd.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_secs(50);

/// A bare number in a configuration file is nanoseconds, as in etcd. Below these times its writer
/// has meant seconds or milliseconds.
const BARE_MIN: Duration = Duration::from_millis(1);
const BARE_MINS: [(&str, Duration); 3] = [
    ("backup-retention", Duration::from_secs(10 * 60)),
    ("corrupt-check-time", Duration::from_secs(1)),
    ("compact-hash-check-time", Duration::from_secs(1)),
];

settings! {
    /// Every flag that is in effect.
    pub(crate) struct AllFlags {
        #[flags(visit)]
        log: LogSettings,
        #[flags(visit)]
        listen: ListenFlags,
        #[flags(visit)]
        builder: Builder,
        #[flags(visit)]
        tls: TlsFlags,
        #[flags(visit)]
        tls_protocol: ProtocolFlags,
        #[flags(visit)]
        peer_tls: PeerTlsFlags,
        #[flags(visit)]
        issuer: IssuerFlags,
        #[flags(visit)]
        auto_compaction: AutoCompactionFlags,
        #[flags(visit)]
        engine: EngineFlags,
        /// YAML file with flags by their names. It replaces all other flags and variables.
        #[flag(Member, "config-file", text())]
        config_file: String = String::new(),
        /// Kind of the tokens of tenants' users: "simple", or
        /// "jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m".
        #[flag(Clients, "auth-token", text())]
        auth_token: String = SIMPLE_TOKEN.to_string(),
        /// Writer of the log. Only "zap" exists: the lines look like those of etcd's.
        #[flag(Logs, "logger", text())]
        logger: String = "zap".to_string(),
        /// Detail of the metrics: "basic", or "extensive" with a histogram for each method.
        #[flag(Logs, "metrics", text())]
        metrics: String = "basic".to_string(),
        /// Prints the version and exits.
        #[flag(Logs, "version", switch())]
        version: bool = false,
        /// Prints this text and exits.
        #[flag(Logs, "help", switch())]
        help: bool = false,
    }
}

/// Task that a command line gives to the program.
#[derive(Clone, Debug)]
pub enum Invocation {
    Run(Box<CommandLine>),
    Version,
    Help,
}

/// A command line that was read and checked.
#[derive(Clone, Debug)]
pub struct CommandLine {
    /// The member, ready to start.
    pub builder: Builder,
    pub log: LogSettings,
    pub warnings: Warnings,
}

/// Parts of a command line that set nothing.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    /// Flags without an effect here.
    pub without_effect: Vec<&'static str>,
    /// Variables, or keys of the configuration file, that name no flag.
    pub unknown_variables: Vec<String>,
    /// Cipher suites that the server does not have, or always offers.
    pub suites_without_effect: Vec<String>,
}

/// Reads arguments (without the program's name) and environment.
///
/// # Errors
/// [`FlagError`].
pub fn parse(
    arguments: impl IntoIterator<Item = String>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Invocation, FlagError> {
    let known = Known::new();
    let mut given = Given::default();
    given.read_arguments(&known, arguments)?;

    if given.is_on("help")? {
        return Ok(Invocation::Help);
    }
    if given.is_on("version")? {
        return Ok(Invocation::Version);
    }
    if given.0.contains_key("hold-cluster-version") {
        let instead = "set ETCD_HOLD_CLUSTER_VERSION=true, or hold-cluster-version in --config-file";
        return Err(FlagError(format!("the older release would not start with --hold-cluster-version: {instead}")));
    }

    let unknown_variables = given.read_environment(&known, environment);
    let command_line = match given.0.get("config-file").filter(|path| !path.is_empty()) {
        Some(path) => {
            let read = file::read(Path::new(path));
            let mut file = read.map_err(|error| FlagError(format!("configuration file: {error}")))?;
            let (instead, unknown_keys) = Given::of_file(&known, &mut file)?;

            let mut command_line = instead.command_line(unknown_keys)?;
            command_line.builder.warnings.extend(file.warnings);
            let ignored = given.0.keys().filter(|name| **name != "config-file");
            command_line.warnings.without_effect.extend(ignored);
            command_line
        }
        None => given.command_line(unknown_variables)?,
    };
    Ok(Invocation::Run(Box::new(command_line)))
}

/// Names of all flags, with the syntax of their values.
struct Known(Vec<(&'static str, FlagKind)>);

impl Known {
    fn new() -> Self {
        let mut known = WITHOUT_EFFECT.to_vec();
        known.extend(NOT_BUILT.iter().map(|name| (*name, FlagKind::Text)));
        AllFlags::default().visit(&mut |flag| known.push((flag.name, flag.kind)));
        Known(known)
    }

    /// Returns the name under which a flag is kept, and its kind.
    fn flag(&self, name: &str) -> Option<(&'static str, FlagKind)> {
        let name = OTHER_NAMES.iter().find(|(other, _)| *other == name).map_or(name, |(_, flag)| flag);
        let exactly = |name: &str| self.0.iter().find(|(known, _)| *known == name).copied();
        exactly(name).or_else(|| exactly(name.strip_prefix(TRIED_OUT)?))
    }

    /// Returns the flag that an unknown name probably means: the nearest that differs in at most a
    /// third of the letters, or else the only one that contains the name.
    fn similar(&self, name: &str) -> Option<&'static str> {
        let name = name.strip_prefix(TRIED_OUT).unwrap_or(name).to_ascii_lowercase();
        let flags = || self.0.iter().map(|(flag, _)| *flag);
        let (edits, nearest) = flags().map(|flag| (strsim::osa_distance(&name, flag), flag)).min()?;
        if edits <= name.len() / 3 {
            return Some(nearest);
        }

        let mut containing = flags().filter(|flag| flag.contains(&name));
        let first = containing.next()?;
        if containing.next().is_none() { Some(first) } else { None }
    }
}

/// Texts of the flags that are given, by name.
#[derive(Default)]
struct Given(BTreeMap<&'static str, String>);

impl Given {
    fn read_arguments(&mut self, known: &Known, arguments: impl IntoIterator<Item = String>) -> Result<(), FlagError> {
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let Some(body) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
                return Err(FlagError(format!("'{argument}' is not a valid flag")));
            };
            let (name, value) = match body.split_once('=') {
                Some((name, value)) => (name, Some(value.to_string())),
                None => (body, None),
            };

            let Some((name, kind)) = known.flag(name) else {
                let hint = known.similar(name).map(|flag| format!("; did you mean --{flag}?")).unwrap_or_default();
                return Err(FlagError(format!("flag provided but not defined: -{name}{hint}")));
            };

            let value = match value {
                Some(value) => value,
                None if kind == FlagKind::Switch => "true".to_string(),
                None => arguments.next().ok_or_else(|| FlagError(format!("flag needs an argument: -{name}")))?,
            };
            self.set(name, kind, value);
        }
        Ok(())
    }

    fn set(&mut self, name: &'static str, kind: FlagKind, value: String) {
        match self.0.get_mut(name) {
            Some(values) if kind == FlagKind::Repeated => *values = format!("{values}\n{value}"),
            _ => drop(self.0.insert(name, value)),
        }
    }

    /// Fills in flags that are not given. Returns the variables that name no flag.
    fn read_environment(
        &mut self,
        known: &Known,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Vec<String> {
        let mut unknown = Vec::new();
        for (variable, value) in environment {
            let Some(name) = variable.strip_prefix("ETCD_") else { continue };
            if value.is_empty() {
                continue;
            }

            match known.flag(&name.to_ascii_lowercase().replace('_', "-")) {
                // Images and install scripts set ETCD_VERSION to a release.
                Some(("version" | "help", _)) | None => unknown.push(variable),
                Some((name, kind)) => drop(self.0.entry(name).or_insert_with(|| in_one_text(kind, value))),
            }
        }
        unknown
    }

    /// Takes the flags of a configuration file. Also returns its keys that name no flag.
    fn of_file(known: &Known, file: &mut FileFlags) -> Result<(Self, Vec<String>), FlagError> {
        let mut given = Given::default();
        let mut unknown = std::mem::take(&mut file.nested_keys);
        if let Some(key) = unknown.iter().find(|key| known.flag(key).is_some()) {
            let why = "is neither a scalar nor a list of them";
            return Err(FlagError(format!("configuration file: the value of {key} {why}")));
        }

        for (key, value) in file.flags.drain(..) {
            match known.flag(&key) {
                Some(("config-file" | "version" | "help", _)) | None => unknown.push(key),
                Some((name, kind)) => {
                    // A flag may have several names.
                    if given.0.contains_key(name) {
                        file.warnings.push(file::repeated(name));
                    }
                    let value = of_json_number(name, kind, &value)?.or(of_yaml_switch(kind, &value)).unwrap_or(value);
                    given.set(name, kind, in_one_text(kind, value));
                }
            }
        }
        Ok((given, unknown))
    }

    fn is_on(&self, name: &str) -> Result<bool, FlagError> {
        let Some(text) = self.0.get(name) else { return Ok(false) };
        (switch().read)(text).map_err(|invalid| FlagError::value(name, &invalid))
    }

    /// Sets the fields of all flags that are given.
    fn fill(&self, flags: &mut AllFlags) -> Result<(), FlagError> {
        let mut filled = Ok(());
        flags.visit(&mut |Flag { name, set, .. }| {
            if let (Ok(()), Some(text)) = (&filled, self.0.get(name)) {
                filled = set(text).map_err(|invalid| FlagError::value(name, &invalid));
            }
        });
        filled
    }

    /// Refuses flags that are not built. Returns the given ones that have no effect.
    fn check_etcds(&self) -> Result<Vec<&'static str>, FlagError> {
        for name in NOT_BUILT {
            if let Some(value) = self.0.get(name).filter(|value| !value.is_empty()) {
                return Err(FlagError(format!("flag -{name} is not supported yet (value {value:?})")));
            }
        }

        let mut without_effect = Vec::new();
        for (name, kind) in WITHOUT_EFFECT {
            let Some(text) = self.0.get(name) else { continue };
            // A value of the wrong kind is a mistake all the same.
            let checked = match kind {
                FlagKind::Switch => (switch().read)(text).map(drop),
                FlagKind::Number => parse_number::<i64>(text).map(drop),
                FlagKind::Duration => parse_duration(text).map(drop),
                FlagKind::Text | FlagKind::Repeated => Ok(()),
            };
            checked.map_err(|invalid| FlagError::value(name, &invalid))?;
            without_effect.push(*name);
        }
        Ok(without_effect)
    }

    /// Makes a command line of the flags, and checks what they say together.
    fn command_line(&self, mut unknown_variables: Vec<String>) -> Result<CommandLine, FlagError> {
        // Such a path would name another file, and such a data directory would be empty.
        if let Some((name, text)) = self.0.iter().find(|(_, text)| text.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(FlagError::value(name, &Invalid::new(text, "want UTF-8")));
        }

        let mut flags = AllFlags::default();
        self.fill(&mut flags)?;
        let without_effect = self.check_etcds()?;
        chosen("logger", &flags.logger, &[("zap", false)])?;

        let mut builder = flags.builder.admin_socket();
        if builder.limits.max_request_bytes > REQUEST_BYTES_BOUND {
            builder.limits.max_request_bytes = REQUEST_BYTES_BOUND;
            builder
                .warnings
                .push(format!("--max-request-bytes is lowered to {REQUEST_BYTES_BOUND}, its highest value"));
        }

        builder.extensive_metrics = chosen("metrics", &flags.metrics, &[("basic", false), ("extensive", true)])?;

        let (kind, options) = flags.auth_token.split_once(',').unwrap_or((&flags.auth_token, ""));
        if !kind.is_empty() && chosen("auth-token", kind, &[(SIMPLE_TOKEN, false), ("jwt", true)])? {
            let jwt = Jwt::from_options(options).map_err(|why| FlagError(format!("--auth-token=jwt: {why}")))?;
            unknown_variables.extend(jwt.unknown_options.iter().map(|name| format!("{name} in --auth-token")));
            builder = builder.jwt(jwt);
        }

        if !self.0.contains_key("data-dir") {
            builder.cell.data_dir = format!("{}.tenure", builder.cell.names.name).into();
        }

        builder.tls = flags.tls.files().map_err(FlagError)?;
        builder.peer_tls = flags.peer_tls.files().map_err(FlagError)?;
        builder.client_filter = flags.tls.filter().map_err(FlagError)?;
        builder.peer_filter = flags.peer_tls.filter().map_err(FlagError)?;
        builder.issuer = flags.issuer.files().map_err(FlagError)?;
        let (protocol, suites_without_effect) =
            flags.tls_protocol.protocol().map_err(|error| FlagError(error.to_string()))?;
        builder.tls_protocol = protocol;

        let auto_compaction = flags.auto_compaction.auto_compaction();
        builder.cell.auto_compaction = auto_compaction.map_err(|(flag, invalid)| FlagError::value(flag, &invalid))?;
        builder.cell.engine = flags.engine.options().map_err(FlagError)?;

        check_cell(&builder.cell)?;
        check_peer_urls(&builder)?;
        Ok(CommandLine {
            builder: flags.listen.add_to(builder)?,
            log: flags.log,
            warnings: Warnings { without_effect, unknown_variables, suites_without_effect },
        })
    }
}

/// Returns what the text of a flag stands for among `choices`.
fn chosen(flag: &str, text: &str, choices: &[(&str, bool)]) -> Result<bool, FlagError> {
    one_of(text, choices).map_err(|invalid| FlagError::value(flag, &invalid))
}

/// Returns the text of a flag from a variable or a file, where commas separate repeated values.
fn in_one_text(kind: FlagKind, value: String) -> String {
    if kind == FlagKind::Repeated { value.replace(',', "\n") } else { value }
}

/// Returns the text of a switch for a boolean of YAML 1.1, which is the version that etcd reads.
fn of_yaml_switch(kind: FlagKind, value: &str) -> Option<String> {
    match (kind, value.to_ascii_lowercase().as_str()) {
        (FlagKind::Switch, "y" | "yes" | "on") => Some(true.to_string()),
        (FlagKind::Switch, "n" | "no" | "off") => Some(false.to_string()),
        _ => None,
    }
}

/// Returns the text of a flag for a value of a file, where etcd takes numbers as JSON does.
fn of_json_number(name: &str, kind: FlagKind, value: &str) -> Result<Option<String>, FlagError> {
    // Helm writes 8589934592 as 8.589934592e+09.
    let is_whole = value.parse::<f64>().is_ok_and(|number| number.fract() == 0.0);
    if !is_whole {
        return Ok(None);
    }
    let Some(number) = tenure_units::size(value) else { return Ok(None) };

    let least = BARE_MINS.iter().find(|(flag, _)| *flag == name).map_or(BARE_MIN, |(_, least)| *least);
    let has_effect = WITHOUT_EFFECT.iter().all(|(flag, _)| *flag != name);
    match kind {
        FlagKind::Duration if number > 0 && Duration::from_nanos(number) < least && has_effect => {
            let want = format!("a number without a unit is nanoseconds: give the unit, as in {number}s or {number}h");
            Err(FlagError::value(name, &Invalid::new(value, want)))
        }
        FlagKind::Duration if number > 0 => Ok(Some(format!("{number}ns"))),
        FlagKind::Duration | FlagKind::Number => Ok(Some(number.to_string())),
        FlagKind::Switch | FlagKind::Text | FlagKind::Repeated => Ok(None),
    }
}

fn check_cell(cell: &CellConfig) -> Result<(), FlagError> {
    let heartbeat = cell.heartbeat_interval;
    let election = cell.election_timeout;
    if heartbeat.is_zero() || election < 5 * heartbeat || election > ELECTION_TIMEOUT_MAX {
        return Err(FlagError(format!(
            "--election-timeout[{}ms] must be at least 5 times --heartbeat-interval[{}ms], and at most 50000ms",
            election.as_millis(),
            heartbeat.as_millis()
        )));
    }
    Ok(())
}

fn check_peer_urls(builder: &Builder) -> Result<(), FlagError> {
    for text in &builder.peer_listen {
        listen_url("listen-peer-urls", text, builder.peer_tls.is_some())?;
    }

    if builder.cell.initial_cluster.len() > 1 && builder.peer_listen.is_empty() {
        let needed = "--listen-peer-urls is needed where --initial-cluster names several members";
        return Err(FlagError(needed.to_string()));
    }
    Ok(())
}
