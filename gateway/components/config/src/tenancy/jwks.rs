//! Fetches and caches the signing keys of an OpenID Connect issuer.

use std::{
    collections::HashMap,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use engine::{
    batch::Refusal,
    graph::{ComponentError, ErrorContext},
    tenancy::{Principal, state_file},
};
use http::HeaderMap;
use jsonwebtoken::{
    AlgorithmFamily, DecodingKey, Header,
    jwk::{Jwk, PublicKeyUse},
};
use parking_lot::Mutex;
use serde_json::Value;
use sha2::{Digest, Sha256};
use support::blocks::http_client::{HttpClient, url};
use tokio::time::{Instant, sleep_until};

/// The timeout of each request to the issuer. Clients can be waiting for two of them.
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);

/// The minimum time between fetches, so that forged key IDs cannot flood the issuer.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The largest discovery document or key set.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The most verified tokens that are cached. A signature check costs more than a small request.
const VERIFIED_MAX: usize = 20_000;

/// A cached token counts once towards [`VERIFIED_MAX`] for each this many tenants that it permits.
const TENANTS_PER_ENTRY: usize = 4;

/// The client of a verified token, and the token's expiry time in Unix seconds.
type VerifiedToken = (Arc<Principal>, u64);

/// The keys of one fetch, and the tokens that they have verified.
#[derive(Debug, Default)]
pub struct SigningKeys {
    /// The keys as the issuer published them.
    published: Vec<Value>,
    keys: Vec<(Option<String>, DecodingKey)>,
    /// The login and expiry time of tokens, by their SHA-256 hash.
    verified: Mutex<HashMap<[u8; 32], VerifiedToken>>,
}

impl SigningKeys {
    /// Skips keys of unknown types, encryption keys, and symmetric keys, which anyone who can read
    /// the key set could sign with.
    fn new(published: Vec<Value>) -> Self {
        let usable = |value: &Value| {
            let jwk: Jwk = serde_json::from_value(value.clone()).ok()?;
            let key = DecodingKey::from_jwk(&jwk).ok()?;
            let signs = jwk.common.public_key_use != Some(PublicKeyUse::Encryption);
            (signs && key.family() != AlgorithmFamily::Hmac).then_some((jwk.common.key_id, key))
        };
        Self {
            keys: published.iter().filter_map(usable).collect(),
            published,
            verified: Mutex::default(),
        }
    }

    /// The keys that may have signed a token.
    pub fn candidates(&self, header: &Header) -> Vec<&DecodingKey> {
        let fits = |(id, key): &&(Option<String>, DecodingKey)| {
            let has_id = id.is_none() || header.kid.is_none() || *id == header.kid;
            has_id && key.family() == header.alg.family()
        };
        self.keys.iter().filter(fits).map(|(_, key)| key).collect()
    }

    /// The login of a token that was verified before and has not expired.
    pub fn cached(&self, hash: &[u8; 32]) -> Option<Arc<Principal>> {
        let verified = self.verified.lock();
        let (principal, expiry) = verified.get(hash)?;
        (jsonwebtoken::get_current_timestamp() < *expiry).then(|| principal.clone())
    }

    pub fn cache(&self, hash: [u8; 32], principal: Arc<Principal>, expiry: u64) {
        let mut verified = self.verified.lock();
        let weight = 1 + principal.tenants.len() / TENANTS_PER_ENTRY;
        if verified.len() * weight >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(hash, (principal, expiry));
    }
}

/// An issuer's current keys. They stay in use while the issuer is unreachable, also after a
/// restart.
#[derive(Debug)]
pub struct KeyCache {
    client: HttpClient,
    issuer: String,
    jwks_url: Option<String>,
    keys: ArcSwap<SigningKeys>,
    /// The copy of the keys on disk. `None` during validation.
    file: Option<PathBuf>,
    /// The start and the result of the last fetch. It is locked during a fetch.
    last_fetch: tokio::sync::Mutex<Option<(Instant, Result<(), Refusal>)>>,
}

impl KeyCache {
    pub fn new(
        client: HttpClient,
        issuer: String,
        jwks_url: Option<String>,
        storage: Option<&Path>,
    ) -> Self {
        let origin = Sha256::digest(format!(
            "{issuer} {}",
            jwks_url.as_deref().unwrap_or_default()
        ));
        let file = storage.map(|directory| directory.join(format!("issuer-keys-{origin:x}.json")));
        let saved = file.as_deref().map(state_file::load);

        Self {
            client,
            issuer,
            jwks_url,
            keys: ArcSwap::from_pointee(SigningKeys::new(saved.unwrap_or_default())),
            file,
            last_fetch: tokio::sync::Mutex::default(),
        }
    }

    pub fn keys(&self) -> Arc<SigningKeys> {
        self.keys.load_full()
    }

    /// Fetches the keys unless they are newer than `age_max`. Concurrent callers share one fetch.
    ///
    /// # Errors
    /// A retryable refusal: a client must not drop data because the issuer is down.
    pub async fn refresh(&self, age_max: Duration) -> Result<(), Refusal> {
        let called = Instant::now();
        let mut last_fetch = self.last_fetch.lock().await;
        if let Some((started, result)) = &*last_fetch {
            if *started >= called || (result.is_ok() && called - *started < age_max) {
                return result.clone();
            }
            sleep_until(*started + FETCH_INTERVAL_MIN).await;
        }
        let failed = |cause: &dyn std::fmt::Display| {
            let message = format!(
                "failed to fetch the signing keys of {}: {cause}",
                self.issuer
            );
            Refusal::unavailable("issuer_unavailable", message)
        };
        // Recorded first, so that a client that disconnects does not bypass the interval.
        let cancelled = Err(failed(&"the request was cancelled"));
        let (_, result) = last_fetch.insert((Instant::now(), cancelled));
        *result = self.fetch().await.map_err(|error| failed(&error));
        result.clone()
    }

    async fn fetch(&self) -> Result<(), ComponentError> {
        let jwks_url = match &self.jwks_url {
            Some(url) => url.clone(),
            None => {
                let base = self.issuer.trim_end_matches('/');
                let url = format!("{base}/.well-known/openid-configuration");
                let discovery = self.get(&url).await.context("discovery document")?;
                let jwks_url = discovery["jwks_uri"].as_str();
                jwks_url
                    .ok_or("the discovery document has no jwks_uri")?
                    .to_owned()
            }
        };
        let document = self.get(&jwks_url).await.context("key set")?;
        let new = SigningKeys::new(document["keys"].as_array().cloned().unwrap_or_default());
        if new.keys.is_empty() {
            return Err("the key set has no RSA, ECDSA or Ed25519 signing key".into());
        }
        if new.published != self.keys().published {
            let published = new.published.clone();
            self.keys.store(Arc::new(new));
            if let Some(file) = self.file.clone() {
                engine::task::run_blocking(move || save_keys(&file, &published)).await?;
            }
        }
        Ok(())
    }

    async fn get(&self, address: &str) -> Result<Value, ComponentError> {
        let address = url(address)?;
        let headers = HeaderMap::new();
        let response = self
            .client
            .get_whole(&address, &headers, FETCH_TIMEOUT, DOCUMENT_BYTES_MAX);
        let response = response.await?;
        if !response.status().is_success() {
            return Err(format!("the server responded with {}", response.status()).into());
        }
        Ok(serde_json::from_slice(response.body())?)
    }
}

fn save_keys(path: &Path, published: &[Value]) {
    // Blocks with the same issuer share a file.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock();

    if let Err(error) = state_file::replace(path, |file| serde_json::to_writer(file, published)) {
        tracing::warn!(path = %path.display(), "failed to save the signing keys of a JWT issuer: {error}");
        // A restart must not bring back keys that the issuer has withdrawn.
        fs::remove_file(path).ok();
    }
}
