//! A lock for work that is prepared outside it, and checked again only if somebody else held it meanwhile.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

/// A mutex that counts its releases.
#[derive(Debug, Default)]
pub struct CountedLock {
    mutex: Mutex<()>,
    releases: AtomicU64,
}

/// Holds a [`CountedLock`] until it is dropped.
#[must_use]
pub struct CountedLockGuard<'a> {
    releases: &'a AtomicU64,
    _held: MutexGuard<'a, ()>,
}

impl CountedLock {
    /// Waits for the lock.
    pub fn lock(&self) -> CountedLockGuard<'_> {
        CountedLockGuard { releases: &self.releases, _held: self.mutex.lock() }
    }

    /// How often the lock was released. If the count is the same later, under the lock, the protected data has not changed.
    pub(crate) fn release_count(&self) -> u64 {
        self.releases.load(Ordering::SeqCst)
    }
}

impl Drop for CountedLockGuard<'_> {
    fn drop(&mut self) {
        self.releases.fetch_add(1, Ordering::SeqCst);
    }
}
