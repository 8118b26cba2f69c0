//! Spreads the work that needs no state over the cores, while one thread takes the results in order.

use std::num::NonZeroUsize;
use std::sync::mpsc::sync_channel;
use std::thread::{self, Scope};

/// More threads would only wait for the one that takes their results.
const THREADS_MAX: usize = 8;
/// How many results a thread may be ahead. This bounds the memory.
const RESULTS_AHEAD: usize = 4;

/// One for each core, unless a number is `chosen`.
pub(crate) fn count_threads(chosen: Option<NonZeroUsize>) -> usize {
    chosen.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get).min(THREADS_MAX)
}

/// Like `items.map(work)`, but computed ahead by `threads` threads. They stop when the result is dropped.
pub(crate) fn map_in_order<'scope, I: Iterator + Clone + Send + 'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    threads: usize,
    items: I,
    work: impl Fn(I::Item) -> T + Copy + Send + 'scope,
) -> impl Iterator<Item = T> {
    let mut receivers = Vec::new();
    for first in 0..items.clone().take(threads).count() {
        let (sender, receiver) = sync_channel(RESULTS_AHEAD);
        let share = items.clone().skip(first).step_by(threads);
        scope.spawn(move || share.map(work).all(|result| sender.send(result).is_ok()));
        receivers.push(receiver);
    }
    (0..receivers.len()).cycle().map_while(move |turn| receivers.get(turn)?.recv().ok())
}
