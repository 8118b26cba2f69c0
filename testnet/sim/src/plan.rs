//! What a run is made of: a seed decides the rest.

use std::fmt;

use super::event::Millis;
use super::random::SeededRandom;
use super::weather::Weather;

/// How a run is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Seed of everything.
    pub(crate) seed: u64,
    /// Hubs.
    pub(crate) hubs: usize,
    /// Publishes spread over the active phase.
    pub(super) publishes: usize,
    /// Most leaves of one publish.
    pub(super) leaves_max: u64,
    /// What goes wrong in the active phase.
    pub(super) faults: Faults,
    /// Networks, disks and tokens in the active phase and after it.
    pub(super) weather: Weather,
    /// Length of the active phase.
    pub(super) active_ms: Millis,
    /// How long all may take to become equal afterwards.
    pub(super) settle_ms: Millis,
    /// How long silence is watched then.
    pub(super) quiet_ms: Millis,
    /// A fault of the executor that a test must notice.
    pub(super) sabotage: Option<Sabotage>,
}

/// How many of each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    /// Power failures around a command of a writer.
    pub(super) crashes: usize,
    /// Hubs that leave and come back.
    pub(super) absences: usize,
    /// Splits of the network.
    pub(super) partitions: usize,
    /// Clocks that are set.
    pub(super) clock_jumps: usize,
    /// Databases replaced by an old copy.
    pub(super) restores: usize,
    /// Second processes with the same key.
    pub(super) twins: usize,
    /// Hubs that lie.
    pub(super) liars: usize,
}

/// Deliberate faults of the simulated executor. No shipped code knows them: they show that the invariants notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Sabotage {
    /// The start-up gate is opened without asking anybody.
    Gate,
    /// The fence is moved without looking at what it holds.
    Fence,
    /// The writer goes on before the database is synced.
    WriteOrder,
    /// HEADS leaves of others make a HEADS leaf due.
    Heads,
}

/// How long a steady run lasts.
pub(crate) const STEADY_MS: Millis = 600_000;
/// More than one interval of the heartbeat.
const QUIET_MS: Millis = 700_000;
const DAY_MS: u64 = 86_400_000;
const PART: u64 = 0x706c_616e;

impl Plan {
    /// Everything goes wrong, how much of it the seed decides.
    pub(crate) fn chaos(seed: u64, hubs: usize) -> Self {
        let mut random = SeededRandom::of(seed, PART);
        // A few of everything in a small consortium, more of the ordinary faults in a large one.
        let mut some = |many: usize| random.below(many as u64 + 1) as usize;
        let faults = Faults {
            crashes: 1 + some(4) + hubs / 8,
            absences: some(2) + hubs / 16,
            partitions: some(3),
            clock_jumps: some(2),
            restores: some(2),
            twins: some(1),
            liars: some(hubs / 5),
        };
        let weather = Weather {
            loss_per_mille: random.below(100),
            duplicates_per_mille: random.below(50),
            late_per_mille: random.below(50),
            disk_errors_per_mille: random.below(20),
            hangs_per_mille: random.below(5),
        };
        Self {
            seed,
            hubs,
            publishes: 8 + 2 * hubs,
            leaves_max: 800,
            faults,
            weather,
            active_ms: 120_000,
            settle_ms: 900_000,
            // HEADS leaves that beget others would do so every minute.
            quiet_ms: QUIET_MS,
            sabotage: None,
        }
    }

    /// Every hub publishes `leaves_a_day` for ten minutes, and nothing goes wrong but a little loss.
    pub(crate) fn steady(seed: u64, hubs: usize, leaves_a_day: u64) -> Self {
        let publishes = hubs as u64 * leaves_a_day * STEADY_MS / DAY_MS;
        Self {
            seed,
            hubs,
            publishes: publishes as usize,
            leaves_max: 1,
            faults: Faults::default(),
            weather: Weather { loss_per_mille: 5, ..Weather::FAIR },
            active_ms: STEADY_MS,
            settle_ms: 300_000,
            quiet_ms: 0,
            sabotage: None,
        }
    }

    /// The same with a deliberate fault, or without one.
    pub(crate) const fn with(self, sabotage: Option<Sabotage>) -> Self {
        Self { sabotage, ..self }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} hubs, seed {}", self.hubs, self.seed)
    }
}
