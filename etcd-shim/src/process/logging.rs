//! Log lines in etcd's format: one JSON object in each line, with `level`, `ts`, `caller` and
//! `msg`. They go to stderr unless `--log-outputs` names other places.

use std::fmt::{self, Write as _};
use std::fs::OpenOptions;
use std::io;
use std::path::PathBuf;
use std::sync::Mutex;

use serde_json::{Map, Value};
use tenure_admin::AUDIT;
use tenure_cell::settings;
use tenure_cell::settings::{FlagKind, Form, Invalid, one_of, quoted, text};
use tenure_units::{needs_escape, without_passwords};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

settings! {
    /// Detail, form and place of the log.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LogSettings {
        /// Lowest level of lines in the log: debug, info, warn, error, panic or fatal.
        ///
        /// One of etcd's names. Those above error mean error.
        #[flag(Logs, "log-level", level())]
        pub level: String = "info".to_string(),
        /// Form of the lines: "json", or "console" for people.
        #[flag(Logs, "log-format", format())]
        pub format: LogFormat = LogFormat::Json,
        /// Where the log goes: "stderr", "stdout" or files, separated by commas.
        #[flag(Logs, "log-outputs", outputs())]
        pub outputs: Vec<LogOutput> = vec![LogOutput::Stderr],
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Json,
    /// The same fields, separated by tabs, for people.
    Console,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    Stderr,
    Stdout,
    /// A file, to which lines are appended.
    File(PathBuf),
}

fn level() -> Form<String> {
    let read = |level: &str| match level.to_ascii_lowercase().as_str() {
        "warning" => Ok("warn".to_string()),
        "debug" | "info" | "warn" | "error" | "dpanic" | "panic" | "fatal" => Ok(level.to_ascii_lowercase()),
        _ => Err(Invalid::new(level, "want debug, info, warn, error, panic or fatal")),
    };
    Form { read, ..text() }
}

fn format() -> Form<LogFormat> {
    const CHOICES: &[(&str, LogFormat)] = &[("json", LogFormat::Json), ("console", LogFormat::Console)];
    Form { kind: FlagKind::Text, read: |text| one_of(text, CHOICES), show: |_| quoted(CHOICES[0].0) }
}

fn outputs() -> Form<Vec<LogOutput>> {
    let read = |text: &str| {
        let outputs = text.split(',').map(|output| match output.trim() {
            "" | "systemd/journal" => Err(Invalid::new(output, "want default, stderr, stdout or a file")),
            "default" | "stderr" | "/dev/stderr" => Ok(LogOutput::Stderr),
            "stdout" | "/dev/stdout" => Ok(LogOutput::Stdout),
            path => Ok(LogOutput::File(path.into())),
        });
        outputs.collect()
    };
    Form { kind: FlagKind::Text, read, show: |_| quoted("stderr") }
}

/// Sends all log lines of this process to the outputs in the settings, from now on.
///
/// # Errors
/// A file cannot be opened.
pub fn start(settings: &LogSettings) -> io::Result<()> {
    let outputs = settings.outputs.iter().map(LogOutput::open).collect::<io::Result<_>>()?;
    // This fails only if the embedding program has set its own subscriber, which then stays in
    // place.
    let _ = tracing::subscriber::set_global_default(subscriber(settings, Mutex::new(Outputs(outputs))));
    Ok(())
}

fn subscriber(
    settings: &LogSettings,
    writer: impl for<'a> MakeWriter<'a> + Send + Sync + 'static,
) -> impl Subscriber + Send + Sync {
    let level = match settings.level.as_str() {
        level @ ("debug" | "info" | "warn") => level,
        _ => "error",
    };
    tracing_subscriber::fmt()
        .with_writer(writer)
        .with_env_filter(EnvFilter::new(format!("{level},{AUDIT}=info")))
        .event_format(Lines(settings.format))
        .finish()
}

impl LogOutput {
    fn open(&self) -> io::Result<Box<dyn io::Write + Send>> {
        Ok(match self {
            LogOutput::Stderr => Box::new(io::stderr()),
            LogOutput::Stdout => Box::new(io::stdout()),
            LogOutput::File(path) => {
                let file = OpenOptions::new().create(true).append(true).open(path)?;
                // The path may be a link, or name a pipe or a device.
                if file.metadata()?.is_file() {
                    tenure_durable::sync_name(&path.canonicalize().unwrap_or_else(|_| path.clone()))?;
                }
                Box::new(file)
            }
        })
    }
}

/// Writes everything to each of its outputs. A failing output does not keep a line from the others.
struct Outputs(Vec<Box<dyn io::Write + Send>>);

impl io::Write for Outputs {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for output in &mut self.0 {
            let _ = output.write_all(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(|output| output.flush())
    }
}

struct Lines(LogFormat);

impl<S, N> FormatEvent<S, N> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;

        let metadata = event.metadata();
        let mut fields = Fields(Map::new());
        event.record(&mut fields);
        let message = fields.0.remove("message").unwrap_or_default();

        let level = match *metadata.level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            Level::DEBUG | Level::TRACE => "debug",
        };
        let caller = format!("{}:{}", metadata.target(), metadata.line().unwrap_or(0));

        if self.0 == LogFormat::Console {
            let message = escaped(message.as_str().unwrap_or_default());
            let fields = escaped(&Value::Object(fields.0).to_string());
            return writeln!(writer, "{time}\t{level}\t{caller}\t{message}\t{fields}");
        }

        let mut line =
            format!(r#"{{"level":"{level}","ts":"{time}","caller":{},"msg":{message}"#, Value::String(caller));
        for (name, value) in fields.0 {
            write!(line, ",{}:{value}", Value::String(name))?;
        }
        writeln!(writer, "{}}}", escaped(&line))
    }
}

/// Escapes, as JSON may, what would control a reader's terminal. Clients choose the names in their
/// certificates, and JSON itself escapes only the controls of ASCII.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if !needs_escape(c) {
            escaped.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    escaped
}

struct Fields(Map<String, Value>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_string(), without_passwords(value).into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().to_string(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().to_string(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().to_string(), value.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_control_the_terminal_of_whoever_reads_the_log() {
        let name = "a\u{9b}2J\u{202e}\u{1b}\u{10ffff}é";
        for format in [LogFormat::Json, LogFormat::Console] {
            let settings = LogSettings { level: "info".to_string(), format, outputs: Vec::new() };
            let file = tempfile::NamedTempFile::new().unwrap();
            let lines = subscriber(&settings, file.reopen().unwrap());
            tracing::subscriber::with_default(lines, || tracing::warn!(user = name, "refused {name}"));

            let written = std::fs::read_to_string(&file).unwrap();
            assert!(!written.trim_end().contains(|c| c != '\t' && needs_escape(c)), "{written:?}");
            let fields: Value = serde_json::from_str(written.rsplit('\t').next().unwrap()).unwrap();
            assert_eq!(fields["user"], name);
        }
    }

    // An operator who wants fewer log lines about the member still needs to know who deleted a
    // tenant.
    #[test]
    fn no_level_turns_the_audit_log_off() {
        for level in ["debug", "info", "warn", "error", "dpanic", "panic", "fatal"] {
            for format in [LogFormat::Json, LogFormat::Console] {
                let settings = LogSettings { level: level.to_string(), format, outputs: Vec::new() };
                let file = tempfile::NamedTempFile::new().unwrap();
                let lines = subscriber(&settings, file.reopen().unwrap());
                tracing::subscriber::with_default(lines, || {
                    tracing::info!(target: AUDIT, who = "uid 0", "administration");
                    tracing::warn!(target: AUDIT, who = "uid 1\n", "administration");
                    tracing::info!("something else");
                });
                let written = std::fs::read_to_string(&file).unwrap();
                let audit: Vec<&str> = written.lines().filter(|line| line.contains("audit:")).collect();
                assert!(audit.len() == 2 && audit[0].contains("\"who\":\"uid 0\""), "{level} {format:?}: {written}");
                let others = if matches!(level, "debug" | "info") { 1 } else { 0 };
                assert_eq!(written.lines().count(), 2 + others, "{level} {format:?}: {written}");
            }
        }
    }
}
