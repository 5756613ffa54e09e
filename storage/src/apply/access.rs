//! Commands that change how clients reach the cell.

use super::pending::{Notice, Pending};
use super::registry::Registry;
use crate::command::access::AccessCommand;
use crate::command::reply::Reply;
use crate::command::stop::StopOrder;
use crate::engine::{Family, Reader};
use crate::error::Refusal;
use crate::key::meta;
use crate::limits::ISSUED_CERTIFICATES_MAX;
use crate::mvcc::write::Step;
use crate::tenant::access::{Access, IssuedCertificate};
use crate::types::TenantId;

impl Registry {
    pub(super) fn change_access<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        command: AccessCommand,
    ) -> Step<Reply> {
        match command {
            AccessCommand::SetShared(stays_shared) => {
                self.set_access(pending, Access { stays_shared, ..self.access.clone() })
            }
            AccessCommand::SetClientUrls(client_urls) => {
                self.set_access(pending, Access { client_urls, ..self.access })
            }
            AccessCommand::Record(new) => {
                let Some(tenant) = self.tenants.get(&id) else { return Ok(Err(Refusal::TenantNotFound)) };
                let key = meta::issued_key(&tenant.row.name);

                // The list only informs, so one that cannot be decoded begins anew.
                let mut all =
                    IssuedCertificate::decode_all(pending.overlay.get(Family::Meta, &key)?).unwrap_or_default();
                if all.len() >= ISSUED_CERTIFICATES_MAX {
                    let is_void = |old: &IssuedCertificate| {
                        old.not_after_ms < new.not_before_ms || tenant.profile.revoked.contains_key(&old.serial)
                    };
                    all.remove(all.iter().position(is_void).unwrap_or(0));
                }

                all.push(new);
                pending.overlay.put(Family::Meta, key, IssuedCertificate::encode_all(&all));
                pending.notices.extend([Notice::Recorded, Notice::Named(tenant.row.name.clone())]);
            }
            AccessCommand::Stop { index, skips } => self.obey(pending, StopOrder { tenant: id, index, skips })?,
            AccessCommand::Skip { index, place, in_doubt } => {
                self.obey_administrator(pending, index, place, in_doubt)?
            }
            AccessCommand::Life(command) => return self.change_life(pending, id, *command),
        }
        Ok(Ok(Reply::Configure))
    }

    /// Forgets the certificates of a tenant that is about to be deleted. The cell stays shared:
    /// a deletion must not let anybody in.
    pub(super) fn end_access<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId) {
        if self.cell.rules.have_access()
            && let Some(tenant) = self.tenants.get(&id)
        {
            pending.overlay.delete(Family::Meta, meta::issued_key(&tenant.row.name));
            self.set_access(pending, Access { stays_shared: true, ..self.access.clone() });
        }
    }

    pub(super) fn set_access<R: Reader>(&mut self, pending: &mut Pending<R>, access: Access) {
        if access != self.access {
            pending.overlay.put(Family::Meta, meta::access_key(), access.encode());
            self.access = access;
            pending.notices.push(Notice::Access);
        }
    }
}
