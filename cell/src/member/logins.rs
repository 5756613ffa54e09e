//! Logins of clients to tenants that have users (docs/etcd-behaviour.md, "Auth: logins").
//!
//! `Authenticate` compares the password and proposes the login. Every member learns of it when it
//! applies that command, so the token is valid on whichever member the client uses next. Members
//! and the log hold only the digest of a token. Reading either is not enough to log in with it.
//!
//! A login ends when it has not been used for a while on the member that is asked. It also ends
//! with that member's process: the log is the only place on disk that has it, and a starting member
//! ignores the logins that it replays, because they are old.
//!
//! Each tenant has at most `LOGINS_MAX` logins; further ones are refused. Logins that have ended
//! are removed every `SWEEP_PERIOD`.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::Rng;
use sha2::{Digest as _, Sha256};
use tenure_storage::TenantId;

use crate::settings;
use crate::settings::{FlagKind, Form, number, parse_whole};

/// Longest such time. Hardly any member runs for so long, and a longer one could overflow the
/// clock.
const TOKEN_TTL_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// Default of `--auth-token-ttl`.
pub const TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(300);

/// Default of `--bcrypt-cost`.
pub const BCRYPT_COST_DEFAULT: u32 = 10;

settings! {
    /// How clients log in to tenants that have users.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Users {
        /// Seconds after which an unused login expires.
        #[flag(Clients, "auth-token-ttl", token_ttl())]
        pub token_ttl: Duration = TOKEN_TTL_DEFAULT,
        /// Cost of hashing a password, from 4 to 31. Each step doubles the work.
        #[flag(Clients, "bcrypt-cost", number())]
        pub bcrypt_cost: u32 = BCRYPT_COST_DEFAULT,
    }
}

/// A number of seconds. As in etcd, 0 is the default.
fn token_ttl() -> Form<Duration> {
    let read = |text: &str| match parse_whole(text, Duration::from_secs(1))? {
        0 => Ok(Users::default().token_ttl),
        seconds => Ok(Duration::from_secs(seconds)),
    };
    Form { kind: FlagKind::Number, read, show: |ttl| ttl.as_secs().to_string() }
}

/// Logins of one tenant at a time. With names of at most
/// [`AUTH_NAME_BYTES_MAX`](tenure_storage::limits::AUTH_NAME_BYTES_MAX) bytes they take some
/// megabytes.
const LOGINS_MAX: usize = 20_000;

/// Time between two removals of ended logins.
pub(crate) const SWEEP_PERIOD: Duration = Duration::from_secs(60);

/// Letters of a token. Only they are secret.
const TOKEN_LETTERS: usize = 16;

type Digest = [u8; 32];

/// The tenant that a signed token is for.
#[derive(Clone, Copy, Debug)]
pub struct Audience<'a> {
    pub name: &'a str,
    /// Tells it from an earlier tenant of that name, and from one in another cell.
    pub cluster_id: u64,
}

/// What a valid signed token says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedLogin {
    pub user: String,
    pub auth_revision: u64,
}

/// Tokens that carry their login under a signature. Members keep nothing of them.
pub trait SignedTokens: std::fmt::Debug + Send + Sync {
    /// Returns a token, or `None` if there is no key to sign with.
    fn sign(&self, tenant: Audience<'_>, user: &str, auth_revision: u64) -> Option<String>;
    /// Returns `None` for a token that is not valid now for this tenant.
    fn verify(&self, tenant: Audience<'_>, token: &str) -> Option<SignedLogin>;
}

/// The logins of all tenants, as this member knows them.
#[derive(Debug)]
pub struct Logins {
    ttl: Duration,
    hears: AtomicBool,
    signed: OnceLock<Arc<dyn SignedTokens>>,
    by_tenant: Mutex<HashMap<TenantId, HashMap<Digest, Login>>>,
}

#[derive(Debug)]
struct Login {
    user: String,
    auth_revision: u64,
    ends: Instant,
}

/// Returns a new token in the form of etcd's: random letters, and a number in the place of etcd's
/// log index.
pub fn draw_token(revision: i64) -> String {
    let mut rng = rand::rng();
    let letter = |_| char::from(if rng.random() { b'a' } else { b'A' } + rng.random_range(0..26));
    let letters: String = (0..TOKEN_LETTERS).map(letter).collect();
    format!("{letters}.{revision}")
}

/// Returns the digest by which members and the log know a token.
pub fn digest_of(token: &str) -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(token))
}

impl Logins {
    pub fn new(ttl: Duration) -> Self {
        Logins {
            ttl: ttl.min(TOKEN_TTL_MAX),
            hears: AtomicBool::new(false),
            signed: OnceLock::new(),
            by_tenant: Mutex::default(),
        }
    }

    /// Makes this member give out and accept signed tokens. Only the first call has an effect.
    pub fn sign_with(&self, tokens: Arc<dyn SignedTokens>) {
        self.signed.get_or_init(|| tokens);
    }

    pub fn signed(&self) -> Option<&dyn SignedTokens> {
        self.signed.get().map(AsRef::as_ref)
    }

    /// Makes logins count from now on. The ones applied before are old, because they were replayed
    /// from the log.
    pub fn begin(&self) {
        self.hears.store(true, Ordering::Release);
    }

    /// Adds a login. Called on the apply thread.
    pub fn add(&self, tenant: TenantId, user: &str, auth_revision: u64, token: &Bytes, now: Instant) {
        let Ok(digest) = Digest::try_from(&token[..]) else { return };
        if self.hears.load(Ordering::Acquire) {
            let login = Login { user: user.to_string(), auth_revision, ends: now + self.ttl };
            self.by_tenant.lock().entry(tenant).or_default().insert(digest, login);
        }
    }

    /// Returns the user that a token belongs to, and the auth revision of the login. The time until
    /// the login ends starts anew.
    pub fn find(&self, tenant: TenantId, token: &str, now: Instant) -> Option<(String, u64)> {
        let digest = Digest::from(Sha256::digest(token));
        let mut by_tenant = self.by_tenant.lock();
        let login = by_tenant.get_mut(&tenant)?.get_mut(&digest).filter(|login| login.ends > now)?;
        login.ends = now + self.ttl;
        Some((login.user.clone(), login.auth_revision))
    }

    /// Returns whether the tenant has as many logins as it may.
    pub fn are_full(&self, tenant: TenantId) -> bool {
        self.by_tenant.lock().get(&tenant).is_some_and(|logins| logins.len() >= LOGINS_MAX)
    }

    /// Removes logins that have ended. The lock is released after each tenant, because the apply
    /// thread may wait for it.
    pub(crate) fn sweep(&self, now: Instant) {
        let tenants: Vec<TenantId> = self.by_tenant.lock().keys().copied().collect();
        for tenant in tenants {
            let mut by_tenant = self.by_tenant.lock();
            if let Some(logins) = by_tenant.get_mut(&tenant) {
                logins.retain(|_, login| login.ends > now);
                if logins.is_empty() {
                    by_tenant.remove(&tenant);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_lasts_while_it_is_used() {
        let (logins, start) = (Logins::new(Duration::from_secs(10)), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let (token, other) = (draw_token(7), draw_token(7));
        let (letters, number) = token.split_once('.').unwrap();
        assert!(letters.len() == TOKEN_LETTERS && letters.chars().all(|letter| letter.is_ascii_alphabetic()));
        assert_eq!(number, "7");

        logins.add(TenantId(1), "alice", 3, &digest_of(&token), start);
        assert_eq!(logins.find(TenantId(1), &token, start), None, "replayed logins do not count");
        logins.begin();
        logins.add(TenantId(1), "alice", 3, &digest_of(&token), start);
        for seconds in [0, 9, 18] {
            assert_eq!(logins.find(TenantId(1), &token, at(seconds)), Some(("alice".to_string(), 3)), "{seconds}");
        }
        for (tenant, token, seconds) in [(1, &other, 18), (2, &token, 18), (1, &token, 28)] {
            assert_eq!(logins.find(TenantId(tenant), token, at(seconds)), None);
        }
        logins.sweep(at(27));
        assert!(!logins.by_tenant.lock().is_empty());
        logins.sweep(at(28));
        assert!(logins.by_tenant.lock().is_empty());
    }

    #[test]
    fn a_login_may_last_for_ever() {
        let (logins, token) = (Logins::new(Duration::MAX), draw_token(7));
        logins.begin();
        logins.add(TenantId(1), "alice", 3, &digest_of(&token), Instant::now());
        assert!(logins.find(TenantId(1), &token, Instant::now()).is_some());
    }
}
