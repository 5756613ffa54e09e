//! Whether a source has the history of which the cell has a copy.
//!
//! An address proves nothing, and neither does an id: every kine has the id 0, and an etcd that
//! begins anew with the same flags has its old one. But a key that has not changed since the copy's
//! last revision must be in the copy, byte for byte. Another history has other keys there.
//!
//! What must hold: only a person drops a copy for a source that may have less.

use sha2::{Digest as _, Sha256};
use tenure_admin_api::v1 as api;
use tenure_storage::PastChange;
use tenure_storage::key_value::KeyValue;

use super::source::EtcdSource;
use crate::fleet::{AdminRefusal, retry};
use crate::transfer::error::TransferError;
use crate::transfer::writer::HistoryWriter;

/// Keys that one call compares. The cell reads the copy from the first of them to the last.
const BATCH_KEYS: usize = 50_000;

/// Keys of which the watch of a kine may have left a change out.
const KINE_MISSES_MAX: u64 = 10;

/// A restore of an etcd for Kubernetes bumps its revision by a billion. A source that is so far
/// ahead may lack the copy's last keys, whatever its older keys say.
const REVISIONS_AHEAD_MAX: i64 = 1_000_000;

const OTHER_KEYS: &str =
    "the source has other keys or values than the copy, so it is another one, or was restored from an older state";

/// What the unchanged keys of a source say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kinship {
    Same,
    Other,
    /// The source has no such key, or the cell is too old to compare.
    Unknown,
}

struct Comparison {
    kinship: Kinship,
    /// The source's keys that are old enough for the copy to have them. Later ones replace no loss.
    surviving_keys: u64,
}

impl Kinship {
    /// The watch of a kine may have left some changes out. And all kines begin with one equal key.
    fn of(unchanged: u64, matching: u64, is_kine: bool) -> Self {
        let of_kine = unchanged.saturating_sub(KINE_MISSES_MAX).max(unchanged.div_ceil(2));
        let needed = if is_kine { of_kine } else { unchanged };
        match unchanged {
            0 => Kinship::Unknown,
            _ if matching >= needed => Kinship::Same,
            _ => Kinship::Other,
        }
    }
}

/// Refuses another history, before any of its changes is added to the copy.
pub(super) async fn check_continues(
    source: &mut EtcdSource,
    writer: &mut HistoryWriter<'_>,
) -> Result<(), TransferError> {
    match compare(source, writer).await?.kinship {
        Kinship::Same | Kinship::Unknown => Ok(()),
        Kinship::Other => Err(stop(source, writer, OTHER_KEYS).await),
    }
}

/// Refuses to drop the copy, unless a new one of this source would have no less. `cause` says why
/// the copy cannot go on.
pub(super) async fn check_replaces(
    source: &mut EtcdSource,
    writer: &mut HistoryWriter<'_>,
    cause: &str,
) -> Result<(), TransferError> {
    let copy_keys = copied_keys(writer).await?;
    if copy_keys == 0 {
        return Ok(());
    }

    let Comparison { kinship, surviving_keys } = compare(source, writer).await?;
    let has_leapt = source.etcd.revision().await?.saturating_sub(writer.after.main) > REVISIONS_AHEAD_MAX;
    let doubt = match kinship {
        Kinship::Other => OTHER_KEYS,
        Kinship::Unknown => "nothing shows that the source is the one that was copied",
        Kinship::Same if has_leapt => "its revision has leapt, as after a restore from an older state",
        Kinship::Same if has_about_as_many(surviving_keys, copy_keys) => return Ok(()),
        Kinship::Same => &format!("only {surviving_keys} of the copy's keys are left in the source"),
    };
    Err(stop(source, writer, &format!("{cause}, and {doubt}")).await)
}

/// A living control plane deletes some keys, such as events.
fn has_about_as_many(source_keys: u64, copy_keys: u64) -> bool {
    source_keys.saturating_add(1 + copy_keys / 10) >= copy_keys
}

/// Returns the error with which the import leaves the decision to a person.
pub(super) async fn stop(source: &mut EtcdSource, writer: &mut HistoryWriter<'_>, why: &str) -> TransferError {
    let copy_keys = copied_keys(writer).await.ok();
    let source_keys = source.count_keys(writer.cell.retry).await.ok();
    TransferError::CopyKept { name: writer.name(), why: why.to_string(), copy_keys, source_keys }
}

async fn copied_keys(writer: &mut HistoryWriter<'_>) -> Result<u64, TransferError> {
    let cell = &mut *writer.cell;
    let restores = retry!(cell, cell.restores().await)?;
    let own = restores.iter().find(|restore| restore.id == writer.id);
    Ok(own.ok_or(TransferError::Cancelled)?.keys)
}

async fn compare(source: &mut EtcdSource, writer: &mut HistoryWriter<'_>) -> Result<Comparison, TransferError> {
    // The copy may have only a part of its last revision.
    let last_revision = writer.after.main;
    let mut pages = source.pages();

    let mut unchanged = 0;
    let mut matching = 0;
    let mut surviving_keys = 0;
    loop {
        let mut request = api::MatchRestoreRequest { id: writer.id, ..Default::default() };
        while request.sha256.len() < BATCH_KEYS
            && let Some(page) = source.present_page(&mut pages, writer.cell.retry, |_| {}).await?
        {
            surviving_keys += page.iter().filter(|key| was_created_by(key, last_revision)).count() as u64;
            for older in page.iter().filter(|key| key.at.main < last_revision) {
                add_to(&mut request, older);
            }
        }
        if request.sha256.is_empty() {
            return Ok(Comparison { kinship: Kinship::of(unchanged, matching, source.etcd.is_kine()), surviving_keys });
        }

        unchanged += request.sha256.len() as u64;
        let cell = &mut *writer.cell;
        match retry!(cell.match_restore(request.clone())) {
            Err(error) if error.refusal() == Some(AdminRefusal::UnknownCall) => {
                return Ok(Comparison { kinship: Kinship::Unknown, surviving_keys });
            }
            answer => matching += answer?.matching_keys,
        }
    }
}

/// Adds a key to those that a request compares. A kine's database may list keys in any order.
fn add_to(request: &mut api::MatchRestoreRequest, change: &PastChange) {
    let key = KeyValue::decode(&change.stored).map_or(&[][..], |decoded| decoded.key);
    if request.sha256.is_empty() || *key < *request.first_key {
        request.first_key = key.to_vec();
    }
    if *key > *request.last_key {
        request.last_key = key.to_vec();
    }
    request.sha256.push(Sha256::digest(&change.stored).to_vec());
}

fn was_created_by(key: &PastChange, revision: i64) -> bool {
    KeyValue::decode(&key.stored).is_ok_and(|key| key.create_revision <= revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etcd_needs_all_its_unchanged_keys_in_the_copy_and_a_kine_nearly_all() {
        assert_eq!(Kinship::of(200, 200, false), Kinship::Same);
        assert_eq!(Kinship::of(200, 199, false), Kinship::Other);
        assert_eq!(Kinship::of(200, 199, true), Kinship::Same);
        assert_eq!(Kinship::of(200, 189, true), Kinship::Other);
        assert_eq!(Kinship::of(0, 0, true), Kinship::Unknown);
    }

    #[test]
    fn a_source_may_have_a_tenth_fewer_keys() {
        assert!(has_about_as_many(310, 341));
        assert!(!has_about_as_many(1, 341));
    }
}
