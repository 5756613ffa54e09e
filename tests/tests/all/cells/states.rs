//! Changes of a tenant's state together with its labels, in a current cell and in a held one.

use tenure_admin_api::v1::{self as api, State};
use tenure_etcd_shim::storage::Rules;
use tenure_provisioner::fleet::hosted::OPERATOR_SUSPENSION_LABEL;
use tenure_provisioner::fleet::state_change::StateChange;
use tenure_tests::admin;
use tenure_tests::cluster::Cluster;
use tonic::Code;

use super::held::{change, reaches, tenurectl};

#[tokio::test(flavor = "multi_thread")]
async fn a_person_takes_a_suspension_from_the_operator() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new("http", 1, dir.path(), &[]);
    cluster.start_all();
    let member = &cluster.members[0];
    reaches(member, Rules::NEWEST).await;
    let mut admin = admin::connect(&member.data_dir.join("admin.sock"));

    for (name, is_held) in [("current", false), ("held", true)] {
        if is_held {
            change(member, "cell downgrade", Rules::OF_RELEASE_BEFORE);
        }
        tenurectl(member, &format!("tenant create {name}"));
        tenurectl(member, &format!("tenant suspend {name}"));
        let (_, said) = tenurectl(member, &format!("tenant labels {name} {OPERATOR_SUSPENSION_LABEL}=true"));
        assert!(said.contains("is a record that the operator keeps"), "{said}");

        let request = api::GetTenantRequest { name: name.to_string() };
        let seen_by_operator = admin.get_tenant(request.clone()).await.unwrap().into_inner().tenant.unwrap();
        let (suspended, said) = tenurectl(member, &format!("tenant suspend {name}"));
        assert_eq!(suspended["labels"], serde_json::json!({}), "{said}");

        let resumption = StateChange::to(State::Active);
        let late = admin.change_tenant_state(resumption.request(&seen_by_operator)).await.unwrap().into_inner();
        let present = late.tenant.unwrap();
        assert_eq!((late.is_changed, present.state()), (false, State::Suspended));

        let timely = admin.change_tenant_state(resumption.request(&present)).await;
        let timely = timely.map(|answer| answer.into_inner().is_changed).map_err(|status| status.code());
        assert_eq!(timely, if is_held { Err(Code::FailedPrecondition) } else { Ok(true) });

        let (shown, said) = tenurectl(member, &format!("tenant get {name}"));
        assert_eq!(shown["state"], if is_held { "suspended" } else { "active" }, "{said}");
        assert_eq!(shown["has_had_clients"], false);
    }
}
