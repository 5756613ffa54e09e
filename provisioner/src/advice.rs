//! What to do next when a member refuses a call or does not answer.
//!
//! Most error texts of the admin API say what is wanted instead, and get no advice. The others are
//! short texts for programs, some of them etcd's. This module says what an operator can do about
//! each.

use std::io::ErrorKind;

use tenure_admin_api::reason::RefusalReason;
use tonic::{Code, Status};

const AGAIN: &str = "it may be done or not: give the command again, which does no harm";
const ADMINISTRATORS: &str = "it wants an administrator's certificate (URI tenure://admin) for --cert and --key, or its socket file \
                              on its own machine";

/// Advice for a connection that the other end closed. That may be a member that has ended, or no
/// member at all. Which error a refused client sees depends on whether the alert of the member or
/// the first bytes of the client come first.
const HUNG_UP: &str = "the connection broke: the member may have ended just then. If not, is it a member's admin API, \
                       and --cert an administrator's certificate (URI tenure://admin)? The member's log says why it \
                       ended, or whom it refused";

/// Advice for a connection that has worked.
const BROKE: &str = "the connection broke, so it may be done or not: give the command again, which does no harm";

/// Advice for a cell that has lost its majority.
pub const MAJORITY_LOST: &str = "start the members that are down; if they are lost for good, see \"When the majority is gone\" in \
                                 docs/operations.md";

/// Returns an error of a call in one line, with what to do next.
pub fn told(status: &Status) -> String {
    let (code, text) = (status.code(), status.message());
    let text = if text.is_empty() { String::new() } else { format!("{text} ") };
    match next(status) {
        Some(next) => format!("{text}({code:?}): {next}"),
        None => format!("{text}({code:?})"),
    }
}

/// Returns what to do about an error. `None`: its text says so itself.
pub fn next(status: &Status) -> Option<&'static str> {
    let text = status.message();
    if text.ends_with(HUNG_UP) {
        return None;
    }

    let reason = RefusalReason::of(status).or_else(|| reason_of_older_member(text));
    reason.and_then(of_reason).or_else(|| of_foreign_text(text)).or_else(|| of_code(status.code()))
}

/// Adds what may be wrong with the flags, if a connection has broken at its first call.
pub(crate) fn of_first_call(status: Status) -> Status {
    if next(&status) != Some(BROKE) {
        return status;
    }
    Status::new(status.code(), format!("{}: {HUNG_UP}", status.message()))
}

/// Returns how to repeat a revocation of all certificates issued before a time. Without that time
/// the repetition would also revoke certificates issued since. `None`: the revocation was certainly
/// not done.
pub fn revoke_again(status: &Status, before: &str) -> Option<String> {
    may_be_done(status).then(|| format!("with --before {before}, which spares certificates that were issued since"))
}

/// Returns whether a failed call may have taken effect.
fn may_be_done(status: &Status) -> bool {
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal => true,
        Code::Ok
        | Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unimplemented
        | Code::DataLoss
        | Code::Unauthenticated => false,
    }
}

fn of_reason(reason: RefusalReason) -> Option<&'static str> {
    Some(match reason {
        RefusalReason::SilentMember => "tenurectl cell status shows what the other members know of it",
        RefusalReason::TooManyTenants => {
            "the cell is full: tenurectl cell list shows which has room, tenant delete makes some, cell add adds a cell"
        }
        RefusalReason::TooManyLeaseKeys => {
            "a lease has at most 20,000 keys here: let the source's clients use more leases, then take another snapshot"
        }
        RefusalReason::TooManyLabels => "take some away: tenurectl tenant labels NAME LABEL-",
        RefusalReason::TooManyRevoked => "tenurectl tenant revoke NAME --all, then tenant credentials",
        RefusalReason::OtherHistory => {
            "repeat its command with the same source and --prefix to go on; tenurectl tenant restore NAME --cancel deletes it"
        }
        RefusalReason::BackupBehind => "take that moment, or repeat the command if yours was only seconds ago",
        RefusalReason::UndecodableRow => "tenurectl tenant restore NAME --at TIME reads only the backup",
        RefusalReason::BackupStoreFailed => "docs/operations/backup-store.md says what the members need",
        RefusalReason::BackupDamaged => "tenurectl backup list shows which moments can be restored",
        RefusalReason::NoTenant => "tenurectl tenant list shows those there are",
        RefusalReason::IssuerFailed => {
            "the member's --issuer-cert-file and --issuer-key-file must be the cell's CA: its log says more"
        }
        RefusalReason::Busy
        | RefusalReason::Compacted
        | RefusalReason::TenantMoved
        | RefusalReason::NoBackup
        | RefusalReason::OldMembers
        | RefusalReason::Other => return None,
    })
}

/// Fallback for a member of 0.4.0 or before, which gives only a code and a text.
fn reason_of_older_member(text: &str) -> Option<RefusalReason> {
    let starts = [
        ("etcdserver: too many tenants", RefusalReason::TooManyTenants),
        ("etcdserver: too many keys of one lease", RefusalReason::TooManyLeaseKeys),
        ("a tenant has at most", RefusalReason::TooManyLabels),
        ("too many certificates of this tenant are revoked one by one", RefusalReason::TooManyRevoked),
        ("another history is arriving", RefusalReason::OtherHistory),
        ("the backup reaches until", RefusalReason::BackupBehind),
        ("etcdserver: a stored row", RefusalReason::UndecodableRow),
        ("the store of backups", RefusalReason::BackupStoreFailed),
        ("the backup has a damaged", RefusalReason::BackupDamaged),
        ("there is no tenant", RefusalReason::NoTenant),
        ("read ", RefusalReason::IssuerFailed),
        ("use the CA ", RefusalReason::IssuerFailed),
        ("sign a certificate", RefusalReason::IssuerFailed),
    ];
    starts.into_iter().find_map(|(start, reason)| text.starts_with(start).then_some(reason))
}

/// Returns the advice for a text that etcd or the gRPC library has defined.
fn of_foreign_text(text: &str) -> Option<&'static str> {
    let starts = [
        (
            "etcdserver: no leader",
            "start those members of the cell that are down, see that all reach each other, and try again",
        ),
        ("etcdserver: leader changed", AGAIN),
        ("etcdserver: request timed out", AGAIN),
        ("context deadline exceeded", AGAIN),
        ("Timeout expired", AGAIN),
        ("operation was canceled", BROKE),
        ("transport error", BROKE),
        (
            "etcdserver: server stopped",
            "the member is stopping: another one of the cell, with --endpoint, or the same when it is back",
        ),
        ("etcdserver: too many requests", "the member is busy: again in a moment; tenurectl top shows who keeps it so"),
        (
            "etcdserver: mvcc: database space exceeded",
            "the member's disk is full: make room on it, or ask another one with --endpoint",
        ),
        (
            "etcdserver: request is too large",
            "say less at once: fewer or shorter labels; if this is a restore, delete the key whose value has more than 16 MiB, and compact",
        ),
        (
            "etcdserver: mvcc: required revision",
            "tenurectl tenant get NAME -o json shows which revisions there are: compact_revision to revision",
        ),
    ];
    starts.into_iter().find_map(|(start, next)| text.starts_with(start).then_some(next))
}

fn of_code(code: Code) -> Option<&'static str> {
    match code {
        // The text says what is wanted.
        Code::Ok | Code::InvalidArgument | Code::FailedPrecondition => None,
        Code::NotFound => Some("somebody may have deleted it meanwhile: tenurectl tenant list shows those there are"),
        Code::AlreadyExists => Some("take another name, or the one there is: tenurectl tenant get NAME"),
        Code::PermissionDenied | Code::Unauthenticated => Some(ADMINISTRATORS),
        Code::ResourceExhausted => Some("again in a moment; tenurectl top shows who uses it up"),
        Code::Unavailable => Some("try again, or another member with --endpoint"),
        Code::DeadlineExceeded | Code::Cancelled | Code::Aborted => Some(AGAIN),
        Code::OutOfRange => Some("say less at once"),
        Code::Unimplemented => Some("the member runs another release than this tenurectl: take the same"),
        Code::Unknown => Some(BROKE),
        Code::Internal => Some("a fault of the member's: its log says more"),
        Code::DataLoss => Some("the member's data is damaged: its log says what, docs/operations.md what to do"),
    }
}

/// Returns what to do about a handshake that has failed for a date. `error` is the text of rustls.
pub(crate) fn of_dates(error: &str) -> Option<&'static str> {
    let parts = [
        ("certificate not valid yet", "this machine's clock is behind, or the signer's was ahead: compare the clocks"),
        ("certificate expired", "check this machine's clock, and if it is right, renew the member's certificate"),
        (
            "alert: CertificateExpired",
            "by the member's clock, --cert has expired or is not valid yet: if openssl x509 -noout -dates shows that it \
             is valid, correct the member's clock",
        ),
    ];
    parts.into_iter().find_map(|(part, next)| error.contains(part).then_some(next))
}

/// Returns what to do about a member that cannot be reached.
pub fn of_connecting(kind: Option<ErrorKind>) -> &'static str {
    match kind {
        Some(ErrorKind::NotFound) => {
            "there is no such file or host: the socket file is admin.sock in the --data-dir of a tenured that runs; \
             --endpoint unix:PATH or https://HOST:2382 says where"
        }
        Some(ErrorKind::ConnectionRefused) => "nothing listens there: is tenured running, with --listen-admin-urls?",
        Some(ErrorKind::PermissionDenied) => {
            "the socket file is for the user that tenured runs as: be that user, or take --endpoint https://HOST:2382 with an \
             administrator's certificate"
        }
        Some(
            ErrorKind::BrokenPipe
            | ErrorKind::ConnectionAborted
            | ErrorKind::ConnectionReset
            | ErrorKind::NotConnected
            | ErrorKind::UnexpectedEof,
        ) => HUNG_UP,
        Some(ErrorKind::InvalidData) => {
            "TLS: --cacert must be the CA that signed the member's certificate, which must name this host, and --cert an \
             administrator's certificate (URI tenure://admin) of the cell"
        }
        _ => "is the host right, and can it be reached from here? --endpoint takes another member",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Every error that the admin API returns. The codes and texts come from tenured.
    #[test]
    fn whatever_a_member_says_there_is_a_next_step() {
        for (code, text, wanted) in [
            // Texts that say it themselves.
            (
                Code::InvalidArgument,
                "name: invalid tenant name \"A\": want 1 to 63 of a-z, 0-9 and inner hyphens",
                "want 1 to 63",
            ),
            (Code::InvalidArgument, "reset_limits: \"x\": want one of stored_bytes", "want one of"),
            (Code::InvalidArgument, "state: want ACTIVE, READ_ONLY or SUSPENDED", "want ACTIVE"),
            (Code::InvalidArgument, "csr_der: want a PKCS #10 certificate signing request in DER", "want a PKCS"),
            (
                Code::FailedPrecondition,
                "tenant \"default\" belongs to the cell: suspend it instead",
                "suspend it instead",
            ),
            (
                Code::FailedPrecondition,
                "this member has no CA to sign with: start it with --issuer-cert-file",
                "start it with",
            ),
            // Texts that do not.
            (Code::InvalidArgument, "a tenant has at most 64 labels", "tenant labels NAME LABEL-"),
            (Code::InvalidArgument, "etcdserver: request is too large", "fewer or shorter labels"),
            (Code::NotFound, "there is no tenant \"a\": see the list of tenants", "tenurectl tenant list"),
            (Code::NotFound, "etcdserver: tenant not found", "tenurectl tenant list"),
            (Code::AlreadyExists, "", "tenurectl tenant get"),
            (Code::PermissionDenied, "", "tenure://admin"),
            (Code::Unauthenticated, "", "tenure://admin"),
            (Code::ResourceExhausted, "etcdserver: too many tenants", "tenurectl cell list"),
            (Code::ResourceExhausted, "etcdserver: too many requests", "tenurectl top"),
            (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded", "make room"),
            (
                Code::ResourceExhausted,
                "too many certificates of this tenant are revoked one by one: revoke all, and issue new ones",
                "tenant revoke NAME --all",
            ),
            (Code::FailedPrecondition, "read /x/ca.key: No such file or directory (os error 2)", "--issuer-key-file"),
            (Code::FailedPrecondition, "use the CA /x/ca.crt: nonsense", "--issuer-cert-file"),
            (Code::FailedPrecondition, "sign a certificate: nonsense", "--issuer-cert-file"),
            (Code::Unavailable, "etcdserver: no leader", "start those members"),
            (Code::Unavailable, "etcdserver: leader changed", "give the command again"),
            (Code::Unavailable, "etcdserver: request timed out", "give the command again"),
            (Code::Unavailable, "etcdserver: server stopped", "--endpoint"),
            (Code::Unavailable, "tcp connect error", "--endpoint"),
            (Code::DeadlineExceeded, "context deadline exceeded", "give the command again"),
            (Code::Cancelled, "Timeout expired", "give the command again"),
            (Code::Aborted, "", "give the command again"),
            (Code::OutOfRange, "Error, decoded message length too large", "say less"),
            (Code::Unimplemented, "", "release"),
            (Code::Internal, "signing failed", "its log"),
            (Code::Unknown, "transport error", "give the command again"),
            (Code::Cancelled, "operation was canceled", "give the command again"),
            (Code::DataLoss, "etcdserver: corrupt cluster", "docs/operations.md"),
        ] {
            let said = told(&Status::new(code, text));
            assert!(said.starts_with(text) && said.contains(wanted), "{code:?} {text:?}: {said}");
            assert!(said.contains(&format!("({code:?})")) && !said.contains('\n') && !said.starts_with(' '), "{said}");
        }
    }

    #[test]
    fn only_the_first_call_of_a_connection_guesses_about_certificates() {
        let broken = || Status::unknown("transport error");
        assert_eq!(told(&of_first_call(broken())).matches("the connection broke").count(), 1);
        assert!(told(&of_first_call(broken())).contains("administrator's certificate"));
        assert!(told(&of_first_call(broken())).contains("may have ended"));
        assert!(!told(&broken()).contains("certificate"));
    }

    #[test]
    fn a_wrong_date_is_called_a_clock() {
        use rustls::pki_types::UnixTime;
        use rustls::{AlertDescription, CertificateError, Error};

        let time = UnixTime::now();
        for error in [
            Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before: time }),
            Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after: time }),
            Error::AlertReceived(AlertDescription::CertificateExpired),
        ] {
            assert!(of_dates(&error.to_string()).is_some_and(|next| next.contains("clock")), "{error}");
        }
        assert_eq!(of_dates(&Error::InvalidCertificate(CertificateError::UnknownIssuer).to_string()), None);
    }

    #[test]
    fn a_revocation_is_repeated_only_if_it_may_have_been_done() {
        for (code, may_be) in [
            (Code::Unavailable, true),
            (Code::DeadlineExceeded, true),
            (Code::Cancelled, true),
            (Code::Unknown, true),
            (Code::NotFound, false),
            (Code::InvalidArgument, false),
            (Code::ResourceExhausted, false),
        ] {
            let said = revoke_again(&Status::new(code, ""), "2026-01-31T12:00:00Z");
            assert_eq!(
                said.is_some_and(|said| said.starts_with("with --before 2026-01-31T12:00:00Z")),
                may_be,
                "{code:?}"
            );
        }
    }

    #[test]
    fn whoever_is_not_reached_there_is_a_next_step() {
        for (kind, wanted) in [
            (Some(ErrorKind::NotFound), "--data-dir"),
            (Some(ErrorKind::ConnectionRefused), "is tenured running"),
            (Some(ErrorKind::PermissionDenied), "be that user"),
            (Some(ErrorKind::InvalidData), "--cacert"),
            (Some(ErrorKind::ConnectionReset), "whom it refused"),
            (Some(ErrorKind::TimedOut), "--endpoint"),
            (None, "--endpoint"),
        ] {
            assert!(of_connecting(kind).contains(wanted), "{kind:?}");
        }
    }
}
