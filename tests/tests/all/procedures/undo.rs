//! What happens between the plan of an undo and its writes.

use tenure_admin_api::v1::PastMoment;
use tenure_etcd_shim::storage::KeyRange;
use tenure_kube_data::ObjectSelection;
use tenure_provisioner::past::PastReader;
use tenure_provisioner::past::undo::{UndoOptions, UndoPlan};
use tenure_provisioner::transfer::Silent;

use super::fleet::TestCell;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_over_a_change_after_the_plan() {
    let cell = TestCell::start("").await;
    let client = cell.filled("acme").await;
    for key in ["p/back", "p/changed", "p/taken"] {
        client.put(key, "then").await.unwrap();
    }
    let revision = cell.tenant("acme").await.unwrap().usage.unwrap().revision;
    client.delete(KeyRange::key("p/back").into()).await.unwrap();
    client.delete(KeyRange::key("p/taken").into()).await.unwrap();
    client.put("p/changed", "now").await.unwrap();
    client.put("p/new", "now").await.unwrap();

    let mut reader = PastReader::open(vec![(*cell.admin("west").await).clone()], "acme", &Silent).await.unwrap();
    let plan = async |reader: &mut PastReader<'_>| {
        let mut selection = ObjectSelection::default();
        selection.prefixes.push("p/".into());
        let options = UndoOptions { overwrites: true, deletes: true, ..UndoOptions::default() };
        UndoPlan::make(reader, selection, PastMoment { seconds: 0, revision }, options).await.unwrap()
    };
    let values = async || {
        let mut all = Vec::new();
        for key in ["p/back", "p/changed", "p/new", "p/taken"] {
            all.push(
                client.get(key).await.unwrap().map_or("-".into(), |of| String::from_utf8(of.value.to_vec()).unwrap()),
            );
        }
        all
    };
    let stale = plan(&mut reader).await;
    for key in ["p/changed", "p/new", "p/taken"] {
        client.put(key, "later").await.unwrap();
    }
    let outcome = stale.carry_out(&mut reader).await.unwrap();
    assert_eq!((outcome.written, outcome.changed.len(), outcome.untried), (1, 2, 1));
    assert_eq!(values().await, ["then", "later", "later", "later"]);

    let stale = plan(&mut reader).await;
    client.put("p/new", "still later").await.unwrap();
    assert_eq!(stale.carry_out(&mut reader).await.unwrap().changed.len(), 1);
    assert_eq!(values().await, ["then", "then", "still later", "then"]);

    assert_eq!(plan(&mut reader).await.carry_out(&mut reader).await.unwrap().written, 1);
    assert_eq!(values().await, ["then", "then", "-", "then"]);
    assert_eq!(plan(&mut reader).await.objects().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undo_that_does_not_fit_writes_nothing() {
    let cell = TestCell::start("--quota-backend-bytes 1000000").await;
    let client = cell.filled("acme").await;
    for number in 0..20 {
        client.put(format!("p/{number}"), vec![0; 10_000]).await.unwrap();
    }
    let now = async || cell.tenant("acme").await.unwrap().usage.unwrap().revision;
    let then = PastMoment { seconds: 0, revision: now().await };
    client.delete(KeyRange::prefix("p/").into()).await.unwrap();
    let mut reader = PastReader::open(vec![(*cell.admin("west").await).clone()], "acme", &Silent).await.unwrap();
    let mut selection = ObjectSelection::default();
    selection.prefixes.push("p/".into());
    let plan = UndoPlan::make(&mut reader, selection, then, UndoOptions::default()).await.unwrap();

    client.put("filler", vec![0; 700_000]).await.unwrap();
    let before = now().await;
    let refusal = plan.carry_out(&mut reader).await.unwrap_err().to_string();
    assert!(refusal.ends_with("tenurectl tenant limits acme --stored-bytes 2MiB"), "{refusal}");
    assert_eq!(now().await, before);
}
