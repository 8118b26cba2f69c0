//! Fault injection: kills, power cuts, and failing, full or corrupted disks. Nothing acknowledged may be lost.
//!
//! Except for `kill --hubs 3`, each test targets one hub. Faults depend only on the seed and round number, so an interrupted run
//! resumes with the same `--dir`.

mod bitflip;
pub(crate) mod clients;
mod device;
mod editions;
mod failing_disk;
mod full;
mod journal;
mod kill;
mod network_kill;
mod plan;
mod powercut;
mod prerequisites;
mod replica;
mod rot;
mod subject;
mod write_log;

use anyhow::{Context, Result};
use clap::ValueEnum;

pub(crate) use plan::Plan;
use plan::random_for_round;

/// What happens to the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Torture {
    /// Send `kill -9` at random points during publishing and start-up.
    Kill,
    /// Simulate a power cut after a random disk write. Needs root.
    Powercut,
    /// Fail writes and syncs with I/O errors.
    Fsync,
    /// Corrupt bytes in a stopped hub's database, then repair it from peers.
    Bitflip,
    /// Fill the disk. Needs root.
    Full,
}

pub(crate) fn run_on_one_hub(torture: Torture, plan: &Plan<'_>) -> Result<()> {
    let run = match torture {
        Torture::Kill => kill::run_kill_test,
        Torture::Powercut => powercut::run_power_cut_test,
        Torture::Fsync => failing_disk::run_disk_failure_rounds,
        Torture::Bitflip => bitflip::run_database_corruption_rounds,
        Torture::Full => full::run_full_disk_rounds,
    };
    run(plan).with_context(|| format!("seed {}", plan.seed))
}

/// Kills one of three connected hubs in each round.
pub(crate) fn run_three_hub_kill_test(plan: &Plan<'_>) -> Result<()> {
    network_kill::run_network_kill_test(plan.directory, plan.rounds, plan.seed)
        .with_context(|| format!("seed {}", plan.seed))
}
