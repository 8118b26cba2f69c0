//! Caches the identity provider's keys.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use reqwest::Method;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::OidcError;
use super::key_set::KeySet;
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
