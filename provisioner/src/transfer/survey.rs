//! What the keys of a source say before they become a tenant: whether they are one control plane's,
//! and whether the cell could write them again.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::BuildHasher as _;
use std::sync::Arc;

use bytes::Bytes;
use tenure_admin_api::v1 as api;
use tenure_kube_data::PREFIX_MARKERS;
use tenure_storage::limits::VERSION_OVERHEAD_BYTES;

use super::error::TransferError;
use super::writer::NewTenant;
use crate::cells::CellsError;
use crate::fleet::features::empty_if_unknown;
use crate::fleet::{CellClient, retry};
use crate::output::{bytes, printable};
use crate::restore::FileHistory;

/// The default of `--max-request-bytes`, for a member that does not tell its own.
const REQUEST_BYTES_DEFAULT: u64 = 3 << 19;

/// The bytes of a kube-apiserver's update beside its value, and beside its key, which it has three
/// times.
const UPDATE_OVERHEAD_BYTES: u64 = 64;

/// Keys and prefixes that are remembered. Further ones are not counted.
const REMEMBERED_MAX: usize = 10_000;

/// Selected keys whose deletions are followed. With more, some count as left.
const LIVE_KEYS_MAX: usize = 1_000_000;

/// Keys and prefixes that a message names, and the characters of each.
const NAMED_MAX: usize = 20;
const NAME_CHARS_MAX: usize = 200;

/// Returns the size of the largest write of a tenant with these limits of its own. `None`: the
/// member is too old to tell.
pub(super) async fn request_bytes_max(cell: &mut CellClient, own: api::Limits) -> Result<Option<u64>, CellsError> {
    let highest = empty_if_unknown(retry!(cell.get_highest_limits(api::GetHighestLimitsRequest {})))?.highest;
    let set = own.request_bytes.or(cell.status.default_limits.unwrap_or_default().request_bytes);
    Ok([highest.unwrap_or_default().request_bytes, set].into_iter().flatten().filter(|limit| *limit > 0).min())
}

/// The keys whose newest values are too large for one write.
#[derive(Clone, Debug, Default)]
pub(super) struct LargeValues {
    request_bytes_max: u64,
    /// With the size of an update.
    keys: BTreeMap<Vec<u8>, u64>,
}

impl LargeValues {
    pub(super) fn above(request_bytes_max: u64) -> Self {
        LargeValues { request_bytes_max, keys: BTreeMap::new() }
    }

    /// Takes the next version of a key. A deletion has no bytes.
    pub(super) fn note(&mut self, key: &[u8], value_bytes: u64) {
        let update_bytes = value_bytes + 3 * key.len() as u64 + UPDATE_OVERHEAD_BYTES;
        self.keys.remove(key);
        if value_bytes > 0 && update_bytes > self.request_bytes_max && self.keys.len() < REMEMBERED_MAX {
            self.keys.insert(key.to_vec(), update_bytes);
        }
    }

    pub(super) fn problem(&self) -> Option<String> {
        let needed = self.keys.values().max()?;
        Some(format!(
            "the cell takes writes of up to {}, so clients could not change {}: raise --max-request-bytes of its \
             members, and any limit --request-bytes, to more than {needed}",
            bytes(self.request_bytes_max),
            listed(self.keys.keys())
        ))
    }
}

/// What the keys have shown so far. A fresh one is cloned for each look at the source.
#[derive(Clone, Debug, Default)]
pub(super) struct KeySurvey {
    prefix: Bytes,
    allows_several: bool,
    replaces: bool,
    /// 0: none.
    quota_bytes: u64,
    /// The prefixes of all control planes, each with its slash, selected or not.
    control_planes: BTreeSet<Vec<u8>>,
    /// The selected prefixes whose last part is longer than that of `prefix`.
    neighbours: BTreeSet<Vec<u8>>,
    selected_bytes: u64,
    /// The hashes of the selected keys that exist. Once it is full, it stays so.
    live_keys: HashSet<u64>,
    has_nodes: bool,
    has_pods: bool,
    large: LargeValues,
}

impl KeySurvey {
    /// Begins a survey of the keys with this prefix, which are to become the tenant `new`.
    pub(super) async fn begin(
        cell: &mut CellClient,
        new: &NewTenant,
        prefix: Bytes,
        allows_several: bool,
    ) -> Result<Self, CellsError> {
        let replaced = if new.replace { retry!(cell, cell.tenant(&new.name).await)? } else { None };
        let own = replaced.map_or(new.limits, |tenant| tenant.limits.unwrap_or_default());
        Ok(KeySurvey {
            allows_several,
            prefix,
            replaces: new.replace,
            quota_bytes: own.stored_bytes.or(cell.status.default_limits.unwrap_or_default().stored_bytes).unwrap_or(0),
            large: LargeValues::above(request_bytes_max(cell, own).await?.unwrap_or(REQUEST_BYTES_DEFAULT)),
            ..KeySurvey::default()
        })
    }

    /// Takes the next change of any key of the source. A deletion has no value.
    pub(super) fn note(&mut self, key: &[u8], value: Option<&[u8]>) {
        if let Some(prefix) = key.strip_suffix(PREFIX_MARKERS[0].as_bytes()) {
            remember(&mut self.control_planes, &key[..=prefix.len()]);
        }

        let Some(rest) = key.strip_prefix(&self.prefix[..]) else { return };
        if !self.prefix.ends_with(b"/")
            && let Some(slash @ 1..) = rest.iter().position(|byte| *byte == b'/')
        {
            remember(&mut self.neighbours, &key[..=self.prefix.len() + slash]);
        }

        if !self.prefix.is_empty() && self.live_keys.len() < LIVE_KEYS_MAX {
            let hash = self.live_keys.hasher().hash_one(key);
            self.live_keys.remove(&hash);
            if value.is_some() {
                self.live_keys.insert(hash);
            }
        }

        let value_bytes = value.unwrap_or_default().len() as u64;
        self.selected_bytes += 2 * key.len() as u64 + value_bytes + VERSION_OVERHEAD_BYTES;
        self.large.note(key, value_bytes);
        self.has_nodes |= is_in_folder(key, b"minions");
        self.has_pods |= is_in_folder(key, b"pods");
    }

    /// Takes all changes of a file.
    pub(super) async fn of_file(mut self, file: Arc<FileHistory>) -> Result<Self, TransferError> {
        let read = move || file.visit_all(&mut |key, value| self.note(key, value)).map(|()| self);
        Ok(tokio::task::spawn_blocking(read).await??)
    }

    /// Returns what will not work in the cell.
    ///
    /// # Errors
    /// [`TransferError::Prefix`].
    pub(super) fn judge(&self) -> Result<Vec<String>, TransferError> {
        let mut warnings = Vec::from_iter(self.large.problem());
        if !self.prefix.is_empty() {
            self.require_one_control_plane()?;
        } else if self.control_planes.len() > 1 && !self.allows_several {
            warnings.push(format!(
                "the source has the control planes {}, and the tenant's clients can read all of them: --prefix takes \
                 only one",
                listed(self.control_planes.iter())
            ));
        }

        if self.live_keys.is_empty() && !self.prefix.is_empty() {
            let mut text = format!("--prefix {} selects no key", name(&self.prefix));
            if !self.control_planes.is_empty() {
                text += &format!(" (the source has the control planes {})", listed(self.control_planes.iter()));
            }
            if self.replaces {
                return Err(TransferError::Prefix(format!(
                    "{text}, so the tenant is not replaced: correct the prefix"
                )));
            }
            warnings.push(text);
        }

        if self.has_nodes && !self.has_pods {
            warnings.push(
                "the source has Nodes and no Pod. If --etcd-servers-overrides keeps the Pods in another etcd, keep \
                 that flag: without it they vanish, and the kubelets stop their containers"
                    .to_string(),
            );
        }

        if (1..=self.selected_bytes).contains(&self.quota_bytes) {
            warnings.push(format!(
                "the data takes about {} and the tenant's limit is {}, so clients could create nothing: raise the limit \
                 --stored-bytes before they start",
                bytes(self.selected_bytes),
                bytes(self.quota_bytes)
            ));
        }
        Ok(warnings)
    }

    fn require_one_control_plane(&self) -> Result<(), TransferError> {
        let mut selected: BTreeSet<_> =
            self.control_planes.iter().filter(|plane| plane.starts_with(&self.prefix)).collect();
        if self.allows_several || selected.is_empty() || (selected.len() == 1 && self.neighbours.is_empty()) {
            return Ok(());
        }

        let is_listed = |neighbour: &&Vec<u8>| self.control_planes.iter().any(|plane| plane.starts_with(neighbour));
        selected.extend(self.neighbours.iter().filter(|neighbour| !is_listed(neighbour)));
        Err(TransferError::Prefix(format!(
            "--prefix {} selects {}, and the tenant's clients could read all of that: give the prefix of one control \
             plane with its last slash, or say --allow-several-control-planes",
            name(&self.prefix),
            listed(selected.into_iter())
        )))
    }
}

/// Returns whether a key may be that of a Node, whose folder is `minions`, or of another resource.
fn is_in_folder(key: &[u8], folder: &[u8]) -> bool {
    key.split(|byte| *byte == b'/').rev().skip(1).any(|part| part == folder)
}

fn remember(all: &mut BTreeSet<Vec<u8>>, prefix: &[u8]) {
    if all.len() < REMEMBERED_MAX && !all.contains(prefix) {
        all.insert(prefix.to_vec());
    }
}

fn name(key: &[u8]) -> String {
    printable(&format!("{:.NAME_CHARS_MAX$}", String::from_utf8_lossy(key)))
}

fn listed<'a>(keys: impl ExactSizeIterator<Item = &'a Vec<u8>>) -> String {
    let more = keys.len().saturating_sub(NAMED_MAX);
    let names = keys.take(NAMED_MAX).map(|key| name(key)).collect::<Vec<_>>().join(", ");
    if more == 0 { names } else { format!("{names} and {more} more") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_selects_one_control_plane() {
        let planes = ["/team1", "/team10", "/team20", "/solo", "/a/x", "/a/y"];
        for (prefix, wanted) in [
            ("", "Ok([\"the source has the control planes /a/x/, "),
            ("/team1/", "Ok([])"),
            ("/team10", "Ok([])"),
            ("/team1/names", "Ok([])"),
            ("/deleted/", "selects no key"),
            ("job", "Ok([])"),
            ("/team1", "selects /team1/, /team10/, and"),
            ("/team2", "selects /team20/, and"),
            ("/solo", "selects /solo-vault/, /solo/, and"),
            ("/a/", "selects /a/x/, /a/y/, and"),
            ("/team-1/", "/team20/), so the tenant is not replaced"),
        ] {
            let large = LargeValues::above(1_000);
            let mut survey = KeySurvey { prefix: prefix.into(), replaces: true, large, ..KeySurvey::default() };
            let markers = planes.map(|plane| format!("{plane}/namespaces/kube-system"));
            for key in markers.iter().map(String::as_str).chain(["/solo-vault/token", "job/1", "jobs/2"]) {
                survey.note(key.as_bytes(), Some(b"value"));
            }
            survey.note(b"/deleted/key", Some(b"value"));
            survey.note(b"/deleted/key", None);
            let judged = format!("{:?}", survey.judge());
            assert!(judged.contains(wanted), "{prefix}: {judged}");
        }
    }

    #[test]
    fn nodes_without_any_pod_cause_a_warning() {
        for (keys, warns) in [
            (&["/a/minions/n1"][..], true),
            (&["/a/minions/n1", "/a/clusterroles/pods", "/b/pods/shop/web"], true),
            (&["/a/minions/n1", "/a/pods/shop/web"], false),
            (&["/a/namespaces/minions", "/b/minions/n1"], false),
        ] {
            let mut survey =
                KeySurvey { prefix: "/a/".into(), large: LargeValues::above(1_000), ..KeySurvey::default() };
            keys.iter().for_each(|key| survey.note(key.as_bytes(), Some(b"value")));
            assert_eq!(survey.judge().unwrap().concat().contains("Nodes and no Pod"), warns, "{keys:?}");
        }
    }

    #[test]
    fn only_the_newest_value_can_be_too_large() {
        let mut large = LargeValues::above(1_000);
        for (key, bytes) in
            [("shrunk", 2_000), ("gone", 2_000), ("grown", 1), ("shrunk", 1), ("gone", 0), ("grown", 990)]
        {
            large.note(key.as_bytes(), bytes);
        }
        assert!(large.problem().unwrap().contains("could not change grown:"));
    }
}
