//! The keys that loads create, on a member in this process that has etcd's limit on a request.

use std::time::Duration;

use tenure_benches::load::{self, Load, Target, Values, Workload};
use tenure_etcd_shim::Tenure;

fn updates(keys: u64, value_bytes: usize) -> Load {
    Load {
        workload: Workload::KubeTxn,
        clients: 2,
        connections: 1,
        keys,
        value_bytes,
        values: Some(Values::Plain),
        page_keys: 0,
        rate: None,
        tenants: 1,
        zipf: 0.0,
        watchers: 0,
        warm_up: Duration::ZERO,
        duration: Duration::ZERO,
        prefix: format!("/{value_bytes}/"),
        requests: None,
        cut: None,
    }
}

#[test]
fn large_values_are_filled_in_requests_that_a_server_takes() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let tenure = runtime.block_on(Tenure::builder().data_dir(dir.path()).listen("http://127.0.0.1:0").start()).unwrap();
    let address = tenure.addresses()[0].to_string().replace("http://", "");
    let target = Target::at("tenured", &address);

    // A fill fails unless it has written every key.
    for (keys, value_bytes) in [(70, 0), (70, 30_000), (3, 1_200_000)] {
        load::block_on(load::fill(&target, &updates(keys, value_bytes), &|_, _| {})).unwrap();
    }

    runtime.block_on(tenure.stop());
}

#[test]
fn pods_are_created_updated_and_listed_by_so_many_requests() {
    const PODS: u64 = 60;
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let tenure = runtime.block_on(Tenure::builder().data_dir(dir.path()).listen("http://127.0.0.1:0").start()).unwrap();
    let address = tenure.addresses()[0].to_string().replace("http://", "");
    let target = Target::at("tenured", &address);

    let pods = Load { clients: 1, page_keys: 25, watchers: 1, duration: Duration::from_secs(600), ..updates(PODS, 0) };
    for (workload, rate, requests, units) in [
        (Workload::CreatePods, None, PODS, PODS),
        (Workload::UpdatePods, Some(1_000.0), 20, 20),
        (Workload::ListPaged, None, 3, PODS),
    ] {
        let load = Load { workload, rate, requests: Some(requests), ..pods.clone() };
        let measured = load::block_on(load::run_filled(&target, &load, &|_, _| {})).unwrap();
        assert_eq!((measured.operations, measured.units, measured.error), (requests, units, None));
    }

    runtime.block_on(tenure.stop());
}
