//! Internal. Finds the credentials below a directory, and tells which of them need a renewal.
//!
//! What must hold: a renewal never widens access by itself. Credentials stay as they are if they
//! are revoked, have expired unused, were made for a few days, or no cell knows them.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use tenure_admin_api::{ENDS_SOON_MS, TENANT_URI_PREFIX, v1 as api};
use tenure_x509::Certificate;
use tenure_x509::files::{certificates, certificates_of, explain, read_pem};

use crate::cells::{CellsError, Reached, find};
use crate::credentials::{CA_CERT, CLIENT_CERT, FLAGS, of_tenant_in};
use crate::fleet::client_list::ClientList;
use crate::fleet::features::empty_if_unknown;
use crate::fleet::members::Members;
use crate::fleet::{Residence, call};
use crate::transfer::moves::forwarding::remnants;

/// What to do with the credentials in one directory, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    Current,
    /// A client takes the new certificate when it next connects.
    Due(&'static str),
    /// A client reads its addresses and its CAs only when it starts.
    DueWithRestart(&'static str),
    Never(&'static str),
}

/// What the administrator has said.
#[derive(Clone, Copy, Debug)]
pub struct RenewalWish {
    pub is_forced: bool,
    /// The new certificates' lifetime is given.
    pub has_days: bool,
}

/// Returns the directories with a client's certificate, in order. Links and hidden directories are
/// not followed.
pub fn directories(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let named = |error: io::Error| io::Error::new(error.kind(), format!("read {}: {error}", dir.display()));

    let mut all = Vec::new();
    if dir.join(CLIENT_CERT).exists() {
        all.push(dir.to_path_buf());
    }
    for entry in dir.read_dir().map_err(named)? {
        let entry = entry.map_err(named)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().map_err(named)?.is_dir() && !name.starts_with('.') && name != "lost+found" {
            all.extend(directories(&entry.path())?);
        }
    }

    all.sort();
    Ok(all)
}

/// The credentials in one directory.
pub struct HeldCredentials {
    pub tenant: String,
    dir: PathBuf,
    certificate: Certificate,
    serial: String,
}

impl HeldCredentials {
    /// `None`: the certificate names no tenant.
    pub fn read(dir: &Path) -> anyhow::Result<Option<Self>> {
        let chain = certificates(&dir.join(CLIENT_CERT)).map_err(|error| anyhow::anyhow!(explain(&error)))?;
        let certificate =
            chain.first().and_then(|der| Certificate::read(der).ok()).context("the certificate is damaged")?;
        let tenant = certificate.uris().find_map(|uri| uri.strip_prefix(TENANT_URI_PREFIX)).map(str::to_string);
        let Some(tenant) = tenant else { return Ok(None) };

        let serial = of_tenant_in(dir, &tenant)?.serial;
        Ok(Some(HeldCredentials { tenant, dir: dir.to_path_buf(), certificate, serial }))
    }

    /// Returns the name of the tenant's cell among the `chosen`, and what the credentials need.
    /// `fleet` also has the cells that the tenant may have left.
    pub async fn judge(
        &self,
        chosen: &[Reached],
        fleet: &[Reached],
        wish: RenewalWish,
    ) -> anyhow::Result<(String, Renewal)> {
        let mut candidates = Vec::new();
        for cell in chosen {
            // Each cell has a `default` of its own.
            if self.tenant != "default" || fleet.len() == 1 || self.is_listed_in(std::slice::from_ref(cell)).await? {
                candidates.push(cell.clone());
            }
        }

        let (home, tenant) = match find(candidates, &self.tenant).await {
            Ok((home, tenant)) if Residence::of(&tenant).is_served() => (home, tenant),
            Ok(_) | Err(CellsError::NoTenant(_)) => {
                return Ok((String::new(), Renewal::Never("none of these cells serves it")));
            }
            Err(error) => return Err(error.into()),
        };

        let signed_ms = self.certificate.not_before().as_secs().cast_signed() * 1_000;
        if !tenant.trusted_ca_pem.is_empty() {
            return Ok((home.cell.name, Renewal::Never("the tenant has a CA of its own")));
        }
        if signed_ms < tenant.credentials_valid_from_ms || tenant.revoked_serials.contains(&self.serial) {
            return Ok((home.cell.name, Renewal::Never("revoked")));
        }

        let former = remnants(fleet.to_vec(), &tenant).await?.into_iter().map(|(cell, _)| cell);
        let cells = Vec::from_iter(former.chain([home.clone()]));
        let client_list = ClientList::of(&Members::of(&home.cell).await?, &self.tenant).await?;
        let endpoints = client_list.tenants.get(&self.tenant).map(|of| of.endpoints.clone());
        let need = match self.need(&home.status, &cells, endpoints) {
            Renewal::Current if wish.is_forced => Renewal::Due("--force"),
            Renewal::Current => return Ok((home.cell.name, Renewal::Current)),
            need @ (Renewal::Due(_) | Renewal::DueWithRestart(_) | Renewal::Never(_)) => need,
        };

        let holders = || client_list.clients.iter().filter(|client| client.seen.serial == self.serial);
        let is_in_use = holders().any(|client| client.is_connected() || client.is_at_risk());
        let is_brief = self.days().cast_signed() * 86_400_000 <= ENDS_SOON_MS;
        let has_ended = self.certificate.not_after().as_secs().cast_signed() * 1_000 < home.status.now_ms;
        if (is_brief || has_ended) && !is_in_use && !wish.is_forced {
            let why = "unused, and expired or made for a few days: --force renews it";
            return Ok((home.cell.name, Renewal::Never(why)));
        }

        ensure!(
            !is_brief || wish.has_days || wish.is_forced,
            "it was made for only {} days: say --days to extend it",
            self.days()
        );
        ensure!(
            holders().any(|client| client.seen.admitted_at_ms != 0) || self.is_listed_in(&cells).await?,
            "no known cell lists this certificate: if it is the tenant's, run tenurectl tenant rotate {} for it",
            self.tenant
        );
        Ok((home.cell.name, need))
    }

    /// Returns the days for which the certificate was made.
    pub fn days(&self) -> u64 {
        let seconds = self.certificate.not_after().as_secs().saturating_sub(self.certificate.not_before().as_secs());
        seconds.div_ceil(86_400).max(1)
    }

    /// A signature would not do, because a CA may have signed for another tenant of the same name.
    async fn is_listed_in(&self, cells: &[Reached]) -> Result<bool, CellsError> {
        for mut cell in cells.iter().cloned() {
            let listed = call!(cell.list_credentials(api::ListCredentialsRequest { tenant: self.tenant.clone() }));
            if empty_if_unknown(listed)?.certificates.iter().any(|of| of.serial == self.serial && !of.is_revoked) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// `endpoints` are those of new credentials, if the cell tells.
    fn need(&self, home: &api::GetCellResponse, cells: &[Reached], endpoints: Option<Vec<String>>) -> Renewal {
        let flags = read_pem(&self.dir.join(FLAGS)).unwrap_or_default();
        let held = flags.split_whitespace().find_map(|flag| flag.strip_prefix("--etcd-servers="));
        let held = held.map(|urls| BTreeSet::from_iter(urls.split(',').map(str::to_string)));
        let trusted = certificates(&self.dir.join(CA_CERT)).unwrap_or_default();
        let mut authorities = cells.iter().flat_map(|cell| certificates_of(&cell.status.ca_pem).unwrap_or_default());
        let signing = certificates_of(&home.ca_pem).ok().and_then(|all| Certificate::read(all.first()?).ok());

        if held.zip(endpoints).is_some_and(|(held, wanted)| held != BTreeSet::from_iter(wanted)) {
            Renewal::DueWithRestart("new addresses")
        } else if authorities.any(|ca| !trusted.contains(&ca)) {
            Renewal::DueWithRestart("a new CA to trust")
        } else if signing.is_some_and(|ca| !self.certificate.is_signed_by(&ca)) {
            Renewal::Due("another CA signs")
        } else if self.certificate.not_after().as_secs().cast_signed() * 1_000 < home.now_ms + ENDS_SOON_MS {
            Renewal::Due("less than 30 days left")
        } else {
            Renewal::Current
        }
    }
}
