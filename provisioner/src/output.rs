//! Text for responses of the admin API: a table for people, JSON and YAML for programs.
//!
//! JSON and YAML have the same data, with the field names of the API. The table has a part of it.

use serde_json::{Map, Value, json};
use tenure_admin_api::limits::{TENANT_LIMITS, TenantLimit};
use tenure_admin_api::v1::get_cell_response::{Health, Member};
use tenure_admin_api::v1::{self as api, State};
use tenure_units::needs_escape;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Format of the output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    #[default]
    Table,
    Json,
    Yaml,
}

/// A longer text does not widen its column further, because one long key would pad every row.
const WIDTH_MAX: usize = 512;

/// YAML wants a `?` before a key of more than 1,024 characters.
const SIMPLE_KEY_BYTES_MAX: usize = 1_000;

/// Returns a table with a head. Two blanks separate the columns.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let all = || std::iter::once(head.iter().map(ToString::to_string).collect()).chain(rows.iter().cloned());
    let mut widths = vec![0; head.len()];
    for row in all() {
        let row: Vec<String> = row;
        for (width, cell) in widths.iter_mut().zip(&row) {
            *width = (*width).max(cell.chars().count()).min(WIDTH_MAX);
        }
    }
    let mut out = String::new();
    for row in all() {
        let cells = widths
            .iter()
            .zip(&row)
            .map(|(width, cell)| cell.clone() + &" ".repeat(width.saturating_sub(cell.chars().count())));
        out.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        out.push('\n');
    }
    out
}

/// Escapes control characters. Tenants choose their keys, which must not control the terminal of an
/// administrator.
pub fn printable(text: &str) -> String {
    let escaped = |c: char| match needs_escape(c) {
        true => c.escape_default().to_string(),
        false => c.to_string(),
    };
    text.chars().map(escaped).collect()
}

/// Returns text as one word of a shell's command line. It has quotes only if it needs them.
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "-_./:,=@%+[]".contains(c));
    if is_plain { text.to_string() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Returns data as JSON or YAML, with all control characters in its strings escaped.
pub fn data(format: Format, value: &Value) -> String {
    let text = match format {
        Format::Yaml => {
            let mut out = String::new();
            yaml(&mut out, value, 0, Value::to_string);
            out
        }
        Format::Json | Format::Table => format!("{value:#}\n"),
    };
    escaped(format, &text)
}

/// Returns YAML as [`data`] does, but without quotes around words that need none.
pub fn manifest(value: &Value) -> String {
    let scalar = |value: &Value| {
        let is_word = |text: &&str| {
            text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
                && !["y", "n", "yes", "no", "on", "off", "true", "false", "null"].contains(&&*text.to_lowercase())
        };
        value.as_str().filter(is_word).map_or_else(|| value.to_string(), String::from)
    };
    let mut text = String::new();
    yaml(&mut text, value, 0, scalar);
    // The first field of an item follows its dash.
    let mut is_item = false;
    let join = |line: &str| {
        let line = if is_item { line.trim_start() } else { line };
        is_item = line.trim_start() == "-";
        format!("{line}{}", if is_item { ' ' } else { '\n' })
    };
    escaped(Format::Yaml, &text.lines().map(join).collect::<String>())
}

fn escaped(format: Format, text: &str) -> String {
    // `serde_json` has escaped those below U+0020. The others can only stand inside of strings.
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c == '\n' || !needs_escape(c) {
            out.push(c);
        } else if format == Format::Yaml && c.len_utf16() > 1 {
            // YAML has no surrogate pairs.
            out.push_str(&format!("\\U{:08x}", u32::from(c)));
        } else {
            out.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        }
    }
    out
}

/// Writes YAML in block style. A scalar that is written as in JSON is valid YAML.
fn yaml(out: &mut String, value: &Value, depth: usize, write: fn(&Value) -> String) {
    let indent = "  ".repeat(depth);
    match value {
        Value::Object(map) if !map.is_empty() => {
            for (name, value) in map {
                let name = write(&Value::from(name.as_str()));
                out.push_str(&match escaped(Format::Yaml, &name).len() <= SIMPLE_KEY_BYTES_MAX {
                    true => format!("{indent}{name}:"),
                    false => format!("{indent}? {name}\n{indent}:"),
                });
                nested(out, value, depth + 1, write);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                out.push_str(&format!("{indent}-"));
                nested(out, item, depth + 1, write);
            }
        }
        scalar @ (Value::Null
        | Value::Bool(_)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_)) => out.push_str(&format!("{indent}{}\n", write(scalar))),
    }
}

fn nested(out: &mut String, value: &Value, depth: usize, write: fn(&Value) -> String) {
    let is_block =
        value.as_object().is_some_and(|map| !map.is_empty()) || value.as_array().is_some_and(|list| !list.is_empty());
    if is_block {
        out.push('\n');
        yaml(out, value, depth, write);
    } else {
        out.push_str(&format!(" {}\n", write(value)));
    }
}

/// Returns a time as in RFC 3339, given milliseconds since 1970. Empty for 0, which means not
/// known.
pub fn moment(milliseconds: i64) -> String {
    let moment = OffsetDateTime::from_unix_timestamp(milliseconds.div_euclid(1_000)).ok();
    moment.filter(|_| milliseconds != 0).and_then(|moment| moment.format(&Rfc3339).ok()).unwrap_or_default()
}

/// Reads a time that is written as in RFC 3339, and returns milliseconds since 1970.
pub fn milliseconds(moment: &str) -> Option<i64> {
    let moment = OffsetDateTime::parse(moment, &Rfc3339).ok()?;
    i64::try_from(moment.unix_timestamp_nanos().div_euclid(1_000_000)).ok()
}

/// Returns a number of bytes in a unit that is easy to read.
pub fn bytes(bytes: u64) -> String {
    let (mut value, mut unit) = (bytes as f64, "B");
    for next in ["KiB", "MiB", "GiB", "TiB"] {
        if value < 1024.0 {
            break;
        }
        (value, unit) = (value / 1024.0, next);
    }
    if unit == "B" { format!("{bytes} B") } else { format!("{value:.1} {unit}") }
}

/// Returns the state of a tenant as people read it.
fn state_of(tenant: &api::Tenant) -> &'static str {
    if tenant.is_elsewhere { "moved" } else { state(tenant.state()) }
}

pub fn state(state: State) -> &'static str {
    match state {
        State::Unspecified => "unknown",
        State::Active => "active",
        State::ReadOnly => "read-only",
        State::Suspended => "suspended",
        State::Deleting => "deleting",
    }
}

/// Returns the limits that a message sets, by name.
pub fn limits(limits: &api::Limits) -> Value {
    let set = TENANT_LIMITS.iter().filter_map(|limit| Some((limit.name.to_string(), json!((limit.get)(limits)?))));
    Value::Object(set.collect::<Map<_, _>>())
}

/// Returns one limit out of the result of [`limits`], for a table.
pub fn limit_text(limits: &Value, limit: &TenantLimit) -> String {
    match limits.get(limit.name).and_then(Value::as_u64) {
        None | Some(0) => "none".to_string(),
        Some(value) => value.to_string(),
    }
}

fn usage(usage: &api::Usage) -> Value {
    json!({
        "keys": usage.keys,
        "stored_bytes": usage.stored_bytes,
        "live_bytes": usage.live_bytes,
        "versions": usage.versions,
        "leases": usage.leases,
        "revision": usage.revision,
        "compact_revision": usage.compact_revision,
        "alarms": usage.alarms,
        "watchers": usage.watchers,
        "connections": usage.connections,
    })
}

/// Returns all fields of a tenant.
pub fn tenant(cell: &str, tenant: &api::Tenant) -> Value {
    let mut labels: Vec<_> = tenant.labels.iter().collect();
    labels.sort();
    json!({
        "cell": cell,
        "name": tenant.name,
        "id": tenant.id,
        "cluster_id": format!("{:x}", tenant.cluster_id),
        "state": state_of(tenant),
        "limits": limits(&tenant.limits.unwrap_or_default()),
        "effective_limits": limits(&tenant.effective_limits.unwrap_or_default()),
        "labels": labels.into_iter().map(|(name, value)| (name.clone(), json!(value))).collect::<Map<_, _>>(),
        "created_at": moment(tenant.created_at_ms),
        "usage": tenant.usage.as_ref().map(usage),
        "credentials_valid_from": moment(tenant.credentials_valid_from_ms),
        "revoked_serials": tenant.revoked_serials,
        "trusted_ca_pem": tenant.trusted_ca_pem,
        "served_by": tenant.served_by,
        "uid": tenant.lineage.as_ref().map(|lineage| &lineage.uid),
        "timeline": tenant.lineage.as_ref().map(timeline),
    })
}

/// Returns the timeline of a tenant, and where it has forked.
pub fn timeline(lineage: &api::Lineage) -> Value {
    let fork = |value: Value| if lineage.parent.is_empty() { Value::Null } else { value };
    json!({
        "id": lineage.timeline,
        "parent": fork(json!(lineage.parent)),
        "fork_revision": fork(json!(lineage.fork_revision)),
        "restored_to": Some(moment(lineage.restored_seconds.saturating_mul(1_000))).filter(|text| !text.is_empty()),
    })
}

/// Adds the peer URLs and the health of a member to its data. Fields that are not known are null.
pub fn add_health(data: &mut Value, member: &Member) {
    let health = member.health.as_ref();
    data["peer_urls"] = json!(member.peer_urls);
    data["is_up"] = json!(health.map(|health| health.is_up));
    data["reason"] = json!(health.filter(|health| !health.is_up).map(|health| &health.reason));
    data["entries_behind"] = json!(health.and_then(|health| health.entries_behind));
}

/// Columns of a table of members.
pub const MEMBER_HEAD: [&str; 6] = ["MEMBER", "ID", "ROLE", "CLIENT URLS", "BEHIND", "STATE"];

pub fn member_row(member: &Member) -> Vec<String> {
    let role = match (member.is_leader, member.is_learner) {
        (true, _) => "leader",
        (false, true) => "learner",
        (false, false) => "follower",
    };
    let health = member.health.as_ref();
    let behind = health.and_then(|health| health.entries_behind);
    vec![
        member.name.clone(),
        format!("{:x}", member.id),
        role.to_string(),
        member.client_urls.join(","),
        behind.map_or_else(String::new, |entries| entries.to_string()),
        match health {
            None => "unknown".to_string(),
            Some(Health { is_up: true, .. }) => "up".to_string(),
            Some(Health { reason, .. }) => format!("down: {reason}"),
        },
    ]
}

/// Columns of a table of tenants.
pub const TENANT_HEAD: [&str; 9] = ["CELL", "NAME", "ID", "STATE", "KEYS", "STORED", "LIMIT", "ALARMS", "CREATED"];

pub fn tenant_row(cell: &str, tenant: &api::Tenant) -> Vec<String> {
    let usage = tenant.usage.clone().unwrap_or_default();
    let limit = match tenant.effective_limits.and_then(|limits| limits.stored_bytes) {
        None => String::new(),
        Some(0) => "none".to_string(),
        Some(limit) => bytes(limit),
    };
    vec![
        cell.to_string(),
        tenant.name.clone(),
        tenant.id.to_string(),
        state_of(tenant).to_string(),
        usage.keys.to_string(),
        bytes(usage.stored_bytes),
        limit,
        usage.alarms.join(","),
        moment(tenant.created_at_ms),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_aligned() {
        let rows = vec![vec!["acme".to_string(), "1".to_string()], vec!["a".to_string(), String::new()]];
        assert_eq!(table(&["NAME", "ID"], &rows), "NAME  ID\nacme  1\na\n");
    }

    #[test]
    fn yaml_is_what_a_parser_reads_back() {
        let value = json!({
            "a": 1, "b": "x: \"y\"\n", "list": ["one", { "deep": [], "map": {} }, [true, null]], "empty": {}, "yes": "no",
        });
        let text = data(Format::Yaml, &value);
        let read = <saphyr::Yaml<'_> as saphyr::LoadableYamlNode>::load_from_str(&text).unwrap();
        let document = &read[0];
        assert_eq!(document["a"].as_integer(), Some(1));
        assert_eq!(document["b"].as_str(), Some("x: \"y\"\n"));
        assert_eq!(document["list"][2][0].as_bool(), Some(true));
        assert_eq!(document["yes"].as_str(), Some("no"));
        assert_eq!(document["list"][0].as_str(), Some("one"));
        let plain = manifest(&value);
        assert_eq!(<saphyr::Yaml<'_> as saphyr::LoadableYamlNode>::load_from_str(&plain).unwrap(), read);
        assert!(plain.contains("  - deep: []\n") && plain.ends_with("\"yes\": \"no\"\n"), "{plain}");
    }

    #[test]
    fn yaml_has_keys_of_any_length() {
        for key in ["k".repeat(1_100), "\u{85}".repeat(200)] {
            let value = json!([{ &key: { &key: 1 }, "z": 2 }]);
            for text in [data(Format::Yaml, &value), manifest(&value)] {
                let read = <saphyr::Yaml<'_> as saphyr::LoadableYamlNode>::load_from_str(&text).unwrap();
                let item = &read[0][0];
                assert_eq!((item[&key[..]][&key[..]].as_integer(), item["z"].as_integer()), (Some(1), Some(2)));
            }
        }
    }

    #[test]
    fn figures_are_for_people() {
        assert_eq!((bytes(1_023), bytes(1_536), bytes(3 << 30)), ("1023 B".into(), "1.5 KiB".into(), "3.0 GiB".into()));
        assert_eq!((moment(0), moment(1_000)), (String::new(), "1970-01-01T00:00:01Z".to_string()));
        assert_eq!((milliseconds("1970-01-01T00:00:01Z"), milliseconds("yesterday")), (Some(1_000), None));
        let of = api::Limits { watchers: Some(0), ..Default::default() };
        assert_eq!(limits(&of), json!({ "watchers": 0 }));
    }
}
