//! Settings that are written once: a field with its documentation, its default and its flag.
//!
//! [`settings!`](crate::settings!) declares a struct of them where the settings act:
//!
//! ```text
//! settings! {
//!     /// Limits of the members of a cell.
//!     pub struct MemberLimits {
//!         /// Learners that the cell may have at a time.
//!         ///
//!         /// Further paragraphs are for readers of the code.
//!         #[flag(Cluster, "max-learners", number())]
//!         pub max_learners: usize = 1,
//!         #[flags(visit)]
//!         pub others: OtherSettings,
//!         pub without_flag: bool = true,
//!     }
//! }
//! ```
//!
//! The value behind `=` is the default, of `tenured` and of programs that embed it. Without one it
//! is that of the type. The first paragraph of the doc comment is what `tenured --help` prints.
//! `#[flags(visit)]` marks a field that is such a struct itself.
//!
//! [`Settings::visit`] shows every flag with the field that it sets. So the command line,
//! environment variables, configuration files and `--help` need no list of settings.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

/// Heading of a flag in `--help`, in the order of the headings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FlagGroup {
    Member,
    Cluster,
    Clients,
    Tls,
    Administration,
    Limits,
    Logs,
}

/// Syntax of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagKind {
    /// True or false. The flag may stand alone (`--f`), as Go's do.
    Switch,
    Number,
    /// With its units: `5s`, `1h30m`, `7d`.
    Duration,
    Text,
    /// Text, of a flag that may be given again: the values follow each other, one a line.
    Repeated,
}

/// Refusal of a flag's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The value, or the part of it that is wrong.
    pub value: String,
    /// What the flag wants, such as "want a number".
    pub want: String,
}

impl Invalid {
    pub fn new(value: &str, want: impl Display) -> Self {
        Invalid { value: value.to_string(), want: want.to_string() }
    }
}

/// Text form of a setting.
pub struct Form<T> {
    pub kind: FlagKind,
    pub read: fn(&str) -> Result<T, Invalid>,
    /// Writes a default for `--help`; an empty text is not shown.
    pub show: fn(&T) -> String,
}

/// A flag, with access to the field that it sets.
pub struct Flag<'a> {
    pub group: FlagGroup,
    pub name: &'static str,
    pub kind: FlagKind,
    /// Lines of the field's doc comment.
    pub doc: &'a [&'static str],
    /// The field's current value, as `--help` shows it.
    pub shown: String,
    pub set: &'a mut dyn FnMut(&str) -> Result<(), Invalid>,
}

/// A struct that [`settings!`](crate::settings!) declares.
pub trait Settings: Default {
    /// Passes each flag to `visitor`, in the order of the fields.
    fn visit(&mut self, visitor: &mut dyn FnMut(Flag<'_>));
}

/// Passes one flag to `visitor`. For [`settings!`](crate::settings!).
#[doc(hidden)]
pub fn visit_flag<T>(
    (group, name, doc): (FlagGroup, &'static str, &[&'static str]),
    form: &Form<T>,
    field: &mut T,
    visitor: &mut dyn FnMut(Flag<'_>),
) {
    let shown = (form.show)(field);
    let mut set = |text: &str| {
        *field = (form.read)(text)?;
        Ok(())
    };
    visitor(Flag { group, name, kind: form.kind, doc, shown, set: &mut set });
}

/// Declares a struct of settings with their defaults and flags; see [`mod@crate::settings`].
#[macro_export]
macro_rules! settings {
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (
        $(#[$of_struct:meta])*
        $visibility:vis struct $name:ident {
            $(
                $(#[doc = $doc:literal])*
                $(#[flag($group:ident, $flag:literal, $form:expr)])?
                $(#[flags($visit:ident)])?
                $field_visibility:vis $field:ident: $type:ty $(= $default:expr)?,
            )*
        }
    ) => {
        $(#[$of_struct])*
        $visibility struct $name {
            $(
                $(#[doc = $doc])*
                $(#[doc = concat!("\n\nFlag: `--", $flag, "`.")])?
                $field_visibility $field: $type,
            )*
        }

        impl Default for $name {
            fn default() -> Self {
                $name { $($field: $crate::settings!(@default $($default)?)),* }
            }
        }

        impl $crate::settings::Settings for $name {
            fn visit(&mut self, visitor: &mut dyn FnMut($crate::settings::Flag<'_>)) {
                $(
                    let _doc: &[&'static str] = &[$($doc),*];
                    $(
                        let flag = ($crate::settings::FlagGroup::$group, $flag, _doc);
                        $crate::settings::visit_flag(flag, &$form, &mut self.$field, visitor);
                    )?
                    $($crate::settings::Settings::$visit(&mut self.$field, visitor);)?
                )*
            }
        }
    };
}

/// `true` or `false`, in Go's spellings.
pub fn switch() -> Form<bool> {
    Form {
        kind: FlagKind::Switch,
        read: |text| parse_switch(text).ok_or_else(|| Invalid::new(text, "want true or false")),
        show: |value| if *value { "true".to_string() } else { String::new() },
    }
}

pub fn number<T: TryFrom<i64> + Display>() -> Form<T> {
    Form { kind: FlagKind::Number, read: parse_number, show: T::to_string }
}

/// A number of bytes, with or without a unit.
pub fn bytes<T: TryFrom<i64> + Display>() -> Form<T> {
    Form { read: parse_bytes, ..number() }
}

/// A duration with its units.
pub fn duration() -> Form<Duration> {
    Form { kind: FlagKind::Duration, read: parse_duration, show: |value| show_duration(*value) }
}

/// A number of milliseconds, or a duration.
pub fn milliseconds() -> Form<Duration> {
    Form {
        kind: FlagKind::Number,
        read: |text| parse_whole(text, Duration::from_millis(1)).map(Duration::from_millis),
        show: |value| value.as_millis().to_string(),
    }
}

pub fn text() -> Form<String> {
    Form { kind: FlagKind::Text, read: |text| Ok(text.to_string()), show: |value| quoted(value) }
}

/// Writes a default in quotes, as the documentation writes words that are values.
pub fn quoted(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{text:?}") }
}

/// Path of a file; an empty text is none.
pub fn file() -> Form<Option<PathBuf>> {
    Form {
        kind: FlagKind::Text,
        read: |text| Ok(if text.is_empty() { None } else { Some(PathBuf::from(text)) }),
        show: |_| String::new(),
    }
}

/// Texts between commas.
pub fn list() -> Form<Vec<String>> {
    Form {
        kind: FlagKind::Text,
        read: |text| Ok(text.split(',').map(str::to_string).collect()),
        show: |values| values.join(","),
    }
}

/// Texts between commas, without the spaces around them. Empty and repeated ones are left out.
pub fn names() -> Form<Vec<String>> {
    let read = |text: &str| {
        let mut seen = BTreeSet::new();
        Ok(text
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty() && seen.insert(*name))
            .map(Into::into)
            .collect())
    };
    Form { read, ..list() }
}

/// The value of the choice that the text names.
///
/// # Errors
/// [`Invalid`], with the names of all choices.
pub fn one_of<T: Copy>(text: &str, choices: &[(&str, T)]) -> Result<T, Invalid> {
    let names = || choices.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(" or ");
    let chosen = choices.iter().find(|(name, _)| *name == text);
    chosen.map(|(_, value)| *value).ok_or_else(|| Invalid::new(text, format!("want {}", names())))
}

/// Reads a number that Go's 64 bits hold.
///
/// # Errors
/// [`Invalid`].
pub fn parse_number<T: TryFrom<i64>>(text: &str) -> Result<T, Invalid> {
    let number = text.parse::<i64>().ok().and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| Invalid::new(text, "want a number"))
}

/// Reads a number of bytes that Go's 64 bits hold: `-1`, `1000000`, `8GiB`.
///
/// # Errors
/// [`Invalid`].
pub fn parse_bytes<T: TryFrom<i64>>(text: &str) -> Result<T, Invalid> {
    let bytes = tenure_units::size(text).map_or_else(|| text.parse().ok(), |bytes| i64::try_from(bytes).ok());
    let bytes = bytes.and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or_else(|| Invalid::new(text, "want a number of bytes such as 1000000, 20M or 8GiB"))
}

/// Reads a setting that counts in `unit`: a bare number, or a duration of so many whole units.
pub(crate) fn parse_whole(text: &str, unit: Duration) -> Result<u64, Invalid> {
    let count = tenure_units::count_of(text, unit);
    count.ok_or_else(|| Invalid::new(text, "want a number without a fraction, or a duration such as 5s"))
}

fn parse_switch(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Reads a duration: `300ms`, `1h30m`, `7d`, `0`.
///
/// # Errors
/// [`Invalid`].
pub fn parse_duration(text: &str) -> Result<Duration, Invalid> {
    tenure_units::duration(text).ok_or_else(|| Invalid::new(text, "want a duration such as 5s or 10m"))
}

/// Writes a duration in its largest whole unit.
fn show_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    let units = [("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    let whole = units.iter().find(|(_, unit)| millis > 0 && millis.is_multiple_of(*unit));
    whole.map_or_else(|| format!("{millis}ms"), |(name, unit)| format!("{}{name}", millis / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    settings! {
        #[derive(Debug, PartialEq)]
        struct Inner {
            /// Time to wait.
            #[flag(Limits, "wait", duration())]
            wait: Duration = Duration::from_secs(90),
        }
    }

    settings! {
        #[derive(Debug, PartialEq)]
        struct Outer {
            /// Things
            /// at a time.
            ///
            /// More of it.
            #[flag(Cluster, "things", number())]
            things: u32 = 7,
            #[flags(visit)]
            inner: Inner,
            without_flag: &'static str = "stays",
        }
    }

    #[test]
    fn a_flag_has_its_fields_doc_and_default_and_sets_it() {
        let mut outer = Outer::default();
        let mut seen = Vec::new();
        outer.visit(&mut |flag| {
            seen.push((flag.group, flag.name, flag.kind, flag.doc.concat(), flag.shown.clone()));
            (flag.set)(if flag.kind == FlagKind::Number { "8" } else { "1m30s" }).unwrap();
            assert_eq!((flag.set)("x").unwrap_err().value, "x");
        });
        let doc = " Things at a time. More of it.".to_string();
        assert_eq!(seen[0], (FlagGroup::Cluster, "things", FlagKind::Number, doc, "7".to_string()));
        assert_eq!(
            seen[1],
            (FlagGroup::Limits, "wait", FlagKind::Duration, " Time to wait.".to_string(), "90s".to_string())
        );
        assert_eq!(outer, Outer { things: 8, ..Outer::default() });
    }

    #[test]
    fn durations_are_gos() {
        for (text, millis) in [("5s", 5_000), ("100ms", 100), ("1h30m", 5_400_000), ("1.5s", 1_500), ("0", 0)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "5", "s", "-1s", "1x"] {
            assert_eq!(parse_duration(text).unwrap_err().want, "want a duration such as 5s or 10m", "{text}");
        }
        for text in ["2h", "10m", "5s", "100ms", "0ms"] {
            assert_eq!(show_duration(parse_duration(text).unwrap()), text);
        }
    }

    #[test]
    fn numbers_are_those_that_the_field_holds() {
        assert_eq!(parse_number::<u32>("4294967295"), Ok(u32::MAX));
        for text in ["4294967296", "-1", "x", ""] {
            assert_eq!(parse_number::<u32>(text), Err(Invalid::new(text, "want a number")));
        }
    }
}
