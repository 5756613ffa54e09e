//! JSON Web Tokens as logins: `--auth-token=jwt,sign-method=…,priv-key=…,pub-key=…,ttl=…`.
//!
//! The claims are etcd's: `username`, `revision` (of users and roles), and optionally `exp` and
//! `nbf`. Whoever has the key may sign tokens too.
//!
//! What must hold: one key serves all tenants, and a token counts for one alone. The claim `tenant`
//! names it; a token without that claim is for `default`. The flag chooses the method, never the
//! token. Nothing of a token is parsed before its signature is verified.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use openssl::bn::BigNum;
use openssl::ecdsa::EcdsaSig;
use openssl::hash::MessageDigest;
use openssl::pkey::{PKey, Private, Public};
use openssl::sign::Signer;
use openssl::x509::X509;
use serde_json::{Value, json};
use tenure_cell::member::logins::{Audience, SignedLogin, SignedTokens, TOKEN_TTL_DEFAULT};
use tenure_cell::settings::parse_duration;
use tenure_cell::{DEFAULT_TENANT, now_ms};
use tenure_x509::files;
use tenure_x509::signature::Scheme;

/// Signs and verifies tokens.
pub struct Jwt {
    method: String,
    keys: Keys,
    ttl: Duration,
    /// Options that mean nothing. etcd warns of them too.
    pub(crate) unknown_options: Vec<String>,
}

enum Keys {
    Secret(MessageDigest, PKey<Private>),
    /// Without the private key, members only verify.
    Pair(Scheme, PKey<Public>, Option<PKey<Private>>),
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Jwt").field("method", &self.method).field("ttl", &self.ttl).finish_non_exhaustive()
    }
}

impl Jwt {
    /// Reads the options that follow `jwt,` in the flag, and the files that they name.
    ///
    /// # Errors
    /// One line that names the wrong option.
    pub fn from_options(text: &str) -> Result<Self, String> {
        let mut options = BTreeMap::new();
        for option in text.split(',').filter(|option| !option.trim().is_empty()) {
            let (name, value) = option.split_once('=').ok_or_else(|| format!("{option:?}: want NAME=VALUE"))?;
            if options.insert(name.trim(), value.trim()).is_some() {
                return Err(format!("{name} is given twice"));
            }
        }

        let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
        let ttl = take("ttl")
            .map_or(Ok(TOKEN_TTL_DEFAULT), parse_duration)
            .map_err(|wrong| format!("ttl: {}", wrong.want))?;
        let method = take("sign-method").unwrap_or_default().to_string();
        let keys = Keys::read(&method, take("priv-key").map(Path::new), take("pub-key").map(Path::new))?;
        Ok(Jwt { method, keys, ttl, unknown_options: options.into_keys().map(Into::into).collect() })
    }
}

impl Keys {
    fn read(method: &str, private: Option<&Path>, public: Option<&Path>) -> Result<Self, String> {
        let (family, bits) = method.split_at_checked(2).unwrap_or_default();
        let digest_and_curve = match bits {
            "256" => Some((MessageDigest::sha256(), 256)),
            "384" => Some((MessageDigest::sha384(), 384)),
            "512" => Some((MessageDigest::sha512(), 521)),
            _ => None,
        };

        let scheme = match (family, digest_and_curve) {
            ("HS", Some((digest, _))) => {
                let path = private.ok_or("want priv-key, the file with the secret")?;
                let secret = files::read(path).map_err(|error| unread(path, error))?;
                let key = if secret.is_empty() { None } else { PKey::hmac(&secret).ok() };
                return Ok(Keys::Secret(digest, key.ok_or_else(|| unread(path, "the file is empty"))?));
            }
            ("RS", Some((digest, _))) => Scheme::RsaPkcs1(digest),
            ("PS", Some((digest, _))) => Scheme::RsaPss(digest),
            ("ES", Some((digest, curve_bits))) => Scheme::Ecdsa(digest, curve_bits),
            _ if method == "EdDSA" => Scheme::Ed25519,
            _ => {
                return Err(
                    "sign-method: want EdDSA, or RS, PS, ES or HS with 256, 384 or 512, such as RS256".to_string()
                );
            }
        };

        let private = private.map(private_key).transpose()?;
        let public = match (public, &private) {
            (Some(path), _) => public_key(path)?,
            (None, Some(key)) => key
                .public_key_to_der()
                .and_then(|der| PKey::public_key_from_der(&der))
                .map_err(|error| error.to_string())?,
            (None, None) => return Err("want priv-key, or pub-key if only clients sign".to_string()),
        };

        if private.as_ref().is_some_and(|private| !private.public_eq(&public)) {
            return Err("public and private keys don't match".to_string());
        }
        if !scheme.fits(&public) || private.as_ref().is_some_and(|key| scheme.sign(key, b"trial").is_err()) {
            return Err(format!("the key is of another kind or size than sign-method={method} needs"));
        }
        Ok(Keys::Pair(scheme, public, private))
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            Keys::Secret(digest, key) => Signer::new(*digest, key).ok()?.sign_oneshot_to_vec(message).ok(),
            Keys::Pair(scheme, _, private) => {
                let signature = scheme.sign(private.as_ref()?, message).ok()?;
                let Scheme::Ecdsa(_, bits) = scheme else { return Some(signature) };

                // A token has both numbers of ECDSA at their full width, and no DER.
                let numbers = EcdsaSig::from_der(&signature).ok()?;
                let width = bits.div_ceil(8).cast_signed();
                let r = numbers.r().to_vec_padded(width).ok()?;
                let s = numbers.s().to_vec_padded(width).ok()?;
                Some([r, s].concat())
            }
        }
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> Option<()> {
        let is_valid = match self {
            Keys::Secret(..) => {
                let right = self.sign(message)?;
                right.len() == signature.len() && openssl::memcmp::eq(&right, signature)
            }
            Keys::Pair(scheme @ Scheme::Ecdsa(_, bits), public, _) => {
                let (r, s) = signature.split_at_checked(bits.div_ceil(8) as usize)?;
                if r.len() != s.len() {
                    return None;
                }

                let r = BigNum::from_slice(r).ok()?;
                let s = BigNum::from_slice(s).ok()?;
                let der = EcdsaSig::from_private_components(r, s).ok()?.to_der().ok()?;
                scheme.verifies(public, message, &der)
            }
            Keys::Pair(scheme, public, _) => scheme.verifies(public, message, signature),
        };
        if is_valid { Some(()) } else { None }
    }
}

fn unread(path: &Path, why: impl fmt::Display) -> String {
    format!("read {}: {why}", path.display())
}

fn private_key(path: &Path) -> Result<PKey<Private>, String> {
    let der = files::private_key(path).map_err(|error| unread(path, files::explain(&error)))?;
    PKey::private_key_from_der(der.secret_der()).map_err(|_| unread(path, "the key is damaged"))
}

fn public_key(path: &Path) -> Result<PKey<Public>, String> {
    let pem = files::read_pem(path).map_err(|error| unread(path, error))?;
    // Without a passphrase OpenSSL would ask for one at the terminal.
    let key = PKey::public_key_from_pem_passphrase(pem.as_bytes(), b"");
    let key = key.or_else(|_| X509::from_pem(pem.as_bytes())?.public_key());
    key.map_err(|_| unread(path, "want a public key or a certificate in PEM"))
}

fn read_part(part: &str) -> Option<Value> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}

impl SignedTokens for Jwt {
    fn sign(&self, tenant: Audience<'_>, user: &str, auth_revision: u64) -> Option<String> {
        let claims = json!({
            "username": user,
            "revision": auth_revision,
            "exp": Duration::from_millis(now_ms().unsigned_abs()).saturating_add(self.ttl).as_secs(),
            "tenant": tenant.name,
            "cluster_id": format!("{:x}", tenant.cluster_id),
        });

        let header = json!({ "alg": self.method, "typ": "JWT" });
        let signed = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = self.keys.sign(signed.as_bytes())?;
        Some(format!("{signed}.{}", BASE64.encode(signature)))
    }

    fn verify(&self, tenant: Audience<'_>, token: &str) -> Option<SignedLogin> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        self.keys.verify(signed.as_bytes(), &BASE64.decode(signature).ok()?)?;

        let header = read_part(header)?;
        let claims = read_part(claims)?;

        let now_seconds = now_ms() as f64 / 1e3;
        let seconds = |name, without| claims.get(name).map_or(Some(without), Value::as_f64);
        let is_of_method = *header.get("alg")? == self.method;
        let is_current = (seconds("nbf", 0.0)?..seconds("exp", f64::INFINITY)?).contains(&now_seconds);
        let is_of_tenant = claims.get("tenant").map_or(Some(DEFAULT_TENANT), Value::as_str)? == tenant.name;
        let is_of_cluster = claims.get("cluster_id").is_none_or(|id| *id == format!("{:x}", tenant.cluster_id));
        if !(is_of_method && is_current && is_of_tenant && is_of_cluster) {
            return None;
        }

        #[expect(clippy::cast_possible_truncation, reason = "etcd cuts off a fraction too")]
        let auth_revision = claims.get("revision")?.as_f64()? as u64;
        let user = claims.get("username")?.as_str()?.to_string();
        Some(SignedLogin { user, auth_revision })
    }
}
