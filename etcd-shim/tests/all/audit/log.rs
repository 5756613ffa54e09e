//! The audit log. Each call of an administrator is one line that says who did what, and with what
//! result. So is each attempt of anybody else.

use std::collections::BTreeSet;
use std::sync::mpsc;

use prost::Message as _;
use tenure_admin_api::v1::{self as api, State};
use tenure_etcd_shim::storage::Profile;
use tokio::net::TcpStream;

use super::office::{SERVICE, history, methods};
use crate::client::{self, signing_request};
use crate::scene::{Line, Log, Scene};

impl Log {
    /// Returns the one line that was written since the last check.
    fn one(&self) -> Line {
        let lines = std::mem::take(&mut *self.lines.lock());
        assert_eq!(lines.len(), 1, "{lines:?}");
        lines.into_iter().next().unwrap()
    }

    /// Waits for a line, then does the same as [`Log::one`].
    async fn next(&self) -> Line {
        while self.lines.lock().is_empty() {
            self.written.notified().await;
        }
        self.one()
    }

    fn is_empty(&self) -> bool {
        self.lines.lock().is_empty()
    }
}

/// A call, and the line that is expected for it.
struct Case {
    method: &'static str,
    message: Vec<u8>,
    tenant: &'static str,
    asked: &'static str,
    result: &'static str,
}

fn case(
    method: &'static str,
    message: &impl prost::Message,
    tenant: &'static str,
    asked: &'static str,
    result: &'static str,
) -> Case {
    Case { method, message: message.encode_to_vec(), tenant, asked, result }
}

/// Every method, once successful and once refused. Methods that accept every well-formed message
/// are refused in other tests.
fn cases(authority: &client::Authority) -> Vec<Case> {
    let s = str::to_string;
    let labels = || [("team".to_string(), "a b".to_string())].into();
    let limits = api::Limits { leases: Some(5), ..Default::default() };
    let create = |name: &str| api::CreateTenantRequest { name: s(name), limits: Some(limits), labels: labels() };
    let get = |name: &str| api::GetTenantRequest { name: s(name) };
    let list = api::ListTenantsRequest { labels: labels(), deleting: true, ..Default::default() };
    let update = |name: &str| api::UpdateTenantRequest {
        name: s(name),
        limits: Some(api::Limits { watchers: Some(0), ..Default::default() }),
        reset_limits: vec![s("leases")],
        labels: [("env".to_string(), "prod".to_string())].into(),
        remove_labels: vec![s("team")],
    };
    let changes = r#"watchers=0 reset="leases" label="env":"prod" remove_label="team""#;
    let state = |name: &str, state: State| api::SetTenantStateRequest { name: s(name), state: state.into() };
    let issue = |tenant: &str, csr_der: Vec<u8>, user: &str, admin| api::IssueCredentialsRequest {
        tenant: s(tenant),
        csr_der,
        user: s(user),
        ttl_seconds: 60,
        admin,
    };
    let revoke = |serial: &str, all| api::RevokeCredentialsRequest {
        tenant: s("acme"),
        serial: s(serial),
        all,
        ..Default::default()
    };
    let trust = |ca_pem: String| api::SetTrustedCaRequest { tenant: s("acme"), ca_pem };
    let cell = |name: &str| api::UpdateCellRequest { default_limits: Some(limits), reset_limits: vec![s(name)] };
    let delete = |name: &str, id| api::DeleteTenantRequest { name: s(name), id };
    let usage = |name: &str| api::GetUsageRequest { name: s(name) };
    let begin = |name: &str| api::BeginRestoreRequest {
        name: s(name),
        source: b"file".to_vec(),
        limits: Some(limits),
        labels: labels(),
        replace: false,
    };
    let (piece, end) = history();
    let write = |piece: &[u8]| api::WriteHistoryRequest { id: 3, piece: piece.to_vec() };
    let finish =
        |end: &[u8]| api::FinishRestoreRequest { name: s("globex"), id: 3, end: end.to_vec(), keep_revisions: true };
    let cancel = api::CancelRestoreRequest { name: s("initech") };
    let clone = |from: &str, at_revision, replace| api::CloneTenantRequest {
        from: s(from),
        name: s("hooli"),
        at_revision,
        limits: Some(limits),
        labels: labels(),
        replace,
    };
    let to = Some(api::PastMoment { seconds: 0, revision: 2 });
    let scan = api::ChangesRequest { tenant: s("hooli"), to, key_parts: vec![b"/shop/".into()], ..Default::default() };
    let pause = |resume| api::PauseTenantRequest { name: s("hooli"), number: 7, resume };
    let go = api::LetTenantGoRequest {
        name: s("hooli"),
        number: 7,
        endpoints: vec![s("https://10.0.0.1:2379")],
        key_pem: s("secret"),
        ..Default::default()
    };
    let forward = |to| api::ForwardTenantRequest { name: s("hooli"), id: 4, to, drop_data: true, dry_run: false };
    let profile = Profile::default().encode().to_vec();
    let arrive = api::AwaitTenantRequest { name: s("hooli"), id: 9, end: end.clone(), profile };
    let back = api::RestoreFromBackupRequest { tenant: s("hooli"), at_seconds: 7, id: 9, ..Default::default() };
    let whole = api::FinishWholeRestoreRequest { name: s("hooli"), id: 9, replace_data: true, ..Default::default() };
    let shred = api::ShredTenantRequest { name: s("hooli"), uid: s("4a") };
    let shred_more = api::ShredInFoldersRequest { name: s("hooli"), uid: s("4a"), folders: vec![s("f")] };
    let folder = api::ReadFolderRequest { folders: vec![s("f")], ..Default::default() };
    let folder_scan =
        api::ReadFolderChangesRequest { changes: Some(scan.clone()), folders: vec![s("f")], with_values: true };
    let stay = api::RestoreStayRequest { restore: Some(back.clone()), stay_id: 3 };
    vec![
        case("CreateTenant", &create("acme"), "acme", r#"leases=5 label="team":"a b""#, "OK"),
        case("CreateTenant", &create("Acme"), "Acme", r#"leases=5 label="team":"a b""#, "InvalidArgument"),
        case("GetTenant", &get("acme"), "acme", "", "OK"),
        case("GetTenant", &get("nobody"), "nobody", "", "NotFound"),
        case("ListTenants", &list, "", r#"label="team":"a b" deleting=true"#, "OK"),
        case("ListAllTenants", &api::ListAllTenantsRequest::default(), "", "", "OK"),
        case("UpdateTenant", &update("acme"), "acme", changes, "OK"),
        case("UpdateTenant", &update("nobody"), "nobody", changes, "NotFound"),
        case("SetTenantState", &state("acme", State::ReadOnly), "acme", "state=READ_ONLY", "OK"),
        case("SetTenantState", &state("acme", State::Suspended), "acme", "state=SUSPENDED", "OK"),
        case("SetTenantState", &state("acme", State::Deleting), "acme", "state=DELETING", "InvalidArgument"),
        case("GetTenantFacts", &api::GetTenantFactsRequest { name: s("acme") }, "acme", "", "OK"),
        case(
            "ChangeTenantState",
            &api::ChangeTenantStateRequest {
                name: s("acme"),
                state: State::Active.into(),
                remove_labels: vec![s("team")],
                ..Default::default()
            },
            "acme",
            r#"state=ACTIVE remove_label="team""#,
            "OK",
        ),
        case("GetUsage", &usage("acme"), "acme", "", "OK"),
        case("GetUsage", &usage("nobody"), "nobody", "", "NotFound"),
        case("Top", &api::TopRequest::default(), "", "", "OK"),
        case(
            "IssueCredentials",
            &issue("acme", signing_request().1, "apiserver", false),
            "acme",
            r#"user="apiserver" ttl_seconds=60 admin=false"#,
            "OK",
        ),
        case(
            "IssueCredentials",
            &issue("", signing_request().1, "", true),
            "",
            r#"user="" ttl_seconds=60 admin=true"#,
            "OK",
        ),
        case(
            "IssueCredentials",
            &issue("acme", b"key".to_vec(), "", false),
            "acme",
            r#"user="" ttl_seconds=60 admin=false"#,
            "InvalidArgument",
        ),
        case("RevokeCredentials", &revoke("4a:0b", false), "acme", r#"serial="4a:0b""#, "OK"),
        case("RevokeCredentials", &revoke("", true), "acme", "all=true", "OK"),
        case(
            "RevokeCredentials",
            &api::RevokeCredentialsRequest { before_ms: 7_000, ..revoke("", true) },
            "acme",
            "all=true before_ms=7000",
            "OK",
        ),
        case("RevokeCredentials", &revoke("4a", true), "acme", r#"serial="4a" all=true"#, "InvalidArgument"),
        case("SetTrustedCa", &trust(authority.certificate.pem()), "acme", "trusted_ca=set", "OK"),
        case("SetTrustedCa", &trust(String::new()), "acme", "trusted_ca=removed", "OK"),
        case("SetTrustedCa", &trust(s("secret")), "acme", "trusted_ca=set", "InvalidArgument"),
        case(
            "IssueReadOnlyCredentials",
            &api::IssueCredentialsRequest { admin: true, csr_der: signing_request().1, ..Default::default() },
            "",
            r#"user="" ttl_seconds=0 admin=true"#,
            "OK",
        ),
        case(
            "ListManyCredentials",
            &api::ListManyCredentialsRequest { tenants: vec![s("acme")] },
            "",
            "tenants=1",
            "OK",
        ),
        case("ListCredentials", &api::ListCredentialsRequest { tenant: s("acme") }, "acme", "", "OK"),
        case(
            "UpdateAccess",
            &api::UpdateAccessRequest { is_shared: Some(true), ..Default::default() },
            "",
            "shared=true",
            "OK",
        ),
        case("GetAccess", &api::GetAccessRequest {}, "", "", "OK"),
        case(
            "CompactTenant",
            &api::CompactTenantRequest { name: s("default"), revision: 1 },
            "default",
            "revision=1",
            "OK",
        ),
        case("DisarmTenant", &api::DisarmTenantRequest { name: s("acme") }, "acme", "", "OK"),
        case("GetCell", &api::GetCellRequest {}, "", "", "OK"),
        case("GetCellStatus", &api::GetCellStatusRequest {}, "", "", "OK"),
        case("GetCellProblem", &api::GetCellProblemRequest {}, "", "", "OK"),
        case("UpdateCell", &cell("watchers"), "", r#"leases=5 reset="watchers""#, "OK"),
        case("UpdateCell", &cell("speed"), "", r#"leases=5 reset="speed""#, "InvalidArgument"),
        case("DeleteTenant", &delete("default", None), "default", "", "FailedPrecondition"),
        case("DeleteTenant", &delete("acme", Some(2)), "acme", "id=2", "OK"),
        case("BeginRestore", &begin("globex"), "globex", r#"source=66696c65 leases=5 label="team":"a b""#, "OK"),
        case(
            "BeginRestore",
            &api::BeginRestoreRequest { replace: true, ..begin("acme") },
            "acme",
            r#"source=66696c65 leases=5 label="team":"a b" replace=true"#,
            "NotFound",
        ),
        case("WriteHistory", &write(b"torn"), "globex", "pieces=0 bytes=0", "InvalidArgument"),
        case("WriteHistory", &write(&piece), "globex", "pieces=1 bytes=30", "OK"),
        case("ListRestores", &api::ListRestoresRequest {}, "", "", "OK"),
        case("FinishRestore", &finish(b"torn"), "globex", "id=3 keep_revisions=true", "InvalidArgument"),
        case("FinishRestore", &finish(&end), "globex", "id=3 keep_revisions=true", "OK"),
        case("CloneTenant", &clone("globex", 0, false), "hooli", r#"from="globex" leases=5 label="team":"a b""#, "OK"),
        case(
            "CloneTenant",
            &clone("nobody", 7, true),
            "hooli",
            r#"from="nobody" at_revision=7 replace=true leases=5 label="team":"a b""#,
            "NotFound",
        ),
        case("BeginRestore", &begin("initech"), "initech", r#"source=66696c65 leases=5 label="team":"a b""#, "OK"),
        case("CancelRestore", &cancel, "initech", "", "OK"),
        case("HashTenant", &api::HashTenantRequest { name: s("hooli"), revision: 2 }, "hooli", "revision=2", "OK"),
        case("ReadHistory", &api::ReadHistoryRequest { name: s("hooli"), after: None }, "hooli", "", "OK"),
        case("ListChanges", &scan, "hooli", r#"to_revision=2 key_part="/shop/""#, "OK"),
        case("ReadChanges", &scan, "hooli", r#"to_revision=2 key_part="/shop/""#, "OK"),
        case("ReadFolderChanges", &folder_scan, "hooli", r#"to_revision=2 key_part="/shop/" folder="f""#, "OK"),
        case("GetHighestLimits", &api::GetHighestLimitsRequest {}, "", "", "OK"),
        case("ReadFolder", &folder, "", r#"folder="f""#, "FailedPrecondition"),
        case("ListActivity", &api::ListActivityRequest::default(), "", "from_seconds=0", "FailedPrecondition"),
        case(
            "ReadKey",
            &api::ReadKeyRequest { tenant: "default".into(), key: "k".into() },
            "default",
            r#"key="k""#,
            "OK",
        ),
        case("WriteKeys", &super::office::write_key("default", 1), "default", r#"put="k""#, "OK"),
        case("PauseTenant", &pause(false), "hooli", "number=7", "OK"),
        case("PauseTenant", &pause(true), "hooli", "number=7 resume=true", "OK"),
        case("LetTenantGo", &go, "hooli", r#"number=7 to="https://10.0.0.1:2379""#, "Aborted"),
        case(
            "PrepareMove",
            &api::PrepareMoveRequest { name: s("hooli"), csr_der: signing_request().1 },
            "hooli",
            "",
            "OK",
        ),
        case("ForwardTenant", &forward(None), "hooli", "id=4 drop_data=true", "FailedPrecondition"),
        case(
            "ForwardTenant",
            &forward(Some(Default::default())),
            "hooli",
            r#"id=4 to="" drop_data=true"#,
            "FailedPrecondition",
        ),
        case("AwaitTenant", &arrive, "hooli", "id=9", "NotFound"),
        case("ServeTenant", &api::ServeTenantRequest { name: s("hooli") }, "hooli", "", "OK"),
        case("GetBackup", &api::GetBackupRequest::default(), "", "", "FailedPrecondition"),
        case("ListBackup", &api::GetBackupRequest::default(), "", "", "FailedPrecondition"),
        case("ListBackupKeys", &api::ListBackupKeysRequest {}, "", "", "FailedPrecondition"),
        case("RestoreFromBackup", &back, "hooli", "at_seconds=7 id=9", "FailedPrecondition"),
        case("CompactRestore", &api::CompactRestoreRequest { id: 9, revision: 2 }, "", "id=9 revision=2", "OK"),
        case("HashRestore", &api::HashRestoreRequest { id: 9 }, "", "id=9", "NotFound"),
        case("MatchRestore", &api::MatchRestoreRequest { id: 9, ..Default::default() }, "", "id=9", "NotFound"),
        case("FinishWholeRestore", &whole, "hooli", "id=9 replace_data=true", "InvalidArgument"),
        case("ShredTenant", &shred, "hooli", r#"uid="4a""#, "FailedPrecondition"),
        case("ShredInFolders", &shred_more, "hooli", r#"uid="4a" folder="f""#, "FailedPrecondition"),
        case("RestoreStay", &stay, "hooli", "at_seconds=7 id=9 stay_id=3", "InvalidArgument"),
        case("ListFolders", &api::ListFoldersRequest::default(), "", "", "FailedPrecondition"),
        case("GetMemberProblems", &api::GetMemberProblemsRequest {}, "", "", "OK"),
        case("GetWaits", &api::GetWaitsRequest::default(), "", "", "OK"),
        case("GetMember", &api::GetMemberRequest {}, "", "", "OK"),
        case("ListClients", &api::ListClientsRequest { tenant: s("hooli") }, "hooli", "", "OK"),
        case("GetSignedFrom", &api::GetSignedFromRequest { name: s("hooli") }, "hooli", "", "OK"),
        case("GetClusterVersion", &api::GetClusterVersionRequest {}, "", "", "OK"),
        case("FinalizeCell", &api::FinalizeCellRequest {}, "", "", "OK"),
        case("DowngradeCell", &api::DowngradeCellRequest { version: Some(7) }, "", "version=7", "FailedPrecondition"),
        case(
            "SkipCommand",
            &api::SkipCommandRequest { entry: 7, accept_loss: false },
            "",
            "entry=7 accept_loss=false",
            "FailedPrecondition",
        ),
        case("GetMemberReport", &api::GetMemberReportRequest::default(), "", "", "OK"),
        case("AdoptCell", &api::AdoptCellRequest::default(), "", "records=0", "OK"),
        case(
            "AdoptCell",
            &api::AdoptCellRequest { records: vec![b"torn".to_vec()] },
            "",
            "records=1",
            "InvalidArgument",
        ),
        case(
            "ReadBackup",
            &api::ReadBackupRequest { tenant: s("hooli"), at_seconds: 7, ..Default::default() },
            "hooli",
            "at_seconds=7",
            "FailedPrecondition",
        ),
    ]
}

/// Returns what the line must say about a successful response.
fn answered(method: &str, answer: &[u8]) -> String {
    match method {
        "CreateTenant" => {
            let answer = api::CreateTenantResponse::decode(answer).unwrap();
            format!("created=true id={}", answer.tenant.unwrap().id)
        }
        "WriteKeys" => "done=1".to_string(),
        "ChangeTenantState" => "changed=false".to_string(),
        "DeleteTenant" => "deleted=true".to_string(),
        "BeginRestore" => format!("began=true id={}", api::BeginRestoreResponse::decode(answer).unwrap().id),
        "CancelRestore" => "cancelled=true".to_string(),
        "CloneTenant" => "created=true complete=true".to_string(),
        "IssueCredentials" | "IssueReadOnlyCredentials" => {
            let answer = api::IssueCredentialsResponse::decode(answer).unwrap();
            format!("serial={} not_after_ms={}", answer.serial, answer.not_after_ms)
        }
        _ => String::new(),
    }
}

#[tokio::test]
async fn every_call_is_one_line() {
    let (log, _guard) = Log::begin(Some("audit"));
    let office = Scene::new().await;
    assert!(log.is_empty(), "nobody has called");
    let cases = cases(&client::Authority::new());
    let covered: BTreeSet<String> = cases.iter().map(|case| case.method.to_string()).collect();
    assert_eq!(covered, methods());
    let who = format!("uid {}", rustix::process::getuid().as_raw());
    for Case { method, message, tenant, asked, result } in cases {
        let outcome = office.call_with(&format!("{SERVICE}{method}"), &message).await;
        let line = log.one();
        let case = format!("{method} {asked}: {line:?} {outcome:?}");
        assert_eq!((line.get("who"), line.get("what"), line.get("tenant")), (who.as_str(), method, tenant), "{case}");
        assert_eq!((line.get("asked"), line.get("result")), (asked, result), "{case}");
        match outcome {
            Ok(answer) => assert_eq!((line.get("answered"), line.get("error")), (&*answered(method, &answer), "")),
            Err(status) => assert_eq!((line.get("answered"), line.get("error")), ("", status.message()), "{case}"),
        }
        assert!(!format!("{line:?}").contains("secret"), "{case}");
    }
    for method in methods() {
        office.call_with(&format!("{SERVICE}{method}"), b"\xff").await.unwrap_err();
        let line = log.one();
        assert_eq!((line.get("what"), line.get("result")), (&*method, "Internal"), "no message: {line:?}");
        assert!(line.get("error").contains("decode"), "{line:?}");
    }
    for path in ["/tenure.admin.v1.Admin/DropTenants", "/etcdserverpb.KV/Range", "/"] {
        office.call_with(path, b"").await.unwrap_err();
        let line = log.one();
        let what = path.strip_prefix(SERVICE).unwrap_or(path);
        assert_eq!((line.get("who"), line.get("what"), line.get("result")), (&*who, what, "Unimplemented"));
    }
    office.close().await;
    assert!(log.is_empty(), "nobody has called any more");
}

// A refused connection is an attempt, and an auditor wants to know where it came from.
#[tokio::test]
async fn who_is_not_let_in_is_one_line() {
    let (log, _guard) = Log::begin(Some("audit"));
    let office = Scene::new().await;
    let address = office.tenure.addresses()[1];
    let from_here = |line: &Line| line.get("from").starts_with("127.0.0.1:");
    let tenant = office.authority.sign(&["tenure://tenant/acme"]);
    let stranger = client::Authority::new().sign(&["tenure://admin"]);
    for (identity, result) in
        [(Some(&tenant), "PermissionDenied"), (Some(&stranger), "Unauthenticated"), (None, "Unauthenticated")]
    {
        let stream = client::connect(address, &office.authority, identity, b"h2").await;
        let line = log.next().await;
        assert_eq!((line.get("what"), line.get("result")), ("connect", result), "{line:?}");
        assert!(from_here(&line) && !line.get("error").is_empty(), "{line:?}");
        drop(stream);
    }
    // A connection that is closed at once, as by a port scan, causes no line. An administrator's
    // connection causes none before its first call.
    drop(TcpStream::connect(address).await.unwrap());
    let admin = office.authority.sign(&["tenure://admin"]);
    let stream = client::connect(address, &office.authority, Some(&admin), b"h2").await.unwrap();
    client::unary(stream, &format!("{SERVICE}Top"), b"").await.unwrap();
    let line = log.one();
    let serial = x509_parser::parse_x509_certificate(&admin.certificate).unwrap().1.raw_serial().to_vec();
    let serial: String = serial.iter().skip_while(|byte| **byte == 0).map(|byte| format!("{byte:02x}")).collect();
    assert_eq!((line.get("what"), line.get("certificate")), ("Top", &*serial));
    assert!(from_here(&line) && line.get("who").contains("rcgen"), "its common name: {line:?}");
    office.close().await;
    assert!(log.is_empty());
}

// The command of a call may be applied although the client has left. So the call must be in the
// log.
#[tokio::test]
async fn who_does_not_wait_for_the_answer_is_one_line() {
    let (log, _guard) = Log::begin(Some("audit"));
    let office = Scene::new().await;

    // The client leaves before it has sent its message.
    let requests = office.on_socket().await;
    let mut call = requests.call(&format!("{SERVICE}DeleteTenant")).await.unwrap();
    call.requests.reset();
    drop(call);
    let line = log.next().await;
    assert_eq!((line.get("what"), line.get("tenant")), ("DeleteTenant", ""));
    assert_ne!(line.get("result"), "OK");

    // The client leaves while it is served. All reading threads of the tenant are occupied, so its
    // call waits.
    let tenant = office.tenure.cell().tenant("default").unwrap();
    let mut reading = Vec::new();
    for _ in 0..64 {
        let tenant = tenant.clone();
        let (release, released) = mpsc::channel::<()>();
        reading.push((release, tokio::spawn(async move { tenant.read(move |_| released.recv().is_err()).await })));
    }
    tokio::task::yield_now().await;
    let usage = api::GetUsageRequest { name: "default".to_string() }.encode_to_vec();
    let gone = requests.send(&format!("{SERVICE}GetUsage"), &usage).await.unwrap();
    // A later call on the same connection has its response, so the first one has begun.
    let other = requests.send(&format!("{SERVICE}Top"), b"").await.unwrap();
    other.answers.only_bytes().await.unwrap();
    assert_eq!(log.one().get("what"), "Top");
    drop((gone, requests));
    let line = log.next().await;
    assert_eq!((line.get("what"), line.get("tenant"), line.get("result")), ("GetUsage", "default", "unknown"));
    for (release, read) in reading {
        drop(release);
        assert!(read.await.unwrap().unwrap());
    }
    office.close().await;
    assert!(log.is_empty());
}
