//! The file `REVISIONS`, by which the readings of the revisions outlive a restart.
//!
//! ```text
//! tenure-revisions 1
//! clock 7200000 1798883578000
//! tenant 2 0 100
//! tenant 2 3600000 150
//! check 5f3a9c01
//! ```
//!
//! `clock` has the time of the last reading in milliseconds: by the compactor's own clock, and
//! since 1970. Each further line has a tenant's id, a time by the compactor's clock, and the
//! revision then. `check` is the CRC-32 of everything before its line.
//!
//! What must hold: a lost file only delays compactions. So one that is damaged, or of an unknown
//! version, is ignored with a warning. Earlier releases ignore the file too.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tenure_storage::TenantId;

const FILE: &str = "REVISIONS";
const HEAD: &str = "tenure-revisions 1";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Saved {
    /// The time of the last reading, by the compactor's clock and by the machine's.
    pub(super) at: Duration,
    pub(super) at_ms: i64,
    /// Each tenant's are in the order of their times.
    pub(super) readings: Vec<(TenantId, Duration, i64)>,
}

impl Saved {
    pub(super) fn read(data_dir: &Path) -> Option<Saved> {
        let path = data_dir.join(FILE);
        let saved = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            read => read.ok().and_then(|text| Saved::decode(&text)),
        };
        if saved.is_none() {
            tracing::warn!(path = %path.display(), "cannot read this file, so history is compacted one retention later");
        }
        saved
    }

    pub(super) async fn write(self, data_dir: PathBuf) {
        let write = move || tenure_durable::write_whole(&data_dir.join(FILE), self.encode().as_bytes(), 0o666);
        if let Ok(Err(error)) = tenure_tasks::spawn_blocking("save-revisions", write).await {
            tracing::warn!(%error, "write {FILE}: after a restart, history is compacted later");
        }
    }

    fn encode(&self) -> String {
        let mut body = format!("{HEAD}\nclock {} {}\n", self.at.as_millis(), self.at_ms);
        for (tenant, since, revision) in &self.readings {
            body += &format!("tenant {} {} {revision}\n", tenant.0, since.as_millis());
        }
        format!("{body}check {:08x}\n", crc32fast::hash(body.as_bytes()))
    }

    fn decode(text: &str) -> Option<Saved> {
        let (body, check) = text.rsplit_once("check ")?;
        if u32::from_str_radix(check.trim_end(), 16).ok()? != crc32fast::hash(body.as_bytes()) {
            return None;
        }

        let mut lines = body.strip_prefix(HEAD)?.strip_prefix('\n')?.lines();
        let (at, at_ms) = lines.next()?.strip_prefix("clock ")?.split_once(' ')?;
        let readings = lines.map(decode_reading).collect::<Option<_>>()?;
        Some(Saved { at: Duration::from_millis(at.parse().ok()?), at_ms: at_ms.parse().ok()?, readings })
    }
}

fn decode_reading(line: &str) -> Option<(TenantId, Duration, i64)> {
    let ["tenant", tenant, since, revision] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    Some((TenantId(tenant.parse().ok()?), Duration::from_millis(since.parse().ok()?), revision.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_file_of_this_version_is_read() {
        let saved = Saved { at: Duration::from_secs(9), at_ms: 7, readings: vec![(TenantId(2), Duration::ZERO, 100)] };
        let text = saved.encode();
        assert_eq!(Saved::decode(&text), Some(saved));
        assert_eq!(Saved::decode(&text.replace(" 100", " 900")), None);

        let later = "tenure-revisions 12\nclock 9000 7\n";
        assert_eq!(Saved::decode(&format!("{later}check {:08x}\n", crc32fast::hash(later.as_bytes()))), None);
    }
}
