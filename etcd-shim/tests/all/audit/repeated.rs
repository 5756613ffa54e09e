//! Repeated calls. If the response of a call was lost, the client makes the call again. That
//! changes nothing more, and returns the present state.

use std::collections::BTreeSet;

use prost::Message;
use tenure_admin_api::v1::{self as api, State};
use tenure_etcd_shim::storage::{CellRecord, HistoryEnd, Profile};
use tonic::Code;

use super::office::{SERVICE, history, methods, write_key};
use crate::client::signing_request;
use crate::scene::Scene;

/// The expected response of a repeated call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Again {
    /// The response of the first call.
    Same,
    /// The same state, and that this call did not cause it.
    NotThisCall,
    /// Another certificate. This is the one method that is not idempotent.
    Another,
    /// An error, because the cell has it. `BeginRestore` says so too.
    Refused(Code),
}

/// Methods that return a stream, or need clients, a backup or a bug. tests/ has them.
const ELSEWHERE: [&str; 27] = [
    "ChangeTenantState",
    "GetTenantFacts",
    "GetBackup",
    "GetMember",
    "GetMemberProblems",
    "GetMemberReport",
    "GetSignedFrom",
    "GetHighestLimits",
    "GetWaits",
    "ListActivity",
    "ListAllTenants",
    "ListBackup",
    "ListBackupKeys",
    "ListClients",
    "ListChanges",
    "ListFolders",
    "ListManyCredentials",
    "ReadBackup",
    "ReadChanges",
    "ReadFolder",
    "ReadFolderChanges",
    "ReadHistory",
    "RestoreFromBackup",
    "RestoreStay",
    "ShredInFolders",
    "ShredTenant",
    "SkipCommand",
];

struct Case {
    method: &'static str,
    message: Vec<u8>,
    again: Again,
}

fn case(method: &'static str, message: &impl Message, again: Again) -> Case {
    Case { method, message: message.encode_to_vec(), again }
}

fn cases(ca_pem: String, now_ms: i64) -> Vec<Case> {
    let acme = || "acme".to_string();
    let limits = Some(api::Limits { leases: Some(5), watchers: Some(0), ..Default::default() });
    let labels = || [("team".to_string(), "a".to_string())].into();
    let update = api::UpdateTenantRequest {
        name: acme(),
        limits,
        reset_limits: vec!["connections".to_string()],
        labels: [("env".to_string(), "prod".to_string())].into(),
        remove_labels: vec!["team".to_string()],
    };
    let state = |state: State| api::SetTenantStateRequest { name: acme(), state: state.into() };
    let issue = api::IssueCredentialsRequest { tenant: acme(), csr_der: signing_request().1, ..Default::default() };
    let revoke = api::RevokeCredentialsRequest { tenant: acme(), ..Default::default() };
    let serial = api::RevokeCredentialsRequest { serial: "4A:0B".to_string(), ..revoke.clone() };
    let all = api::RevokeCredentialsRequest { all: true, before_ms: now_ms, ..revoke };
    let trust = |ca_pem: &str| api::SetTrustedCaRequest { tenant: acme(), ca_pem: ca_pem.to_string() };
    let cell = api::UpdateCellRequest { default_limits: limits, reset_limits: vec!["streams".to_string()] };
    let create = api::CreateTenantRequest { name: acme(), limits, labels: labels() };
    let begin = |name: &str| api::BeginRestoreRequest {
        name: name.to_string(),
        source: b"file".to_vec(),
        ..Default::default()
    };
    let ((piece, end), id) = (history(), 3);
    let finish = api::FinishRestoreRequest { name: "globex".to_string(), id, end, keep_revisions: false };
    let (from, name) = ("globex".to_string(), "hooli".to_string());
    let clone = api::CloneTenantRequest { from, name, ..Default::default() };
    let cancel = api::CancelRestoreRequest { name: "initech".to_string() };
    let hooli = || "hooli".to_string();
    let endpoints = vec!["https://10.0.0.1:2379".to_string()];
    let go = api::LetTenantGoRequest { name: hooli(), number: 7, endpoints, ..Default::default() };
    let (name, profile) = ("umbrella".to_string(), Profile::default().encode().to_vec());
    let end = HistoryEnd { revision: 1, compact_revision: -1, auth: None }.encode().to_vec();
    let arrive = api::AwaitTenantRequest { name, id: 6, end: end.clone(), profile: profile.clone() };
    let whole = api::FinishWholeRestoreRequest { name: "stark".to_string(), id: 7, end, profile, ..Default::default() };
    let adopt = api::AdoptCellRequest { records: vec![CellRecord::Former("wayne".to_string()).encode().to_vec()] };
    vec![
        case("CreateTenant", &create, Again::NotThisCall),
        case("GetTenant", &api::GetTenantRequest { name: acme() }, Again::Same),
        case("ListTenants", &api::ListTenantsRequest::default(), Again::Same),
        case("UpdateTenant", &update, Again::Same),
        case("SetTenantState", &state(State::Suspended), Again::Same),
        case("SetTenantState", &state(State::ReadOnly), Again::Same),
        case("SetTenantState", &state(State::Active), Again::Same),
        case("GetUsage", &api::GetUsageRequest { name: acme() }, Again::Same),
        case("Top", &api::TopRequest::default(), Again::Same),
        case("IssueCredentials", &issue, Again::Another),
        case(
            "IssueReadOnlyCredentials",
            &api::IssueCredentialsRequest { tenant: String::new(), admin: true, ..issue },
            Again::Another,
        ),
        case("ListCredentials", &api::ListCredentialsRequest { tenant: acme() }, Again::Same),
        case("UpdateAccess", &api::UpdateAccessRequest { is_shared: Some(true), ..Default::default() }, Again::Same),
        case("GetAccess", &api::GetAccessRequest {}, Again::Same),
        case("CompactTenant", &api::CompactTenantRequest { name: acme(), revision: 1 }, Again::Same),
        case("WriteKeys", &write_key("acme", 2), Again::Same),
        case("ReadKey", &api::ReadKeyRequest { tenant: acme(), key: "k".into() }, Again::Same),
        case("DisarmTenant", &api::DisarmTenantRequest { name: acme() }, Again::Same),
        case("RevokeCredentials", &serial, Again::Same),
        case("RevokeCredentials", &all, Again::Same),
        case("SetTrustedCa", &trust(&ca_pem), Again::Same),
        case("SetTrustedCa", &trust(""), Again::Same),
        case("UpdateCell", &cell, Again::Same),
        case("GetCell", &api::GetCellRequest {}, Again::Same),
        case("GetCellStatus", &api::GetCellStatusRequest {}, Again::Same),
        case("GetCellProblem", &api::GetCellProblemRequest {}, Again::Same),
        case("DeleteTenant", &api::DeleteTenantRequest { name: acme(), id: None }, Again::NotThisCall),
        case("BeginRestore", &begin("globex"), Again::NotThisCall),
        case("WriteHistory", &api::WriteHistoryRequest { id, piece }, Again::Refused(Code::Aborted)),
        case("ListRestores", &api::ListRestoresRequest {}, Again::Same),
        case("FinishRestore", &finish, Again::Same),
        case("CloneTenant", &clone, Again::NotThisCall),
        case("BeginRestore", &begin("initech"), Again::NotThisCall),
        case("CancelRestore", &cancel, Again::NotThisCall),
        case("HashTenant", &api::HashTenantRequest { name: hooli(), revision: 0 }, Again::Same),
        case("PauseTenant", &api::PauseTenantRequest { name: hooli(), number: 7, resume: false }, Again::Same),
        case("LetTenantGo", &go, Again::Same),
        case("PrepareMove", &api::PrepareMoveRequest { name: hooli(), csr_der: signing_request().1 }, Again::Another),
        case("ForwardTenant", &api::ForwardTenantRequest { name: hooli(), id: 4, ..Default::default() }, Again::Same),
        case("BeginRestore", &begin("umbrella"), Again::NotThisCall),
        case("AwaitTenant", &arrive, Again::Same),
        case("ServeTenant", &api::ServeTenantRequest { name: "umbrella".to_string() }, Again::Same),
        case("BeginRestore", &begin("stark"), Again::NotThisCall),
        case("CompactRestore", &api::CompactRestoreRequest { id: 7, revision: 1 }, Again::Same),
        case("HashRestore", &api::HashRestoreRequest { id: 7 }, Again::Same),
        case("MatchRestore", &api::MatchRestoreRequest { id: 7, ..Default::default() }, Again::Same),
        case("FinishWholeRestore", &whole, Again::Same),
        case("AdoptCell", &adopt, Again::Same),
        case("DowngradeCell", &api::DowngradeCellRequest::default(), Again::Same),
        case("FinalizeCell", &api::FinalizeCellRequest {}, Again::Same),
        case("GetClusterVersion", &api::GetClusterVersionRequest {}, Again::Same),
    ]
}

fn text<A: Message + Default + std::fmt::Debug>(answer: &[u8], without: impl Fn(&mut A)) -> String {
    let mut answer = A::decode(answer).unwrap();
    without(&mut answer);
    format!("{answer:?}")
}

/// Returns a response without fields that change with time, and whether it says that this call
/// caused the change.
fn read(method: &str, answer: &[u8]) -> (String, Option<bool>) {
    let plain = |text: String| (text, None);
    match method {
        "CreateTenant" => {
            let created = api::CreateTenantResponse::decode(answer).unwrap().created;
            (text::<api::CreateTenantResponse>(answer, |of| of.created = false), Some(created))
        }
        "DeleteTenant" => (String::new(), Some(api::DeleteTenantResponse::decode(answer).unwrap().deleted)),
        "BeginRestore" => {
            let began = api::BeginRestoreResponse::decode(answer).unwrap().began;
            (text::<api::BeginRestoreResponse>(answer, |of| of.began = false), Some(began))
        }
        "CancelRestore" => (String::new(), Some(api::CancelRestoreResponse::decode(answer).unwrap().cancelled)),
        "CloneTenant" => {
            let created = api::CloneTenantResponse::decode(answer).unwrap().created;
            (text::<api::CloneTenantResponse>(answer, |of| of.created = false), Some(created))
        }
        "DowngradeCell" => plain(text::<api::ClusterVersionResponse>(answer, |of| of.held_since_ms = 0)),
        "Top" => plain(text::<api::TopResponse>(answer, |of| of.now_ms = 0)),
        "GetCellProblem" => plain(text::<api::GetCellProblemResponse>(answer, |_| {})),
        "UpdateCell" | "GetCell" | "GetCellStatus" => plain(text::<api::GetCellResponse>(answer, |of| {
            (of.now_ms, of.disk_free_bytes) = (0, 0);
            // A map has no order.
            of.certificates_not_after_seconds.clear();
        })),
        _ => plain(answer.escape_ascii().to_string()),
    }
}

impl Scene {
    /// Returns the state of all tenants, of the cell and of all restores.
    async fn everything(&mut self) -> [String; 3] {
        let all = self.admin.list_tenants(api::ListTenantsRequest::default()).await.unwrap().into_inner();
        let cell = self.call_with(&format!("{SERVICE}GetCell"), b"").await.unwrap();
        let restores = self.admin.list_restores(api::ListRestoresRequest {}).await.unwrap().into_inner();
        [format!("{all:?}"), read("GetCell", &cell).0, format!("{restores:?}")]
    }

    async fn now_ms(&mut self) -> i64 {
        self.admin.get_cell(api::GetCellRequest {}).await.unwrap().into_inner().now_ms
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_may_be_repeated() {
    let mut office = Scene::new().await;
    // The cell gets its timeline in the background, which must not look like the effect of a call.
    while office.admin.get_cell(api::GetCellRequest {}).await.unwrap().get_ref().timeline.is_empty() {}
    let cases = cases(crate::client::Authority::new().certificate.pem(), office.now_ms().await);
    let covered = cases.iter().map(|case| case.method).chain(ELSEWHERE);
    let covered: BTreeSet<String> = covered.map(str::to_string).collect();
    assert_eq!(covered, methods());
    for Case { method, message, again } in cases {
        let path = format!("{SERVICE}{method}");
        let (first, was_this) = read(method, &office.call_with(&path, &message).await.unwrap());
        let after_first = office.everything().await;
        let repeated = office.call_with(&path, &message).await;
        assert_eq!(office.everything().await, after_first, "{method}");
        if let Again::Refused(code) = again {
            assert_eq!(repeated.unwrap_err().code(), code, "{method}");
            continue;
        }
        let (second, was_this_again) = read(method, &repeated.unwrap());
        match again {
            Again::Same => assert_eq!((&second, was_this_again), (&first, was_this), "{method}"),
            Again::NotThisCall => {
                assert_eq!((&second, was_this, was_this_again), (&first, Some(true), Some(false)), "{method}");
            }
            Again::Another => assert_ne!(second, first, "{method}"),
            Again::Refused(_) => unreachable!("{method} was refused"),
        }
    }
    office.close().await;
}

// All certificates are revoked and new ones are issued. Then the first call is repeated, because
// its response was lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_revocation_spares_who_came_after_it() {
    let mut office = Scene::new().await;
    office.create("acme").await;
    let admin = office.admin.clone();
    let revoke = async |before_ms| {
        let request =
            api::RevokeCredentialsRequest { tenant: "acme".to_string(), all: true, before_ms, ..Default::default() };
        let answer = admin.clone().revoke_credentials(request).await?.into_inner();
        Ok::<_, tonic::Status>(answer.tenant.unwrap().credentials_valid_from_ms)
    };
    let (before, _) = office.credentials("acme").await;
    assert!(office.gets_in(&before).await);
    let moment_ms = office.now_ms().await;
    let valid_from_ms = revoke(moment_ms).await.unwrap();
    assert!(valid_from_ms > moment_ms && !office.gets_in(&before).await);

    let (after, _) = office.credentials("acme").await;
    assert_eq!(revoke(moment_ms).await.unwrap(), valid_from_ms);
    assert_eq!(revoke(1).await.unwrap(), valid_from_ms, "an earlier time does not make certificates valid again");
    assert!(office.gets_in(&after).await && !office.gets_in(&before).await);

    // A revocation for a future time counts from now. It does not refuse certificates that are
    // issued later.
    let hour_ms = 3_600_000;
    let asked_ms = office.now_ms().await;
    let valid_from_ms = revoke(asked_ms + hour_ms).await.unwrap();
    assert!(valid_from_ms < asked_ms + hour_ms, "{valid_from_ms}");
    assert!(!office.gets_in(&after).await);
    let (last, _) = office.credentials("acme").await;
    assert!(office.gets_in(&last).await);

    assert_eq!(revoke(-1).await.unwrap_err().code(), Code::InvalidArgument);
    let one = api::RevokeCredentialsRequest {
        tenant: "acme".to_string(),
        serial: "4a".to_string(),
        before_ms: moment_ms,
        ..Default::default()
    };
    let refused = office.admin.revoke_credentials(one).await.unwrap_err();
    assert!(refused.message().starts_with("before_ms: "), "{refused}");
    assert!(office.gets_in(&last).await);
    office.close().await;
}
