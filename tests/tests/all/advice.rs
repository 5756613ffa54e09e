//! Errors that a member returns to an administrator, and the advice that `tenurectl` gives for
//! them. The two crates share only the texts and the reasons.

use std::time::Duration;

use tenure_admin_api::reason::RefusalReason;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_etcd_shim::cell_error::CellError;
use tenure_etcd_shim::issuer::IssueError;
use tenure_etcd_shim::storage::{ArrivalRefusal, MoveRefusal, Refusal};
use tenure_provisioner::advice;
use tenure_provisioner::fleet::AdminRefusal;
use tenure_provisioner::fleet::problem::problem_of;
use tenure_provisioner::transfer::Silent;
use tenure_provisioner::transfer::moves::move_tenant;
use tenure_provisioner::transfer::preflight::MoveOptions;
use tonic::transport::Endpoint;
use tonic::{Request, Status};

use crate::procedures::fleet::TestCell;

#[test]
fn tenurectl_knows_a_members_words() {
    let refused = |refusal: Refusal| Status::from(CellError::from(refusal));
    let no_file = || std::io::Error::from(std::io::ErrorKind::NotFound);
    let cases: [(Status, &str); 16] = [
        (refused(Refusal::TenantNotFound), "tenurectl tenant list"),
        (refused(Refusal::TooManyLabels), "tenurectl tenant labels"),
        (refused(Refusal::TooManyRevoked), "tenurectl tenant revoke NAME --all"),
        (refused(Refusal::TooManyTenants), "tenurectl cell list"),
        (refused(Refusal::NoSpace), "make room"),
        (CellError::NoLeader.into(), "start those members"),
        (CellError::LeaderChanged.into(), "give the command again"),
        (CellError::TimeoutWrite.into(), "give the command again"),
        (CellError::TimeoutApply.into(), "give the command again"),
        (CellError::TimeoutRead.into(), "give the command again"),
        (CellError::TooManyRequests.into(), "tenurectl top"),
        (CellError::TooLarge.into(), "fewer or shorter labels"),
        (CellError::Stopped.into(), "another one of the cell"),
        (IssueError::File("ca.key".to_string(), no_file()).into(), "--issuer-key-file"),
        (
            IssueError::Authority("ca.crt".to_string(), rcgen::Error::CouldNotParseCertificate).into(),
            "--issuer-cert-file",
        ),
        (IssueError::Sign(rcgen::Error::RemoteKeyError).into(), "--issuer-cert-file"),
    ];
    for (status, wanted) in cases {
        let next = advice::next(&status).unwrap_or_else(|| panic!("{status}: what next?"));
        assert!(next.contains(wanted), "{status}: {next}");

        // Only etcd's own texts count for a member that gives reasons.
        let status = tenure_admin::with_reason(status);
        if RefusalReason::of(&status) != Some(RefusalReason::Other) && AdminRefusal::of(&status) != AdminRefusal::Busy {
            let reworded = Status::with_details(status.code(), "other words", status.details().to_vec().into());
            assert!(advice::next(&reworded).is_some_and(|next| next.contains(wanted)), "{status}");
        }
    }
}

#[track_caller]
fn assert_refused<T>(answer: Result<T, Status>, wanted: AdminRefusal) {
    let status = answer.err().unwrap_or_else(|| panic!("no refusal, but wanted {wanted:?}"));
    assert_eq!(AdminRefusal::of(&status), wanted, "{status}");

    // The gRPC library makes this one, and not the member.
    if wanted != AdminRefusal::TimedOut {
        let reworded = Status::with_details(status.code(), "other words", status.details().to_vec().into());
        assert_eq!(AdminRefusal::of(&reworded), wanted, "by its reason: {status}");
    }

    let of_older_member = Status::new(status.code(), status.message());
    assert_eq!(AdminRefusal::of(&of_older_member), wanted, "by its text: {status}");
}

#[tokio::test]
async fn procedures_know_the_refusals_of_a_real_member() {
    let (west, east) = tokio::join!(TestCell::start(""), TestCell::start(""));
    let mut admin = west.admin("west").await;
    let name = || "acme".to_string();
    west.filled("acme").await;

    assert_refused(admin.client.get_backup(api::GetBackupRequest::default()).await, AdminRefusal::NoBackup);

    // A refusal may quote its request.
    let request = api::GetTenantRequest { name: "keeps no backup".into() };
    let quoting = admin.client.get_tenant(request).await.unwrap_err();
    assert!(quoting.message().contains("keeps no backup"), "{quoting}");
    assert_eq!(AdminRefusal::of(&quoting), AdminRefusal::Other);

    admin.client.compact_tenant(api::CompactTenantRequest { name: name(), revision: 3 }).await.unwrap();
    let hash = |revision| api::HashTenantRequest { name: name(), revision };
    assert_refused(admin.client.hash_tenant(hash(2)).await, AdminRefusal::Compacted);
    // A revision that the tenant has not reached has the same code.
    assert_refused(admin.client.hash_tenant(hash(1_000)).await, AdminRefusal::Other);

    let begin =
        |source: &str| api::BeginRestoreRequest { name: "new".into(), source: source.into(), ..Default::default() };
    admin.client.begin_restore(begin("one file")).await.unwrap();
    assert_refused(admin.client.begin_restore(begin("another file")).await, AdminRefusal::OtherHistory);

    // A call that is relayed to a member keeps its reason.
    let socket = Endpoint::from_shared(west.named("west").endpoints.remove(0)).unwrap().connect().await.unwrap();
    let id = admin.client.get_member(api::GetMemberRequest {}).await.unwrap().into_inner().id;
    let mut relayed =
        AdminClient::with_origin(socket.clone(), format!("http://member/members/{id:x}").parse().unwrap());
    assert_refused(relayed.get_backup(api::GetBackupRequest::default()).await, AdminRefusal::NoBackup);

    // With another prefix before its path, a call is unknown to the member.
    let mut newer = AdminClient::with_origin(socket, "http://member/newer".parse().unwrap());
    assert_refused(newer.get_cell(api::GetCellRequest {}).await, AdminRefusal::UnknownCall);

    // The text of a problem counts only if the member does not know the call for its kind.
    let said = api::GetCellResponse { problem: "majority lost: 1 of 3 answer".into(), ..Default::default() };
    assert_eq!(problem_of(&mut admin.client, &said).await.unwrap(), api::CellProblem::Unspecified);
    assert_eq!(problem_of(&mut newer, &said).await.unwrap(), api::CellProblem::MajorityLost);

    // A paused tenant lets the compaction wait.
    west.filled("paused").await;
    admin
        .client
        .pause_tenant(api::PauseTenantRequest { name: "paused".into(), number: 1, resume: false })
        .await
        .unwrap();
    let mut hasty = Request::new(api::CompactTenantRequest { name: "paused".into(), revision: 3 });
    hasty.set_timeout(Duration::from_millis(1));
    assert_refused(admin.client.compact_tenant(hasty).await, AdminRefusal::TimedOut);

    let tenant = west.tenant("acme").await.unwrap();
    move_tenant(&mut admin, &mut east.admin("east").await, &tenant, MoveOptions::default(), &Silent).await.unwrap();
    let history = api::ReadHistoryRequest { name: name(), after: None };
    assert_refused(admin.client.read_history(history).await, AdminRefusal::TenantMoved);
}

/// These need an overloaded member or an older release, so the member's own errors stand in.
#[test]
fn procedures_know_the_refusals_of_a_busy_or_mixed_cell() {
    for (error, wanted) in [
        (CellError::TooManyRequests, AdminRefusal::Busy),
        (Refusal::Arrival(ArrivalRefusal::NotCapable).into(), AdminRefusal::OldMembers),
        (Refusal::Move(MoveRefusal::NotCapable).into(), AdminRefusal::OldMembers),
        // It has the code of a busy member, and does not pass.
        (Refusal::TooManyTenants.into(), AdminRefusal::Other),
    ] {
        assert_refused::<()>(Err(tenure_admin::with_reason(error.into())), wanted);
    }
}

/// A new cell keeps the first rules until each member has answered, also if all run this release.
#[test]
fn a_cell_with_old_rules_names_a_silent_member_as_a_cause() {
    for refusal in [Refusal::Arrival(ArrivalRefusal::NotCapable), Refusal::Move(MoveRefusal::NotCapable)] {
        let status = tonic::Status::from(CellError::from(refusal));

        assert!(status.message().contains("or do not answer: upgrade or start them"), "{status}");
    }
}
