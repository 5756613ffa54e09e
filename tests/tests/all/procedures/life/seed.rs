//! The state of one seed, and what the clients of its tenants do.

use std::fs::File;
use std::rc::Rc;

use anyhow::{Result, ensure};
use bytes::Bytes;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdTls};
use tenure_provisioner::credentials::issue;
use tenure_provisioner::import::fetch_snapshot;
use tenure_storage::{AuthCommand, Command, KeyRange, LeaseId, PutRequest};

use super::bug::Bug;
use super::cell::{SimCell, now_seconds};
use super::model::{Certificate, Data, Held, Slot};

/// The bits in which the numbers of a seed's slots differ.
pub(super) const OTHER_NAME: usize = 1;
pub(super) const OTHER_CELL: usize = 2;

/// Where the data comes from. Numbers are those of slots.
#[derive(Debug)]
pub(super) enum Source {
    Tenant { from: usize, revision: i64 },
    Etcd(EtcdAddress),
    File(Rc<File>),
    Backup { of: usize, seconds: i64, through_client: bool },
}

/// A procedure, and how it may end.
pub(super) struct Transfer {
    pub(super) source: Source,
    pub(super) to: usize,
    pub(super) allowed: Vec<Option<Held>>,
    pub(super) may_refuse: bool,
}

/// The tenants of one seed.
pub(super) struct Life {
    pub(super) seed: u64,
    pub(super) random: StdRng,
    pub(super) bug: Option<Bug>,
    /// Two names in cell 0, and the same two in cell 1.
    pub(super) slots: [Slot; 4],
    pub(super) snapshot: Option<(Rc<File>, Data)>,
    /// A procedure that was stopped, and is given again before the next action.
    pub(super) stopped: Option<Transfer>,
    pub(super) log: Vec<String>,
}

impl Life {
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> Self {
        let slots = [(0, 'a'), (0, 'b'), (1, 'a'), (1, 'b')].map(|(at, name)| Slot::new(at, format!("{name}{seed}")));
        Life { seed, random: StdRng::seed_from_u64(seed), bug, slots, snapshot: None, stopped: None, log: Vec::new() }
    }

    pub(super) fn note(&mut self, what: impl std::fmt::Display) {
        self.log.push(format!("  {} {what}", now_seconds()));
    }

    /// Draws a slot. The first is the busiest, so that much happens to one tenant.
    pub(super) fn draw_slot(&mut self) -> usize {
        *[0, 0, 0, 0, 1, 2, 2, 3].choose(&mut self.random).unwrap()
    }

    /// Checks that each tenant is as the model has it, and that no procedure has left anything.
    pub(super) fn check(&mut self, cells: &[SimCell]) -> Result<()> {
        for slot in &mut self.slots {
            slot.stays(&cells[slot.cell])?;
            let is_arriving = cells[slot.cell].member().arrivals().iter().any(|arrival| arrival.name == slot.name);
            ensure!(!is_arriving || self.stopped.is_some(), "an unfinished history stays for {slot}");
        }
        Ok(())
    }

    /// Changes keys, leases or users, or compacts. Other suites check what these commands do, so
    /// the model takes their result from the cell.
    pub(super) async fn write(&mut self, cells: &[SimCell], at: usize) -> Result<()> {
        let slot = &mut self.slots[at];
        let (cell, Some(held)) = (&cells[slot.cell], slot.now().cloned()) else { return Ok(()) };
        for _ in 0..if held.is_suspended { 0 } else { 4 } {
            slot.change(cell, &mut self.random).await?;
            let data = slot.observe(cell).0.unwrap().data;
            slot.becomes(cell, &[Some(Held { data, ..held.clone() })])?;
        }
        Ok(())
    }

    pub(super) async fn issue(&mut self, cells: &[SimCell], at: usize) -> Result<()> {
        let slot = &mut self.slots[at];
        let certificate = Certificate::issue(&cells[slot.cell], &slot.name, slot.now().unwrap().uid).await?;
        let signed = format!("  signed {}", certificate.serial);
        slot.certificates.push(certificate);
        self.note(signed);
        Ok(())
    }

    /// Returns how a client gets in, with a new certificate if necessary. `None`: it is suspended.
    pub(super) async fn address(&mut self, cells: &[SimCell], at: usize) -> Result<Option<EtcdAddress>> {
        let valid = |slot: &Slot| slot.certificates.iter().find(|of| slot.admits(of)).map(|of| of.address.clone());
        if valid(&self.slots[at]).is_none() && !self.slots[at].now().unwrap().is_suspended {
            self.issue(cells, at).await?;
        }
        Ok(valid(&self.slots[at]))
    }

    /// Saves a snapshot, unless the tenant is suspended.
    pub(super) async fn save(&mut self, cells: &[SimCell], at: usize) -> Result<()> {
        if let Some(address) = self.address(cells, at).await? {
            let file = fetch_snapshot(&Etcd::connect(&address).await?, &cells[0].path(""), &mut |_, _| {}).await?;
            self.snapshot = Some((file.into(), self.slots[at].now().unwrap().data.clone()));
        }
        Ok(())
    }
}

impl Slot {
    /// Runs one command of a client.
    pub(super) async fn change(&self, cell: &SimCell, random: &mut StdRng) -> Result<()> {
        let tenant = cell.member().tenant(&self.name).unwrap();
        let (name, id) = (random.random_range(0..3).to_string(), LeaseId(random.random_range(1..3)));
        let put = PutRequest::new(name.clone(), random.random::<u16>().to_string());
        let command = match random.random_range(0..12) {
            0..4 => Command::Put(put),
            4 => Command::DeleteRange(KeyRange::Single(Bytes::from(name)).into()),
            5..8 if tenant.reader().leases()?.iter().any(|lease| lease.0 == id) => Command::Put(put.with_lease(id)),
            5..8 => Command::LeaseGrant { id, ttl_seconds: random.random_range(1_000..2_000) },
            8 => Command::LeaseRevoke { id },
            9 => Command::Auth(AuthCommand::AddUser { name, password: None }),
            10 => Command::Auth(AuthCommand::DeleteUser { name }),
            _ => Command::Compact { revision: tenant.reader().revision() },
        };
        // A refusal, such as of a lease that does not exist, changes nothing.
        Ok(tenant.propose(command).await.map(drop)?)
    }
}

impl Certificate {
    pub(super) async fn issue(cell: &SimCell, name: &str, uid: u128) -> Result<Self> {
        let issued = issue(&mut cell.admin(), name, "", 0).await?;
        let dir = cell.path(&issued.serial);
        issued.write(&dir, false)?;
        let [cacert, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|file| Some(dir.join(file)));
        let address = EtcdAddress { endpoints: issued.endpoints, tls: EtcdTls { cacert, cert, key }, user: None };
        Ok(Certificate { serial: issued.serial, address, uid, is_revoked: false })
    }
}
