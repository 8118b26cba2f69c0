//! Per-object locks, which prevent concurrent publishes of one version with different contents.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
pub struct ObjectLocks {
    objects: Mutex<BTreeSet<ObjectUuid>>,
    ended: Condvar,
}

/// Holds the lock on some objects until it is dropped.
pub struct ObjectLockGuard<'w> {
    locks: &'w ObjectLocks,
    objects: BTreeSet<ObjectUuid>,
}

impl ObjectLocks {
    /// Waits until all of these are free, and locks them at once to avoid deadlock.
    pub fn lock(&self, objects: BTreeSet<ObjectUuid>) -> ObjectLockGuard<'_> {
        let is_busy = |taken: &mut BTreeSet<ObjectUuid>| !taken.is_disjoint(&objects);
        let mut taken = self.objects.lock();
        self.ended.wait_while(&mut taken, is_busy);
        taken.extend(&objects);
        drop(taken);
        ObjectLockGuard { locks: self, objects }
    }

    /// Waits for the publishes that are under way now, but not for later ones.
    pub(crate) fn wait_for_running_publishes(&self) {
        let mut taken = self.objects.lock();
        let mut awaited = taken.clone();
        while !awaited.is_empty() {
            self.ended.wait(&mut taken);
            awaited.retain(|object| taken.contains(object));
        }
    }

    /// Whether [`Self::lock`] would wait for this object.
    pub fn is_locked(&self, object: &ObjectUuid) -> bool {
        self.objects.lock().contains(object)
    }
}

impl Drop for ObjectLockGuard<'_> {
    fn drop(&mut self) {
        self.locks.objects.lock().retain(|object| !self.objects.contains(object));
        self.locks.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn nobody_publishes_what_somebody_else_is_publishing() {
        let under_way = ObjectLocks::default();
        let inside = [const { AtomicUsize::new(0) }; 4];
        let publish = |first: usize| {
            for round in 0..200 {
                let objects = [first, (first + round) % 4];
                let passage = under_way.lock(objects.iter().map(|n| ObjectUuid([*n as u8; 16])).collect());
                let counted: BTreeSet<usize> = objects.into();
                assert!(counted.iter().all(|n| inside[*n].fetch_add(1, Ordering::SeqCst) == 0));
                std::thread::yield_now();
                assert!(counted.iter().all(|n| inside[*n].fetch_sub(1, Ordering::SeqCst) == 1));
                drop(passage);
            }
        };
        std::thread::scope(|scope| (0..4).for_each(|first| drop(scope.spawn(move || publish(first)))));
        assert!(under_way.objects.lock().is_empty());
    }
}
