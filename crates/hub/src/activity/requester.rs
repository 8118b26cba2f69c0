//! Who is behind the request that the running code works for.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use cresset_protocol::ids::ObjectUuid;
use parking_lot::Mutex;

use super::record::{ActivityRecord, Actor};

/// With more records of reads than this, a request is recorded whatever its response.
const DEFERRED_MAX: usize = 16;

/// The author of one request, and what is recorded about that request so far.
pub struct Requester {
    /// Who sent it.
    pub actor: Actor,
    /// The method and the route's pattern. Never the path, which can hold a search term.
    pub route: String,
    pub(super) has_order: AtomicBool,
    pub(super) first_written: OnceLock<ObjectUuid>,
    /// Reads that wait until the response is known to have content; `None` if reads do not wait.
    deferred_reads: Mutex<Option<Vec<ActivityRecord>>>,
}

impl Requester {
    /// Describes a request.
    pub fn new(actor: Actor, route: String) -> Arc<Self> {
        Arc::new(Self {
            actor,
            route,
            has_order: AtomicBool::new(false),
            first_written: OnceLock::new(),
            deferred_reads: Mutex::new(None),
        })
    }

    /// The author of the current request; `None` in background work.
    pub fn current() -> Option<Arc<Self>> {
        cresset_tasks::current_context()
    }

    /// Runs the request's handler, so that what it does is attributed to this requester.
    pub async fn run<F: Future>(self: &Arc<Self>, handler: F) -> F::Output {
        cresset_tasks::with_context(self.clone(), handler).await
    }

    /// Whether the handler has recorded an order.
    pub fn has_order(&self) -> bool {
        self.has_order.load(Ordering::Relaxed)
    }

    /// The first object that the handler has written or withdrawn.
    pub fn first_written(&self) -> Option<ObjectUuid> {
        self.first_written.get().copied()
    }

    /// Keeps the records of reads back until [`Self::take_deferred_reads`].
    pub fn defer_reads(&self) {
        *self.deferred_reads.lock() = Some(Vec::new());
    }

    /// Returns the reads so far. Later ones, as of a streamed response, are recorded at once.
    pub fn take_deferred_reads(&self) -> Vec<ActivityRecord> {
        self.deferred_reads.lock().take().unwrap_or_default()
    }

    /// Keeps a record back, or returns it if it has to be recorded now.
    pub(crate) fn defer_or_return(&self, record: ActivityRecord) -> Option<ActivityRecord> {
        match self.deferred_reads.lock().as_mut() {
            Some(deferred) if deferred.len() < DEFERRED_MAX => {
                deferred.push(record);
                None
            }
            _ => Some(record),
        }
    }
}
