//! etcd's `--config-file`: flags by their names in YAML, those of TLS in sections of their own.
//!
//! As in etcd, a configuration file stands for the whole command line: flags and variables beside
//! it do not count, and keys that mean nothing are passed over. Of equal keys the last one counts,
//! and of several documents the first. Scalars are taken as they are written, so a value means what
//! it means as a flag, and a list stands for the same between commas.
//!
//! What must hold: whatever the file says counts, is refused, or is named in a warning.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

use saphyr::{Yaml, YamlLoader};
use saphyr_parser::{Event, Parser, Span, SpannedEventReceiver, Tag};
use tenure_x509::files;

/// The sections whose keys are flags behind a prefix.
const SECTIONS: &[(&str, &str)] = &[
    ("client-transport-security", ""),
    ("peer-transport-security", "peer-"),
    ("socket-options", "socket-"),
    ("discovery-config", ""),
];

/// YAML's key whose value has further entries of its mapping.
const MERGE_KEY: &str = "<<";

/// What a file says.
#[derive(Debug, Default)]
pub(crate) struct FileFlags {
    /// As text, in the file's order.
    pub(crate) flags: Vec<(String, String)>,
    /// The keys whose values no flag could take, such as mappings.
    pub(crate) nested_keys: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// Reads a file.
///
/// # Errors
/// One line that says what is wrong with the file.
pub(crate) fn read(path: &Path) -> Result<FileFlags, String> {
    let text = files::read(path).map_err(|error| format!("read {}: {error}", path.display()))?;
    parse(&files::decode(&text)).map_err(|error| format!("{}: {error}", path.display()))
}

/// A loader that keeps both of two equal keys. It gives each scalar its position as its tag, which
/// makes it unlike all others.
struct KeepingAll<'a>(YamlLoader<'a, Yaml<'a>>);

impl<'a> SpannedEventReceiver<'a> for KeepingAll<'a> {
    fn on_event(&mut self, mut event: Event<'a>, span: Span) {
        if let Event::Scalar(.., tag) = &mut event {
            *tag = Some(Cow::Owned(Tag { handle: String::new(), suffix: span.start.index().to_string() }));
        }
        self.0.on_event(event, span);
    }
}

fn parse(text: &str) -> Result<FileFlags, String> {
    // The parser would take it for the end of the file.
    if text.contains('\0') {
        return Err("it has zero bytes, so it is damaged or no text: save it as UTF-8".to_string());
    }

    let mut loader = KeepingAll(YamlLoader::default());
    // What a value is the flag knows.
    loader.0.early_parse(false);
    let parsed = Parser::new_from_str(text).load(&mut loader, true);
    if let Some(error) = parsed.as_ref().err().or(loader.0.error()) {
        return Err(error.to_string().replace('\n', " "));
    }

    let mut file = FileFlags::default();
    let documents = loader.0.into_documents();
    let mut documents = documents.iter().filter(|document| !scalar(document).is_some_and(|text| is_null(&text)));
    match documents.next() {
        None => file.warnings.push("the configuration file is empty, so all settings have their defaults".to_string()),
        Some(document) if document.is_mapping() => section(document, "", &mut file)?,
        Some(_) => return Err("want a mapping of flags to values".to_string()),
    }
    if documents.next().is_some() {
        file.warnings.push("the configuration file has several documents, and the first counts: remove the ---".into());
    }
    Ok(file)
}

/// Returns the warning of a key that a file sets more than once.
pub(crate) fn repeated(key: &str) -> String {
    format!("the configuration file has {key} more than once, and only the last counts: remove the others")
}

/// Returns the entries of a mapping, and then those that it merges in and lacks itself.
fn entries<'a, 'b>(mapping: &'a Yaml<'b>) -> Result<Vec<(String, &'a Yaml<'b>)>, String> {
    let written = mapping.as_mapping().ok_or("the value of << is no mapping")?;
    let written: Option<Vec<_>> = written.iter().map(|(key, value)| Some((scalar(key)?, value))).collect();
    let written = written.ok_or("a key is not a scalar")?;
    let (merges, mut all): (Vec<_>, Vec<_>) = written.into_iter().partition(|(key, _)| key == MERGE_KEY);

    for (_, merge) in merges {
        for other in merge.as_sequence().map_or(std::slice::from_ref(merge), Vec::as_slice) {
            let mut merged = entries(other)?;
            merged.retain(|(key, _)| all.iter().all(|(own, _)| own != key));
            all.extend(merged);
        }
    }
    Ok(all)
}

fn section(mapping: &Yaml<'_>, prefix: &str, file: &mut FileFlags) -> Result<(), String> {
    let entries = entries(mapping)?;
    let last: BTreeMap<_, _> = entries.iter().enumerate().map(|(at, (key, _))| (key, at)).collect();
    for (at, (key, value)) in entries.iter().enumerate() {
        if last.get(key) != Some(&at) {
            file.warnings.push(repeated(&format!("{prefix}{key}")));
            continue;
        }

        let inner = SECTIONS.iter().find(|(name, _)| prefix.is_empty() && name == key);
        if let (Some((_, prefix)), Yaml::Mapping(_)) = (inner, value) {
            section(value, prefix, file)?;
            continue;
        }

        let text = match value.as_sequence() {
            Some(items) => items.iter().map(scalar).collect::<Option<Vec<_>>>().map(|items| items.join(",")),
            None => scalar(value),
        };
        match text {
            Some(text) if is_null(&text) => {}
            // Without this section the member would start with less security than was meant.
            _ if inner.is_some() && value.is_sequence() => return Err(format!("{key} is a list: remove its dashes")),
            Some(text) => file.flags.push((format!("{prefix}{key}"), text)),
            None => file.nested_keys.push(format!("{prefix}{key}")),
        }
    }
    Ok(())
}

/// As it is written.
fn scalar(node: &Yaml<'_>) -> Option<String> {
    if let Yaml::Representation(text, ..) = node { Some(text.to_string()) } else { None }
}

/// Nothing is said, as for every key of etcd's sample file.
fn is_null(text: &str) -> bool {
    matches!(text, "" | "~" | "null" | "Null" | "NULL")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse(text).unwrap().flags
    }

    #[test]
    fn flags_are_what_is_written() {
        let text = "# of etcd's sample\nname: 'm1'\ndata-dir:\nquota-backend-bytes: 0\nsnapshot-count: 10000\n\
                    listen-client-urls: http://127.0.0.1:2379,http://127.0.0.1:2378\nlog-outputs: [stderr, a.log]\n\
                    strict-reconfig-check: false\nclient-transport-security:\n  cert-file: a.crt\n  auto-tls: true\n\
                    peer-transport-security:\n  cert-file: b.crt\n  client-cert-auth: true\n";
        let expected = [
            ("name", "m1"),
            ("quota-backend-bytes", "0"),
            ("snapshot-count", "10000"),
            ("listen-client-urls", "http://127.0.0.1:2379,http://127.0.0.1:2378"),
            ("log-outputs", "stderr,a.log"),
            ("strict-reconfig-check", "false"),
            ("cert-file", "a.crt"),
            ("auto-tls", "true"),
            ("peer-cert-file", "b.crt"),
            ("peer-client-cert-auth", "true"),
        ];
        assert_eq!(pairs(text), expected.map(|(name, value)| (name.to_string(), value.to_string())));
        assert_eq!(pairs(""), []);
        assert_eq!(pairs("~"), []);
    }

    #[test]
    fn merged_entries_give_way_to_the_own_ones() {
        let file =
            parse("tls: &tls {cert-file: a, key-file: b}\npeer-transport-security: {key-file: c, <<: *tls}").unwrap();
        let flags: Vec<_> = file.flags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(flags, ["peer-key-file=c", "peer-cert-file=a"]);
        assert_eq!((file.nested_keys, file.warnings), (vec!["tls".to_string()], vec![]));
    }

    #[test]
    fn what_does_not_count_is_named_in_a_warning() {
        let section = "peer-transport-security";
        for (text, flags, warning) in [
            ("name: a\nwal-dir: w\nname: b\n", "wal-dir=w name=b", "has name more than once"),
            ("name: a\n'name': a\n", "name=a", "has name more than once"),
            ("name: a\nname:\n", "", "has name more than once"),
            (&format!("{section}: {{key-file: a, key-file: b}}"), "peer-key-file=b", "has peer-key-file more"),
            (&format!("{section}: {{key-file: a}}\n{section}: {{cert-file: b}}"), "peer-cert-file=b", section),
            ("---\n# head\n---\nname: a\n---\nname: b\n", "name=a", "several documents"),
            ("# name: a\n", "", "is empty"),
        ] {
            let file = parse(text).unwrap();
            let read: Vec<_> = file.flags.iter().map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(read.join(" "), flags, "{text}");
            assert!(matches!(&file.warnings[..], [only] if only.contains(warning)), "{text}: {file:?}");
        }
        assert_eq!(parse("---\nname: &a a\nwal-dir: *a\n---\n").unwrap().warnings, [""; 0]);
    }

    #[test]
    fn what_is_no_configuration_is_one_line() {
        let failed_loads = ["\0\0\0\0", "name: a\n\0wal-dir: w\n", "&k name: a\n*k : b\n"];
        let others =
            ["- a\n- b\n", "peer-transport-security:\n- key-file: a\n", "a: [b\n", "\"", "just text", "? [a]\n: b\n"];
        for text in failed_loads.into_iter().chain(others) {
            let error = parse(text).unwrap_err();
            assert!(!error.is_empty() && !error.contains('\n'), "{text:?}: {error}");
        }
    }
}
