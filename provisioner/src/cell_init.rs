//! Certificates that a new cell needs before its members start: a CA, and certificates for each
//! member and for an administrator.
//!
//! One CA signs all of them, and later those of tenants, because a cell is one domain of trust. A
//! cell may also have several CAs that were made by other means. Nothing else in this crate depends
//! on there being one.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use rustls::pki_types::DnsName;
use tenure_admin_api::ADMIN_URI;
use tenure_x509::files::read_pem;
use tenure_x509::sign::{Bearer, Certified, DAY_SECONDS, PrivateKey, SKEW_SECONDS, SignError};
use time::OffsetDateTime;
use x509_parser::extensions::GeneralName;

use crate::files::{self, Mode};
use crate::output::shell_word;

/// Life of the certificates that the CA signs here.
const LEAF_SECONDS: i64 = 825 * DAY_SECONDS + SKEW_SECONDS;

const GIVEN_TWICE: &str = "its name is given twice: put all hosts of a member into one NAME=HOST,HOST";

/// Why certificates were not made, and what to do next.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error("--member {:?}: {}", .0, Member::read(.0).err().unwrap_or(GIVEN_TWICE))]
    Member(String),
    #[error(
        "{0} is there already: --add-members signs for further members with the CA there is, --existing-ca for a new cell, --force makes everything anew"
    )]
    Exists(String),
    #[error("read {path}: {what}; without --add-members or --existing-ca a CA is made")]
    Read { path: String, what: String },
    #[error("write {path}: {error}")]
    Write { path: String, error: std::io::Error },
    #[error("make a certificate: {0}")]
    Make(#[from] rcgen::Error),
}

impl From<SignError> for InitError {
    fn from(error: SignError) -> Self {
        InitError::Make(error.into())
    }
}

/// A member and its hosts, as names or addresses. The URLs that other members and clients get have
/// the first one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub hosts: Vec<String>,
}

impl Member {
    /// Reads `NAME=HOST[,HOST]…`.
    ///
    /// # Errors
    /// [`InitError::Member`].
    pub fn parse(text: &str) -> Result<Self, InitError> {
        Member::read(text).map_err(|_| InitError::Member(text.to_string()))
    }

    fn read(text: &str) -> Result<Self, &'static str> {
        let (name, hosts) = text.split_once('=').ok_or("want NAME=HOST[,HOST]…, hosts by name or address")?;
        let name = name.trim();
        // The name is that of a directory too.
        let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || "-.:_".contains(c));
        if !is_word || name.trim_matches('.').is_empty() || name.ends_with(".crt") || name.ends_with(".key") {
            return Err("want NAME=HOST[,HOST]…, with a name of letters, digits and hyphens");
        }
        if hosts.contains('=') {
            return Err("want one member: repeat --member for each");
        }
        Ok(Member { name: name.to_string(), hosts: hosts.split(',').map(read_host).collect::<Result<_, _>>()? })
    }

    /// Returns the first host as it is written in a URL.
    pub fn host(&self) -> String {
        let host = self.hosts.first().map_or("", String::as_str);
        if host.parse::<std::net::Ipv6Addr>().is_ok() { format!("[{host}]") } else { host.to_string() }
    }
}

/// Returns whether text is a DNS name.
pub fn is_host_name(text: &str) -> bool {
    DnsName::try_from(text).is_ok()
}

/// Reads a host, and returns it as a certificate names it.
fn read_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim();
    let host = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
    match host.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() || address.is_multicast() || address == Ipv4Addr::BROADCAST => {
            Err("no machine has that address: want the one at which others reach the member")
        }
        Ok(_) => Ok(host.to_string()),
        Err(_) if is_host_name(host) => Ok(host.trim_end_matches('.').to_string()),
        Err(_) if host.contains(':') => Err("want hosts without scheme and port: members use 2379, 2380 and 2382"),
        Err(_) => Err("want NAME=HOST[,HOST]…, each host a DNS name or an IP address"),
    }
}

/// Returns the members that have certificates in `dir`, by name, each with its first host.
pub fn members_in(dir: &Path) -> Vec<Member> {
    let member = |entry: std::fs::DirEntry| {
        let chain = tenure_x509::files::certificates(&entry.path().join("peer.crt")).ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
        #[expect(clippy::wildcard_enum_match_arm, reason = "`init` writes no others")]
        let host = match *certificate.subject_alternative_name().ok()??.value.general_names.first()? {
            GeneralName::DNSName(name) => name.to_string(),
            GeneralName::IPAddress(&[a, b, c, d]) => Ipv4Addr::new(a, b, c, d).to_string(),
            GeneralName::IPAddress(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string(),
            _ => return None,
        };
        Member::read(&format!("{}={host}", entry.file_name().to_str()?)).ok()
    };
    let mut members: Vec<_> = std::fs::read_dir(dir).into_iter().flatten().flatten().filter_map(member).collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

/// What to do with files that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Makes all files. An existing CA is an error.
    New,
    /// Makes all files, and replaces existing ones.
    Force,
    /// Uses the existing CA to sign certificates for the given members.
    AddMembers,
}

/// Makes the files in `dir`: `ca.crt`, `ca.key`, `admin.crt`, `admin.key`, and for each member a
/// directory with `server.crt`, `server.key`, `peer.crt`, `peer.key`. With a `domain` the server
/// certificates are also valid for each tenant's server name, `NAME.DOMAIN`.
///
/// # Errors
/// [`InitError`].
pub fn init(dir: &Path, domain: Option<&str>, members: &[Member], start: Start) -> Result<(), InitError> {
    for (at, member) in members.iter().enumerate() {
        if members[..at].iter().any(|earlier| earlier.name == member.name) {
            return Err(InitError::Member(format!("{}={}", member.name, member.hosts.join(","))));
        }
    }
    let (ca_cert, ca_key) = (dir.join("ca.crt"), dir.join("ca.key"));
    if let Some(there) = [&ca_cert, &ca_key].into_iter().find(|file| start == Start::New && file.exists()) {
        return Err(InitError::Exists(there.display().to_string()));
    }
    files::make_dir(dir).map_err(|error| InitError::Write { path: dir.display().to_string(), error })?;
    let now_seconds = OffsetDateTime::now_utc().unix_timestamp();
    let sign = |ca: &Certified, bearer: Bearer<'_>| ca.sign(bearer, now_seconds - SKEW_SECONDS, LEAF_SECONDS);
    let ca = if start == Start::AddMembers {
        read_ca(dir)?
    } else {
        let ca = Certified::new_ca(&[("CN", domain.unwrap_or("tenure"))], PrivateKey::generate()?, now_seconds)?;
        write(dir, "ca", &ca)?;
        sign_administrator(dir)?;
        ca
    };
    for Member { name, hosts } in members {
        let dir = dir.join(name);
        files::make_dir(&dir).map_err(|error| InitError::Write { path: dir.display().to_string(), error })?;
        let mut hosts = hosts.clone();
        hosts.extend(["localhost", "127.0.0.1", "::1"].map(str::to_string));
        write(&dir, "peer", &sign(&ca, Bearer::Peer { name, hosts: &hosts })?)?;
        hosts.extend(domain.into_iter().flat_map(|domain| [domain.to_string(), format!("*.{domain}")]));
        write(&dir, "server", &sign(&ca, Bearer::Server { name, hosts: &hosts })?)?;
    }
    Ok(())
}

/// Makes `admin.crt` and `admin.key` with the CA in `dir`.
///
/// # Errors
/// [`InitError`].
pub fn sign_administrator(dir: &Path) -> Result<(), InitError> {
    let from_seconds = OffsetDateTime::now_utc().unix_timestamp() - SKEW_SECONDS;
    write(
        dir,
        "admin",
        &read_ca(dir)?.sign(Bearer::Client { uri: ADMIN_URI, user: "admin" }, from_seconds, LEAF_SECONDS)?,
    )
}

fn read_ca(dir: &Path) -> Result<Certified, InitError> {
    let (ca_cert, ca_key) = (dir.join("ca.crt"), dir.join("ca.key"));
    let failed = |path: &Path, what| InitError::Read { path: path.display().to_string(), what };
    let read = |path| read_pem(path).map_err(|error| failed(path, error.to_string()));
    let ca_pem = read(&ca_cert)?;
    let key = PrivateKey::from_pem(&read(&ca_key)?).map_err(|error| failed(&ca_key, error.to_string()))?;
    Certified::new(&ca_pem, key).map_err(|error| failed(&ca_cert, error.to_string()))
}

/// Returns the command that starts `member`, one of the `members` of a new cell.
pub fn command(dir: &Path, domain: Option<&str>, members: &[Member], member: &Member) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
    let (all, host) = (shell_word(&dir.display().to_string()), member.host());
    let own = format!("{all}/{}", member.name);
    let cluster: Vec<String> =
        members.iter().map(|other| format!("{}=https://{}:2380", other.name, other.host())).collect();
    let mut words = vec![
        "tenured".to_string(),
        format!("--name {}", member.name),
        format!("--data-dir {}.tenure", member.name),
        format!("--listen-client-urls https://{host}:2379 --advertise-client-urls https://{host}:2379"),
        format!("--cert-file {own}/server.crt --key-file {own}/server.key --trusted-ca-file {all}/ca.crt"),
        format!("--listen-peer-urls https://{host}:2380 --initial-advertise-peer-urls https://{host}:2380"),
        format!("--peer-cert-file {own}/peer.crt --peer-key-file {own}/peer.key --peer-trusted-ca-file {all}/ca.crt"),
        format!("--initial-cluster {}", cluster.join(",")),
        format!("--listen-admin-urls https://{host}:2382"),
        format!("--issuer-cert-file {all}/ca.crt --issuer-key-file {all}/ca.key"),
        "--shared-cell".to_string(),
    ];
    if let Some(domain) = domain {
        words.push(format!("--cell-domain {domain}"));
    }
    words.join(" ")
}

/// Writes `STEM.key` and `STEM.crt`.
fn write(dir: &Path, stem: &str, certified: &Certified) -> Result<(), InitError> {
    for (ending, pem, mode) in [("key", &certified.key.pem()?, Mode::Private), ("crt", &certified.pem, Mode::Public)] {
        let path = dir.join(format!("{stem}.{ending}"));
        let written = files::write(&path, pem.as_bytes(), mode);
        written.map_err(|error| InitError::Write { path: path.display().to_string(), error })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_named_with_their_hosts() {
        let member = Member::parse("m1=10.0.0.1,m1.example").unwrap();
        assert_eq!((member.name.as_str(), member.hosts.len()), ("m1", 2));
        assert_eq!(Member::parse("m1=fd00::1").unwrap().host(), "[fd00::1]");
        for bad in ["m1", "=a", "m1=", "m1=a,,b", "m1=a b", "m 1=a", "m1=a/b"] {
            assert!(Member::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_cell_gets_certificates_once_and_more_members_later() {
        let dir = tempfile::tempdir().unwrap();
        let members = [Member::parse("m1=10.0.0.1").unwrap(), Member::parse("m2=m2.example").unwrap()];
        init(dir.path(), Some("etcd.example"), &members[..1], Start::New).unwrap();
        let ca = std::fs::read(dir.path().join("ca.crt")).unwrap();
        assert!(matches!(init(dir.path(), None, &members, Start::New), Err(InitError::Exists(_))));
        init(dir.path(), None, &members[1..], Start::AddMembers).unwrap();
        assert_eq!(std::fs::read(dir.path().join("ca.crt")).unwrap(), ca);
        for file in ["admin.crt", "admin.key", "m1/server.crt", "m1/peer.key", "m2/server.key", "m2/peer.crt"] {
            assert!(dir.path().join(file).exists(), "{file}");
        }
        init(dir.path(), None, &members, Start::Force).unwrap();
        assert_ne!(std::fs::read(dir.path().join("ca.crt")).unwrap(), ca);
        let line = command(dir.path(), Some("etcd.example"), &members, &members[0]);
        assert!(line.contains("--initial-cluster m1=https://10.0.0.1:2380,m2=https://m2.example:2380"), "{line}");
        assert!(line.ends_with("--cell-domain etcd.example"));
    }
}
