//! The messages of a kube-apiserver's watches and lists.

use tenure_etcd_shim::proto::etcdserverpb::watch_request::RequestUnion;
use tenure_etcd_shim::proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest};

/// Returns a request for all keys below `directory/`.
pub(super) fn list(directory: &str) -> RangeRequest {
    RangeRequest {
        key: format!("{directory}/").into(),
        range_end: format!("{directory}0").into(),
        ..RangeRequest::default()
    }
}

/// Returns the request of a watch cache for those keys.
pub(super) fn watch(directory: &str) -> WatchRequest {
    let RangeRequest { key, range_end, .. } = list(directory);
    let create = WatchCreateRequest { key, range_end, prev_kv: true, progress_notify: true, ..Default::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

pub(super) fn progress() -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) }
}
