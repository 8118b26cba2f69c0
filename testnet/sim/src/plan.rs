//! The parameters of a simulation.

use std::fmt;

use super::event::Millis;
use super::failure_rates::FailureRates;
use super::random::SeededRandom;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SimulationPlan {
    pub(crate) seed: u64,
    pub(crate) hubs: usize,
    /// Publishes spread over the active phase.
    pub(super) publishes: usize,
    /// Most leaves of one publish.
    pub(super) leaves_max: u64,
    /// What goes wrong in the active phase.
    pub(super) faults: FaultCounts,
    /// Failure rates of networks, disks and tokens during the whole run.
    pub(super) failure_rates: FailureRates,
    /// Length of the active phase.
    pub(super) active_ms: Millis,
    /// Time allowed for convergence after the active phase.
    pub(super) settle_ms: Millis,
    /// Length of the idle phase after convergence.
    pub(super) quiet_ms: Millis,
    /// An injected bug that the invariants must detect.
    pub(super) injected_bug: Option<InjectedBug>,
}

/// The number of faults of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FaultCounts {
    /// Power failures around a command of a writer.
    pub(super) crashes: usize,
    /// Hubs that leave and come back.
    pub(super) absences: usize,
    pub(super) partitions: usize,
    pub(super) clock_jumps: usize,
    /// Databases replaced by an old copy.
    pub(super) restores: usize,
    /// Second processes with the same key.
    pub(super) twins: usize,
    pub(super) liars: usize,
}

/// Bugs to inject into the simulator, to show that the invariants detect them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum InjectedBug {
    /// Skip the start-up check.
    Gate,
    /// Overwrite the fence without comparing its value.
    Fence,
    /// Continue before the database is synced.
    WriteOrder,
    /// Write a HEADS leaf in response to other hubs' HEADS leaves.
    Heads,
}

/// How long a steady run lasts.
pub(crate) const STEADY_MS: Millis = 600_000;
/// More than one interval of the heartbeat.
const QUIET_MS: Millis = 700_000;
const DAY_MS: u64 = 86_400_000;
const PART: u64 = 0x706c_616e;

impl SimulationPlan {
    /// A plan with all kinds of faults, in amounts chosen by the seed.
    pub(crate) fn with_random_faults(seed: u64, hubs: usize) -> Self {
        let mut random = SeededRandom::derive(seed, PART);
        let faults = Self::pick_fault_counts(&mut random, hubs);
        let failure_rates = Self::pick_failure_rates(&mut random);

        Self {
            seed,
            hubs,
            publishes: 8 + 2 * hubs,
            leaves_max: 800,
            faults,
            failure_rates,
            active_ms: 120_000,
            settle_ms: 900_000,
            // Long enough to reveal a feedback loop of HEADS leaves, which would repeat every minute.
            quiet_ms: QUIET_MS,
            injected_bug: None,
        }
    }

    /// Picks a few of every fault for a small consortium, and more of the ordinary faults for a large one.
    fn pick_fault_counts(random: &mut SeededRandom, hubs: usize) -> FaultCounts {
        let mut up_to = |max: usize| random.next_below(max as u64 + 1) as usize;
        FaultCounts {
            crashes: 1 + up_to(4) + hubs / 8,
            absences: up_to(2) + hubs / 16,
            partitions: up_to(3),
            clock_jumps: up_to(2),
            restores: up_to(2),
            twins: up_to(1),
            liars: up_to(hubs / 5),
        }
    }

    /// Picks how often messages and devices fail.
    fn pick_failure_rates(random: &mut SeededRandom) -> FailureRates {
        FailureRates {
            loss_per_mille: random.next_below(100),
            duplicates_per_mille: random.next_below(50),
            late_per_mille: random.next_below(50),
            disk_errors_per_mille: random.next_below(20),
            hangs_per_mille: random.next_below(5),
        }
    }

    /// Every hub publishes `leaves_a_day` for ten minutes, and nothing goes wrong but a little loss.
    pub(crate) fn with_steady_load(seed: u64, hubs: usize, leaves_a_day: u64) -> Self {
        let publishes = hubs as u64 * leaves_a_day * STEADY_MS / DAY_MS;
        Self {
            seed,
            hubs,
            publishes: publishes as usize,
            leaves_max: 1,
            faults: FaultCounts::default(),
            failure_rates: FailureRates { loss_per_mille: 5, ..FailureRates::FAIR },
            active_ms: STEADY_MS,
            settle_ms: 300_000,
            quiet_ms: 0,
            injected_bug: None,
        }
    }

    pub(crate) const fn with_injected_bug(self, sabotage: Option<InjectedBug>) -> Self {
        Self { injected_bug: sabotage, ..self }
    }
}

impl fmt::Display for SimulationPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} hubs, seed {}", self.hubs, self.seed)
    }
}
