//! Fetches and caches the identity provider's public keys (RFC 7517), each with the algorithms that it may sign with.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use parking_lot::RwLock;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::outbound::{OutboundClient, OutboundError};

pub(super) const KEYS_BYTES_MAX: usize = 1 << 20;
/// Age at which the keys are fetched again, so that a revoked key stops working.
pub(super) const FRESH_FOR: Duration = Duration::from_secs(600);
/// How long stale keys are used while fetching fails. It is bounded because whoever stole a key may also block the provider.
pub(super) const STALE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// Minimum time between fetches, so that tokens with unknown key ids cannot flood the provider.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum JwksSource {
    File(PathBuf),
    Server { remote: OutboundClient, path: String, query: Option<String> },
}

pub(super) struct KeyCache {
    source: JwksSource,
    keys: RwLock<Arc<KeySet>>,
    /// Locked during a fetch.
    refresh: Arc<Mutex<JwksRefreshTimes>>,
}

/// When the last fetch succeeded, and when one was last tried.
#[derive(Clone, Copy, Default)]
struct JwksRefreshTimes {
    last_success: Option<Instant>,
    last_attempt: Option<Instant>,
}

impl KeyCache {
    /// Reads the keys if they are in a file; a server is asked on first use, so it may be down at the start.
    pub(super) fn open(source: JwksSource) -> Result<Self, OidcError> {
        let (keys, done) = match &source {
            JwksSource::File(path) => (read_key_set_file(path)?, Some(Instant::now())),
            JwksSource::Server { .. } => (KeySet::default(), None),
        };
        let refresh = Mutex::new(JwksRefreshTimes { last_success: done, last_attempt: None });
        Ok(Self { source, keys: RwLock::new(Arc::new(keys)), refresh: Arc::new(refresh) })
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        self.keys.read().clone()
    }

    /// Fetches the keys if they are old or lack `key_id`.
    pub(super) async fn refresh_if_needed(self: &Arc<Self>, key_id: Option<&str>) {
        // Wait for a fetch that is already running only if no keys are cached.
        let mut refresh = match self.refresh.clone().try_lock_owned() {
            Ok(refresh) => refresh,
            Err(_) if self.keys().is_empty() => self.refresh.clone().lock_owned().await,
            Err(_) => return,
        };

        let needs_fetch = has_elapsed(refresh.last_success, FRESH_FOR) || self.keys().find(key_id).is_none();
        if !needs_fetch || !has_elapsed(refresh.last_attempt, RETRY_INTERVAL) {
            return;
        }
        refresh.last_attempt = Some(Instant::now());

        // In a task of its own, so that a client that disconnects does not cancel the fetch for everybody.
        let key_cache = self.clone();
        let fetch = cresset_tasks::spawn(async move {
            let outcome = key_cache.fetch_keys().await;
            key_cache.cache_fetch_outcome(outcome, &mut refresh);
        });
        if fetch.await.is_err() {
            tracing::error!("the task that reads the identity provider's keys failed");
        }
    }

    /// Caches the fetched keys. After a failure, keeps the old ones unless they are too stale.
    fn cache_fetch_outcome(&self, outcome: Result<KeySet, OidcError>, refresh: &mut JwksRefreshTimes) {
        match outcome {
            Ok(keys) => {
                *self.keys.write() = Arc::new(keys);
                refresh.last_success = Some(Instant::now());
            }
            Err(error) if has_elapsed(refresh.last_success, STALE_MAX) => {
                *self.keys.write() = Arc::default();
                tracing::error!(%error, "the identity provider's keys cannot be read: rejecting all tokens until this is fixed");
            }
            Err(error) => {
                tracing::warn!(%error, "the identity provider's keys cannot be read: using the cached keys for up to a day");
            }
        }
    }

    #[cfg(test)]
    pub(super) fn backdate_refresh_times(&self, span: Duration) {
        let mut refresh = self.refresh.try_lock().unwrap();
        let JwksRefreshTimes { last_success: done, last_attempt: tried } = *refresh;
        *refresh = JwksRefreshTimes {
            last_success: done.map(|done| done - span),
            last_attempt: tried.map(|tried| tried - span),
        };
    }

    pub(super) async fn fetch_keys(&self) -> Result<KeySet, OidcError> {
        match &self.source {
            JwksSource::File(path) => read_key_set_file(path),
            JwksSource::Server { remote, path, query } => {
                let request = remote.build_request_with_query(Method::GET, path, query.as_deref());
                let response = timeout(FETCH_TIMEOUT, remote.send(request, KEYS_BYTES_MAX)).await;
                let response = response.map_err(|_| OutboundError::Timeout)??;
                if !response.status.is_success() {
                    return Err(OidcError::Status(response.status));
                }
                KeySet::parse(&response.body).ok_or(OidcError::NoKeys)
            }
        }
    }
}

/// Whether `span` has passed since an event, or the event has never happened.
fn has_elapsed(since: Option<Instant>, span: Duration) -> bool {
    since.is_none_or(|since| since.elapsed() >= span)
}

fn read_key_set_file(path: &Path) -> Result<KeySet, OidcError> {
    let unreadable = |source| OidcError::File { path: path.to_owned(), source };
    KeySet::parse(&std::fs::read(path).map_err(unreadable)?).ok_or(OidcError::NoKeys)
}

const KEYS_MAX: usize = 100;

#[derive(Default)]
pub(super) struct KeySet(Vec<JwtVerificationKey>);

pub(super) struct JwtVerificationKey {
    name: Option<String>,
    pub(super) algorithms: &'static [Algorithm],
    pub(super) key: DecodingKey,
}

#[derive(Deserialize)]
struct JwksDocument {
    keys: Vec<Value>,
}

impl KeySet {
    /// Skips keys of other types and purposes; `None` if none is left.
    pub(super) fn parse(document: &[u8]) -> Option<Self> {
        let document: JwksDocument = serde_json::from_slice(document).ok()?;
        let parse = |key: Value| JwtVerificationKey::new(&serde_json::from_value(key).ok()?);
        let keys: Vec<JwtVerificationKey> = document.keys.into_iter().take(KEYS_MAX).filter_map(parse).collect();
        (!keys.is_empty()).then_some(Self(keys))
    }

    /// The key with this id; without an id, the only key.
    pub(super) fn find(&self, name: Option<&str>) -> Option<&JwtVerificationKey> {
        match (name, self.0.as_slice()) {
            (Some(name), keys) => keys.iter().find(|key| key.name.as_deref() == Some(name)),
            (None, [only]) => Some(only),
            (None, _) => None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl JwtVerificationKey {
    fn new(key: &Jwk) -> Option<Self> {
        if !matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature)) {
            return None;
        }
        let algorithms = allowed_algorithms(&key.algorithm, key.common.key_algorithm)?;
        Some(Self { name: key.common.key_id.clone(), algorithms, key: DecodingKey::from_jwk(key).ok()? })
    }
}

/// Returns the JWT signature algorithms that we accept with one of the identity provider's keys, given its type and
/// the algorithm that it states. `None` means that the key is unusable.
///
/// Asymmetric algorithms only: a shared secret would let this hub forge tokens, and would allow algorithm
/// confusion.
fn allowed_algorithms(key: &AlgorithmParameters, stated: Option<KeyAlgorithm>) -> Option<&'static [Algorithm]> {
    match (key, stated) {
        // `alg` is optional (RFC 7517 section 4.4), and an RSA key implies neither padding nor hash.
        (AlgorithmParameters::RSA(_), None) => Some(&[
            Algorithm::RS256,
            Algorithm::RS384,
            Algorithm::RS512,
            Algorithm::PS256,
            Algorithm::PS384,
            Algorithm::PS512,
        ]),

        // An RSA key that states its algorithm is held to it.
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS256)) => Some(&[Algorithm::RS256]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS384)) => Some(&[Algorithm::RS384]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::RS512)) => Some(&[Algorithm::RS512]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS256)) => Some(&[Algorithm::PS256]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS384)) => Some(&[Algorithm::PS384]),
        (AlgorithmParameters::RSA(_), Some(KeyAlgorithm::PS512)) => Some(&[Algorithm::PS512]),

        // A curve has exactly one algorithm, and a stated one must agree with it.
        (AlgorithmParameters::EllipticCurve(key), stated) => match (&key.curve, stated) {
            (EllipticCurve::P256, None | Some(KeyAlgorithm::ES256)) => Some(&[Algorithm::ES256]),
            (EllipticCurve::P384, None | Some(KeyAlgorithm::ES384)) => Some(&[Algorithm::ES384]),
            _ => None,
        },
        (AlgorithmParameters::OctetKeyPair(_), None | Some(KeyAlgorithm::EdDSA)) => Some(&[Algorithm::EdDSA]),

        // Shared secrets, and keys whose stated algorithm is not a signature algorithm of their type.
        _ => None,
    }
}

/// Why the identity provider's keys are unavailable.
#[derive(Debug, Error)]
pub enum OidcError {
    /// Neither or both of `keys` and `keys_url` are set.
    #[error("[national.oidc] needs either `keys` or `keys_url`")]
    Source,
    /// `keys_url` is invalid.
    #[error("invalid `keys_url` `{0}`: expected a URL like https://login.example/keys")]
    Address(String),
    #[error("cannot read `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The key set has no usable key.
    #[error("the identity provider's key set contains no supported signing key")]
    NoKeys,
    #[error("the identity provider responds to `keys_url` with {0}")]
    Status(StatusCode),
    /// The provider does not answer.
    #[error("the identity provider's keys cannot be fetched: {0}")]
    Outbound(#[from] OutboundError),
}
