//! Benchmarks delivery of 1 kB events to two hubs against mosquitto, and measures their disk usage.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::runtime::Runtime;

use super::events::{self, KILOBYTE_ATTRIBUTES};
use super::mosquitto;
use crate::eventually::poll_until_some;
use crate::network::Network;
use crate::{disk, figures};

const DEADLINE: Duration = Duration::from_secs(300);
/// Metrics whose growth is reported.
const COUNTERS: [&str; 4] = [
    "cresset_store_written_rows_total",
    "cresset_store_written_bytes_total",
    "cresset_store_reads_total",
    "cresset_json_parsed_bytes_total",
];
const ENVELOPE_BYTES: &str = "cresset_store_envelope_bytes";

/// Each pair is `[publisher, recipient]`.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct DeliveryBenchResults {
    pub(crate) events: usize,
    pub(crate) bytes_per_event: usize,
    /// From the first request until the last recipient has stored the last event.
    pub(crate) stored_per_s: f64,
    /// Absent if mosquitto is not installed.
    pub(crate) mosquitto_per_s: Option<f64>,
    /// Processor time for each event, in microseconds.
    pub(crate) cpu_us: [f64; 2],
    /// Growth of the data directory, in bytes for each event.
    pub(crate) disk_bytes: [f64; 2],
    /// The part of it in envelopes and opening backups. A recipient keeps only backups, which come with the slot every ten minutes.
    pub(crate) envelope_bytes: [f64; 2],
    /// Rows put or deleted for each event.
    pub(crate) rows_written: [f64; 2],
    /// Bytes committed for each event.
    pub(crate) bytes_written: [f64; 2],
    /// Lookups and scans for each event.
    pub(crate) reads: [f64; 2],
    /// Bytes of JSON parsed for each event.
    pub(crate) parsed_bytes: [f64; 2],
    /// Allocations for each event, RocksDB's and those of the hub's start included. Absent if the allocator reports none.
    pub(crate) allocations: [Option<f64>; 2],
}

/// Benchmarks the delivery of `count` events of about 1 kB to all hubs. Measures the rate, and what one event costs
/// in processor time, disk space and database work. Each cost is a pair: at `publisher`, then at `recipient`. The
/// hubs must not have received anything since their start.
pub(super) fn measure_delivery_rate_and_cost(
    runtime: &Runtime,
    network: &mut Network<'_>,
    directory: &Path,
    (publisher, recipient): (usize, usize),
    count: usize,
) -> Result<DeliveryBenchResults> {
    // The baseline is a plain message broker that passes on the same events.
    let messages: Vec<String> = (0..count).map(|n| events::build_event(n, KILOBYTE_ATTRIBUTES, None)).collect();
    let mosquitto_per_s = mosquitto::measure_broker_throughput(directory, &messages)?;

    // Each cost is the difference between a reading before the delivery and one after it.
    let pair = [publisher, recipient];
    let (disk_before, envelopes_before) = restart_and_measure_disk_usage(network, pair)?;
    let counters_before = read_counters(network, pair)?;
    let cpu_before = read_cpu_seconds_of_pair(network, pair)?;

    let stored_per_s = measure_delivery_rate(runtime, network, publisher, &messages)?;

    let per_event = |before: [f64; 2], after: [f64; 2]| [0, 1].map(|n| (after[n] - before[n]) / count as f64);
    let cpu_us = per_event(cpu_before, read_cpu_seconds_of_pair(network, pair)?).map(|seconds| seconds * 1e6);
    let counters_after = read_counters(network, pair)?;

    // The counters come in the order of `COUNTERS`.
    let [rows_written, bytes_written, reads, parsed_bytes] =
        std::array::from_fn(|n| per_event(counters_before[n], counters_after[n]));

    // Last, because it restarts the hubs, which resets their counters.
    let (disk, envelopes) = restart_and_measure_disk_usage(network, pair)?;

    Ok(DeliveryBenchResults {
        events: count,
        bytes_per_event: messages.iter().map(String::len).sum::<usize>() / count.max(1),
        stored_per_s,
        mosquitto_per_s,
        cpu_us,
        disk_bytes: per_event(disk_before, disk),

        // Envelopes are the encrypted copies that hubs keep for passing on.
        envelope_bytes: per_event(envelopes_before, envelopes),
        rows_written,
        bytes_written,
        reads,
        parsed_bytes,

        // Known only if the hub has written an allocation count to its log file.
        allocations: pair
            .map(|n| Some(read_max_allocation_count(&network.hub(n).site.log_file())? as f64 / count as f64)),
    })
}

/// Publishes `messages`, and returns the events per second until every other hub has them all.
fn measure_delivery_rate(
    runtime: &Runtime,
    network: &mut Network<'_>,
    publisher: usize,
    messages: &[String],
) -> Result<f64> {
    let count = messages.len();
    let began = Instant::now();
    runtime.block_on(events::publish_in_batches(network.hub(publisher).site, 0..count, |n| messages[n].clone()))?;
    for n in network.running_hubs().into_iter().filter(|n| *n != publisher) {
        network.wait_for(n, "every event", DEADLINE, |hub| {
            Ok((figures::read_received_object_count(hub.site)? >= Some(count as u64)).then_some(()))
        })?;
    }
    Ok(count as f64 / began.elapsed().as_secs_f64())
}

/// The allocations of the busiest run in a hub's log: the column `nrequests` of jemalloc's totals.
fn read_max_allocation_count(log: &Path) -> Option<u64> {
    let log = std::fs::read_to_string(log).ok()?;
    let totals = log.lines().filter_map(|line| line.strip_prefix("total:"));
    totals.filter_map(|columns| columns.split_whitespace().nth(5)?.parse().ok()).max()
}

fn read_counters(network: &Network<'_>, hubs: [usize; 2]) -> Result<[[f64; 2]; 4]> {
    let mut values = [[0.0; 2]; 4];
    for (name, value) in COUNTERS.into_iter().zip(&mut values) {
        let of = |n| figures::read_metric(network.hub(n).site, name);
        *value = [of(hubs[0])?, of(hubs[1])?];
    }
    Ok(values)
}

fn read_cpu_seconds_of_pair(network: &Network<'_>, hubs: [usize; 2]) -> Result<[f64; 2]> {
    let of = |n| network.pid(n).and_then(figures::read_cpu_seconds).context("cannot read a hub's processor time");
    Ok([of(hubs[0])?, of(hubs[1])?])
}

/// Sizes of data directories, and of the envelopes in them, after a restart, which moves the write-ahead log into tables. That log
/// has a fixed maximum, so it is not part of the cost of an event.
fn restart_and_measure_disk_usage(network: &mut Network<'_>, hubs: [usize; 2]) -> Result<([f64; 2], [f64; 2])> {
    let mut sizes = [0.0; 2];
    let mut envelopes = [0.0; 2];
    for (side, n) in hubs.into_iter().enumerate() {
        network.stop_hub(n)?;
        network.start_stopped_hub(n)?;
        let site = network.hub(n).site;
        envelopes[side] =
            poll_until_some("the metrics", DEADLINE, || figures::read_metric(site, ENVELOPE_BYTES).map(Some))?;
        network.stop_hub(n)?;
        sizes[side] = disk::measure_directory_bytes(&site.data_directory())? as f64;
        network.start_stopped_hub(n)?;
    }
    network.wait_until_connected()?;
    Ok((sizes, envelopes))
}
