//! The one CA of a cell.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use tenure_cell::now_ms;
use tenure_durable::{PRIVATE_DIRECTORY, create_directories, write_whole};
use tenure_x509::Roots;
use tenure_x509::files::{certificates_of, plain_pem, read_pem};
use tenure_x509::sign::{Certified, PrivateKey};

use crate::error::{Error, Result};

const CERTIFICATE_FILE: &str = "ca.crt";
pub(super) const KEY_FILE: &str = "ca.key";

/// The CA that signs for the members of a cell and for the clients of its tenants. Whoever has its
/// key can read every tenant. It is cheap to clone.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let secrets = tempfile::tempdir()?;
/// use tenure::hosting::Authority;
///
/// // Once for a cell. Keep it in files:
/// Authority::generate()?.write(&secrets)?;
/// let authority = Authority::read(&secrets)?;
/// // Or wherever your secrets are:
/// let same = Authority::from_pem(authority.certificate_pem(), authority.key_pem())?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Authority {
    pub(super) certified: Arc<Certified>,
    key_pem: Arc<str>,
}

impl Authority {
    /// Makes an authority for ten years. Keep it, because credentials count only with this one.
    pub fn generate() -> Result<Self> {
        let made = PrivateKey::generate().and_then(|key| Certified::new_ca(&[("CN", "tenure")], key, now_ms() / 1_000));
        Authority::new(made.map_err(unusable)?)
    }

    /// Takes a CA and its unencrypted key. The first certificate signs, and all are trusted.
    pub fn from_pem(certificates: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Result<Self> {
        let key = PrivateKey::from_pem(&plain_pem(key.as_ref())).map_err(unusable)?;
        Authority::new(Certified::new(&plain_pem(certificates.as_ref()), key).map_err(unusable)?)
    }

    /// Reads `ca.crt` and `ca.key` in a directory, as `tenurectl cell init` writes them too.
    pub fn read(dir: impl AsRef<Path>) -> Result<Self> {
        let read = |name| {
            let path = dir.as_ref().join(name);
            read_pem(&path).map_err(|error| unusable(format!("read {}: {error}", path.display())))
        };
        Authority::from_pem(read(CERTIFICATE_FILE)?, read(KEY_FILE)?)
    }

    /// Writes those two files, and creates the directory if it is missing. It does not replace
    /// another authority.
    pub fn write(&self, dir: impl AsRef<Path>) -> Result<()> {
        let dir = dir.as_ref();
        let failed = |error| unusable(format!("write to {}: {error}", dir.display()));
        let files = [(KEY_FILE, self.key_pem(), 0o600), (CERTIFICATE_FILE, self.certificate_pem(), 0o644)];
        for (name, pem, _) in files {
            let path = dir.join(name);
            if path.exists() && read_pem(&path).map_err(failed)? != pem {
                return Err(unusable(format!(
                    "{} is there already: read it, or take another directory",
                    path.display()
                )));
            }
        }
        create_directories(dir, PRIVATE_DIRECTORY).map_err(failed)?;
        files
            .iter()
            .try_for_each(|(name, pem, mode)| write_whole(&dir.join(name), pem.as_bytes(), *mode))
            .map_err(failed)
    }

    /// Returns the certificates, which are no secret.
    pub fn certificate_pem(&self) -> &str {
        &self.certified.pem
    }

    /// Returns the private key.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    fn new(certified: Certified) -> Result<Self> {
        let first = Roots::new(certificates_of(&certified.pem).into_iter().flatten().take(1)).map_err(unusable)?;
        first.check_all_may_sign().and_then(|()| first.check_not_all_expired()).map_err(unusable)?;
        Ok(Authority { key_pem: certified.key.pem().map_err(unusable)?.into(), certified: Arc::new(certified) })
    }
}

fn unusable(why: impl fmt::Display) -> Error {
    Error::invalid(format!("authority: {why}"))
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}
