//! Limits the rate and concurrency of each client, with bounded memory, so that a greedy one delays only itself.

use std::collections::HashMap;
use std::hash::Hash;
use std::num::NonZeroU32;
use std::sync::Arc;

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Maximum number of tracked keys. Idle keys are evicted at this limit.
const KEYS_MAX: usize = 65_536;

pub(crate) struct RateLimit<K: Hash + Eq + Clone>(DefaultKeyedRateLimiter<K>);

/// A sustained rate with a burst size. Use only in constants, where a zero argument is a compile error.
pub(crate) const fn build_rate_quota(per_second: u32, burst: u32) -> Quota {
    let per_second = NonZeroU32::new(per_second).expect("a rate is above zero");
    Quota::per_second(per_second).allow_burst(NonZeroU32::new(burst).expect("a burst is above zero"))
}

impl<K: Hash + Eq + Clone> RateLimit<K> {
    pub(crate) fn new(quota: Quota) -> Self {
        Self(RateLimiter::keyed(quota))
    }

    /// Takes one token; `false` if there is none, or if there are too many keys to track.
    pub(crate) fn try_acquire(&self, key: &K) -> bool {
        if self.0.len() >= KEYS_MAX {
            self.0.retain_recent();
        }
        self.0.len() < KEYS_MAX && self.0.check_key(key).is_ok()
    }
}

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
    fn each_key_has_its_own_burst() {
        let limit = RateLimit::new(build_rate_quota(1, 3));
        assert_eq!([0; 4].map(|_| limit.try_acquire(&"a")), [true, true, true, false]);
        assert!(limit.try_acquire(&"b"));
    }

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
