//! Concurrency limits per account or organisation, so that a greedy client delays only itself.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// One semaphore for each key. Keys are never evicted: they come from accounts, which outsiders cannot create.
pub struct KeyedSemaphore<K> {
    permits_each: usize,
    semaphores: Mutex<HashMap<K, Arc<Semaphore>>>,
}

impl<K: Eq + Hash> KeyedSemaphore<K> {
    /// Each key gets `permits_each` permits.
    pub fn new(permits_each: usize) -> Self {
        Self { permits_each, semaphores: Mutex::default() }
    }

    pub fn get_or_create(&self, key: K) -> Arc<Semaphore> {
        let mut semaphores = self.semaphores.lock();
        semaphores.entry(key).or_insert_with(|| Arc::new(Semaphore::new(self.permits_each))).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_permits() {
        let permits = KeyedSemaphore::new(2);
        let semaphores = [0; 2].map(|_| permits.get_or_create("a").try_acquire_owned().unwrap());
        assert!(permits.get_or_create("a").try_acquire_owned().is_err(), "a place too many");
        assert!(permits.get_or_create("b").try_acquire_owned().is_ok());
        drop(semaphores);
        assert!(permits.get_or_create("a").try_acquire_owned().is_ok(), "a place is lost");
    }
}
