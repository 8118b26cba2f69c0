//! Exports to a lake at two sizes, each by a hub that has just started and so has verified nothing yet.

use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::events;
use crate::figures::read_peak_resident_mib;
use crate::misp::client::Client;
use crate::network::Network;
use crate::story::StepReporter;

const ACCOUNT: &str = "analytics";
/// Attributes of each event.
const ATTRIBUTES: usize = 100;
/// Events that are published at a time.
const EVENTS_AT_A_TIME: usize = 200;
/// Attributes that are fetched for comparison.
const SEARCHED_MAX: usize = 20_000;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct LakeBenchResults {
    pub(crate) observables: usize,
    pub(crate) exported_per_s: f64,
    /// The most resident memory from the hub's start to the end of the export.
    pub(crate) peak_mib: u64,
    pub(crate) files: usize,
    pub(crate) bytes_per_row: f64,
    /// The same export after one event was withdrawn.
    pub(crate) withdrawal_s: f64,
    /// The same attributes from the MISP API.
    pub(crate) searched_per_s: f64,
}

/// Benchmarks the export of observables (values such as domains and addresses) into the table files of a data lake.
///
/// At the given size and at ten times that, it times a full export, and another after one event is withdrawn.
pub(super) fn benchmark_lake_exports(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    (hub, peer): (usize, usize),
    directory: &Path,
    observables: usize,
) -> Result<Vec<LakeBenchResults>> {
    let client = Client::create_account(&network.hub(hub), ACCOUNT, "--kind organisation")?;
    let mut published = 0;
    let mut measured = Vec::new();

    // Sizes are counted in events, each with `ATTRIBUTES` observables.
    let small = observables.div_ceil(ATTRIBUTES).max(1);

    for size in [small, 10 * small] {
        // Top the hub up to `size` events, with its peer stopped. Each earlier round withdrew one event, which must
        // be made up for.
        let end = size + measured.len();
        network.stop_hub(peer)?;
        story.run_step(&format!("Publish events until the hub holds {} observables", size * ATTRIBUTES), || {
            publish_events(runtime, network, hub, published..end)
        })?;
        published = end;

        // The restart empties the hub's caches.
        let tables = directory.join(format!("tables-{size}"));
        let mut figures = story.run_step("Restart it and export", || {
            network.stop_hub(hub)?;
            network.start_stopped_hub(hub)?;
            measure_export(runtime, network, hub, &client, &tables, size * ATTRIBUTES)
        })?;

        // Withdrawing needs a signature, and a restarted hub cannot sign until a peer has confirmed its log.
        network.start_stopped_hub(peer)?;
        network.wait_until_connected()?;

        // A second export must drop the rows of a withdrawn event.
        withdraw_event(network, hub, end - 1)?;
        figures.withdrawal_s = time_export(network, hub, &tables, (size - 1) * ATTRIBUTES)?;
        measured.push(figures);
    }
    Ok(measured)
}

/// Publishes the events with these numbers, in batches.
fn publish_events(runtime: &Runtime, network: &Network<'_>, hub: usize, numbers: Range<usize>) -> Result<()> {
    let site = network.hub(hub).site;
    let event = |n| events::build_event(n, ATTRIBUTES, None);
    let end = numbers.end;
    for first in numbers.step_by(EVENTS_AT_A_TIME) {
        runtime.block_on(events::publish_in_batches(site, first..end.min(first + EVENTS_AT_A_TIME), event))?;
    }
    Ok(())
}

fn withdraw_event(network: &Network<'_>, hub: usize, number: usize) -> Result<()> {
    let event: Value = serde_json::from_str(&events::build_event(number, 0, None))?;
    let uuid = event["Event"]["uuid"].as_str().context("no UUID")?;
    network.hub(hub).run_cli(&["withdraw", uuid, "--class", "error", "--reason", "benchmark"], &[0])?;
    Ok(())
}

/// Has a hub export its `observables` (values such as domains and addresses) as data-lake files into the directory
/// `tables`. Measures the rate, the hub's peak memory and the size on disk. `withdrawal_s` is left at zero for the
/// caller, who times a second export after a withdrawal.
fn measure_export(
    runtime: &Runtime,
    network: &Network<'_>,
    hub: usize,
    client: &Client,
    tables: &Path,
    observables: usize,
) -> Result<LakeBenchResults> {
    let exported_per_s = observables as f64 / time_export(network, hub, tables, observables)?;
    let peak_mib = network.pid(hub).and_then(read_peak_resident_mib).context("the hub's memory is unknown")?;
    let sizes = read_file_sizes(&tables.join("observables"))?;

    // For comparison, read the same values through the MISP search API, up to a limit.
    let searched_per_s = measure_search_rate(runtime, client, observables.min(SEARCHED_MAX))?;

    let bytes_per_row = sizes.iter().sum::<u64>() as f64 / observables as f64;
    Ok(LakeBenchResults {
        observables,
        exported_per_s,
        peak_mib,
        files: sizes.len(),
        bytes_per_row,
        withdrawal_s: 0.0,
        searched_per_s,
    })
}

/// Returns the size in bytes of each file in a directory.
fn read_file_sizes(directory: &Path) -> Result<Vec<u64>> {
    std::fs::read_dir(directory)?.map(|file| Ok(file?.metadata()?.len())).collect()
}

/// Fetches `limit` attributes with one search, and returns the attributes per second.
fn measure_search_rate(runtime: &Runtime, client: &Client, limit: usize) -> Result<f64> {
    let began = Instant::now();
    let found = runtime.block_on(client.post("attributes/restSearch", json!({ "limit": limit }).to_string()))?;
    let searched_per_s = limit as f64 / began.elapsed().as_secs_f64();
    ensure!(String::from_utf8(found)?.matches(".example.org").count() == limit, "the search is incomplete");
    Ok(searched_per_s)
}

fn time_export(network: &Network<'_>, hub: usize, tables: &Path, observables: usize) -> Result<f64> {
    let tables = tables.to_string_lossy();
    let began = Instant::now();
    let output =
        network.hub(hub).run_cli(&["--json", "connector", "lake", "export", &tables, "--account", ACCOUNT], &[0])?;
    let seconds = began.elapsed().as_secs_f64();
    let summary: Value = serde_json::from_slice(&output.stdout)?;
    ensure!(summary["rows"]["observables"] == observables, "expected {observables} observables: {summary}");
    Ok(seconds)
}
