//! Runs many seeds in parallel.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use super::outcome::{SimulationFailure, SimulationStats};
use super::plan::SimulationPlan;
use super::world::World;

/// A campaign starts no further seed once both the seed count and the time are reached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StopCondition {
    pub(crate) seeds: u64,
    pub(crate) time: Instant,
}

/// A seed that broke an invariant.
#[derive(Clone, Debug)]
pub(crate) struct FailedSeed {
    pub(crate) plan: SimulationPlan,
    pub(crate) failure: SimulationFailure,
}

impl StopCondition {
    #[cfg(test)]
    pub(crate) fn seeds(seeds: u64) -> Self {
        Self { seeds, time: Instant::now() }
    }
}

/// Runs consecutive seeds from `first`, and passes each outcome to `on_success`.
///
/// # Errors
/// The smallest seed that failed; after a failure no further seed is begun.
pub(crate) fn run(
    first: u64,
    until: StopCondition,
    plan: impl Fn(u64) -> SimulationPlan + Sync,
    on_success: impl Fn(&SimulationPlan, &SimulationStats) + Sync,
) -> Result<u64, Box<FailedSeed>> {
    let seeds_started = AtomicU64::new(0);
    let failed: Mutex<Option<Box<FailedSeed>>> = Mutex::new(None);
    let has_failed = || failed.lock().unwrap_or_else(PoisonError::into_inner).is_some();

    // Each thread claims the next seed until the campaign is over.
    let worker = || {
        loop {
            let number = seeds_started.fetch_add(1, Ordering::Relaxed);
            let is_finished = number >= until.seeds && Instant::now() >= until.time;
            if is_finished || has_failed() {
                // This seed does not run, so it must not be counted.
                seeds_started.fetch_sub(1, Ordering::Relaxed);
                return;
            }

            let plan = plan(first.wrapping_add(number));
            match World::new(plan).run(|_| ()) {
                Ok(outcome) => on_success(&plan, &outcome),
                Err(failure) => {
                    let mut smallest = failed.lock().unwrap_or_else(PoisonError::into_inner);
                    if smallest.as_ref().is_none_or(|other| plan.seed < other.plan.seed) {
                        *smallest = Some(Box::new(FailedSeed { plan, failure }));
                    }
                }
            }
        }
    };

    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(worker);
        }
    });

    match failed.into_inner().unwrap_or_else(PoisonError::into_inner) {
        Some(failed) => Err(failed),
        None => Ok(seeds_started.into_inner()),
    }
}
