//! Compactions as a kube-apiserver makes them: each one up to the revision of the time before.

use std::time::Duration;

use tenure_etcd_shim::proto::etcdserverpb::{CompactionRequest, RangeRequest};

use crate::load::{self, Target};
use crate::wire::fields::revision_of;

/// Compactions of each store during a run.
pub(super) const COMPACTIONS: u32 = 4;

/// Compacts the stores at these addresses at even intervals within `duration`.
pub(super) async fn compact_during(addresses: &[String], duration: Duration) -> anyhow::Result<()> {
    let interval = duration / (COMPACTIONS + 1);
    let stores = addresses.iter().map(|address| compact_store(address, interval));
    futures::future::try_join_all(stores).await?;
    Ok(())
}

async fn compact_store(address: &str, interval: Duration) -> anyhow::Result<()> {
    let store = Target::at("", address);
    let any_key = RangeRequest { key: "revision".into(), ..RangeRequest::default() };

    let mut compacted = 0;
    for _ in 0..COMPACTIONS {
        let revision = revision_of(&load::call(&store, "/etcdserverpb.KV/Range", &any_key).await?);
        tokio::time::sleep(interval).await;

        // A server refuses the same compaction twice. In a short run a tenant may have no writes.
        if revision > compacted {
            load::call(&store, "/etcdserverpb.KV/Compact", &CompactionRequest { revision, physical: false }).await?;
            compacted = revision;
        }
    }
    Ok(())
}
