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
    pub(crate) fn after_seed_count(seeds: u64) -> Self {
        Self { seeds, time: Instant::now() }
    }
}

/// Runs consecutive seeds from `first`, and passes each outcome to `on_success`.
///
/// # Errors
/// The smallest seed that failed; after a failure no further seed is begun.
pub(crate) fn simulate_consecutive_seeds(
    first: u64,
    until: StopCondition,
    plan: impl Fn(u64) -> SimulationPlan + Sync,
    on_success: impl Fn(&SimulationPlan, &SimulationStats) + Sync,
) -> Result<u64, Box<FailedSeed>> {
    let progress = CampaignProgress::default();

    // Each thread claims the next seed until the campaign is over.
    let worker = || {
        while let Some(offset) = progress.claim_seed(until) {
            let plan = plan(first.wrapping_add(offset));
            match World::new(plan).run(|_| ()) {
                Ok(outcome) => on_success(&plan, &outcome),
                Err(failure) => progress.keep_smallest_failed_seed(FailedSeed { plan, failure }),
            }
        }
    };

    run_on_all_cores(worker);
    progress.into_result()
}

/// Runs `worker` on one thread for each core, and waits for all of them.
fn run_on_all_cores(worker: impl Fn() + Copy + Send) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(worker);
        }
    });
}

/// What the threads of a campaign share.
#[derive(Default)]
struct CampaignProgress {
    seeds_started: AtomicU64,
    smallest_failure: Mutex<Option<Box<FailedSeed>>>,
}

impl CampaignProgress {
    /// Returns the offset of the next seed from the first, unless the campaign is over.
    fn claim_seed(&self, until: StopCondition) -> Option<u64> {
        let offset = self.seeds_started.fetch_add(1, Ordering::Relaxed);
        let is_finished = offset >= until.seeds && Instant::now() >= until.time;
        if is_finished || self.has_failed() {
            // This seed does not run, so it must not be counted.
            self.seeds_started.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        Some(offset)
    }

    fn has_failed(&self) -> bool {
        self.smallest_failure.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Keeps `failed` unless a smaller seed has failed too.
    fn keep_smallest_failed_seed(&self, failed: FailedSeed) {
        let mut smallest = self.smallest_failure.lock().unwrap_or_else(PoisonError::into_inner);
        if smallest.as_ref().is_none_or(|other| failed.plan.seed < other.plan.seed) {
            *smallest = Some(Box::new(failed));
        }
    }

    /// Returns the number of seeds that ran, or the smallest that failed.
    fn into_result(self) -> Result<u64, Box<FailedSeed>> {
        match self.smallest_failure.into_inner().unwrap_or_else(PoisonError::into_inner) {
            Some(failed) => Err(failed),
            None => Ok(self.seeds_started.into_inner()),
        }
    }
}
