//! Spreads the work on a batch of objects over the cores.

use std::sync::LazyLock;

use rayon::prelude::*;
use rayon::{ThreadPool, ThreadPoolBuilder};

/// Publishing and ingest have a pool each: an alert that arrives must not queue behind a feed that is being published.
pub(crate) static PUBLISH: Pool = Pool(LazyLock::new(|| threads("publish")));
pub(crate) static INGEST: Pool = Pool(LazyLock::new(|| threads("ingest")));

/// Fewer items are done in the caller's thread, so that a single object never waits for the pool.
const ITEMS_MIN: usize = 16;

/// Threads that start with the first batch. Where the system gives none, the caller does the work.
pub(crate) struct Pool(LazyLock<Option<ThreadPool>>);

impl Pool {
    /// Applies a function to every item. The results are in the order of the items.
    pub(crate) fn map<T: Send, U: Send>(&self, items: Vec<T>, function: impl Fn(T) -> U + Send + Sync) -> Vec<U> {
        match (items.len() >= ITEMS_MIN).then(|| self.0.as_ref()).flatten() {
            Some(pool) => pool.install(|| items.into_par_iter().map(function).collect()),
            None => items.into_iter().map(function).collect(),
        }
    }
}

fn threads(name: &'static str) -> Option<ThreadPool> {
    ThreadPoolBuilder::new().thread_name(move |number| format!("{name}-{number}")).build().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order_and_small_batches_stay_in_the_calling_thread() {
        let caller = std::thread::current().id();
        for count in [0, 1, ITEMS_MIN - 1, ITEMS_MIN, 1_000] {
            let results = INGEST.map((0..count).collect(), |n| (n, std::thread::current().id() == caller));
            assert_eq!(results, (0..count).map(|n| (n, count < ITEMS_MIN)).collect::<Vec<_>>());
        }
    }
}
