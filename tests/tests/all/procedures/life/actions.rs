//! What one seed does to its tenants. A new kind of action needs a variant of [`Action`], a weight
//! and an arm in [`Life::act`].

use anyhow::Result;
use rand::Rng as _;
use rand::seq::IndexedRandom as _;
use tenure_admin_api::v1 as api;

use super::cell::SimCell;
use super::model::{Held, TRIED};
use super::seed::Life;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Write,
    Delete,
    /// Suspends the tenant, or resumes it.
    Suspend,
    Limit,
    Issue,
    RevokeOne,
    RevokeAll,
    Snapshot,
    Clone,
    Import,
    RestoreFile,
    RestoreMoment,
}

const WEIGHTS: [(Action, u32); 12] = [
    (Action::Write, 10),
    (Action::Delete, 3),
    (Action::Suspend, 1),
    (Action::Limit, 1),
    (Action::Issue, 2),
    (Action::RevokeOne, 2),
    (Action::RevokeAll, 1),
    (Action::Snapshot, 1),
    (Action::Clone, 1),
    (Action::Import, 1),
    (Action::RestoreFile, 2),
    (Action::RestoreMoment, 7),
];

impl Life {
    /// Takes one action, and checks all the seed's tenants.
    pub(super) async fn step(&mut self, cells: &[SimCell]) -> Result<()> {
        self.resume(cells).await?;
        let (action, at) = (WEIGHTS.choose_weighted(&mut self.random, |of| of.1).unwrap().0, self.draw_slot());
        if self.slots[at].now().is_none() && action != Action::RestoreMoment {
            self.create(cells, at).await?;
        } else {
            self.note(format!("{action:?} {}", self.slots[at]));
            self.act(cells, action, at).await?;
        }
        self.check(cells)
    }

    async fn create(&mut self, cells: &[SimCell], at: usize) -> Result<()> {
        self.note(format!("Create {}", self.slots[at]));
        let (cell, name) = (&cells[self.slots[at].cell], self.slots[at].name.clone());
        cell.admin().client.create_tenant(api::CreateTenantRequest { name, ..Default::default() }).await?;
        self.slots[at].becomes(cell, &[Some(Held::default())])?;
        self.slots[at].check_access(TRIED).await?;
        self.address(cells, at).await?;
        if self.random.random_ratio(3, 4) { self.write(cells, at).await } else { Ok(()) }
    }

    async fn act(&mut self, cells: &[SimCell], action: Action, at: usize) -> Result<()> {
        let slot = &mut self.slots[at];
        let (cell, name, mut held) = (&cells[slot.cell], slot.name.clone(), slot.now().cloned());
        let mut admin = cell.admin().client.clone();
        match action {
            Action::Write => return self.write(cells, at).await,
            Action::Delete => {
                admin.delete_tenant(api::DeleteTenantRequest { name, id: None }).await?;
                slot.certificates.iter_mut().for_each(|certificate| certificate.is_revoked = true);
                held = None;
            }
            Action::Suspend => {
                let is_suspended = &mut held.as_mut().unwrap().is_suspended;
                *is_suspended = !*is_suspended;
                let state = if *is_suspended { api::State::Suspended } else { api::State::Active };
                admin.set_tenant_state(api::SetTenantStateRequest { name, state: state.into() }).await?;
            }
            Action::Limit => {
                let watchers = Some(self.random.random_range(100..1_000));
                let limits = Some(api::Limits { watchers, ..Default::default() });
                admin.update_tenant(api::UpdateTenantRequest { name, limits, ..Default::default() }).await?;
                held.as_mut().unwrap().watchers = watchers;
            }
            Action::Issue => self.issue(cells, at).await?,
            Action::RevokeOne => {
                let Some(certificate) = slot.certificates.last_mut() else { return Ok(()) };
                let serial = certificate.serial.clone();
                let request = api::RevokeCredentialsRequest { tenant: name, serial, ..Default::default() };
                admin.revoke_credentials(request).await?;
                certificate.is_revoked = true;
            }
            Action::RevokeAll => {
                let request = api::RevokeCredentialsRequest { tenant: name, all: true, ..Default::default() };
                admin.revoke_credentials(request).await?;
                slot.certificates.iter_mut().for_each(|certificate| certificate.is_revoked = true);
            }
            Action::Snapshot => return self.save(cells, at).await,
            Action::Clone => return self.clone_tenant(cells, at).await,
            Action::Import => return self.import(cells, at).await,
            Action::RestoreFile => return self.restore_file(cells, at).await,
            Action::RestoreMoment => return self.restore_moment(cells, at).await,
        }
        self.slots[at].becomes(cell, &[held])?;
        self.slots[at].check_access(TRIED).await
    }
}
