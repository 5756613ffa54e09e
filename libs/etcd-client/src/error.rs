//! Why an etcd cannot be copied, with the next step.

use std::path::PathBuf;

use tonic::{Code, Status};

/// Flags are named as `tenurectl` has them, which is the program of this crate.
#[derive(Debug, thiserror::Error)]
pub enum EtcdError {
    #[error("endpoint {0:?}: want https://HOST:PORT or http://HOST:PORT, or unix:PATH for a socket")]
    Endpoint(String),
    #[error("read {}: {}: name a PEM file", .file.display(), tenure_x509::files::explain(.error))]
    File { file: PathBuf, error: rustls::pki_types::pem::Error },
    #[error("{} has no certificate: name a PEM file", .0.display())]
    NoCertificate(PathBuf),
    #[error("use {}: {error}: name the certificate and the key that belong together", .file.display())]
    Certificate { file: PathBuf, error: rustls::Error },
    #[error("the certificate needs its key: give both --from-cert and --from-key")]
    HalfCertificate,
    #[error("this system has no CA certificates: name the CA of the etcd with --from-cacert")]
    NoRoots,
    #[error("reach {endpoint}: {error}: {}", of_connecting(.endpoint, .error))]
    Transport { endpoint: String, error: String },
    #[error("{endpoint} does not answer in time: is its cluster healthy?")]
    Timeout { endpoint: String },
    #[error("{endpoint} is a learner, which serves no copies: name a voting member with --from")]
    Learner { endpoint: String },
    #[error("{endpoint} has no leader: start the other members of the etcd, or name one that has a leader")]
    NoLeader { endpoint: String },
    #[error("{endpoint}: {} ({:?}): {}", .status.message(), .status.code(), next_of_call(.status))]
    Call { endpoint: String, status: Status },
    #[error("{endpoint} ended the watch: {reason}")]
    WatchEnded { endpoint: String, reason: String },
}

impl EtcdError {
    /// Returns the error of a call on a connection that has worked. So a broken connection says
    /// nothing about the flags.
    pub(crate) fn of_call(endpoint: &str, status: Status) -> EtcdError {
        let status = match std::error::Error::source(&status) {
            Some(cause) => Status::unavailable(format!("the connection broke: {}", innermost(cause))),
            None => status,
        };
        EtcdError::Call { endpoint: endpoint.to_string(), status }
    }

    /// Returns the error of a connection's first call. If nothing has responded, it is one of the
    /// connection.
    pub(crate) fn of_first_call(endpoint: &str, status: Status) -> EtcdError {
        let endpoint = endpoint.to_string();
        match std::error::Error::source(&status) {
            Some(cause) => EtcdError::Transport { endpoint, error: innermost(cause) },
            None => EtcdError::Call { endpoint, status },
        }
    }

    /// Internal. Returns the text for an etcd that `--to` names, whose flags all begin so.
    #[doc(hidden)]
    pub fn of_target(&self) -> String {
        self.to_string().replace(" --from", " --to")
    }

    /// Returns true if the etcd has compacted the revision that was asked for.
    pub fn is_compacted(&self) -> bool {
        self.to_string().contains("has been compacted")
    }

    /// Returns true if the same call may succeed later, on a new connection.
    pub fn may_pass(&self) -> bool {
        match self {
            EtcdError::Transport { .. }
            | EtcdError::Timeout { .. }
            // A member that replaces another is a learner for a while.
            | EtcdError::Learner { .. }
            | EtcdError::NoLeader { .. }
            | EtcdError::WatchEnded { .. } => true,
            EtcdError::Call { status, .. } => {
                // A login ends after some minutes, and when users or roles change.
                ["auth token", "auth store is old"].iter().any(|text| status.message().contains(text))
                    || matches!(
                        status.code(),
                        Code::Unavailable
                            | Code::DeadlineExceeded
                            | Code::Cancelled
                            | Code::Aborted
                            | Code::Unknown
                            // The etcd is busy.
                            | Code::ResourceExhausted
                    )
            }
            EtcdError::Endpoint(_)
            | EtcdError::File { .. }
            | EtcdError::Certificate { .. }
            | EtcdError::HalfCertificate
            | EtcdError::NoCertificate(_)
            | EtcdError::NoRoots => false,
        }
    }
}

/// Returns the text of the error that caused the others.
pub(crate) fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}

const ACCESS_DENIED: (&str, &str) =
    ("AccessDenied", "a cell answers so for a suspended tenant or a revoked certificate: see tenurectl tenant get");

/// Returns what to do about an etcd that cannot be reached, by the text of the innermost error.
fn of_connecting(endpoint: &str, error: &str) -> &'static str {
    let wanted = [
        ("UnknownIssuer", "name the CA that signed the etcd's certificate with --from-cacert"),
        // Two CAs may have one name, as those of kubeadm do.
        ("BadSignature", "name the CA that signed the etcd's certificate with --from-cacert"),
        ("NotValidForName", "its certificate names other hosts: use one of those in --from"),
        ("CertificateRequired", "it wants a client certificate: give --from-cert and --from-key"),
        ("certificate required", "it wants a client certificate: give --from-cert and --from-key"),
        ACCESS_DENIED,
        ("received fatal alert", "it refused the certificate: --from-cert must be signed by the etcd's client CA"),
        ("InvalidContentType", "it speaks no TLS: name it with http://"),
        ("handshake eof", "it speaks no TLS: name it with http://"),
        ("refused", "nothing listens there: is the etcd running, and is this its client port?"),
        ("frame", "it speaks no gRPC: name the client port of an etcd 3.4 or newer, with https:// if it has TLS"),
        ("preface", "it speaks no gRPC: name the client port of an etcd 3.4 or newer, with https:// if it has TLS"),
    ];
    if let Some((_, next)) = wanted.into_iter().find(|(part, _)| error.contains(part)) {
        return next;
    }

    // Which error a refused client sees depends on whether the alert of the etcd or the first bytes
    // of the client come first.
    let has_hung_up = ["closed", "reset", "broken pipe", "eof"].iter().any(|part| error.contains(part));
    match (has_hung_up, endpoint.starts_with("https://")) {
        (true, true) => "does it want a client certificate? Its client CA must have signed --from-cert and --from-key",
        (true, false) => "it may want TLS: name it with https://",
        (false, _) => "is the address right, and is the etcd running?",
    }
}

fn next_of_call(status: &Status) -> &'static str {
    let wanted = [
        ACCESS_DENIED,
        ("the connection broke", "the log of that server says why"),
        ("invalid user ID or password", "--from-user is wrong"),
        ("authentication is not enabled", "leave out --from-user"),
        ("user name is empty", "it has users: give one with the role root, as --from-user USER:PASSWORD"),
        ("permission denied", "only a user with the role root can copy an etcd: name one with --from-user"),
        ("not supported for learner", "name a voting member with --from"),
        ("no leader", "start the other members of the etcd"),
        ("too many operations", "start it with --max-txn-ops 1000000"),
        ("request is too large", "start it with a higher --max-request-bytes"),
        ("larger than max", "start it with a higher --max-request-bytes"),
        ("database space exceeded", "start it with a higher --quota-backend-bytes, and run etcdctl alarm disarm"),
        (
            "corrupt cluster",
            "it has the alarm CORRUPT. If a fall-back has set that, and no client uses the etcd of that file, run \
             etcdctl alarm disarm",
        ),
        ("duplicate key", "no txn can repeat a revision that changes a key twice, so the mirror needs a new --seed"),
        ("unknown method AuthStatus", "a mirror needs an etcd 3.5 or newer"),
        ("unknown service", "it must be an etcd 3.4 or newer"),
    ];
    if let Some((_, next)) = wanted.into_iter().find(|(part, _)| status.message().contains(part)) {
        return next;
    }

    let is_known = status.code() != Code::Unimplemented;
    if is_known { "the log of the etcd says more" } else { "it must be an etcd 3.4 or newer" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_call_of_a_connection_guesses_about_tls() {
        let reset = || Status::from_error(Box::new(std::io::Error::other("connection reset")));
        assert!(EtcdError::of_first_call("http://etcd:2379", reset()).to_string().contains("it may want TLS"));

        let later = EtcdError::of_call("http://etcd:2379", reset());
        assert!(later.may_pass() && later.to_string().contains("the connection broke: connection reset"));
        assert!(!later.to_string().contains("TLS"));
    }

    // A mirror that starts while a member is replaced must try again.
    #[test]
    fn a_learner_is_no_reason_to_give_up() {
        assert!(EtcdError::Learner { endpoint: "https://m3:2379".to_string() }.may_pass());
    }

    #[test]
    fn an_etcd_without_the_mirrors_call_is_told_a_later_version() {
        let status = Status::unimplemented("unknown method AuthStatus for service etcdserverpb.Auth");
        assert_eq!(next_of_call(&status), "a mirror needs an etcd 3.5 or newer");
    }
}
