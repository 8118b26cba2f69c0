//! Recovery from a fork, as in the guide: the hub requests a new log generation, and the officers add it to the roster.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::founding;
use crate::network::Network;
use crate::process::Programs;
use crate::topology::Topology;

/// How long a roster may take to reach the hub, and the hub to start anew with it.
const DEADLINE: Duration = Duration::from_secs(120);

pub(super) struct ForkRecoveryResult {
    pub(super) origin: String,
    /// Time since the request.
    pub(super) duration: Duration,
}

/// Moves the hub `victim` to the next generation of its log, and waits until it signs again.
///
/// `generation` is also the version of the roster that lists it: no other has been made since the consortium was
/// founded.
pub(super) fn start_next_log_generation(
    programs: &Programs,
    topology: &Topology,
    network: &mut Network<'_>,
    consortium: &str,
    victim: usize,
    generation: u64,
) -> Result<ForkRecoveryResult> {
    let began = Instant::now();
    let request = topology.root.join(format!("generation-{generation}.request"));
    network.hub(victim).request_next_generation(&request)?;
    let roster = founding::add_log_generation(programs, topology, consortium, generation, &request)?;

    // Another hub gets the roster, and must pass it on.
    let messenger = network.running_hubs().into_iter().find(|n| *n != victim).context("no other hub runs")?;
    network.hub(messenger).import_roster(&roster)?;

    let origin = format!("{}/prov/{generation}", topology.hubs[victim].domain);
    wait_until_signing(network, victim, &origin)?;
    Ok(ForkRecoveryResult { origin, duration: began.elapsed() })
}

/// Waits until the hub may sign the log named `origin`.
fn wait_until_signing(network: &mut Network<'_>, victim: usize, origin: &str) -> Result<()> {
    network.wait_for(victim, "its next generation", DEADLINE, |hub| {
        let status = hub.fetch_status()?;
        ensure!(status.origin == origin && status.gate == "open", "it writes {}, gate {}", status.origin, status.gate);
        Ok(Some(()))
    })
}
