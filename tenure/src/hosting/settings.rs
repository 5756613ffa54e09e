//! The settings of a builder that need the feature `hosting`.

use tenure_cell::urls::{check_member_url, is_unspecified};
use tenure_etcd_shim::builder::embedded::Embedded;

use super::authority::Authority;
use super::backup::Backup;
use crate::error::{Error, Result};

#[derive(Clone, Debug, Default)]
pub(crate) struct HostingSettings {
    pub(crate) authority: Option<Authority>,
    pub(crate) served: Vec<String>,
    pub(crate) advertised: Vec<String>,
    pub(crate) backup: Option<Backup>,
}

impl HostingSettings {
    pub(crate) fn apply_to(&self, member: &mut Embedded) -> Result<()> {
        for url in &self.advertised {
            if check_member_url(url).is_err() || !url.starts_with("https://") || is_unspecified(url) {
                return Err(Error::invalid(format!("advertise {url:?}: want https://HOST:PORT that clients reach")));
            }
        }
        if let Some(authority) = &self.authority {
            member.certify(&authority.certified).map_err(Error::invalid)?;
        }
        self.served.iter().try_for_each(|url| member.check_served(url)).map_err(Error::invalid)?;
        if let Some(Backup { settings, key }) = &self.backup {
            if settings.retention.as_secs() == 0 {
                return Err(Error::invalid("backup: want a retention of at least a second"));
            }
            member.backup = Some(settings.open_with(key).map_err(|error| Error::invalid(format!("backup: {error}")))?);
        }
        Ok(())
    }
}
