//! Processes objects in parallel.

use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};

use cresset_hub::access::READERS_MAX;

/// Fewer items are not worth starting a thread.
const ITEMS_PER_THREAD_MIN: usize = 16;

/// Runs `work` once in each of up to `threads_max` threads, including this one.
pub(super) fn run_in_parallel<T: Send>(threads_max: usize, work: impl Fn() -> T + Sync) -> Vec<T> {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(READERS_MAX).min(threads_max);
    std::thread::scope(|scope| {
        let spawn = |_| std::thread::Builder::new().name("lake".to_owned()).spawn_scoped(scope, &work).ok();
        let helpers: Vec<_> = (1..threads).filter_map(spawn).collect();
        let own = work();
        let others = helpers.into_iter().map(|helper| helper.join().unwrap_or_else(|cause| resume_unwind(cause)));
        others.chain([own]).collect()
    })
}

/// Applies a function to every item. The results are in the order of the items.
pub(super) fn map_in_parallel<T: Sync, U: Send>(items: &[T], function: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let next = AtomicUsize::new(0);
    let numbered = || {
        let positions = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        Vec::from_iter(positions.map_while(|at| Some((at, function(items.get(at)?)))))
    };
    let mut results: Vec<_> =
        run_in_parallel(items.len() / ITEMS_PER_THREAD_MIN, numbered).into_iter().flatten().collect();
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order() {
        for count in [0, 1, 1_000] {
            assert_eq!(
                map_in_parallel(&Vec::from_iter(0..count), |n| 2 * n),
                Vec::from_iter((0..count).map(|n| 2 * n))
            );
        }
    }
}
