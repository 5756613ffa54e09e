//! The keys and values of a run, which all its clients share.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use rand_distr::{Distribution, Zipf};
use tenure_etcd_shim::proto::etcdserverpb::RangeRequest;

use super::values::Values;

/// Names of keys, the revisions that are known of them, and bytes for their values.
pub struct Keyspace {
    /// Different for each run, so that their keys do not mix.
    pub prefix: String,
    /// Keys of each tenant.
    pub keys: u64,
    pub value_bytes: usize,
    pub page_keys: i64,
    pub tenants: usize,
    weights: Option<Zipf<f64>>,
    values: Option<Values>,
    /// Values of no kind are slices of this pool: they cost no copy, and no store can compress one.
    pool: Bytes,
    /// Keys handed out to be created, of all tenants together.
    filled: Cell<u64>,
    /// Tenants whose keys' revisions were requested.
    learnt: Cell<usize>,
    /// Mod revisions of the keys that clients update, by tenant and key.
    revisions: RefCell<HashMap<(usize, u64), i64>>,
}

const POOL_BYTES: usize = 4 << 20;

/// Most puts in a txn of [`super::workload::Workload::Fill`]; etcd allows 128.
const FILL_BATCH: u64 = 64;

/// Most bytes of values in such a txn, unless it has only one; etcd allows requests of 1.5 MiB.
const FILL_BATCH_BYTES: u64 = 1 << 20;

/// A prime above any number of keys, so that steps of this length reach each key once.
const SCATTERING_STEP: u128 = 2_654_435_761;

/// Length of the time stamp, in nanoseconds, that begins a watched value.
pub const STAMP_BYTES: usize = 8;

impl Keyspace {
    /// `zipf`: exponent of the tenants' weights.
    pub fn new(prefix: &str, keys: u64, value_bytes: usize, page_keys: i64, tenants: usize, zipf: f64) -> Self {
        let mut pool = vec![0; POOL_BYTES + value_bytes];
        SmallRng::seed_from_u64(7).fill(&mut pool[..]);
        let weights = (tenants > 1).then(|| Zipf::new(tenants as f64, zipf).ok()).flatten();
        let (prefix, pool, filled) = (prefix.to_string(), Bytes::from(pool), Cell::new(0));
        let (learnt, revisions) = (Cell::new(0), RefCell::default());
        Keyspace {
            prefix,
            keys,
            value_bytes,
            page_keys,
            tenants,
            weights,
            values: None,
            pool,
            filled,
            learnt,
            revisions,
        }
    }

    pub(super) fn with_values(self, values: Option<Values>) -> Self {
        Keyspace { values, ..self }
    }

    /// The next tenant whose keys' revisions were not requested yet.
    pub(super) fn next_unlearnt(&self) -> Option<usize> {
        let next = self.learnt.get();
        (next < self.tenants).then(|| {
            self.learnt.set(next + 1);
            next
        })
    }

    /// Notes a key's mod revision. The greatest one is kept, because responses may overtake each
    /// other.
    pub(super) fn learn(&self, tenant: usize, key: u64, mod_revision: i64) {
        let mut revisions = self.revisions.borrow_mut();
        let known = revisions.entry((tenant, key)).or_default();
        *known = mod_revision.max(*known);
    }

    /// The greatest known mod revision of a key; 0 = it is not known to exist.
    pub(super) fn mod_revision(&self, tenant: usize, key: u64) -> i64 {
        self.revisions.borrow().get(&(tenant, key)).copied().unwrap_or(0)
    }

    /// The next keys to create, all of one tenant: as many as fit in a txn. `None`: all were
    /// created.
    pub(super) fn next_unfilled(&self) -> Option<(usize, Range<u64>)> {
        let from = self.filled.get();
        if from >= self.keys.saturating_mul(self.tenants as u64) {
            return None;
        }
        let tenant = usize::try_from(from / self.keys).unwrap_or(0);
        let number = from % self.keys;
        let fitting = FILL_BATCH_BYTES / self.value_bytes.max(1) as u64;
        let to = (number + fitting.clamp(1, FILL_BATCH)).min(self.keys);
        self.filled.set(from + to - number);
        Some((tenant, number..to))
    }

    /// The tenant and the number of the next key to create, which is far from the one before.
    /// `None`: all were created.
    pub(super) fn next_scattered(&self) -> Option<(usize, u64)> {
        let created = self.filled.get();
        let tenant = usize::try_from(created.checked_div(self.keys)?).ok().filter(|tenant| *tenant < self.tenants)?;
        self.filled.set(created + 1);

        let number = u128::from(created) * SCATTERING_STEP % u128::from(self.keys);
        Some((tenant, u64::try_from(number).ok()?))
    }

    /// A random tenant; the first ones have the greatest weights.
    pub(super) fn tenant(&self, random: &mut SmallRng) -> usize {
        let Some(weights) = &self.weights else { return 0 };
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rank from 1 to `tenants`")]
        let rank = weights.sample(random) as usize;
        rank.clamp(1, self.tenants) - 1
    }

    /// The name of a key. It holds the tenant's number, so that a server without tenants can be
    /// compared.
    pub fn key(&self, tenant: usize, number: u64) -> Bytes {
        format!("{}t{tenant:04}/{number:08}", self.prefix).into()
    }

    /// A request for all keys of a tenant.
    pub fn range(&self, tenant: usize) -> RangeRequest {
        RangeRequest {
            key: format!("{}t{tenant:04}/", self.prefix).into(),
            range_end: format!("{}t{tenant:04}0", self.prefix).into(),
            ..RangeRequest::default()
        }
    }

    /// The value for the next write of a key.
    pub(super) fn value_of(&self, key: &[u8], random: &mut SmallRng, bytes: usize) -> Bytes {
        match self.values {
            Some(values) => values.next_version(key, bytes).into(),
            None => self.value(random, bytes),
        }
    }

    pub(crate) fn value(&self, random: &mut SmallRng, bytes: usize) -> Bytes {
        let from = random.random_range(0..POOL_BYTES);
        self.pool.slice(from..(from + bytes).min(self.pool.len()))
    }
}

/// The number in a name made by [`Keyspace::key`].
pub(super) fn number_of(key: &[u8]) -> Option<u64> {
    let digits = key.rsplit(|byte| *byte == b'/').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}
