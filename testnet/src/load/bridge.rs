//! Benchmarks transfers between two consortia, through both of their bridge hubs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::withdrawal::wait_for_served_state;
use super::{compute_percentile_ms, throughput};
use crate::consortium::{self, BRIDGE, Consortium, MEMBER};
use crate::control::ControlConnection;
use crate::hub::Hub;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{figures, fixture};

/// Few samples, because both bridges poll and each sample takes seconds.
const SAMPLES_MAX: usize = 20;
const DEADLINE: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct BridgeBenchResults {
    pub(super) objects: usize,
    /// Bulk publishing of the same objects at their owner.
    pub(super) published_per_s: f64,
    /// From the start of the sending bridge until the far member has stored all.
    pub(super) crossed_per_s: f64,
    /// Peak memory of the sending and the receiving bridge.
    pub(super) peak_mib: [u64; 2],
    pub(super) samples: usize,
    /// Median and maximum of the time until the far member serves an object.
    pub(super) publication_ms: [f64; 2],
    /// Median and maximum time until the far member stops serving a withdrawn object.
    pub(super) withdrawal_ms: [f64; 2],
}

/// Benchmarks the exchange between two consortia, each with an ordinary member and a bridge, the hub that exchanges
/// files with the other side. Measures the rate and peak memory for `objects` objects in bulk, then the
/// member-to-member latency of up to `samples` single publishes and withdrawals.
pub(super) fn benchmark_bridge_transfers(
    story: &StepReporter,
    runtime: &Runtime,
    programs: &Programs,
    directory: &Path,
    (objects, samples): (usize, usize),
) -> Result<BridgeBenchResults> {
    let west = consortium::create_topology(directory, "west", &["AT", "LU"])?;
    let north = consortium::create_topology(directory, "north", &["FI", "SE"])?;
    let (mut west, mut north) =
        story.run_step("Create two consortia with a bridge each", || start_consortia(programs, &west, &north))?;

    // Publish before the bridges are linked. All hubs share the CPUs, so doing both at once would distort both rates.
    let published = story.run_step(&format!("Publish {objects} objects in bulk"), || {
        let published = throughput::time_bulk_publish(runtime, &west.network, MEMBER, objects)?;
        wait_for_objects(&mut west, BRIDGE, objects)?;
        Ok(published)
    })?;
    let crossed = story
        .run_step("Send them over the bridge", || link_bridges_and_time_transfer(&mut west, &mut north, objects))?;
    let peak_mib = [read_bridge_peak_mib(&west)?, read_bridge_peak_mib(&north)?];

    // With the backlog gone, single objects show the latency.
    let samples = samples.min(SAMPLES_MAX);
    let [publication_ms, withdrawal_ms] = story.run_step("Publish and withdraw objects one by one", || {
        runtime.block_on(time_publishes_and_withdrawals(west.hub(MEMBER), north.hub(MEMBER), samples))
    })?;

    west.network.stop_all()?;
    north.network.stop_all()?;
    let [published_per_s, crossed_per_s] = [published, crossed].map(|time| objects as f64 / time.as_secs_f64());
    Ok(BridgeBenchResults { objects, published_per_s, crossed_per_s, peak_mib, samples, publication_ms, withdrawal_ms })
}

/// Starts two consortia, each with a bridge hub for the other.
fn start_consortia<'a>(
    programs: &'a Programs,
    west: &'a Topology,
    north: &'a Topology,
) -> Result<(Consortium<'a>, Consortium<'a>)> {
    let mut west = Consortium::create_and_start("west", programs, west)?;
    let mut north = Consortium::create_and_start("north", programs, north)?;
    west.appoint_bridge(&[(north.name, &north.id)])?;
    north.appoint_bridge(&[(west.name, &west.id)])?;
    Ok((west, north))
}

/// Links the bridges, and times the transfer of the objects that wait in the west.
fn link_bridges_and_time_transfer(
    west: &mut Consortium<'_>,
    north: &mut Consortium<'_>,
    objects: usize,
) -> Result<Duration> {
    consortium::link_bridges(west, north)?;
    north.restart_hub(BRIDGE)?;
    west.network.stop_hub(BRIDGE)?;

    let began = Instant::now();
    west.network.start_stopped_hub(BRIDGE)?;
    // The sender's roster chain arrives as one extra object.
    wait_for_objects(north, MEMBER, objects + 1)?;
    Ok(began.elapsed())
}

/// Waits until a hub has received `count` objects.
fn wait_for_objects(side: &mut Consortium<'_>, hub: usize, count: usize) -> Result<()> {
    side.network.wait_for(hub, "every object", DEADLINE, |hub| {
        Ok((figures::read_received_object_count(hub.site)? >= Some(count as u64)).then_some(()))
    })
}

fn read_bridge_peak_mib(side: &Consortium<'_>) -> Result<u64> {
    side.network.pid(BRIDGE).and_then(figures::read_peak_resident_mib).context("cannot read the hub's memory usage")
}

/// Returns the median and maximum milliseconds until `far` serves a new object, and until it hides a withdrawn one.
async fn time_publishes_and_withdrawals(owner: Hub<'_>, far: Hub<'_>, samples: usize) -> Result<[[f64; 2]; 2]> {
    let mut owner = ControlConnection::connect(owner.site).await?;
    let mut far = ControlConnection::connect(far.site).await?;

    let mut served = Vec::new();
    let mut hidden = Vec::new();
    for n in 0..samples {
        let (uuid, event) = fixture::small(&format!("bridged {n}"));
        let withdrawal = json!({ "object": uuid, "class": "error", "reason": "a benchmark" });
        let target = format!("/v1/objects/{uuid}");

        let began = Instant::now();
        owner.post::<Value>("/v1/publish", serde_json::to_vec(&event)?).await?;
        wait_for_served_state(&mut far, &target, true).await?;
        served.push(began.elapsed());

        let began = Instant::now();
        owner.post::<Value>("/v1/withdraw", serde_json::to_vec(&withdrawal)?).await?;
        wait_for_served_state(&mut far, &target, false).await?;
        hidden.push(began.elapsed());
    }
    Ok([compute_median_and_max_ms(&mut served)?, compute_median_and_max_ms(&mut hidden)?])
}

fn compute_median_and_max_ms(times: &mut [Duration]) -> Result<[f64; 2]> {
    Ok([compute_percentile_ms(times, 50)?, compute_percentile_ms(times, 100)?])
}
