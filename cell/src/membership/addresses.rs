//! The addresses of members over time.
//!
//! Credentials name the members of their day, so a client lacks each URL that the cell got later.
//! The cell therefore records since when it has each client URL with TLS. A former URL stays
//! recorded, so that it is not new when a replacement takes it over.
//!
//! The records are labels of the tenant `default`, because every release stores a label. A cell
//! whose members have never changed has none.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use crate::administration::{TenantUpdate, now_ms};
use crate::cell::Cell;
use crate::config::CellConfig;
use crate::data_dir::DataDir;
use crate::ids::PEER_URL_DEFAULT;
use crate::member::inner::Inner;
use crate::tenant_name::DEFAULT_TENANT;

/// A checksum of the URL follows. The value is the time and the URL.
const LABEL_PREFIX: &str = "tenure.dev/address-";

/// Former URLs that stay recorded. The oldest ones are forgotten.
const FORMER_MAX: usize = 8;

/// Time in which a member that starts learns of a `member update`, and time between two warnings.
const FIRST_WARNING: Duration = Duration::from_secs(3);
const WARNING_PERIOD: Duration = Duration::from_secs(60);

fn label_of(url: &str) -> String {
    format!("{LABEL_PREFIX}{:08x}", crc32fast::hash(url.as_bytes()))
}

impl Cell {
    /// Internal. Returns the recorded client URLs, each with the time at which the cell got it, in
    /// milliseconds since 1970. The time is 0 for a URL that is older than the records.
    #[doc(hidden)]
    pub fn addresses_since_ms(&self) -> BTreeMap<String, i64> {
        let profile = self.tenant(DEFAULT_TENANT).map(|tenant| tenant.profile()).unwrap_or_default();
        let records = profile.labels.iter().filter(|(name, _)| name.starts_with(LABEL_PREFIX));
        let records = records.filter_map(|(_, value)| value.split_once(' '));
        records.filter_map(|(since_ms, url)| Some((url.to_string(), since_ms.parse().ok()?))).collect()
    }

    /// Records the URLs of a starting member before it publishes them, if it changes the cell's.
    pub(crate) async fn note_own_addresses(&self, config: &CellConfig) {
        let Some(own) = self.membership().member(self.member_id()).cloned() else { return };
        let is_founder = || matches!(DataDir::first_in(&config.data_dir), Ok(Some(first)) if first.is_new_cell);
        let is_founding = own.name.is_empty() && is_founder();
        let has_changed = own.client_urls != config.names.client_urls && !is_founding;
        if has_changed || (config.force_new_cluster && self.membership().members.len() > 1) {
            self.note_addresses(&config.names.client_urls).await;
        }
    }

    /// Records the present URLs before they change, and those that are `coming`. A failure does not
    /// hold the change up, because that may be a repair.
    pub(crate) async fn note_addresses(&self, coming: &[String]) {
        let Some(default) = self.tenant(DEFAULT_TENANT) else { return };
        let present = Vec::from_iter(self.membership().members.iter().flat_map(|member| member.client_urls.clone()));
        let labels = changed_labels(&self.addresses_since_ms(), &present, coming, now_ms());
        if !labels.is_empty()
            && let Err(error) = self.update_tenant(&default, TenantUpdate { limits: Vec::new(), labels }).await
        {
            tracing::warn!(%error, "record the members' addresses: tenurectl check may miss clients that lack one");
        }
    }
}

fn changed_labels(
    recorded: &BTreeMap<String, i64>,
    present: &[String],
    coming: &[String],
    now_ms: i64,
) -> Vec<(String, Option<String>)> {
    let mut labels = BTreeMap::new();
    for url in present.iter().chain(coming).filter(|url| url.starts_with("https://") && !recorded.contains_key(*url)) {
        let since_ms = if present.contains(url) { 0 } else { now_ms };
        labels.insert(label_of(url), Some(format!("{since_ms} {url}")));
    }

    let mut former = Vec::from_iter(recorded.iter().filter(|(url, _)| !present.contains(url) && !coming.contains(url)));
    former.sort_by_key(|(_, since_ms)| **since_ms);
    labels.extend(former.into_iter().rev().skip(FORMER_MAX).map(|(url, _)| (label_of(url), None)));
    labels.into_iter().collect()
}

/// Warns for as long as the cell looks for this member at other URLs than its flags have.
pub(crate) async fn warn_of_peer_urls(cell: Weak<Inner>, config: CellConfig) {
    tokio::time::sleep(FIRST_WARNING).await;
    while let Some(mismatch) = cell.upgrade().and_then(|cell| Cell(cell).peer_url_mismatch(&config.names.peer_urls)) {
        tracing::warn!("this member {mismatch}");
        tokio::time::sleep(WARNING_PERIOD).await;
    }
}

impl Cell {
    /// Internal. Says how the cell's peer URLs of this member differ from those of its flags, and
    /// what mends that. The text follows the member's name.
    #[doc(hidden)]
    pub fn peer_url_mismatch(&self, advertised: &[String]) -> Option<String> {
        let id = self.member_id();
        let membership = self.membership();
        let known = &membership.member(id)?.peer_urls;
        let is_known =
            |url: &String| known.iter().any(|known| known.trim_end_matches('/') == url.trim_end_matches('/'));
        if !self.0.listens_for_peers || advertised == [PEER_URL_DEFAULT] || advertised.iter().any(is_known) {
            return None;
        }

        let known = known.join(",");
        let advertised = advertised.join(",");
        Some(format!(
            "has --initial-advertise-peer-urls {advertised}, but other members look for it at {known}: if it has \
             moved, run etcdctl member update {id:x} --peer-urls={advertised}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(host: usize) -> String {
        format!("https://m{host}:2379")
    }

    #[test]
    fn only_an_address_that_the_cell_never_had_is_new() {
        let recorded = BTreeMap::from([(url(1), 0)]);
        let labels = changed_labels(&recorded, &[url(2)], &[url(1), url(3)], 7);
        let mut values = Vec::from_iter(labels.into_iter().filter_map(|(_, value)| value));
        values.sort();
        assert_eq!(values, ["0 https://m2:2379", "7 https://m3:2379"]);
    }

    #[test]
    fn the_oldest_former_address_is_forgotten() {
        let recorded = (0..FORMER_MAX + 2).map(url).zip(0..).collect();
        assert_eq!(changed_labels(&recorded, &[url(0)], &[], 99), [(label_of(&url(1)), None)]);
    }
}
