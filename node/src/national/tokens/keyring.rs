//! The identity provider's keys as this hub read them last, and when it reads them again.

use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};

use reqwest::Method;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::TokensError;
use super::keys::KeySet;
use crate::outbound::{OutboundError, Remote};

/// Largest key set.
pub(super) const KEYS_BYTES_MAX: usize = 1 << 20;
/// After so long a key set is read again: a key that the provider took back must not count for ever.
pub(super) const FRESH_FOR: Duration = Duration::from_secs(600);
/// So long keys count while they cannot be read again. Whoever has a key that was taken back may also stand between hub and provider.
pub(super) const COUNT_FOR: Duration = Duration::from_secs(24 * 3_600);
/// No sooner is it read again, whatever tokens name.
pub(super) const PAUSE: Duration = Duration::from_secs(30);
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the provider's keys come from.
pub(super) enum Source {
    File(PathBuf),
    Server { remote: Remote, path: String },
}

pub(super) struct Keyring {
    source: Source,
    keys: RwLock<Arc<KeySet>>,
    /// Held while the keys are read.
    reading: Arc<Mutex<Reading>>,
}

/// When the keys were read last, and when that was tried.
#[derive(Clone, Copy, Default)]
struct Reading {
    done: Option<Instant>,
    tried: Option<Instant>,
}

impl Keyring {
    /// Reads the keys if they are in a file. A provider that is away now is asked when somebody calls.
    pub(super) fn open(source: Source) -> Result<Self, TokensError> {
        let (keys, done) = match &source {
            Source::File(path) => (read_file(path)?, Some(Instant::now())),
            Source::Server { .. } => (KeySet::default(), None),
        };
        let reading = Mutex::new(Reading { done, tried: None });
        Ok(Self { source, keys: RwLock::new(Arc::new(keys)), reading: Arc::new(reading) })
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        self.keys.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn replace(&self, keys: KeySet) {
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(keys);
    }

    /// Reads the keys again if they are old, or do not have the one that is asked for.
    pub(super) async fn refresh(self: &Arc<Self>, named: Option<&str>) {
        // Only while there are no keys at all everybody waits for them.
        let mut reading = match self.reading.clone().try_lock_owned() {
            Ok(reading) => reading,
            Err(_) if self.keys().is_empty() => self.reading.clone().lock_owned().await,
            Err(_) => return,
        };
        let is_over = |since: Option<Instant>, span: Duration| since.is_none_or(|since| since.elapsed() >= span);
        let is_wanted = is_over(reading.done, FRESH_FOR) || self.keys().find(named).is_none();
        if !is_wanted || !is_over(reading.tried, PAUSE) {
            return;
        }
        reading.tried = Some(Instant::now());
        let keyring = self.clone();
        let read = async move {
            match keyring.read().await {
                Ok(keys) => {
                    keyring.replace(keys);
                    reading.done = Some(Instant::now());
                }
                Err(error) if is_over(reading.done, COUNT_FOR) => {
                    keyring.replace(KeySet::default());
                    tracing::error!(%error, "the identity provider's keys cannot be read: no token counts until they can");
                }
                Err(error) => {
                    tracing::warn!(%error, "the identity provider's keys cannot be read: the last ones count for a day");
                }
            }
        };
        // A task of its own: the keys are for everybody, and whoever showed this token may hang up.
        if tokio::spawn(read).await.is_err() {
            tracing::error!("reading the identity provider's keys came to no end");
        }
    }

    /// As if so much time had passed.
    #[cfg(test)]
    pub(super) fn pass(&self, span: Duration) {
        let mut reading = self.reading.try_lock().unwrap();
        let Reading { done, tried } = *reading;
        *reading = Reading { done: done.map(|done| done - span), tried: tried.map(|tried| tried - span) };
    }

    async fn read(&self) -> Result<KeySet, TokensError> {
        match &self.source {
            Source::File(path) => read_file(path),
            Source::Server { remote, path } => {
                let answer = timeout(FETCH_TIMEOUT, remote.send(remote.ask(Method::GET, path), KEYS_BYTES_MAX));
                let answer = answer.await.map_err(|_| OutboundError::Slow)??;
                let keys = answer.status.is_success().then(|| KeySet::parse(&answer.body)).flatten();
                keys.ok_or(TokensError::NoKeys)
            }
        }
    }
}

fn read_file(path: &Path) -> Result<KeySet, TokensError> {
    let unreadable = |source| TokensError::File { path: path.to_owned(), source };
    let bytes = std::fs::read(path).map_err(unreadable)?;
    KeySet::parse(&bytes).ok_or(TokensError::NoKeys)
}
