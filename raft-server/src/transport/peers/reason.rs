//! The reasons why connections between members fail, in words that tell an operator what to check.
//! "It" is the other end.

use std::io;
use std::sync::{Arc, OnceLock};

use rustls::{AlertDescription, CertificateError, InvalidMessage};

pub(super) const CLOSED: &str = "closed by the other end";
pub(super) const TIMED_OUT: &str = "timed out";
pub(super) const SPEAKS_TLS: &str = "it speaks TLS: its URL has to begin with https";

/// Upper limit on the characters that a certificate adds to a log line.
const NOTE_CHARS_MAX: usize = 1_000;

/// Notes about the certificates of one TLS handshake, for the log line about its end. The errors of
/// rustls do not say which certificate they mean.
#[derive(Clone, Debug, Default)]
pub struct CertificateNotes(Arc<Notes>);

#[derive(Debug, Default)]
struct Notes {
    own: OnceLock<String>,
    refusal: OnceLock<String>,
}

impl CertificateNotes {
    /// Notes the subject of the certificate that this end presents. The first note counts.
    pub fn show(&self, subject: &str) {
        let _ = self.0.own.set(shortened(subject));
    }

    /// Notes what is wrong with the certificate of the other end, as a sentence about "it". The
    /// first note counts.
    pub fn refuse(&self, why: &str) {
        let _ = self.0.refusal.set(shortened(why));
    }

    /// Returns the reason why the handshake failed.
    pub(super) fn explain(&self, error: &io::Error) -> String {
        match (self.0.refusal.get(), tls_error(error)) {
            (Some(refusal), _) => refusal.clone(),
            (None, Some(rustls::Error::AlertReceived(alert))) => self.of_alert(*alert),
            (None, _) => in_words(error),
        }
    }

    /// Returns the reason why the other end ended the handshake. It sends only a number.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others are not about certificates")]
    fn of_alert(&self, alert: AlertDescription) -> String {
        let wrong = match alert {
            AlertDescription::CertificateExpired => {
                "it has expired or is not valid yet, or its CA is so, by the clock there: check that clock first"
            }
            AlertDescription::UnknownCA => "the CA that signed it is not trusted there",
            AlertDescription::DecryptError => "the CA that is trusted there has the same name but did not sign it",
            AlertDescription::BadCertificate => {
                "it does not have the name or address that was dialled, or none that is allowed there, or cannot be read"
            }
            AlertDescription::UnsupportedCertificate => "its extended key usage does not allow this",
            AlertDescription::AccessDenied => "it is a tenant's or an administrator's, not a member's",
            AlertDescription::CertificateRequired => {
                return "it wants a certificate, and this member has none".to_owned();
            }
            AlertDescription::CertificateRevoked => "it is on the revocation list there",
            AlertDescription::CertificateUnknown => "its log says why",
            alert => return format!("it gave up the TLS handshake: {alert:?}"),
        };

        match self.0.own.get() {
            Some(subject) => format!("it refuses our certificate ({subject}): {wrong}"),
            None => format!("it refuses our certificate: {wrong}"),
        }
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(NOTE_CHARS_MAX).collect()
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Returns the meaning of a connection's error. The text is the same each time, so that it is
/// logged once.
pub(super) fn in_words(error: &io::Error) -> String {
    if let Some(error) = tls_error(error) {
        return of_tls(error);
    }
    #[expect(clippy::wildcard_enum_match_arm, reason = "the system says the others well enough")]
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::TimedOut => TIMED_OUT.to_owned(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => CLOSED.to_owned(),
        _ => error.to_string(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "rustls says the others well enough")]
fn of_tls(error: &rustls::Error) -> String {
    match error {
        rustls::Error::NoCertificatesPresented => "it shows no certificate".to_owned(),
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => "it does not speak TLS".to_owned(),
        // The text of rustls contains the time of the check.
        rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { .. }) => {
            "its certificate or a CA of it has expired".to_owned()
        }
        rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext { .. }) => {
            "its certificate or a CA of it is not valid yet".to_owned()
        }
        error => error.to_string(),
    }
}
