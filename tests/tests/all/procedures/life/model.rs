//! What a name in a cell held in each second, who may get in, and the checks against both.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use anyhow::{Result, ensure};
use bytes::Bytes;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError};
use tenure_storage::key_value::KeyValue;
use tenure_storage::{KeyRange, LeaseId, Limit, RangeRequest, TenantPhase};
use tenure_tests::wait::until;

use super::cell::{SimCell, now_seconds};

/// The UID of [`Held::default`], which stands for any that the name has not had yet.
const NEW_UID: u128 = 0;

/// Certificates that are tried after an action, because handshakes are most of a seed's cost. All
/// are tried after an event.
pub(super) const TRIED: usize = 2;

/// What clients have written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Data {
    keys: Vec<String>,
    pub(super) leases: Vec<(LeaseId, i64)>,
    users: Vec<String>,
}

/// A tenant as its clients and its operator see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) uid: u128,
    pub(super) watchers: Option<u64>,
    pub(super) is_suspended: bool,
    pub(super) data: Data,
}

/// A state, and the seconds of the backup that may have it.
struct Period {
    held: Option<Held>,
    first_seconds: i64,
    last_seconds: i64,
}

pub(super) struct Certificate {
    pub(super) serial: String,
    pub(super) address: EtcdAddress,
    /// The tenant for which it was signed.
    pub(super) uid: u128,
    pub(super) is_revoked: bool,
}

/// A name in a cell, and all the tenants that have had it.
pub(super) struct Slot {
    pub(super) cell: usize,
    pub(super) name: String,
    periods: Vec<Period>,
    /// The highest revision that the clients of each UID have seen.
    pub(super) seen: BTreeMap<u128, i64>,
    pub(super) certificates: Vec<Certificate>,
    /// What the copy of the cell's data directory has.
    pub(super) copied: Option<Held>,
    /// The last tenant before that copy. If it was deleted just then, a cell that starts from the
    /// copy still has its rows, and writes its end into the backup once more.
    retired: Option<Held>,
}

impl Slot {
    pub(super) fn new(cell: usize, name: String) -> Self {
        let periods = vec![Period { held: None, first_seconds: 0, last_seconds: i64::MAX }];
        Slot { cell, name, periods, seen: BTreeMap::new(), certificates: Vec::new(), copied: None, retired: None }
    }

    pub(super) fn now(&self) -> Option<&Held> {
        self.periods.last().unwrap().held.as_ref()
    }

    /// Returns whether the backup has the present state for certain.
    pub(super) fn is_backed_up(&self, cell: &SimCell) -> bool {
        !cell.promised.is_empty() && self.periods.last().unwrap().first_seconds <= cell.backup.until_seconds
    }

    fn during(&self, seconds: i64) -> impl Iterator<Item = usize> {
        let has = move |period: &Period| (period.first_seconds..=period.last_seconds).contains(&seconds);
        (0..self.periods.len()).filter(move |at| has(&self.periods[*at]))
    }

    /// Returns the states that the backup may have for a second. It is one for a promised second.
    pub(super) fn at(&self, seconds: i64) -> Vec<Option<Held>> {
        self.during(seconds).map(|at| self.periods[at].held.clone()).collect()
    }

    /// Returns what a restore of a second may give. That of a deletion has the tenant's last state.
    pub(super) fn restorable_at(&self, seconds: i64) -> Vec<Held> {
        let last = |at: usize| self.periods[..=at].iter().rev().find_map(|period| period.held.clone());
        let retired = self.retired.clone().filter(|_| self.at(seconds).contains(&None));
        self.during(seconds).filter_map(last).chain(retired).collect()
    }

    /// Notes that the cell's data directory is copied.
    pub(super) fn copy(&mut self) {
        self.copied = self.now().cloned();
        self.retired =
            self.periods.iter().rev().find_map(|period| period.held.clone()).filter(|_| self.copied.is_none());
    }

    /// Returns the states in which a tenant may come back as itself. A suspension is never lifted,
    /// and one that has ended may return.
    pub(super) fn comebacks(&self, then: &Held) -> Vec<Option<Held>> {
        let states = self.periods.iter().filter_map(|period| period.held.as_ref()).filter(|held| held.uid == then.uid);
        let suspensions: Vec<bool> = states.map(|held| held.is_suspended).collect();
        let (must, may) = (then.is_suspended || suspensions.last() == Some(&true), suspensions.contains(&true));
        [must, may].map(|is_suspended| Some(Held { is_suspended, ..then.clone() })).into()
    }

    /// Returns what the cell has, with its revision and its compact revision.
    pub(super) fn observe(&self, cell: &SimCell) -> (Option<Held>, i64, i64) {
        let Some(tenant) = cell.member().tenant(&self.name) else { return (None, 0, 0) };
        let (reader, profile, mut keys) = (tenant.reader(), tenant.profile(), Vec::new());
        let mut take = |stored: &[u8]| {
            let KeyValue { key, value, create_revision, mod_revision, version, lease } =
                KeyValue::decode(stored).unwrap();
            let (key, value) = (key.escape_ascii(), value.escape_ascii());
            keys.push(format!("{key}={value} {create_revision}..{mod_revision} v{version} l{lease}"));
            ControlFlow::Continue(())
        };
        reader.range(&RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0"))), &mut take).unwrap();
        let users = reader.auth().iter().flat_map(|auth| auth.users.keys().cloned()).collect();
        let held = Held {
            uid: profile.lineage(&self.name).uid,
            watchers: profile.limits.get(Limit::Watchers),
            is_suspended: profile.phase == TenantPhase::Suspended,
            data: Data { keys, leases: reader.leases().unwrap(), users },
        };
        (Some(held), reader.state().revision, reader.state().compact_revision)
    }

    /// Checks that the cell has one of these states, which is the present one from now on.
    pub(super) fn becomes(&mut self, cell: &SimCell, allowed: &[Option<Held>]) -> Result<()> {
        let (held, revision, _) = self.observe(cell);
        let as_new = held.clone().filter(|held| !self.seen.contains_key(&held.uid));
        let is_allowed = allowed.contains(&held)
            || as_new.is_some_and(|held| allowed.contains(&Some(Held { uid: NEW_UID, ..held })));
        ensure!(is_allowed, "{self} has {held:?}, and the model allows {allowed:?}");
        self.seen.extend(held.as_ref().map(|held| (held.uid, revision)));
        if held.as_ref() != self.now() {
            self.periods.last_mut().unwrap().last_seconds = now_seconds();
            self.periods.push(Period { held, first_seconds: cell.backup.until_seconds + 1, last_seconds: i64::MAX });
        }
        Ok(())
    }

    /// Does the same where the history is another one, so that clients have to read again.
    pub(super) fn forks(&mut self, cell: &SimCell, allowed: &[Option<Held>]) -> Result<()> {
        let (held, revision, compacted) = self.observe(cell);
        let seen = held.and_then(|held| self.seen.get(&held.uid).copied()).unwrap_or(0);
        self.becomes(cell, allowed)?;
        ensure!(
            seen <= 1 || compacted > seen,
            "{self} is at revision {revision}, compacted at {compacted}, and its clients have seen revision {seen}"
        );
        Ok(())
    }

    /// Checks that nothing has changed.
    pub(super) fn stays(&mut self, cell: &SimCell) -> Result<()> {
        self.becomes(cell, &[self.now().cloned()])
    }

    /// Returns whether a certificate opens the present tenant.
    pub(super) fn admits(&self, certificate: &Certificate) -> bool {
        !certificate.is_revoked && self.now().is_some_and(|held| held.uid == certificate.uid && !held.is_suspended)
    }

    /// Connects with so many of the newest certificates that were signed for the name.
    pub(super) async fn check_access(&self, newest: usize) -> Result<()> {
        for certificate in self.certificates.iter().rev().take(newest) {
            let (connected, serial) = (try_access(&certificate.address).await, &certificate.serial);
            let whose = if certificate.is_revoked { "revoked" } else { "suspended or other tenant's" };
            match self.admits(certificate) {
                true => ensure!(connected.is_ok(), "{self} refuses the valid certificate {serial}: {connected:?}"),
                false => ensure!(connected.is_err(), "the {whose} certificate {serial} gets in at {self}"),
            }
        }
        Ok(())
    }

    /// Does so with the revoked ones alone, which holds in the middle of a procedure too.
    pub(super) async fn check_revocations(&self) -> Result<()> {
        for Certificate { serial, address, .. } in self.certificates.iter().filter(|of| of.is_revoked) {
            ensure!(try_access(address).await.is_err(), "the revoked certificate {serial} gets in at {self} early");
        }
        Ok(())
    }
}

impl std::fmt::Display for Slot {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} in cell {}", self.name, self.cell)
    }
}

/// Connects until the cell lets the client in or refuses it. A timeout is neither, because it says
/// only that the machine is busy.
pub(super) async fn try_access(address: &EtcdAddress) -> Result<(), EtcdError> {
    let answer = async || match Etcd::connect(address).await {
        Err(EtcdError::Timeout { .. }) => None,
        Err(EtcdError::Transport { error, .. }) if error == "deadline has elapsed" => None,
        connected => Some(connected.map(drop)),
    };
    until("an answer", answer).await
}
