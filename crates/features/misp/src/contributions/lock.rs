//! One writer at a time for each event.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_protocol::ids::ObjectUuid;

#[derive(Clone, Default)]
pub(super) struct EventLocks(Arc<parking_lot::Mutex<BTreeSet<ObjectUuid>>>);

pub(crate) struct EventLock {
    locks: EventLocks,
    event: ObjectUuid,
}

impl EventLocks {
    pub(super) fn try_lock(&self, event: ObjectUuid) -> Option<EventLock> {
        let is_free = self.0.lock().insert(event);
        is_free.then(|| EventLock { locks: self.clone(), event })
    }
}

impl Drop for EventLock {
    fn drop(&mut self) {
        self.locks.0.lock().remove(&self.event);
    }
}
