//! The calls that tell what tenants store, and how much they ask of this member.
//!
//! `GetUsage` reads all keys of a tenant on the reading threads, as a range of the tenant itself
//! would, and counts at most [`PREFIXES_MAX`] prefixes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use tenure_admin_api::v1::{self as api, get_usage_response, top_response};
use tenure_cell::{Tenant, now_ms};
use tenure_storage::key_value::KeyValue;
use tenure_storage::{AlarmKind, KeyRange, RangeRequest};
use tonic::Status;

use crate::service::AdminCalls;
use crate::tenants::state_of;

/// Number of prefixes that are counted separately. The keys of all others count as "other".
pub(crate) const PREFIXES_MAX: usize = 1_000;

/// Upper limit on the bytes of a prefix that is counted separately. Tenants choose their keys, and
/// these must not fill the response.
pub(crate) const PREFIX_BYTES_MAX: usize = 128;

/// Number of tenants that `Top` returns if the request names none.
const TOP_DEFAULT: usize = 100;

impl AdminCalls {
    pub(super) fn usage(&self, tenant: &Tenant) -> api::Usage {
        let state = tenant.reader().state();
        let mut alarms: Vec<String> = state.alarms.iter().map(|alarm| alarm_name(alarm.kind)).collect();
        alarms.dedup();

        api::Usage {
            keys: state.usage.live_keys,
            stored_bytes: state.db_size_bytes(),
            live_bytes: state.db_in_use_bytes(),
            versions: state.usage.versions,
            leases: state.usage.leases,
            revision: state.revision,
            compact_revision: state.compact_revision,
            alarms,
            watchers: tenant.reader().watch_counts().1 as u64,
            connections: self.host.traffic(tenant).map_or(0, |traffic| traffic.used.connections() as u64),
        }
    }

    pub(super) async fn prefixes(&self, request: api::GetUsageRequest) -> Result<api::GetUsageResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        let prefixes = tenant
            .read(|reader| {
                let mut prefixes = BTreeMap::<Bytes, (u64, u64)>::new();
                let mut other = (0, 0);
                let everything = RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0")));
                let mut bad = None;
                reader.range_uncounted(&everything, &mut |stored: &[u8]| {
                    let KeyValue { key, value, .. } = match KeyValue::decode(stored) {
                        Ok(kv) => kv,
                        Err(fault) => {
                            bad = Some(fault);
                            return ControlFlow::Break(());
                        }
                    };

                    let bytes = (key.len() + value.len()) as u64;
                    let prefix = &key[..prefix_len(key)];
                    let is_kept = prefixes.len() < PREFIXES_MAX && prefix.len() <= PREFIX_BYTES_MAX;
                    if is_kept && !prefixes.contains_key(prefix) {
                        prefixes.insert(Bytes::copy_from_slice(prefix), (0, 0));
                    }

                    let count = prefixes.get_mut(prefix).unwrap_or(&mut other);
                    count.0 += 1;
                    count.1 += bytes;
                    ControlFlow::Continue(())
                })?;

                match bad {
                    Some(fault) => Err(fault.into()),
                    None => Ok::<_, tenure_storage::ReadError>((prefixes, other)),
                }
            })
            .await?;

        let (prefixes, other) = tenant.answered(prefixes)?;
        let mut rows: Vec<_> = prefixes.iter().map(|(prefix, count)| prefix_row(prefix, *count)).collect();
        if other.0 > 0 {
            rows.push(prefix_row(b"other", other));
        }
        Ok(api::GetUsageResponse { usage: Some(self.usage(&tenant)), prefixes: rows })
    }

    pub(super) fn top(&self, request: api::TopRequest) -> api::TopResponse {
        let limit = match usize::try_from(request.limit).unwrap_or(TOP_DEFAULT) {
            0 => TOP_DEFAULT,
            limit => limit,
        };

        let names = self.cell.tenant_names();
        let tenants = names.iter().filter_map(|name| self.cell.tenant(name));
        let mut rows: Vec<top_response::Row> = tenants.map(|tenant| self.row(&tenant)).collect();
        rows.sort_by(|a, b| b.requests.cmp(&a.requests).then_with(|| a.tenant.cmp(&b.tenant)));
        rows.truncate(limit);

        let own = self.cell.member_id();
        let name = self.cell.membership().member(own).map(|member| member.name.clone());
        api::TopResponse {
            rows,
            member: name.unwrap_or_else(|| format!("{own:x}")),
            since_ms: self.started_at_ms,
            now_ms: now_ms(),
        }
    }

    fn row(&self, tenant: &Tenant) -> top_response::Row {
        let state = tenant.reader().state();
        let traffic = self.host.traffic(tenant);
        let used = traffic.as_ref().map(|traffic| &traffic.used);
        let cpu = used.map_or(Duration::ZERO, |used| used.cpu()) + tenant.read_time();
        top_response::Row {
            tenant: tenant.name().to_string(),
            requests: traffic.as_ref().map_or(0, |traffic| traffic.requests),
            received_bytes: traffic.as_ref().map_or(0, |traffic| traffic.received_bytes),
            sent_bytes: traffic.as_ref().map_or(0, |traffic| traffic.sent_bytes),
            throttled: used.map_or(0, |used| used.held_back().map(|(_, times)| times).sum()),
            cpu_us: u64::try_from(cpu.as_micros()).unwrap_or(u64::MAX),
            watchers: tenant.reader().watch_counts().1 as u64,
            connections: used.map_or(0, |used| used.connections() as u64),
            keys: state.usage.live_keys,
            stored_bytes: state.db_size_bytes(),
            state: state_of(tenant.profile().phase).into(),
            is_elsewhere: tenant.reader().is_elsewhere(),
        }
    }
}

fn alarm_name(kind: AlarmKind) -> String {
    match kind {
        AlarmKind::NOSPACE => "NOSPACE".to_string(),
        AlarmKind::CORRUPT => "CORRUPT".to_string(),
        AlarmKind(number) => number.to_string(),
    }
}

fn prefix_row(prefix: &[u8], (keys, bytes): (u64, u64)) -> get_usage_response::Prefix {
    get_usage_response::Prefix { prefix: String::from_utf8_lossy(prefix).into_owned(), keys, bytes }
}

/// Returns the length of a key's prefix: up to and including the third slash, or the last one if
/// there are fewer. For "/registry/pods/default/a" the prefix is "/registry/pods/".
fn prefix_len(key: &[u8]) -> usize {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(at, _)| at + 1);
    slashes.take(3).last().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_told_apart_as_kubernetes_does() {
        for (key, prefix) in [
            ("/registry/pods/default/a", "/registry/pods/"),
            ("/registry/pods", "/registry/"),
            ("compact_rev_key", ""),
            ("a/b", "a/"),
            ("", ""),
        ] {
            assert_eq!(&key[..prefix_len(key.as_bytes())], prefix, "{key}");
        }
    }
}
