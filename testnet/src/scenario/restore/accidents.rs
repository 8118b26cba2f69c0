//! Simulated failures of a hub, and the checks after each recovery.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Result;
use cresset_sim::SeededRandom;

use crate::crash::{self, AcknowledgedPublishes};
use crate::disk;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

/// Events published between a backup and the accident, and again after it.
const EVENTS: usize = 3;

pub(super) struct RestoreScenario<'s, 'n, 'a> {
    pub(super) story: &'s StepReporter,
    pub(super) programs: &'a Programs,
    pub(super) topology: &'a Topology,
    pub(super) network: &'n mut Network<'a>,
    random: SeededRandom,
    /// Counter for unique names of events, backups and node copies.
    name_counter: usize,
}

impl<'s, 'n, 'a> RestoreScenario<'s, 'n, 'a> {
    pub(super) fn new(
        story: &'s StepReporter,
        programs: &'a Programs,
        topology: &'a Topology,
        network: &'n mut Network<'a>,
        random: SeededRandom,
    ) -> Self {
        Self { story, programs, topology, network, random, name_counter: 0 }
    }

    /// Applies a failure to randomly chosen hubs.
    pub(super) fn apply_failure_to_random_hubs(
        &mut self,
        title: &str,
        rounds: usize,
        accident: fn(&mut Self, usize) -> Result<String>,
    ) -> Result<()> {
        let hubs = self.topology.hubs.len() as u64;
        let victims: Vec<usize> = (0..rounds).map(|_| self.random.next_below(hubs) as usize).collect();
        self.apply_failure_to_hubs(&victims, title, accident)
    }

    /// Applies a failure to each of `victims` in turn.
    pub(super) fn apply_failure_to_hubs(
        &mut self,
        victims: &[usize],
        title: &str,
        mut accident: impl FnMut(&mut Self, usize) -> Result<String>,
    ) -> Result<()> {
        let story = self.story;
        story.run_step(title, || {
            for (round, &victim) in (1..).zip(victims) {
                let summary = accident(self, victim)?;
                story.print_table(&[vec![format!("{round:>3}"), self.topology.hubs[victim].name.clone(), summary]]);
            }
            Ok(())
        })
    }

    /// Only `db/` comes from the backup, as the guide says.
    pub(super) fn test_restoring_old_database(&mut self, victim: usize) -> Result<String> {
        self.test_recovery_from_stale_backup(victim, |backup, data| {
            disk::replace_directory_with_copy(&backup.join("db"), &data.join("db"))
        })
    }

    /// Restores the fence together with the database, so that only a peer can detect the rollback.
    pub(super) fn test_restoring_old_directory(&mut self, victim: usize) -> Result<String> {
        self.test_recovery_from_stale_backup(victim, disk::replace_directory_with_copy)
    }

    fn test_recovery_from_stale_backup(
        &mut self,
        victim: usize,
        restore: impl Fn(&Path, &Path) -> Result<()>,
    ) -> Result<String> {
        let backup = self.take_cold_backup(victim)?;
        let before = self.publish_test_events(victim)?;
        self.network.wait_until_synchronised()?;

        self.network.kill_hub(victim)?;
        restore(&backup.join("data"), &self.topology.hubs[victim].data_directory())?;
        disk::remove_directory(&backup)?;

        let began = Instant::now();
        self.network.start_stopped_hub(victim)?;
        self.network.wait_until_connected()?;
        let downtime = began.elapsed();

        self.publish_and_check_nothing_lost(victim, &before)?;
        Ok(format!(
            "recovered {} newer leaves; signing again after {:.1} s",
            before.leaf_hashes().len(),
            downtime.as_secs_f64()
        ))
    }

    pub(super) fn test_recovery_after_total_crash(&mut self, victim: usize) -> Result<String> {
        let before = self.publish_test_events(victim)?;
        let began = Instant::now();
        self.network.kill_and_restart_all()?;
        self.network.wait_until_connected()?;
        let downtime = began.elapsed();
        self.publish_and_check_nothing_lost(victim, &before)?;
        Ok(format!("published last; all sign again after {:.1} s", downtime.as_secs_f64()))
    }

    /// Stops a hub, copies its directory with keys and data, starts it again.
    pub(super) fn take_cold_backup(&mut self, victim: usize) -> Result<PathBuf> {
        let backup = self.topology.root.join(self.next_unique_name("backup"));
        self.network.stop_hub(victim)?;
        disk::copy_directory(&self.topology.hubs[victim].directory, &backup)?;
        self.network.start_stopped_hub(victim)?;
        self.network.wait_until_connected()?;
        Ok(backup)
    }

    pub(super) fn publish_test_events(&mut self, victim: usize) -> Result<AcknowledgedPublishes> {
        let name = self.next_unique_name("accident");
        publish_test_events(self.network, victim, &self.topology.root, &name)
    }

    /// The hub publishes again, everybody holds the same logs, and nothing acknowledged before is lost.
    pub(super) fn publish_and_check_nothing_lost(
        &mut self,
        victim: usize,
        before: &AcknowledgedPublishes,
    ) -> Result<()> {
        let after = self.publish_test_events(victim)?;
        self.network.wait_until_synchronised()?;
        crash::check_acknowledged_data_present(self.network, victim, before)?;
        crash::check_acknowledged_data_present(self.network, victim, &after)
    }

    pub(super) fn next_unique_name(&mut self, prefix: &str) -> String {
        self.name_counter += 1;
        format!("{prefix}-{}", self.name_counter)
    }
}

/// Publishes a few small events, and fails unless they are acknowledged.
pub(super) fn publish_test_events(
    network: &Network<'_>,
    n: usize,
    directory: &Path,
    name: &str,
) -> Result<AcknowledgedPublishes> {
    let mut promises = AcknowledgedPublishes::default();
    for file in crash::write_events(directory, name, EVENTS)? {
        promises.objects.extend(network.hub(n).publish(&file, &["--lane", "urgent"])?.objects);
    }
    Ok(promises)
}
