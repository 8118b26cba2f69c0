//! A restored hub signs while no peer is reachable, and so forks its log.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::accidents::publish_test_events;
use crate::crash;
use crate::disk;
use crate::network::Network;
use crate::process::Programs;
use crate::scenario::fork_recovery;
use crate::story::StepReporter;
use crate::topology::Topology;

const VICTIM: usize = 0;
/// Timeout for an isolated hub's start-up check, for fork detection, and for republishing.
const DEADLINE: Duration = Duration::from_secs(90);

/// Tests recovery from a fork, in which a hub that was restored from backup signs a second, conflicting history of
/// its log. The hub must then continue in a new log, its next generation, and lose no object. Repeats this `rounds`
/// times, and prints a row for each.
pub(super) fn run_fork_recovery_rounds(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    network: &mut Network<'_>,
    consortium: &str,
    rounds: usize,
) -> Result<()> {
    let name = &topology.hubs[VICTIM].name;
    story.run_step("A log forks, and goes on in its next generation", || {
        story.print_text(&format!(
            "{name} is restored from a backup, fence included, while no other hub is reachable: the one thing that the guide \
             forbids. It signs on, and publishes. Then the others are back."
        ));

        for round in 1..=rounds as u64 {
            // Cause the fork. `orphaned` is what the hub published on the conflicting history.
            let orphaned = fork_log(topology, network, round)?;

            // Move to a new log, after which those objects must reach every hub.
            let recovery = fork_recovery::start_next_log_generation(programs, topology, network, consortium, VICTIM, round + 1)?;
            wait_for_objects_everywhere(network, &orphaned)?;

            // The new log must itself survive a loss of data.
            test_generation_survives_loss(topology, network, round)?;
            story.print_table(&[vec![format!("{round:>3}"), name.clone(), format_recovery(&recovery)]]);
        }
        Ok(())
    })
}

/// Checks that the new generation of the log survives the loss of the data directory too.
fn test_generation_survives_loss(topology: &Topology, network: &mut Network<'_>, round: u64) -> Result<()> {
    let after = publish_test_events(network, VICTIM, &topology.root, &format!("after-fork-{round}"))?;
    crash::check_acknowledged_data_present(network, VICTIM, &after)?;
    delete_data_and_recover(topology, network)?;
    crash::check_acknowledged_data_present(network, VICTIM, &after)?;

    // Publishing recreates the fence, without which an isolated hub never signs.
    publish_test_events(network, VICTIM, &topology.root, &format!("after-loss-{round}"))?;
    Ok(())
}

fn format_recovery(recovery: &fork_recovery::ForkRecoveryResult) -> String {
    format!(
        "continues as {} after {:.0} s; objects from the forked branch are republished, and a lost directory is \
         recovered",
        recovery.origin,
        recovery.duration.as_secs_f64()
    )
}

fn wait_for_objects_everywhere(network: &mut Network<'_>, orphaned: &crash::AcknowledgedPublishes) -> Result<()> {
    let hub_count = network.hubs().count();
    for object in &orphaned.objects {
        for n in 0..hub_count {
            network.wait_for(n, "what was published on the fork", DEADLINE, |hub| {
                Ok(hub.fetch_object(&object.uuid)?.map(drop))
            })?;
        }
    }
    Ok(())
}

/// Recovers with the original recovery file and welcome bundle, which know only the first log generation.
fn delete_data_and_recover(topology: &Topology, network: &mut Network<'_>) -> Result<()> {
    network.wait_until_synchronised()?;
    network.kill_hub(VICTIM)?;
    disk::remove_directory(&topology.hubs[VICTIM].data_directory())?;
    network.hub(VICTIM).recover()?;
    network.start_stopped_hub(VICTIM)?;
    network.hub(VICTIM).confirm_restore()?;
    network.wait_until_connected()
}

/// Forks the log. Returns the objects published on the branch that no peer has.
fn fork_log(topology: &Topology, network: &mut Network<'_>, round: u64) -> Result<crash::AcknowledgedPublishes> {
    let data = topology.hubs[VICTIM].data_directory();
    let backup = topology.root.join(format!("backup-fork-{round}"));
    network.stop_hub(VICTIM)?;
    disk::copy_directory(&data, &backup)?;
    network.start_stopped_hub(VICTIM)?;
    network.wait_until_connected()?;

    // The peers get one branch.
    publish_test_events(network, VICTIM, &topology.root, &format!("before-fork-{round}"))?;
    network.wait_until_synchronised()?;

    // With no peer to tell it of that branch, the restored hub signs another.
    network.stop_all()?;
    disk::replace_directory_with_copy(&backup, &data)?;
    network.start_stopped_hub(VICTIM)?;
    network.wait_for(VICTIM, "a lonely hub to sign", DEADLINE, |hub| {
        Ok((hub.fetch_status()?.gate == "open").then_some(()))
    })?;
    let orphaned = publish_test_events(network, VICTIM, &topology.root, &format!("on-fork-{round}"))?;

    restart_peers_until_fork_is_noticed(topology, network)?;
    Ok(orphaned)
}

/// Restarts the peers, and waits until the forked hub stops signing.
fn restart_peers_until_fork_is_noticed(topology: &Topology, network: &mut Network<'_>) -> Result<()> {
    (0..topology.hubs.len()).filter(|n| *n != VICTIM).try_for_each(|n| network.start_stopped_hub(n))?;
    network.wait_for(VICTIM, "the contradiction to be noticed", DEADLINE, |hub| {
        ensure!(hub.fetch_status()?.gate != "open", "it still signs");
        Ok(Some(()))
    })
}
