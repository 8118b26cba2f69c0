//! Carries what must not reach the disk, such as new keys or the lines of a log, from one request to a later one.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::{Duration, Instant, sleep_until};

/// Keeps up to `MAX` values in memory, each for `LIFETIME_S` seconds. Another one replaces the oldest.
pub struct ExpiringValues<T, const MAX: usize, const LIFETIME_S: u64>(Arc<Mutex<VecDeque<(String, Instant, T)>>>);

impl<T, const MAX: usize, const LIFETIME_S: u64> Default for ExpiringValues<T, MAX, LIFETIME_S> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + 'static, const MAX: usize, const LIFETIME_S: u64> ExpiringValues<T, MAX, LIFETIME_S> {
    /// Adds a value. It hides an earlier one with the same key.
    pub fn insert(&self, key: String, value: T) {
        let end = Instant::now() + Duration::from_secs(LIFETIME_S);
        let mut values = self.0.lock();
        values.push_front((key, end, value));
        values.truncate(MAX);

        let values = self.0.clone();
        cresset_tasks::spawn(async move {
            sleep_until(end).await;
            values.lock().retain(|(_, expires, _)| *expires > end);
        });
    }

    /// `None` once the value is forgotten.
    pub fn get(&self, key: &str) -> Option<T> {
        self.0.lock().iter().find(|(known, ..)| known == key).map(|(.., value)| value.clone())
    }

    /// Removes a value, and returns it.
    pub fn take(&self, key: &str) -> Option<T> {
        let mut values = self.0.lock();
        let position = values.iter().position(|(known, ..)| known == key)?;
        values.remove(position).map(|(.., value)| value)
    }
}
