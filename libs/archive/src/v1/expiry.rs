//! Removal of what nobody wants any more.

use futures::{StreamExt as _, TryStreamExt as _};

use crate::error::ArchiveError;
use crate::moment::{ObjectMoment, file_name, hour_name};
use crate::v1::cell_archive::CellArchive;
use crate::v1::format::Copy;
use crate::v1::ledger::Ledger;
use crate::wanted::Keep;

/// Seconds after which a copy without an end counts as abandoned.
const ABANDONED_SECONDS: i64 = 24 * 60 * 60;

impl CellArchive {
    /// Removes what is older than `keep` wants. Returns the deleted tenants of which nothing is
    /// left.
    ///
    /// # Errors
    /// [`ArchiveError::Store`]. Some of it may be removed.
    #[deprecated(note = "format 1 is only read now: a member with --backup writes format 2")]
    pub async fn expire(&self, ledger: &Ledger, now_seconds: i64, keep: Keep) -> Result<Vec<u32>, ArchiveError> {
        let kept_since = now_seconds - keep.seconds;
        let mut forgotten = Vec::new();
        let mut changes_since = kept_since;

        for entry in ledger.tenants.values() {
            let folder = format!("copies/{:08x}", entry.id);
            if entry.gone_seconds != 0 && entry.gone_seconds < kept_since {
                self.remove(&folder).await?;
                self.remove_key(entry.id).await?;
                forgotten.push(entry.id);
                continue;
            }

            let copies = self.copies(entry.id).await?;
            let first = first_kept(&copies, kept_since, keep.copies);
            if let Some(needed) = copies.iter().rfind(|copy| copy.seconds <= kept_since).or(copies.first())
                && needed.revision < entry.revision
            {
                changes_since = changes_since.min(needed.seconds);
            }

            for name in self.folders(&folder).await? {
                let begun_seconds = name.rsplit_once('-').and_then(|(moment, _)| ObjectMoment::parse(moment));
                let is_complete = copies.iter().any(|copy| copy.name == name);
                let is_expired = match is_complete {
                    true => copies[..first].iter().any(|copy| copy.name == name),
                    false => begun_seconds.is_some_and(|at| at.seconds < now_seconds - ABANDONED_SECONDS),
                };
                if is_expired {
                    self.remove(&format!("{folder}/{name}")).await?;
                }
            }
        }

        let first_hour = hour_name(changes_since);
        for hour in self.hours().await?.into_iter().filter(|hour| *hour < first_hour) {
            self.remove(&format!("changes/{hour}")).await?;
        }
        Ok(forgotten)
    }

    pub(crate) async fn folders(&self, place: &str) -> Result<Vec<String>, ArchiveError> {
        let listed = self.store.list_with_delimiter(Some(&self.at(place))).await?;
        Ok(listed.common_prefixes.iter().map(|path| file_name(path).to_string()).collect())
    }

    /// Removes all objects of a folder.
    async fn remove(&self, folder: &str) -> Result<(), ArchiveError> {
        let objects = self.store.list(Some(&self.at(folder))).map_ok(|object| object.location);
        let objects: Vec<_> = objects.try_collect().await?;

        let mut removed = self.store.delete_stream(futures::stream::iter(objects).map(Ok).boxed());
        while let Some(result) = removed.next().await {
            // Another leader may remove the same.
            if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                result?;
            }
        }
        Ok(())
    }
}

/// Returns the number of copies that go: those before the one that `kept_since` needs, but for so
/// many that stay by number.
fn first_kept(copies: &[Copy], kept_since: i64, kept_copies: usize) -> usize {
    let by_age = copies.partition_point(|copy| copy.seconds <= kept_since).saturating_sub(1);
    by_age.min(copies.len().saturating_sub(kept_copies))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_before_the_oldest_moment_stays() {
        let copies: Vec<Copy> =
            [10, 20, 30, 40].map(|seconds| Copy::named(ObjectMoment { seconds, term: 1, number: 0 }, 5)).into();
        for (kept_since, kept_copies, gone) in
            [(5, 1, 0), (10, 1, 0), (25, 1, 1), (30, 1, 2), (99, 1, 3), (99, 2, 2), (99, 9, 0), (25, 0, 1)]
        {
            assert_eq!(first_kept(&copies, kept_since, kept_copies), gone, "{kept_since} {kept_copies}");
        }
    }
}
