//! PEM files, as editors and shells of any system save them.

use std::io::{self, Read as _};
use std::path::Path;

use openssl::x509::X509;
use rustls::pki_types::pem::{Error, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Largest file that is read. A revocation list of this size has 400,000 entries.
const FILE_BYTES_MAX: u64 = 16 << 20;

const BEGIN: &str = "-----BEGIN ";

/// Reads a file.
///
/// # Errors
/// The system's, or the file has more than 16 MiB.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    if let Some(pem) = crate::memory::read(path) {
        return Ok(pem.into_bytes());
    }

    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Other bytes become U+FFFD.
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    // Files that were joined have a mark each.
    text.replace('\u{feff}', "")
}

/// Returns PEM without indentation, and with the line ends of Unix.
pub fn plain_pem(bytes: &[u8]) -> String {
    let text = decode(bytes).replace("\r\n", "\n");
    let lines = text.split_terminator(['\n', '\r']).flat_map(split_at_joint);
    lines.flat_map(|line| [line.trim(), "\n"]).collect()
}

/// Splits the line in which `cat` has joined two files, because the first had no last line break.
fn split_at_joint(line: &str) -> Vec<&str> {
    match line.find(BEGIN) {
        Some(joint) if line.trim_start().starts_with("-----END ") => Vec::from(<[&str; 2]>::from(line.split_at(joint))),
        Some(_) | None => vec![line],
    }
}

/// Reads a PEM file, in the form that every library takes.
///
/// # Errors
/// As [`read`].
pub fn read_pem(path: &Path) -> io::Result<String> {
    Ok(plain_pem(&read(path)?))
}

/// Reads all certificates of a file.
///
/// # Errors
/// The file cannot be read, or has none. [`explain`] has the words.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    certificates_in(&read_pem(path).map_err(Error::Io)?)
}

/// Reads the certificates of a PEM text, which may have none.
///
/// # Errors
/// The text is damaged, or has a certificate that would be passed over.
pub fn certificates_of(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = plain_pem(pem.as_bytes());
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>()?;

    let begun = pem.lines().filter(|line| begins_certificate(line)).count();
    if begun > all.len() {
        return Err(Error::Io(io::Error::other(format!(
            "only {} of its {begun} certificates can be read: each needs -----BEGIN CERTIFICATE----- as a whole line, \
             as `openssl x509` writes it",
            all.len()
        ))));
    }
    Ok(all)
}

/// Returns whether a line is meant to begin a certificate of any kind. A comment is not.
fn begins_certificate(line: &str) -> bool {
    let label = line.split_once("BEGIN ").and_then(|(_, rest)| rest.split_once("--"));
    label.is_some_and(|(label, _)| label.ends_with("CERTIFICATE")) && !line.starts_with('#')
}

fn certificates_in(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all = certificates_of(pem)?;
    if all.is_empty() { Err(lacks("a certificate", pem)) } else { Ok(all) }
}

/// Parses the certificates of a PEM text and encodes them anew. Whatever hands certificates to
/// others calls this, because the text may also have a private key or comments.
///
/// # Errors
/// The text has no certificate, or a damaged one. [`explain`] has the words.
pub fn only_certificates(text: &str) -> Result<String, Error> {
    certificates_in(&plain_pem(text.as_bytes()))?.iter().map(to_pem).collect()
}

fn to_pem(der: &CertificateDer<'_>) -> Result<String, Error> {
    let pem = X509::from_der(der).and_then(|parsed| parsed.to_pem());
    let pem = pem.map_err(|_| Error::Io(io::Error::other("a certificate in it is damaged")))?;
    Ok(String::from_utf8_lossy(&pem).into_owned())
}

/// Reads the first private key of a file: PKCS #1, PKCS #8 or SEC 1.
///
/// # Errors
/// The file cannot be read, has no key, or an encrypted one. [`explain`] has the words.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let pem = read_pem(path).map_err(Error::Io)?;
    if pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("4,ENCRYPTED") {
        return Err(Error::Io(io::Error::other("the key is encrypted: decrypt it with `openssl pkey`")));
    }

    match PrivateKeyDer::from_pem_slice(pem.as_bytes()) {
        Err(Error::NoItemsFound) => Err(lacks("a private key", &pem)),
        key => key,
    }
}

fn lacks(wanted: &str, pem: &str) -> Error {
    let label = pem.lines().find_map(|line| line.strip_prefix("-----BEGIN ")?.strip_suffix("-----"));
    let found = match label {
        Some(label) => format!("the file has {label:.40}"),
        None if pem.trim().is_empty() => "the file is empty".to_string(),
        None => "the file has no line -----BEGIN".to_string(),
    };
    Error::Io(io::Error::other(format!("want {wanted} in PEM, {found}")))
}

/// Returns what is wrong with a file, for people to read.
#[expect(clippy::wildcard_enum_match_arm, reason = "the library says the others well enough")]
pub fn explain(error: &Error) -> String {
    match error {
        Error::Io(error) => error.to_string(),
        Error::MissingSectionEnd { .. } => "the file is cut short: it has no line -----END".to_string(),
        Error::IllegalSectionStart { .. } => "want a line break after -----BEGIN …-----".to_string(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        let made = rcgen::generate_simple_self_signed([]).unwrap();
        let pem = made.cert.pem() + &made.signing_key.serialize_pem();
        let marked = format!("\u{feff}{pem}");
        let file = tempfile::NamedTempFile::new().unwrap();
        for saved in [
            pem.replace('\n', "\r\n").into_bytes(),
            pem.replace('\n', "\r").into_bytes(),
            pem.replace('\n', " \n    ").into_bytes(),
            pem.trim().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            marked.into_bytes(),
        ] {
            std::fs::write(&file, saved).unwrap();
            assert_eq!(certificates(file.path()).unwrap(), [made.cert.der().clone()]);
            assert_eq!(private_key(file.path()).unwrap().secret_der(), made.signing_key.serialize_der());
        }
        assert_eq!(explain(&certificates(Path::new("/dev/zero")).unwrap_err()), "it has more than 16 MiB");
    }

    #[test]
    fn no_certificate_of_a_bundle_is_dropped_in_silence() {
        let [first, second] = [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap().cert.pem());
        let count = |text: String| certificates_of(&text).map(|all| all.len()).map_err(|error| explain(&error));
        assert_eq!(count(format!("{}{second}", first.trim())), Ok(2));
        assert_eq!(count(format!("{} {second}", first.trim())), Ok(2));
        assert_eq!(count(format!("{first}# {}", second.replace('\n', "\n# "))), Ok(1));

        for unread in [format!("subject=x{second}"), second.replace("CERTIFICATE", "TRUSTED CERTIFICATE")] {
            assert!(count(format!("{first}{unread}")).unwrap_err().starts_with("only 1 of its 2"));
        }
    }

    #[test]
    fn nothing_but_certificates_is_handed_on() {
        let made = rcgen::generate_simple_self_signed([]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let mixed = format!("{key}password: secret\n{certificate}{key}{certificate}");
        assert_eq!(only_certificates(&mixed).unwrap(), certificate.repeat(2));
        let refusal = |text: &str| explain(&only_certificates(text).unwrap_err());
        assert_eq!(refusal(&key), "want a certificate in PEM, the file has PRIVATE KEY");
        assert_eq!(refusal(&key.replace("PRIVATE KEY", "CERTIFICATE")), "a certificate in it is damaged");
    }
}
