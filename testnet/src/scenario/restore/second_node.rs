//! A copy of a hub's machine is started elsewhere while the hub runs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::accidents::{RestoreScenario, publish_test_events};
use crate::disk;
use crate::network::Network;
use crate::process::DaemonLifetime;
use crate::token;
use crate::topology::{HubSite, Topology};

/// Timeout for the second node to notice that the first is running, or has stopped.
const DEADLINE: Duration = Duration::from_secs(60);
const NOTICED: &str = "another node is connected with this hub's keys";

impl RestoreScenario<'_, '_, '_> {
    /// Checks what happens if a copy of the hub `victim` is started while the original runs. If both processes
    /// (nodes) signed, the hub's log would get two conflicting histories. So the copy must wait, and take over only
    /// once the original is killed. Returns a line with the timings, for the report.
    pub(super) fn test_second_node_takeover(&mut self, victim: usize) -> Result<String> {
        // Publish after the backup, so that the copy starts out of date.
        let backup = self.take_cold_backup(victim)?;
        let mut published = self.publish_test_events(victim)?;
        self.network.wait_until_synchronised()?;

        // While both run, the first must go on publishing. The second's gate, its check before signing, must report the
        // first and stay shut.
        let site = self.clone_hub_from_backup(victim, &backup)?;
        let topology = Topology { hubs: vec![site], ..self.topology.clone() };
        let began = Instant::now();
        let mut second = Network::start(self.programs, &topology, DaemonLifetime::Story)?;
        wait_for_signing_state(&mut second, |gate| gate.contains(NOTICED))?;
        let time_to_notice = began.elapsed();
        published.objects.extend(self.publish_test_events(victim)?.objects);

        // Once the first node is dead, the second must begin to sign.
        self.network.kill_hub(victim)?;
        let began = Instant::now();
        wait_for_signing_state(&mut second, |gate| gate == "open")?;
        let time_to_take_over = began.elapsed();

        // It publishes, and then disappears with its disk.
        let name = self.next_unique_name("second");
        published.objects.extend(publish_test_events(&second, 0, &self.topology.root, &name)?.objects);
        second.stop_all()?;
        disk::remove_directory(&topology.hubs[0].directory)?;

        // The first node returns, and must have what the second published.
        self.network.start_stopped_hub(victim)?;
        self.network.wait_until_connected()?;
        self.publish_and_check_nothing_lost(victim, &published)?;
        Ok(format!(
            "the second knew after {:.1} s that it must not sign, and went on {:.1} s after the first was killed",
            time_to_notice.as_secs_f64(),
            time_to_take_over.as_secs_f64()
        ))
    }

    /// Creates a copy of the hub from a backup, on different ports.
    fn clone_hub_from_backup(&mut self, victim: usize, backup: &Path) -> Result<HubSite> {
        let twin = self.topology.hubs[victim]
            .clone_with_directory_and_ports(self.topology.root.join(self.next_unique_name("twin")))?;
        std::fs::rename(backup, &twin.directory)?;
        token::write_configuration(&token::configuration_file(&twin.directory), &[&twin.directory])?;
        twin.write_config(&self.programs.softtoken)?;
        Ok(twin)
    }
}

fn wait_for_signing_state(second: &mut Network<'_>, is_expected: impl Fn(&str) -> bool) -> Result<()> {
    second.wait_for(0, "the second node to find its place", DEADLINE, |hub| {
        let gate = hub.fetch_status()?.gate;
        ensure!(is_expected(&gate), "unexpected output: {gate}");
        Ok(Some(()))
    })
}
