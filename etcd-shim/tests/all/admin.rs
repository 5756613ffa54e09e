//! The admin API as operators use it: they create, change and delete tenants. Clients that are no
//! longer accepted lose their connections.

use std::time::{Duration, SystemTime};

use futures::TryStreamExt as _;
use prost::Message as _;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tenure_admin_api::v1::{self as api, State};
use tenure_etcd_shim::proto::etcdserverpb::RangeRequest;
use tenure_etcd_shim::wire::RangeResponse;
use tonic::Code;

use crate::client::{self, Authority, connect, put, signing_request};
use crate::scene::{Scene, closed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tenants_come_change_and_go() {
    let mut scene = Scene::new().await;
    let request = api::CreateTenantRequest {
        name: "acme".to_string(),
        limits: Some(api::Limits { leases: Some(5), ..Default::default() }),
        labels: [("team".to_string(), "a".to_string())].into(),
    };
    let made = scene.admin.create_tenant(request.clone()).await.unwrap().into_inner();
    let tenant = made.tenant.unwrap();
    assert!(made.created && tenant.created_at_ms > 0 && tenant.state() == State::Active);
    // A repeated call returns the present state, and changes nothing.
    let again = api::CreateTenantRequest { limits: None, labels: Default::default(), ..request };
    let again = scene.admin.create_tenant(again).await.unwrap().into_inner();
    assert!(!again.created && again.tenant.unwrap() == tenant);

    let update = api::UpdateTenantRequest {
        name: "acme".to_string(),
        limits: Some(api::Limits { stored_bytes: Some(1 << 20), ..Default::default() }),
        reset_limits: vec!["leases".to_string()],
        labels: [("env".to_string(), "prod".to_string())].into(),
        remove_labels: vec!["team".to_string()],
    };
    for _ in 0..2 {
        let changed = scene.admin.update_tenant(update.clone()).await.unwrap().into_inner().tenant.unwrap();
        let limits = changed.limits.unwrap();
        assert_eq!((limits.stored_bytes, limits.leases), (Some(1 << 20), None));
        assert_eq!(changed.labels.into_iter().collect::<Vec<_>>(), [("env".to_string(), "prod".to_string())]);
        assert_eq!(changed.effective_limits.unwrap().stored_bytes, Some(1 << 20));
    }

    scene.create("globex").await;
    let list = |page_size, page_token: &str| api::ListTenantsRequest {
        page_size,
        page_token: page_token.to_string(),
        ..Default::default()
    };
    let names = |answer: &api::ListTenantsResponse| {
        answer.tenants.iter().map(|tenant| tenant.name.clone()).collect::<Vec<_>>().join(" ")
    };
    let page = scene.admin.list_tenants(list(2, "")).await.unwrap().into_inner();
    assert_eq!((names(&page), page.next_page_token.as_str()), ("acme default".to_string(), "default"));
    let page = scene.admin.list_tenants(list(2, &page.next_page_token)).await.unwrap().into_inner();
    assert_eq!((names(&page), page.next_page_token.as_str()), ("globex".to_string(), ""));

    let client = scene.tenure.client("acme").unwrap();
    for key in ["/registry/pods/a", "/registry/pods/b", "compact_rev_key"] {
        client.put(key, "1234").await.unwrap();
    }
    let usage = api::GetUsageRequest { name: "acme".to_string() };
    let usage = scene.admin.get_usage(usage).await.unwrap().into_inner();
    let rows: Vec<_> = usage.prefixes.iter().map(|row| (row.prefix.as_str(), row.keys, row.bytes)).collect();
    assert_eq!(rows, [("", 1, 19), ("/registry/pods/", 2, 40)]);
    assert_eq!(usage.usage.unwrap().keys, 3);

    // The tenant is gone at once. The next one of the same name is another tenant.
    let delete = api::DeleteTenantRequest { name: "acme".to_string(), id: None };
    assert!(scene.admin.delete_tenant(delete.clone()).await.unwrap().into_inner().deleted);
    assert!(!scene.admin.delete_tenant(delete).await.unwrap().into_inner().deleted);
    assert!(client.get("compact_rev_key").await.is_err(), "an open client of a deleted tenant reads nothing");
    assert!(client.put("k", "v").await.is_err());
    let other = scene.create("acme").await;
    assert!(other.id > tenant.id && other.cluster_id != tenant.cluster_id);
    assert_eq!(other.usage.unwrap().keys, 0);
    let only_old = api::DeleteTenantRequest { name: "acme".to_string(), id: Some(tenant.id) };
    assert!(!scene.admin.delete_tenant(only_old).await.unwrap().into_inner().deleted, "another tenant's id");
    // Its space is released in the background. After that, nothing is left to report about it.
    scene.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mistakes_are_named() {
    let mut scene = Scene::new().await;
    let create = |name: &str| api::CreateTenantRequest { name: name.to_string(), ..Default::default() };
    let error = scene.admin.create_tenant(create("Acme")).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().starts_with("name: invalid tenant name"), "{error}");
    let labels = [(String::new(), String::new())].into();
    let error = scene.admin.create_tenant(api::CreateTenantRequest { labels, ..create("a") }).await.unwrap_err();
    assert!(error.message().starts_with("labels: "), "{error}");

    let missing = api::GetTenantRequest { name: "nobody".to_string() };
    let error = scene.admin.get_tenant(missing).await.unwrap_err();
    assert_eq!(
        (error.code(), error.message()),
        (Code::NotFound, "there is no tenant \"nobody\": see the list of tenants")
    );
    let update = api::UpdateTenantRequest { reset_limits: vec!["speed".to_string()], ..Default::default() };
    let error = scene.admin.update_tenant(update).await.unwrap_err();
    assert!(error.message().starts_with("reset_limits: \"speed\": want one of stored_bytes"), "{error}");
    let state = api::SetTenantStateRequest { name: "default".to_string(), state: State::Deleting.into() };
    assert_eq!(scene.admin.set_tenant_state(state).await.unwrap_err().code(), Code::InvalidArgument);
    let delete = api::DeleteTenantRequest { name: "default".to_string(), id: None };
    assert_eq!(scene.admin.delete_tenant(delete).await.unwrap_err().code(), Code::FailedPrecondition);
    let issue = api::IssueCredentialsRequest { tenant: "default".to_string(), ..Default::default() };
    let error = scene.admin.issue_credentials(issue).await.unwrap_err();
    assert!(error.message().starts_with("csr_der: want a PKCS #10"), "{error}");
    for (serial, all) in [("", false), ("12", true), ("xyz", false)] {
        let (tenant, serial) = ("default".to_string(), serial.to_string());
        let revoke = api::RevokeCredentialsRequest { tenant, serial, all, before_ms: 0 };
        assert_eq!(scene.admin.revoke_credentials(revoke).await.unwrap_err().code(), Code::InvalidArgument);
    }
    scene.tenure.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_may_not_stay_is_sent_away() {
    let mut scene = Scene::new().await;
    let acme = scene.enroll("acme").await;
    let globex = scene.enroll("globex").await;
    assert!(scene.gets_in(&acme).await && scene.gets_in(&globex).await);
    let neighbour = scene.connect(&globex).await.unwrap();

    let open = scene.admitted(&acme).await;
    scene.set_state("acme", State::Suspended).await;
    closed(open).await;
    assert!(!scene.gets_in(&acme).await);
    scene.set_state("acme", State::Active).await;
    assert!(scene.gets_in(&acme).await);

    // One certificate is revoked. Another one of the same tenant still counts.
    let (second, issued) = scene.credentials("acme").await;
    let (open, stays) = (scene.admitted(&second).await, scene.connect(&acme).await.unwrap());
    let revoke = |serial: &str, all| api::RevokeCredentialsRequest {
        tenant: "acme".to_string(),
        serial: serial.to_string(),
        all,
        before_ms: 0,
    };
    scene.admin.revoke_credentials(revoke(&issued.serial, false)).await.unwrap();
    closed(open).await;
    assert!(!scene.gets_in(&second).await);
    put(stays, "k").await.unwrap();

    // All certificates are revoked. New ones count.
    let open = scene.admitted(&acme).await;
    scene.admin.revoke_credentials(revoke("", true)).await.unwrap();
    closed(open).await;
    assert!(!scene.gets_in(&acme).await);
    let (third, _) = scene.credentials("acme").await;
    assert!(scene.gets_in(&third).await);

    // The tenant is deleted and another one gets its name. The old tenant's certificates are
    // refused.
    let open = scene.admitted(&third).await;
    let delete = api::DeleteTenantRequest { name: "acme".to_string(), id: None };
    scene.admin.delete_tenant(delete).await.unwrap();
    closed(open).await;
    scene.create("acme").await;
    assert!(!scene.gets_in(&third).await);
    let (fourth, _) = scene.credentials("acme").await;
    assert!(scene.gets_in(&fourth).await);

    put(neighbour, "k").await.unwrap();
    scene.tenure.stop().await;
}

// A tenant may bring a CA of its own, as a customer of a hosting company might. That CA opens this
// tenant and no other. The cell's CA no longer opens it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_may_trust_a_ca_of_its_own() {
    let mut scene = Scene::new().await;
    let of_cell = scene.enroll("acme").await;
    let globex = scene.enroll("globex").await;
    let authority = Authority::new();
    let own = authority.sign(&["tenure://tenant/acme"]);
    assert!(!scene.gets_in(&own).await && scene.gets_in(&of_cell).await);

    let (open, neighbour) = (scene.admitted(&of_cell).await, scene.connect(&globex).await.unwrap());
    let trust = |ca_pem: String| api::SetTrustedCaRequest { tenant: "acme".to_string(), ca_pem };
    for _ in 0..2 {
        let answer = scene.admin.set_trusted_ca(trust(authority.certificate.pem())).await.unwrap().into_inner();
        let shown = answer.tenant.unwrap().trusted_ca_pem;
        let shown = CertificateDer::from_pem_slice(shown.as_bytes()).unwrap();
        assert_eq!(&shown, authority.certificate.der());
    }
    closed(open).await;
    assert!(scene.gets_in(&own).await);
    for other in [
        of_cell,
        authority.sign(&["tenure://tenant/globex"]),
        authority.sign(&["tenure://tenant/acme", "tenure://tenant/globex"]),
        authority.sign(&["tenure://tenant/acme", "tenure://admin"]),
        authority.sign(&[]),
    ] {
        assert!(!scene.gets_in(&other).await);
    }
    let address = scene.tenure.addresses()[1];
    for uris in [&["tenure://admin"][..], &["tenure://tenant/acme", "tenure://admin"], &["tenure://tenant/acme"]] {
        if let Ok(stream) = connect(address, &scene.authority, Some(&authority.sign(uris)), b"h2").await {
            assert!(client::unary(stream, "/tenure.admin.v1.Admin/ListTenants", &[]).await.is_err(), "{uris:?}");
        }
    }
    put(neighbour, "k").await.unwrap();
    assert!(scene.gets_in(&globex).await);

    // The cell issues no certificate for this tenant, because it would be refused. Text that is no
    // CA certificate changes nothing.
    let (_, csr_der) = signing_request();
    let request = api::IssueCredentialsRequest { tenant: "acme".to_string(), csr_der, ..Default::default() };
    assert_eq!(scene.admin.issue_credentials(request).await.unwrap_err().code(), Code::FailedPrecondition);
    let not_one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let leaf = authority.sign(&["tenure://tenant/acme"]).pem;
    for bad in ["certificate".to_string(), not_one.to_string(), leaf, authority.certificate.pem().repeat(100)] {
        assert_eq!(scene.admin.set_trusted_ca(trust(bad)).await.unwrap_err().code(), Code::InvalidArgument);
    }
    assert!(scene.gets_in(&own).await);

    let open = scene.admitted(&own).await;
    scene.admin.set_trusted_ca(trust(String::new())).await.unwrap();
    closed(open).await;
    let (of_cell, _) = scene.credentials("acme").await;
    assert!(!scene.gets_in(&own).await && scene.gets_in(&of_cell).await);
    scene.tenure.stop().await;
}

// When a tenant's own CA expires, so do the certificates that it signed for longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenants_own_ca_counts_until_it_expires() {
    let mut scene = Scene::new().await;
    scene.create("acme").await;
    let (old, new) = (Authority::until(SystemTime::now() - Duration::from_secs(60)), Authority::new());
    let trust = |ca_pem: String| api::SetTrustedCaRequest { tenant: "acme".to_string(), ca_pem };
    let refused = scene.admin.set_trusted_ca(trust(old.certificate.pem())).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    assert!(refused.message().contains("expired"), "{refused}");
    scene.admin.set_trusted_ca(trust(old.certificate.pem() + &new.certificate.pem())).await.unwrap();
    let [of_old, of_new] = [&old, &new].map(|authority| authority.sign(&["tenure://tenant/acme"]));
    assert!(scene.gets_in(&of_new).await && !scene.gets_in(&of_old).await);
    scene.tenure.stop().await;
}

// Bytes beyond a tenant's rate wait, and are sent as soon as the rate allows. Here that is once the
// limit is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_answer_leaves_as_fast_as_it_may() {
    let mut scene = Scene::new().await;
    let acme = scene.enroll("acme").await;
    let client = scene.tenure.client("acme").unwrap();
    for key in ["a", "b"] {
        client.put(key, vec![7_u8; 300 << 10]).await.unwrap();
    }
    let rate = |bytes| api::Limits { response_bytes_per_second: Some(bytes), ..Default::default() };
    let range = RangeRequest { key: "a".into(), range_end: "c".into(), ..RangeRequest::default() }.encode_to_vec();
    let ask = async |stream| {
        let answer = client::unary(stream, "/etcdserverpb.KV/Range", &range).await.unwrap();
        let answer = RangeResponse::decode(answer).unwrap();
        assert_eq!(answer.kvs.iter().filter(|kv| kv.len() > 300 << 10).count(), 2);
    };
    ask(scene.connect(&acme).await.unwrap()).await;
    assert_eq!(scene.top("acme").await.throttled, 0, "there is no limit");

    // At one byte a second, the response would take a week.
    scene.limit("acme", rate(1)).await;
    let stream = scene.connect(&acme).await.unwrap();
    let change = async {
        while scene.top("acme").await.throttled == 0 {
            tokio::task::yield_now().await;
        }
        scene.limit("acme", rate(0)).await;
    };
    tokio::join!(ask(stream), change);
    scene.tenure.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_administrators_administrate() {
    let mut scene = Scene::new().await;
    let acme = scene.enroll("acme").await;
    let address = scene.tenure.addresses()[1];
    let list = |stream| client::unary(stream, "/tenure.admin.v1.Admin/ListTenants", &[]);
    if let Ok(stream) = connect(address, &scene.authority, Some(&acme), b"h2").await {
        assert!(list(stream).await.is_err(), "a tenant is no administrator");
    }
    if let Ok(stream) = connect(address, &scene.authority, None, b"h2").await {
        assert!(list(stream).await.is_err(), "a client without a certificate is none either");
    }
    let admin = scene.authority.sign(&["tenure://admin"]);
    let stream = connect(address, &scene.authority, Some(&admin), b"h2").await.unwrap();
    assert!(list(stream).await.unwrap().windows(4).any(|bytes| bytes == b"acme"));
    // An administrator's certificate opens no tenant.
    assert!(!scene.gets_in(&admin).await);
    // The admin API is not served on a port for clients.
    let stream = scene.connect(&acme).await.unwrap();
    assert!(list(stream).await.is_err());
    scene.tenure.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tenant_is_held_to_its_limits() {
    let mut scene = Scene::new().await;
    let acme = scene.enroll("acme").await;
    let globex = scene.enroll("globex").await;
    scene.limit("acme", api::Limits { connections: Some(1), request_bytes: Some(200), ..Default::default() }).await;
    let first = scene.connect(&acme).await.unwrap();
    put(first, "k").await.unwrap();
    // The cell's limits apply to all tenants without limits of their own, including future ones.
    let limits = api::Limits { request_bytes: Some(1), leases: Some(3), ..Default::default() };
    let update = api::UpdateCellRequest { default_limits: Some(limits), ..Default::default() };
    let cell = scene.admin.update_cell(update).await.unwrap().into_inner().default_limits.unwrap();
    assert_eq!((cell.request_bytes, cell.leases, cell.requests_per_second), (Some(1), Some(3), Some(0)));
    let effective = async |scene: &mut Scene, name: &str| {
        let request = api::GetTenantRequest { name: name.to_string() };
        let tenant = scene.admin.get_tenant(request).await.unwrap().into_inner().tenant.unwrap();
        let limits = tenant.effective_limits.unwrap();
        (limits.request_bytes, limits.leases)
    };
    scene.create("initech").await;
    assert_eq!(effective(&mut scene, "acme").await, (Some(200), Some(3)));
    assert_eq!(effective(&mut scene, "initech").await, (Some(1), Some(3)));
    let reset = |name: &str| api::UpdateCellRequest { reset_limits: vec![name.to_string()], ..Default::default() };
    scene.admin.update_cell(reset("request_bytes")).await.unwrap();
    assert_eq!(scene.admin.update_cell(reset("bytes")).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(effective(&mut scene, "initech").await, (Some(0), Some(3)));
    let row = scene.top("acme").await;
    assert!(row.requests == 1 && row.received_bytes > 0 && row.sent_bytes > 0, "{row:?}");
    assert!(scene.gets_in(&globex).await, "a neighbour's limits are its own");
    scene.tenure.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_is_cancelled_by_its_id_alone() {
    let mut scene = Scene::new().await;
    let begin = api::BeginRestoreRequest { name: "acme".to_string(), ..Default::default() };
    let id = scene.admin.begin_restore(begin).await.unwrap().into_inner().id;
    for (named, is_cancelled) in [(id - 1, false), (id, true)] {
        let mut request = tonic::Request::new(api::CancelRestoreRequest { name: "acme".to_string() });
        request.metadata_mut().insert(tenure_admin_api::RESTORE_ID_METADATA, named.into());
        assert_eq!(scene.admin.cancel_restore(request).await.unwrap().into_inner().cancelled, is_cancelled);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_and_streams_list_each_of_many_tenants_once() {
    let mut scene = Scene::new().await;
    let mut names = Vec::from_iter((0..220).map(|number| format!("t{number}")));
    let creations = names.iter().map(|name| scene.tenure.cell().create_tenant(name));
    futures::future::try_join_all(creations).await.unwrap();
    let labels = [("team".to_string(), "a".to_string())];
    let update = api::UpdateTenantRequest { name: "t99".into(), labels: labels.into(), ..Default::default() };
    scene.admin.update_tenant(update).await.unwrap();
    names.push("default".to_string());
    names.sort();

    let first = api::ListTenantsRequest { page_size: 150, ..Default::default() };
    let first = scene.admin.list_tenants(first).await.unwrap().into_inner();
    let rest = api::ListTenantsRequest { page_size: 71, page_token: first.next_page_token, ..Default::default() };
    let rest = scene.admin.list_tenants(rest).await.unwrap().into_inner();
    assert_eq!(rest.next_page_token, "");
    assert_eq!(Vec::from_iter(first.tenants.into_iter().chain(rest.tenants).map(|tenant| tenant.name)), names);

    assert_eq!(labelled_names(&mut scene, "").await, ["t99"]);

    // The index of labels follows later changes.
    for (name, team) in [("t99", "b"), ("t3", "a"), ("t100", "a"), ("t4", "a")] {
        let labels = [("team".to_string(), team.to_string())].into();
        let update = api::UpdateTenantRequest { name: name.into(), labels, ..Default::default() };
        scene.admin.update_tenant(update).await.unwrap();
    }
    let cell = scene.tenure.cell();
    cell.delete_tenant(&cell.tenant("t4").unwrap()).await.unwrap();
    names.retain(|name| name != "t4");
    assert_eq!(labelled_names(&mut scene, "").await, ["t100", "t3"]);
    assert_eq!(labelled_names(&mut scene, "t100").await, ["t3"]);

    let identity = scene.credentials("t7").await.0;
    let _open = connect(scene.tenure.addresses()[0], &scene.authority, Some(&identity), b"h2").await.unwrap();
    assert_eq!(streamed_names(&mut scene, false).await, names);
    // The member admits a connection after its handshake.
    while streamed_names(&mut scene, true).await.is_empty() {}
    assert_eq!(streamed_names(&mut scene, true).await, ["t7"]);

    let asked = api::ListManyCredentialsRequest { tenants: ["t7", "nobody", "t8"].map(String::from).into() };
    let messages = scene.admin.list_many_credentials(asked).await.unwrap().into_inner();
    let counts: Vec<_> = messages.map_ok(|of| (of.tenant, of.certificates.len())).try_collect().await.unwrap();
    assert_eq!(counts, [("t7".into(), 1), ("nobody".into(), 0), ("t8".into(), 0)]);
}

async fn labelled_names(scene: &mut Scene, page_token: &str) -> Vec<String> {
    let labels = [("team".to_string(), "a".to_string())].into();
    let request = api::ListTenantsRequest { labels, page_token: page_token.into(), ..Default::default() };
    let page = scene.admin.list_tenants(request).await.unwrap().into_inner();
    page.tenants.into_iter().map(|tenant| tenant.name).collect()
}

async fn streamed_names(scene: &mut Scene, only_connected: bool) -> Vec<String> {
    let messages = scene.admin.list_all_tenants(api::ListAllTenantsRequest { only_connected }).await.unwrap();
    let tenants = messages.into_inner().map_ok(|message| message.tenants).try_concat().await.unwrap();
    tenants.into_iter().map(|tenant| tenant.name).collect()
}
