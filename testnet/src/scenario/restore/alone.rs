//! Crash test for a consortium of one hub. Restores are not tested, because there is no peer to recover from.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::founding;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

/// How long the first heartbeat after a start may take.
const HEARTBEAT_DEADLINE: Duration = Duration::from_secs(60);

/// Crash test for a consortium of a single hub. A restarted hub normally asks its peers before it signs again, but
/// this one has none. Kills it `rounds` times, and checks each time that it resumes signing and has kept every
/// earlier log entry.
pub(super) fn run_lone_hub_crashes(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    rounds: usize,
) -> Result<()> {
    founding::found_consortium(story, programs, topology, None)?;
    story.run_step("A hub that is alone crashes", || {
        let mut network = Network::start_connected(programs, topology)?;

        for _ in 0..rounds {
            crash_and_check_log_continues(&mut network)?;
        }

        story.print_text(&format!("{rounds} times: the log is as it was, and goes on."));
        network.stop_all()
    })
}

/// Kills and restarts the only hub, and checks that its log keeps every entry and grows.
fn crash_and_check_log_continues(network: &mut Network<'_>) -> Result<()> {
    let hub = network.hub(0);
    let before = hub.fetch_all_leaves(&hub.site.country)?;
    network.kill_hub(0)?;
    network.start_stopped_hub(0)?;

    // Nothing is published, but the hub's periodic heartbeat adds an entry. Wait until a new one is signed.
    network.wait_for(0, "the log to go on", HEARTBEAT_DEADLINE, |hub| {
        let signed = hub.fetch_status()?.signed_size;
        Ok((signed > before.len() as u64).then_some(()))
    })?;

    ensure!(hub.fetch_all_leaves(&hub.site.country)?.starts_with(&before), "the log has other leaves than before");
    Ok(())
}
