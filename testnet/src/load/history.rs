//! History: one hub publishes events, and a hub that is admitted afterwards gets them all.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tokio::runtime::Runtime;

use super::events;
use crate::eventually::poll_until_some;
use crate::figures;
use crate::founding::{self, TestPkiAdmin};
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};

const ORIGIN: usize = 0;
const MEMBER: usize = 1;
const NEWCOMER: usize = 2;
const DEADLINE: Duration = Duration::from_secs(1_800);

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct HistoryBenchResults {
    pub(super) events: usize,
    /// From the first request until the other member has stored the last event.
    pub(super) published_per_s: f64,
    /// From the start of the hubs under the new roster until the newcomer has stored the last event.
    pub(super) history_per_s: f64,
    /// Peak resident memory in that time, at the origin, the other member and the newcomer.
    pub(super) peak_mib: [u64; 3],
}

/// Benchmarks how a new member catches up. Compares how fast `count` events reach an existing member as they are
/// published, with how fast the same events (the history) reach a hub that is admitted afterwards.
pub(super) fn compare_live_and_history_delivery(
    runtime: &Runtime,
    programs: &Programs,
    directory: &Path,
    count: usize,
) -> Result<HistoryBenchResults> {
    // Prepare three hubs and one officer to sign the member list, but found the consortium without the newcomer.
    let topology = Topology::create(&directory.join("history"), 3, 1)?;
    let founders = Topology { hubs: topology.hubs[..NEWCOMER].to_vec(), ..topology.clone() };
    let consortium = founding::found_consortium(&StepReporter::silent(), programs, &founders, None)?.consortium;
    let mut network = Network::start_connected(programs, &founders)?;

    let published_per_s = measure_live_delivery(runtime, &topology, count)?;

    // Sign a new member list (roster) that includes it.
    let roster = admit_newcomer(programs, &topology, &consortium)?;

    // Restart the hubs, so that their peak memory reflects only the catching up. The publisher is stopped before the
    // roster is imported, so that it cannot begin before the clock starts.
    network.stop_hub(ORIGIN)?;
    network.hub(MEMBER).import_roster(&roster)?;
    network.stop_all()?;
    let began = Instant::now();
    let mut network = Network::start(programs, &topology, DaemonLifetime::Story)?;
    let history_per_s = measure_arrival_rate(&topology.hubs[NEWCOMER], count, began)?;

    let peak_mib = read_peak_mib(&network)?;
    network.stop_all()?;
    Ok(HistoryBenchResults { events: count, published_per_s, history_per_s, peak_mib })
}

/// Issues the second roster (list of members), which admits the newcomer with a right to all earlier events.
fn admit_newcomer(programs: &Programs, topology: &Topology, consortium: &str) -> Result<PathBuf> {
    let office = TestPkiAdmin { programs, topology };
    founding::admit_hub(&office, &topology.hubs[NEWCOMER], consortium, 2, &["--history-from=2020-01-01"])
}

/// Publishes `count` events, and returns the rate at which they reach the founding member.
fn measure_live_delivery(runtime: &Runtime, topology: &Topology, count: usize) -> Result<f64> {
    let began = Instant::now();
    let event = |number| events::build_event(number, events::KILOBYTE_ATTRIBUTES, None);
    runtime.block_on(events::publish_in_batches(&topology.hubs[ORIGIN], 0..count, event))?;
    measure_arrival_rate(&topology.hubs[MEMBER], count, began)
}

/// Reads the peak memory of origin, member and newcomer.
fn read_peak_mib(network: &Network<'_>) -> Result<[u64; 3]> {
    let peak =
        |hub| network.pid(hub).and_then(figures::read_peak_resident_mib).context("cannot read the memory of a hub");
    Ok([peak(ORIGIN)?, peak(MEMBER)?, peak(NEWCOMER)?])
}

/// Waits until a hub has received `count` objects, and returns the objects per second.
fn measure_arrival_rate(site: &HubSite, count: usize, began: Instant) -> Result<f64> {
    poll_until_some("all events", DEADLINE, || {
        let received = figures::read_received_object_count(site)?.unwrap_or(0);
        ensure!(received >= count as u64, "{received} of {count} events came");
        Ok(Some(count as f64 / began.elapsed().as_secs_f64()))
    })
}
