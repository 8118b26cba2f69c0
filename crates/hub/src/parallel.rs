//! Spreads the work on a batch of objects over the cores, at a lower priority than everything else.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::{panic, thread};

use cresset_protocol::ids::ObjectUuid;
use rayon::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};

/// Publishing and ingest have separate pools, so that incoming objects do not queue behind a large publish.
pub(crate) static PUBLISH: LazyThreadPool = LazyThreadPool(LazyLock::new(|| build_pool("publish")));
pub(crate) static INGEST: LazyThreadPool = LazyThreadPool(LazyLock::new(|| build_pool("ingest")));
pub(crate) static EXTRACT: LazyThreadPool = LazyThreadPool(LazyLock::new(|| build_pool("extract")));
pub(crate) static READ: LazyThreadPool = LazyThreadPool(LazyLock::new(|| build_pool("read")));

/// Fewer items are done in the caller's thread, so that a single object never waits for the pool.
const ITEMS_MIN: usize = 16;
/// A step on an object with this many values is worth a thread of its own.
pub(crate) const THREAD_VALUES_MIN: usize = 1 << 13;
/// Beyond this many values, an object's steps save memory rather than time.
pub(crate) const MODERATE_VALUES_MAX: usize = 1 << 20;
/// Added to the nice value of the pools' threads, which still get a tenth of a busy core.
const NICE: i32 = 10;
const IDLE_NICE: i32 = 19;

thread_local! {
    static IS_URGENT: Cell<bool> = const { Cell::new(false) };
}

/// Runs work. If it is urgent, its batches stay in this thread: they neither queue in a pool nor lose priority.
pub(crate) fn run_with_urgency_flag<T>(is_urgent: bool, work: impl FnOnce() -> T) -> T {
    /// Restores the flag even after a panic, because the thread is reused.
    struct UrgencyResetGuard(bool);
    impl Drop for UrgencyResetGuard {
        fn drop(&mut self) {
            IS_URGENT.set(self.0);
        }
    }
    let _restore = UrgencyResetGuard(IS_URGENT.replace(is_urgent));
    work()
}

/// A thread pool that starts with the first batch. If no threads can be created, the caller does the work.
pub(crate) struct LazyThreadPool(LazyLock<Option<ThreadPool>>);

impl LazyThreadPool {
    pub(crate) fn run_and_wait<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        match self.0.as_ref() {
            Some(pool) => pool.install(work),
            None => work(),
        }
    }

    /// Applies a function to every item. The results are in the order of the items.
    pub(crate) fn map<T: Send, U: Send>(&self, items: Vec<T>, function: impl Fn(T) -> U + Send + Sync) -> Vec<U> {
        let needs_pool = items.len() >= ITEMS_MIN && !IS_URGENT.get();
        if needs_pool && let Some(pool) = self.0.as_ref() {
            return pool.install(|| items.into_par_iter().map(function).collect());
        }
        items.into_iter().map(function).collect()
    }
}

/// Applies a function to every part of a bulk read, on all cores if there are many parts. The results are in their order.
pub fn map_read_parts<T: Send, U: Send>(parts: Vec<T>, function: impl Fn(T) -> U + Send + Sync) -> Vec<U> {
    READ.map(parts, function)
}

/// Returns a function that gives the result of `work`. If it `is_worth_a_thread`, it runs meanwhile, at the caller's priority.
pub(crate) fn start<'scope, T: Send + 'scope>(
    scope: &'scope thread::Scope<'scope, '_>,
    is_worth_a_thread: bool,
    work: impl Fn() -> T + Copy + Send + 'scope,
) -> impl FnOnce() -> T {
    let worker = if is_worth_a_thread { thread::Builder::new().spawn_scoped(scope, work).ok() } else { None };
    move || match worker {
        Some(worker) => worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause)),
        None => work(),
    }
}

/// Splits objects into batches within the limits, with no UUID twice in a batch. An object above `bytes_max` gets its own batch.
pub(crate) fn split_into_batches<T>(
    objects: impl Iterator<Item = T>,
    objects_max: usize,
    bytes_max: u64,
    uuid_and_bytes: impl Fn(&T) -> (ObjectUuid, u64),
) -> impl Iterator<Item = Vec<T>> {
    let mut objects = objects.peekable();
    std::iter::from_fn(move || take_batch(&mut objects, objects_max, bytes_max, &uuid_and_bytes))
}

/// Takes objects until the next one would exceed a limit or repeat a UUID. `None` if there are none left.
fn take_batch<T>(
    objects: &mut std::iter::Peekable<impl Iterator<Item = T>>,
    objects_max: usize,
    bytes_max: u64,
    uuid_and_bytes: impl Fn(&T) -> (ObjectUuid, u64),
) -> Option<Vec<T>> {
    let mut batch = Vec::new();
    let mut uuids = BTreeSet::new();
    let mut total_bytes = 0;

    while let Some(object) = objects.peek() {
        let (uuid, bytes) = uuid_and_bytes(object);
        total_bytes += bytes;

        // The first object is always taken, or one that is too large would never get a batch.
        let fits = uuids.insert(uuid) && batch.len() < objects_max && total_bytes <= bytes_max;
        if !fits && !batch.is_empty() {
            break;
        }
        batch.extend(objects.next());
    }

    if batch.is_empty() { None } else { Some(batch) }
}

fn build_pool(name: &'static str) -> Option<ThreadPool> {
    let builder = ThreadPoolBuilder::new().thread_name(move |number| format!("{name}-{number}"));
    builder.start_handler(|_| lower_priority()).build().ok()
}

/// Lowers the priority of the calling thread. Only Linux has a nice value for each thread.
pub fn lower_priority() {
    raise_nice_value(NICE);
}

/// Gives the calling thread the lowest priority, for work that nobody waits for.
pub(crate) fn set_idle_priority() {
    raise_nice_value(IDLE_NICE);
}

fn raise_nice_value(increment: i32) {
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(increment)
    {
        tracing::debug!(%error, "bulk work runs at normal priority");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order_and_small_batches_stay_in_the_calling_thread() {
        let caller = thread::current().id();
        for count in [0, 1, ITEMS_MIN - 1, ITEMS_MIN, 1_000] {
            let results = INGEST.map((0..count).collect(), |n| (n, thread::current().id() == caller));
            assert_eq!(results, (0..count).map(|n| (n, count < ITEMS_MIN)).collect::<Vec<_>>());
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn bulk_runs_at_a_lower_priority_and_urgent_work_does_not() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let of_batch = |is_urgent| run_with_urgency_flag(is_urgent, || PUBLISH.map(vec![0; ITEMS_MIN], |_: u8| nice()));
        assert_eq!(of_batch(true), [nice(); ITEMS_MIN]);
        assert_eq!(of_batch(false), [(nice() + NICE).min(19); ITEMS_MIN]);
    }
}
