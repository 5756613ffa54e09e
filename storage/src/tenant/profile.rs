//! Profile of a tenant: its phase, its limits and labels, and the certificates it refuses.
//!
//! A [`TenantCommand`](crate::command::TenantCommand) changes the profile, so it is equal on all
//! members. `apply` enforces the settings that concern replicated state: stored bytes, leases, and
//! whether writes are taken. The edge enforces the others. The profile is a separate row, because
//! it changes only when an operator changes it, and the tenant's counters are written with every
//! batch.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{Decoder, Encoder};
use crate::error::{Fault, Refusal};
use crate::limits::{FORMER_CAS_MAX, LABELS_MAX, REVOKED_SERIALS_MAX};
use crate::tenant::lineage::Lineage;
use crate::tenant::transit::{FormerCa, OtherCell, Transit};

/// The second version adds the tenant's own CAs, the third its way to another cell, the fourth its
/// lineage and its former cells. A profile is written in the first version that has all of it,
/// which older members can read too.
const PROFILE_VERSIONS: [u8; 4] = [1, 2, 3, 4];

const DEFAULTS_VERSION: u8 = 1;

/// A tenant with this label is neither deleted nor replaced. A label is part of every version of a
/// profile, so it stays through moves and backups of any version.
pub const PROTECTED_LABEL: &str = "tenure.dev/protected";

/// The cell compacts a tenant with this label. Its value is the seconds of history that stay.
pub const HISTORY_LABEL: &str = "tenure.dev/history-seconds";

/// Internal. The value is `REVISION KEY`. [`HISTORY_LABEL`] counts only while the tenant has that
/// key as that revision has created it, so that the history outlasts an erasure of all keys.
#[doc(hidden)]
pub const ANCHOR_LABEL: &str = "tenure.dev/history-anchor";

/// What happens when the tenant is full: `alarm` is etcd's rule, and with `heal` the tenant stays
/// alive. Without the label the tenants of a shared cell heal.
pub const WHEN_FULL_LABEL: &str = "tenure.dev/when-full";

/// Internal. A suspended tenant with this label was stopped by its cell. The value is the cause.
#[doc(hidden)]
pub const STOPPED_LABEL: &str = "tenure.dev/stopped";

/// Internal. The cell gives this label to a tenant that has had a steady client. The admin API
/// hides it, because programs written against 0.4.0 remove or compare the labels that they see.
#[doc(hidden)]
pub const HAD_CLIENTS_LABEL: &str = "tenure.dev/had-clients";

/// Internal. A tenant with this label needs no clients, unless the value is `false`.
#[doc(hidden)]
pub const IDLE_LABEL: &str = "tenure.dev/idle";

/// The causes for a tenant that cannot be resumed. Only readers see them.
pub(crate) const UNDECODABLE: &str = "a stored row cannot be decoded";
pub(crate) const UNDECODABLE_SETTINGS: &str = "its settings cannot be decoded";

/// Operating phase of a tenant. The numbers are persisted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TenantPhase {
    #[default]
    Active,
    /// Takes no writes that make it grow.
    ReadOnly,
    /// Takes no requests. Its leases do not expire meanwhile.
    Suspended,
}

impl TenantPhase {
    fn number(self) -> u8 {
        match self {
            TenantPhase::Active => 1,
            TenantPhase::ReadOnly => 2,
            TenantPhase::Suspended => 3,
        }
    }

    fn of_number(number: u8) -> Option<Self> {
        [TenantPhase::Active, TenantPhase::ReadOnly, TenantPhase::Suspended]
            .into_iter()
            .find(|phase| phase.number() == number)
    }

    pub(crate) fn encode(self, w: &mut Encoder) {
        w.u8(self.number());
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        TenantPhase::of_number(r.u8()?).ok_or_else(|| r.corrupt("tenant phase"))
    }
}

/// Kind of a limit. The persisted numbers count from 1 in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// Bytes of all versions kept. Enforced by `apply`.
    StoredBytes,
    RequestsPerSecond,
    RequestBytesPerSecond,
    ResponseBytesInFlight,
    Watchers,
    /// Requests open at a time, including streams.
    Streams,
    Connections,
    /// Enforced by `apply`.
    Leases,
    RequestBytes,
    ResponseBytesPerSecond,
}

impl Limit {
    pub const ALL: [Limit; 10] = [
        Limit::StoredBytes,
        Limit::RequestsPerSecond,
        Limit::RequestBytesPerSecond,
        Limit::ResponseBytesInFlight,
        Limit::Watchers,
        Limit::Streams,
        Limit::Connections,
        Limit::Leases,
        Limit::RequestBytes,
        Limit::ResponseBytesPerSecond,
    ];

    /// Returns the name that operators use.
    pub fn name(self) -> &'static str {
        match self {
            Limit::StoredBytes => "stored_bytes",
            Limit::RequestsPerSecond => "requests_per_second",
            Limit::RequestBytesPerSecond => "request_bytes_per_second",
            Limit::ResponseBytesInFlight => "response_bytes_in_flight",
            Limit::Watchers => "watchers",
            Limit::Streams => "streams",
            Limit::Connections => "connections",
            Limit::Leases => "leases",
            Limit::RequestBytes => "request_bytes",
            Limit::ResponseBytesPerSecond => "response_bytes_per_second",
        }
    }

    fn number(self) -> u8 {
        self as u8 + 1
    }

    pub(crate) fn encode(self, w: &mut Encoder) {
        w.u8(self.number());
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        let number = r.u8()?;
        Limit::ALL.into_iter().find(|limit| limit.number() == number).ok_or_else(|| r.corrupt("limit"))
    }
}

/// Limits of one tenant, or the cell's default limits. For a limit that is not set, the cell's
/// default holds, or else the program's. 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits(BTreeMap<Limit, u64>);

impl TenantLimits {
    /// Returns the limit as it was set, or `None` if the default holds.
    pub fn get(&self, limit: Limit) -> Option<u64> {
        self.0.get(&limit).copied()
    }

    /// Sets one limit. `None` restores the default.
    pub fn set(&mut self, limit: Limit, value: Option<u64>) {
        match value {
            Some(value) => self.0.insert(limit, value),
            None => self.0.remove(&limit),
        };
    }

    /// Iterates over the limits that are set.
    pub fn iter(&self) -> impl Iterator<Item = (Limit, u64)> + '_ {
        self.0.iter().map(|(limit, value)| (*limit, *value))
    }

    /// Sets several limits, as [`TenantLimits::set`] does.
    pub(crate) fn change(&mut self, limits: Vec<(Limit, Option<u64>)>) {
        for (limit, value) in limits {
            self.set(limit, value);
        }
    }

    pub(crate) fn encode(&self, w: &mut Encoder) {
        w.varint(self.0.len() as u64);
        for (limit, value) in &self.0 {
            limit.encode(w);
            w.varint(*value);
        }
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        let limits = r.list(|r| Ok((Limit::decode(r)?, r.varint()?)))?;
        Ok(TenantLimits(limits.into_iter().collect()))
    }

    /// Returns the row of a cell's default limits.
    pub(crate) fn encode_row(&self) -> Bytes {
        let mut w = Encoder::with_capacity(32);
        w.u8(DEFAULTS_VERSION);
        self.encode(&mut w);
        w.finish()
    }

    pub(crate) fn decode_row(stored: Bytes) -> Result<TenantLimits, Fault> {
        let mut r = Decoder::new(stored, "default limits");
        if r.u8()? != DEFAULTS_VERSION {
            return Err(r.corrupt("default limits version"));
        }

        let limits = TenantLimits::decode(&mut r)?;
        r.end()?;
        Ok(limits)
    }
}

/// Labels that operators choose freely, by name.
pub type Labels = BTreeMap<String, String>;

pub(crate) fn encode_label_changes(w: &mut Encoder, labels: &[(String, Option<String>)]) {
    w.varint(labels.len() as u64);
    for (name, value) in labels {
        w.bytes(name.as_bytes());
        w.u8(u8::from(value.is_some()));
        w.bytes(value.as_deref().unwrap_or_default().as_bytes());
    }
}

pub(crate) fn decode_label_changes(r: &mut Decoder) -> Result<Vec<(String, Option<String>)>, Fault> {
    r.list(|r| {
        let (name, is_set, value) = (r.string()?, r.bool()?, r.string()?);
        Ok((name, is_set.then_some(value)))
    })
}

pub(crate) fn encode_labels(w: &mut Encoder, labels: &Labels) {
    w.varint(labels.len() as u64);
    for (name, value) in labels {
        w.bytes(name.as_bytes());
        w.bytes(value.as_bytes());
    }
}

pub(crate) fn decode_labels(r: &mut Decoder) -> Result<Labels, Fault> {
    Ok(r.list(|r| Ok((r.string()?, r.string()?)))?.into_iter().collect())
}

pub(crate) fn encode_certificates(w: &mut Encoder, certificates: &[Bytes]) {
    w.varint(certificates.len() as u64);
    for certificate in certificates {
        w.bytes(certificate);
    }
}

/// Copies the certificates, because they outlive the log entry that carried them.
pub(crate) fn decode_certificates(r: &mut Decoder) -> Result<Vec<Bytes>, Fault> {
    r.list(|r| Ok(Bytes::copy_from_slice(&r.bytes()?)))
}

/// Settings of a tenant beside its data. The default is that of a tenant without any settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub phase: TenantPhase,
    pub limits: TenantLimits,
    pub labels: Labels,
    /// Milliseconds since 1970, by the clock of the proposer. 0 = unknown.
    pub created_at_ms: i64,
    /// Certificates whose validity began before this time are refused. 0 = none is refused for its
    /// age.
    pub credentials_valid_from_ms: i64,
    /// Serial numbers of refused certificates, with the times at which they expire.
    pub revoked: BTreeMap<Bytes, i64>,
    /// CAs that sign the certificates of its clients, as certificates in DER. Empty: the cell's CAs
    /// sign them.
    pub trusted_ca: Vec<Bytes>,
    /// `None`: this cell serves the tenant, and no move is under way.
    pub transit: Option<Transit>,
    /// `None` for a tenant that was created before its cell had a timeline, and has not forked
    /// since. [`Profile::lineage`] has that of every tenant.
    pub lineage: Option<Lineage>,
    /// The oldest first. It is empty without a lineage.
    pub(crate) former_cas: Vec<FormerCa>,
    /// The cell's default limits, published to readers together with the tenant's own. Not part of
    /// the stored profile.
    pub(crate) defaults: Arc<TenantLimits>,
}

impl Profile {
    /// Returns the limit that holds for the tenant: its own, or else the cell's. `None`: neither is
    /// set.
    pub fn limit(&self, limit: Limit) -> Option<u64> {
        self.limits.get(limit).or_else(|| self.defaults.get(limit))
    }

    /// Returns the profile for readers, together with the cell's default limits.
    pub(crate) fn shown_with(self: &Arc<Self>, defaults: &Arc<TenantLimits>) -> Arc<Profile> {
        if *self.defaults == **defaults {
            return Arc::clone(self);
        }
        Arc::new(Profile { defaults: Arc::clone(defaults), ..Profile::clone(self) })
    }

    /// Returns true if a certificate of this tenant is refused. `not_before_ms` is the start of its
    /// validity.
    pub fn is_revoked(&self, serial: &[u8], not_before_ms: i64) -> bool {
        not_before_ms < self.credentials_valid_from_ms || self.revoked.contains_key(serial)
    }

    /// Returns the time from which this cell's CA has signed for this tenant, and not for an
    /// earlier one of its name. It is 0 unless the tenant has moved into such a cell.
    pub fn signed_from_ms(&self) -> i64 {
        self.lineage.map_or(0, |lineage| lineage.signed_from_ms)
    }

    /// Returns the CAs of the cells that have served the tenant. They count beside this cell's.
    pub fn former_cas(&self) -> &[FormerCa] {
        &self.former_cas
    }

    /// Returns the profile for the cell to which the tenant moves. `ca` has signed for it until
    /// now. `next_cas` are left out, because that cell may replace them, and they must end then.
    #[must_use]
    pub fn moved_on(self, name: &str, signer: (Option<Bytes>, i64), next_cas: &[Bytes]) -> Self {
        self.moved_to(name, signer, (next_cas, 0))
    }

    /// Does the same for a cell that refuses what it has signed for the name before `next_from_ms`.
    /// For those times its CAs stay among the former ones.
    #[must_use]
    pub fn moved_to(
        mut self,
        name: &str,
        (ca, now_ms): (Option<Bytes>, i64),
        (next_cas, next_from_ms): (&[Bytes], i64),
    ) -> Self {
        let signed_ms = self.signed_from_ms()..now_ms.saturating_add(1);
        if let Some(certificate) = ca {
            self.former_cas.push(FormerCa { certificate, signed_ms });
        }

        self.former_cas
            .retain(|former| !next_cas.contains(&former.certificate) || former.signed_ms.end <= next_from_ms);
        let surplus = self.former_cas.len().saturating_sub(FORMER_CAS_MAX);
        self.former_cas.drain(..surplus);
        self.with_lineage(name)
    }

    /// Returns the lineage of the tenant with this name and profile.
    pub fn lineage(&self, name: &str) -> Lineage {
        self.lineage.unwrap_or_else(|| Lineage::derived(name, self.created_at_ms))
    }

    /// Returns the profile with the lineage of the tenant that has this name.
    #[must_use]
    pub fn with_lineage(self, name: &str) -> Self {
        Profile { lineage: Some(self.lineage(name)), ..self }
    }

    /// Returns the profile as members and programs without timelines can read it.
    #[must_use]
    pub fn without_lineage(self) -> Self {
        Profile { lineage: None, former_cas: Vec::new(), ..self }
    }

    /// Returns the profile of the tenant once it is stopped for this cause.
    pub(crate) fn stopped(&self, cause: String) -> Profile {
        let mut stopped = Profile { phase: TenantPhase::Suspended, ..self.clone() };
        stopped.labels.insert(STOPPED_LABEL.to_string(), cause);
        stopped
    }

    /// Internal. Returns why the cell has stopped the tenant, if it has.
    #[doc(hidden)]
    pub fn stopped_because(&self) -> Option<&str> {
        if self.phase != TenantPhase::Suspended {
            return None;
        }
        self.labels.get(STOPPED_LABEL).map(String::as_str)
    }

    /// Internal. Returns true if this member cannot decode the tenant's counters, settings or
    /// users.
    #[doc(hidden)]
    pub fn is_undecodable(&self) -> bool {
        matches!(self.stopped_because(), Some(UNDECODABLE | UNDECODABLE_SETTINGS))
    }

    /// Internal. Returns true if this profile only stands in for one that cannot be decoded.
    #[doc(hidden)]
    pub fn is_stand_in(&self) -> bool {
        self.stopped_because() == Some(UNDECODABLE_SETTINGS)
    }

    /// Returns true if the tenant has moved to another cell.
    pub fn has_left(&self) -> bool {
        matches!(self.transit, Some(Transit::Moved { .. }))
    }

    /// Returns the cell to which the tenant's clients are proxied.
    pub fn served_by(&self) -> Option<&OtherCell> {
        self.transit.as_ref().and_then(Transit::served_by)
    }

    /// Returns true if this cell serves the tenant, and it has the [`PROTECTED_LABEL`].
    pub fn is_protected(&self) -> bool {
        self.labels.contains_key(PROTECTED_LABEL) && !self.transit.as_ref().is_some_and(Transit::is_elsewhere)
    }

    /// Refuses the certificates whose validity began before this time.
    pub fn revoke_before(&mut self, valid_from_ms: i64) {
        self.credentials_valid_from_ms = self.credentials_valid_from_ms.max(valid_from_ms);
    }

    /// Also refuses the certificates that the other profile refuses.
    pub fn add_revocations(&mut self, other: &Profile) {
        self.revoke_before(other.credentials_valid_from_ms);
        self.revoked.extend(other.revoked.iter().map(|(serial, ends_at_ms)| (serial.clone(), *ends_at_ms)));
    }

    /// Takes over who gets in from a later profile of the same tenant: its revocations, its CAs
    /// unless these were set more often, and its phase unless that would allow more.
    pub fn take_guards(&mut self, later: &Profile) {
        self.add_revocations(later);

        if self.lineage.is_some() && later.last_move_ms() > self.last_move_ms() {
            self.former_cas.clone_from(&later.former_cas);
        }
        if let Some(lineage) = &mut self.lineage {
            lineage.signed_from_ms = lineage.signed_from_ms.max(later.signed_from_ms());
        }

        if later.ca_changes() >= self.ca_changes() {
            self.trusted_ca.clone_from(&later.trusted_ca);
            if let Some(lineage) = &mut self.lineage {
                lineage.ca_changes = later.ca_changes();
            }
        }

        if later.phase.number() > self.phase.number() {
            self.phase = later.phase;
        }
    }

    fn last_move_ms(&self) -> Option<i64> {
        self.former_cas.last().map(|ca| ca.signed_ms.end)
    }

    fn ca_changes(&self) -> u64 {
        self.lineage.map_or(0, |lineage| lineage.ca_changes)
    }

    /// Adds and removes labels.
    ///
    /// # Errors
    /// [`Refusal::TooManyLabels`]. Nothing was changed.
    pub(crate) fn change_labels(&mut self, changes: Vec<(String, Option<String>)>) -> Result<(), Refusal> {
        let mut labels = self.labels.clone();
        for (name, value) in changes {
            match value {
                Some(value) => labels.insert(name, value),
                None => labels.remove(&name),
            };
        }

        if labels.len() > LABELS_MAX {
            return Err(Refusal::TooManyLabels);
        }
        self.labels = labels;
        Ok(())
    }

    /// Refuses one certificate until it expires. Expired certificates are removed from the list.
    ///
    /// # Errors
    /// [`Refusal::TooManyRevoked`]. The certificate is not refused.
    pub(crate) fn revoke(&mut self, serial: Bytes, ends_at_ms: i64, now_ms: i64) -> Result<(), Refusal> {
        self.revoked.retain(|_, ends_at_ms| *ends_at_ms > now_ms);
        if self.revoked.len() >= REVOKED_SERIALS_MAX && !self.revoked.contains_key(&serial) {
            return Err(Refusal::TooManyRevoked);
        }
        self.revoked.insert(serial, ends_at_ms);
        Ok(())
    }

    /// Returns the profile as a cell stores it.
    pub fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(64);
        let version = match (&self.transit, self.trusted_ca.is_empty()) {
            _ if self.lineage.is_some() => 3,
            (Some(_), _) => 2,
            (None, false) => 1,
            (None, true) => 0,
        };
        w.u8(PROFILE_VERSIONS[version]);

        self.phase.encode(&mut w);
        self.limits.encode(&mut w);
        encode_labels(&mut w, &self.labels);
        w.i64(self.created_at_ms);
        w.i64(self.credentials_valid_from_ms);
        w.varint(self.revoked.len() as u64);
        for (serial, ends_at_ms) in &self.revoked {
            w.bytes(serial);
            w.i64(*ends_at_ms);
        }

        if version > 0 {
            encode_certificates(&mut w, &self.trusted_ca);
        }
        if let Some(lineage) = &self.lineage {
            lineage.encode(&mut w);
            w.varint(self.former_cas.len() as u64);
            self.former_cas.iter().for_each(|ca| ca.encode(&mut w));
        }
        if let Some(transit) = &self.transit {
            transit.encode(&mut w);
        }
        w.finish()
    }

    /// Reads what [`Profile::encode`] wrote.
    ///
    /// # Errors
    /// [`Fault::Corrupt`].
    pub fn decode(stored: Bytes) -> Result<Self, Fault> {
        let mut r = Decoder::new(stored, "tenant profile");
        let version = r.u8()?;
        if !PROFILE_VERSIONS.contains(&version) {
            return Err(r.corrupt("tenant profile version"));
        }

        let profile = Profile {
            phase: TenantPhase::decode(&mut r)?,
            limits: TenantLimits::decode(&mut r)?,
            labels: decode_labels(&mut r)?,
            created_at_ms: r.i64()?,
            credentials_valid_from_ms: r.i64()?,
            revoked: r.list(|r| Ok((Bytes::copy_from_slice(&r.bytes()?), r.i64()?)))?.into_iter().collect(),
            trusted_ca: if version >= PROFILE_VERSIONS[1] { decode_certificates(&mut r)? } else { Vec::new() },
            lineage: if version >= PROFILE_VERSIONS[3] { Some(Lineage::decode(&mut r)?) } else { None },
            former_cas: if version >= PROFILE_VERSIONS[3] { r.list(FormerCa::decode)? } else { Vec::new() },
            transit: if version == PROFILE_VERSIONS[2] || (version > PROFILE_VERSIONS[2] && !r.is_empty()) {
                Some(Transit::decode(&mut r)?)
            } else {
                None
            },
            defaults: Arc::default(),
        };
        r.end()?;
        Ok(profile)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_as_it_was_written() {
        let mut profile = Profile {
            phase: TenantPhase::Suspended,
            labels: Labels::from([("team".to_string(), "a".to_string())]),
            created_at_ms: 1_700_000_000_000,
            credentials_valid_from_ms: 5,
            ..Profile::default()
        };
        for (number, limit) in Limit::ALL.into_iter().enumerate() {
            profile.limits.set(limit, Some(number as u64));
        }
        profile.revoke(Bytes::from_static(&[1, 2]), 10, 0).unwrap();
        assert_eq!(Profile::decode(profile.encode()).unwrap(), profile);
        assert_eq!(profile.encode()[0], 1, "what older members read");
        profile.trusted_ca = vec![Bytes::from_static(b"first"), Bytes::from_static(b"second")];
        assert_eq!(profile.encode()[0], 2);
        assert_eq!(Profile::decode(profile.encode()).unwrap(), profile);
        let other = OtherCell {
            endpoints: vec!["https://10.0.0.1:2379".to_string()],
            trusted_ca: "ca".to_string(),
            certificate: "certificate".to_string(),
            key: "key".to_string(),
        };
        for transit in [
            Transit::Paused { number: 7 },
            Transit::Moved { to: other.clone() },
            Transit::Awaited { until_then: None },
            Transit::Awaited { until_then: Some(other) },
        ] {
            let moving = Profile { transit: Some(transit), ..profile.clone() };
            assert_eq!(Profile::decode(moving.encode()).unwrap(), moving);
            for mut profile in [moving, profile.clone()] {
                profile.lineage = Some(Lineage::new(7).forked(8, 9));
                profile = profile.moved_on("acme", (Some(Bytes::from_static(b"ca")), 10), &[]);
                assert_eq!(Profile::decode(profile.encode()).unwrap(), profile);
            }
        }
        assert_eq!(Profile::decode(Profile::default().encode()).unwrap(), Profile::default());
        let mut longer = profile.encode().to_vec();
        longer.push(0);
        assert!(Profile::decode(longer.into()).is_err());
    }

    #[test]
    fn certificates_are_refused_one_by_one_or_by_their_age() {
        let mut profile = Profile { credentials_valid_from_ms: 100, ..Profile::default() };
        profile.revoke(Bytes::from_static(b"a"), 1_000, 0).unwrap();
        assert!(profile.is_revoked(b"a", 200) && profile.is_revoked(b"b", 99) && !profile.is_revoked(b"b", 100));
        // Expired certificates free their slots.
        for number in 1..REVOKED_SERIALS_MAX {
            profile.revoke(Bytes::from(number.to_be_bytes().to_vec()), 2_000, 0).unwrap();
        }
        assert_eq!(profile.revoke(Bytes::from_static(b"b"), 2_000, 0), Err(Refusal::TooManyRevoked));
        profile.revoke(Bytes::from_static(b"b"), 2_000, 1_000).unwrap();
        assert!(!profile.revoked.contains_key(&b"a"[..]));
    }

    #[test]
    fn former_cas_have_a_bound_and_survive_going_back() {
        let ca = |number: usize| Bytes::from(number.to_string());
        let moved = |profile: Profile, at: usize| profile.moved_on("acme", (Some(ca(at)), at as i64), &[ca(3)]);
        let (mut earlier, later) =
            (moved(Profile::default(), 0), (0..FORMER_CAS_MAX + 2).fold(Profile::default(), moved));
        let all: Vec<_> = later.former_cas().iter().map(|of| of.certificate.clone()).collect();
        assert_eq!(all, [1, 2, 4, 5, 6, 7, 8, 9].map(ca));
        earlier.take_guards(&later);
        assert_eq!(earlier.former_cas(), later.former_cas());
    }

    #[test]
    fn labels_have_a_bound() {
        let mut profile = Profile::default();
        let label = |number: usize| (number.to_string(), Some(String::new()));
        profile.change_labels((0..LABELS_MAX).map(label).collect()).unwrap();
        assert_eq!(profile.change_labels(vec![label(LABELS_MAX)]), Err(Refusal::TooManyLabels));
        profile.change_labels(vec![("0".to_string(), None), label(LABELS_MAX)]).unwrap();
        assert_eq!(profile.labels.len(), LABELS_MAX);
    }
}
