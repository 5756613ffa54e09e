//! Internal. The name by which a cell recognizes a history out of a backup.
//!
//! What must hold: the text stays as it is, because a cell stores it with an unfinished restore.

use std::fmt;

use crate::wanted::Until;

/// The parts of [`PastFacts::source`](crate::PastFacts::source).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceName<'a> {
    pub folder: &'a str,
    /// The tenant's UID in hexadecimal, or in format 1 its name.
    pub tenant: &'a str,
    /// In format 2: the tenant's id, and the number of the copy that is read.
    pub copy: Option<(u32, u64)>,
    pub until: Until,
}

impl fmt::Display for SourceName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "backup {} {} ", self.folder, self.tenant)?;
        if let Some((id, number)) = self.copy {
            write!(f, "{id} {number:x} ")?;
        }
        match self.until {
            Until::Newest => write!(f, "Newest"),
            Until::Seconds(seconds) => write!(f, "Seconds({seconds})"),
            Until::Revision(revision) => write!(f, "Revision({revision})"),
        }
    }
}

impl<'a> SourceName<'a> {
    /// Returns `None` for the name of any other source.
    pub fn parse(text: &'a str) -> Option<Self> {
        let words: Vec<&str> = text.strip_prefix("backup ")?.split(' ').collect();
        let (folder, tenant, copy, until) = match words[..] {
            // The operator of version 0.1.0 wrote this.
            [tenant, seconds] => ("", tenant, None, Until::Seconds(seconds.parse().ok()?)),
            [folder, tenant, until] => (folder, tenant, None, parse_until(until)?),
            [folder, tenant, id, number, until] => {
                let copy = (id.parse().ok()?, u64::from_str_radix(number, 16).ok()?);
                (folder, tenant, Some(copy), parse_until(until)?)
            }
            _ => return None,
        };
        Some(SourceName { folder, tenant, copy, until })
    }
}

fn parse_until(word: &str) -> Option<Until> {
    match word.trim_end_matches(')').split_once('(') {
        Some(("Seconds", seconds)) => seconds.parse().ok().map(Until::Seconds),
        Some(("Revision", revision)) => revision.parse().ok().map(Until::Revision),
        _ => (word == "Newest").then_some(Until::Newest),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_names_keep_their_bytes() {
        for text in ["backup f acme Seconds(7)", "backup f 0a 3 1f Revision(9)", "backup f acme Newest"] {
            assert_eq!(SourceName::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(SourceName::parse("backup acme 7").unwrap().until, Until::Seconds(7));
        assert_eq!(SourceName::parse("tenant 3 7"), None);
    }
}
