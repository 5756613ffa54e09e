//! The cycle of a recorded control plane, replayed on a member in this process.

use std::time::Duration;

use tenure_benches::fleet::{Fleet, Placement, Profile};
use tenure_benches::load;
use tenure_etcd_shim::Tenure;

use crate::small_or_full;

#[test]
fn a_cycle_is_served_and_failures_are_counted() {
    let (dir, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let tenure = runtime.block_on(Tenure::builder().data_dir(dir.path()).listen("http://127.0.0.1:0").start()).unwrap();
    let address = tenure.addresses()[0].to_string().replace("http://", "");
    let [profile, ..] = Profile::recorded();
    // A third has both phases too, because the second control plane begins later in the cycle.
    let parts = small_or_full(3, 1);
    let cycle = profile.cycle() / parts;
    load::block_on(async {
        let mut fleet = Fleet::new(profile);
        let place =
            |prefix: &str| Placement { addresses: vec![address.clone(); 2], prefix: prefix.into(), compacts: false };
        fleet.grow(vec![place("/one"), place("/two")]).await.unwrap();
        let replayed = fleet.replay(cycle, 300).await;
        assert_eq!(replayed.first_error, None);
        assert!(replayed.write_latency_us.len() > 1_000 / u64::from(parts));
        assert!(replayed.read_latency_us.len() > 500 / u64::from(parts));
        let delivered = async {
            while fleet.events_owed() > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(180), delivered).await.expect("each write has its event");

        runtime.spawn(tenure.stop()).await.unwrap();
        let replayed = fleet.replay(cycle, 3_000).await;
        assert!(replayed.errors >= replayed.write_latency_us.len() + replayed.read_latency_us.len());
    });
}
