//! Rate limits by key, with bounded memory.

use std::hash::Hash;
use std::num::NonZeroU32;

use governor::{DefaultKeyedRateLimiter, Quota, RateLimiter};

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_burst() {
        let limit = RateLimit::new(build_rate_quota(1, 3));
        assert_eq!([0; 4].map(|_| limit.try_acquire(&"a")), [true, true, true, false]);
        assert!(limit.try_acquire(&"b"));
    }
}
