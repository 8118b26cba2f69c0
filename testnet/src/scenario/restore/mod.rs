//! Disks are restored, lost and copied; each hub comes back by the steps of `docs/guides/recovery.md`, and no log ever has two
//! signed roots for one size, except the one that is forked on purpose.

mod accidents;
mod alone;
mod fork;
mod lost;
mod second_node;

use std::path::Path;

use anyhow::{Result, bail};
use clap::ValueEnum;
use cresset_sim::SeededRandom;

use crate::audit;
use crate::founding;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

use accidents::RestoreScenario;

const OFFICERS: usize = 3;
/// The hub whose directory is deleted.
const LOSER: usize = 2;

/// The parts of the scenario, each of which can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RestoreScenarioPart {
    /// Yesterday's database is restored; the fence is today's.
    Database,
    /// The whole directory of yesterday is restored, fence included.
    Directory,
    /// A second node starts with the same keys.
    SecondNode,
    /// All hubs crash at once.
    Everybody,
    /// A data directory is deleted, after a backup of its private openings.
    Deleted,
    /// A log forks, and goes on in its next generation.
    Fork,
    /// Restores and crashes in a consortium of two hubs.
    TwoHubs,
    /// Crashes in a consortium of one hub.
    OneHub,
}

impl RestoreScenarioPart {
    /// `Deleted` is first, because it expects every opening back, and a restore loses those that were not backed up yet.
    const OF_THREE_HUBS: [Self; 6] =
        [Self::Deleted, Self::Database, Self::Directory, Self::SecondNode, Self::Everybody, Self::Fork];
}

/// Runs the selected parts, repeating each failure `rounds` times.
pub(crate) fn run_restore_scenario(
    directory: &Path,
    rounds: usize,
    seed: u64,
    only: &[RestoreScenarioPart],
) -> Result<()> {
    // Disks are under test here, not tokens.
    let programs = Programs::locate_without_token()?;
    let story = StepReporter::new();
    let wanted = |part: &RestoreScenarioPart| only.is_empty() || only.contains(part);
    let create = |hubs| Topology::create(&directory.join(format!("of-{hubs}")), hubs, OFFICERS);
    println!("Restore: hubs lose disks, fences and directories, {rounds} times each (seed {seed}).");

    let parts: Vec<RestoreScenarioPart> = RestoreScenarioPart::OF_THREE_HUBS.into_iter().filter(wanted).collect();
    if !parts.is_empty() {
        run_three_hub_recovery_tests(&story, &programs, &create(3)?, &parts, rounds, seed)?;
    }
    if wanted(&RestoreScenarioPart::TwoHubs) {
        run_two_hub_recovery_tests(&story, &programs, &create(2)?, rounds, seed)?;
    }
    if wanted(&RestoreScenarioPart::OneHub) {
        alone::run_lone_hub_crashes(&story, &programs, &create(1)?, rounds)?;
    }

    story.print_text(&format!("All of it took {:.0} s.", story.elapsed_seconds()));
    Ok(())
}

/// Tests disaster recovery on a new consortium of three hubs. Applies each failure in `parts`, such as a restored
/// or deleted disk, `rounds` times; `seed` chooses the hubs that are hit. Then checks that no hub has signed two
/// different versions of its log.
fn run_three_hub_recovery_tests(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    parts: &[RestoreScenarioPart],
    rounds: usize,
    seed: u64,
) -> Result<()> {
    // Hubs back up private records at their peers once in each ten-minute slot. A movable clock lets the test
    // decide when a slot ends.
    let mut programs = programs.clone();
    let clock = ShiftedClock::create_early_in_slot(&topology.root)?;
    programs.clock = Some(clock.clone());
    let programs = &programs;

    let founded = founding::found_consortium(story, programs, topology, None)?;
    let mut network = Network::start_connected(programs, topology)?;

    let mut scenario = RestoreScenario::new(story, programs, topology, &mut network, SeededRandom::new(seed));
    for part in parts {
        run_failure_and_recovery_rounds(&mut scenario, *part, rounds, &clock)?;
    }

    // A log must have one root hash for each size. The fork test comes afterwards, because it breaks that on purpose.
    check_one_root_per_size(story, &network, topology)?;
    if parts.contains(&RestoreScenarioPart::Fork) {
        fork::run_fork_recovery_rounds(story, programs, topology, &mut network, &founded.consortium, rounds)?;
    }
    network.stop_all()
}

/// Applies one kind of failure `rounds` times to a running test network, and checks the recovery each time. Most
/// kinds hit a random hub, and pass a title to print and the function that plays one round.
fn run_failure_and_recovery_rounds(
    scenario: &mut RestoreScenario<'_, '_, '_>,
    part: RestoreScenarioPart,
    rounds: usize,
    clock: &ShiftedClock,
) -> Result<()> {
    use RestoreScenarioPart::*;
    match part {
        Database => {
            scenario.apply_failure_to_random_hubs(OLD_DATABASE, rounds, RestoreScenario::test_restoring_old_database)
        }
        Directory => {
            scenario.apply_failure_to_random_hubs(OLD_DIRECTORY, rounds, RestoreScenario::test_restoring_old_directory)
        }
        SecondNode => {
            scenario.apply_failure_to_random_hubs(SECOND_NODE, rounds, RestoreScenario::test_second_node_takeover)
        }
        Everybody => {
            scenario.apply_failure_to_random_hubs(EVERYBODY, rounds, RestoreScenario::test_recovery_after_total_crash)
        }
        Deleted => {
            // Always the same victim: a hub that loses its disk also loses the backups that it keeps for others.
            let victims = vec![LOSER; rounds];

            // The peers must hold its backup before its disk is deleted.
            let backed_up = scenario.publish_and_await_peer_backup(LOSER, clock)?;
            scenario.apply_failure_to_hubs(&victims, "A data directory is deleted", |scenario, victim| {
                scenario.test_recovery_of_deleted_directory(victim, &backed_up)
            })
        }

        // These run separately: after the other parts, or on a network of another size.
        Fork | TwoHubs | OneHub => Ok(()),
    }
}

fn run_two_hub_recovery_tests(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    rounds: usize,
    seed: u64,
) -> Result<()> {
    founding::found_consortium(story, programs, topology, None)?;
    let mut network = Network::start_connected(programs, topology)?;

    let mut scenario = RestoreScenario::new(story, programs, topology, &mut network, SeededRandom::new(seed));
    scenario.apply_failure_to_random_hubs(OLD_DATABASE, rounds, RestoreScenario::test_restoring_old_database)?;
    scenario.apply_failure_to_random_hubs(OLD_DIRECTORY, rounds, RestoreScenario::test_restoring_old_directory)?;
    scenario.apply_failure_to_random_hubs(EVERYBODY, rounds, RestoreScenario::test_recovery_after_total_crash)?;

    check_one_root_per_size(story, &network, topology)?;
    network.stop_all()
}

const OLD_DATABASE: &str = "Yesterday's database is restored; the fence is today's";
const OLD_DIRECTORY: &str = "The whole directory of yesterday is restored, fence included";
const SECOND_NODE: &str = "A second node has the same keys";
const EVERYBODY: &str = "All hubs crash at once";

fn check_one_root_per_size(story: &StepReporter, network: &Network<'_>, topology: &Topology) -> Result<()> {
    story.run_step("Compare every signed head", || {
        let mut bundles = Vec::new();
        for hub in network.hubs() {
            let bundle = topology.root.join(format!("bundle-{}", hub.site.country.to_lowercase()));
            hub.export_bundle(&bundle)?;
            bundles.push(bundle);
        }

        let roots = audit::collect_checkpoint_roots(&bundles)?;
        if let Some(((origin, size), found)) = roots.iter().find(|(_, found)| found.len() > 1) {
            bail!("{origin} has {} roots for size {size}", found.len());
        }
        story.print_text(&format!("{} signed heads of {} logs: one root for every size.", roots.len(), bundles.len()));
        Ok(())
    })
}
