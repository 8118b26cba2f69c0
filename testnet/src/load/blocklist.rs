//! A large block list, downloaded over HTTPS from a hub that has just started.

use std::hint::black_box;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use cresset_interop::benign::Guard;
use cresset_interop::observable::Observable;
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde_json::json;
use tokio::runtime::Runtime;

use super::events;
use crate::figures::{read_peak_resident_mib, read_resident_mib};
use crate::hub::Hub;
use crate::misp::client::Client;
use crate::network::Network;
use crate::story::StepReporter;

const TEXT: &str = "feeds/blocklist/text";
const SCORED: &str = "feeds/blocklist/text?min_score=30";
const ZONE: &str = "feeds/blocklist/rpz";
const RULES: &str = "feeds/blocklist/suricata";
/// Attributes of each event, and events that are published at a time.
const ATTRIBUTES: usize = 2_000;
const EVENTS_AT_A_TIME: usize = 10;
/// Samples of which the median is taken.
const SAMPLES: usize = 5;
/// Keeps the requests below an account's rate limit.
const PAUSE: Duration = Duration::from_millis(200);

/// Times are until the last byte, unless their name says otherwise.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct BlockListBenchResults {
    pub(crate) values: usize,
    /// The first download, for which the hub decrypts and verifies every object.
    pub(crate) first_ms: f64,
    /// After one more value was published.
    pub(crate) changed_ms: f64,
    pub(crate) scored_ms: f64,
    pub(crate) zone_ms: f64,
    pub(crate) rules_ms: f64,
    pub(crate) not_modified_ms: f64,
    pub(crate) first_byte_ms: f64,
    pub(crate) unchanged_ms: f64,
    /// From the start of the command or request.
    pub(crate) withdrawal_ms: f64,
    pub(crate) false_positive_ms: f64,
    /// Peak resident memory, minus that before the first request.
    pub(crate) more_mib: u64,
    pub(crate) text_mib: f64,
    pub(crate) rules_mib: usize,
    /// Time for the false-positive guard to check all values in this process. A hub does so once per object version.
    pub(crate) guard_ms: f64,
    /// Baseline: sorting and joining the values in this process.
    pub(crate) sort_ms: f64,
    /// A request that does nothing.
    pub(crate) round_trip_ms: f64,
}

struct Download {
    status: StatusCode,
    etag: String,
    entries: Option<usize>,
    bytes: usize,
    first_byte_ms: f64,
    ms: f64,
}

/// Publishes `values` values, rounded up to whole events, and times block lists at the hub after a restart has
/// emptied its caches.
pub(super) fn benchmark_block_lists(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    (hub, peer): (usize, usize),
    values: usize,
) -> Result<BlockListBenchResults> {
    let client = Client::create_account(&network.hub(hub), "resolver.example", "--kind organisation --publishes")?;
    let event_count = values.div_ceil(ATTRIBUTES).max(1);

    // The peer is stopped whenever possible, so that it takes no processor time.
    network.stop_hub(peer)?;
    story.run_step(&format!("Publish {} values to block", event_count * ATTRIBUTES), || {
        publish_large_events(runtime, &network.hub(hub), event_count)
    })?;

    story.run_step("Restart the hub and download its lists", || {
        restart_publish_and_stop_peer(runtime, network, hub, peer, event_count)?;
        let pid = network.pid(hub).context("the hub is not running")?;
        measure_downloads_memory_and_baselines(runtime, &network.hub(hub), pid, &client, event_count)
    })
}

/// Restarts `hub`, has it publish the event `next_event`, and leaves it running without its peer.
fn restart_publish_and_stop_peer(
    runtime: &Runtime,
    network: &mut Network<'_>,
    hub: usize,
    peer: usize,
    next_event: usize,
) -> Result<()> {
    network.stop_hub(hub)?;
    network.start_stopped_hub(hub)?;

    // A restarted hub cannot sign until a peer has confirmed its log.
    network.start_stopped_hub(peer)?;
    network.wait_until_connected()?;
    publish_events_dated_now(runtime, &network.hub(hub), next_event..next_event + 1, 1)?;
    network.stop_hub(peer)
}

/// Publishes `count` large events, a few at a time.
fn publish_large_events(runtime: &Runtime, hub: &Hub<'_>, count: usize) -> Result<()> {
    for first in (0..count).step_by(EVENTS_AT_A_TIME) {
        let end = count.min(first + EVENTS_AT_A_TIME);
        publish_events_dated_now(runtime, hub, first..end, ATTRIBUTES)?;
    }
    Ok(())
}

/// Measures the downloads, the memory that they take, and the baselines to compare them with.
fn measure_downloads_memory_and_baselines(
    runtime: &Runtime,
    hub: &Hub<'_>,
    pid: u32,
    client: &Client,
    event_count: usize,
) -> Result<BlockListBenchResults> {
    let before = read_resident_mib(pid).context("the hub's memory is unknown")?;
    let mut figures = measure_downloads(runtime, hub, client, event_count)?;
    figures.more_mib = read_peak_resident_mib(pid).context("the hub's memory is unknown")?.saturating_sub(before);

    let list = String::from_utf8(runtime.block_on(client.get(TEXT))?)?;
    (figures.sort_ms, figures.guard_ms) = time_sort_and_allowlist_check(&list);
    Ok(figures)
}

/// Times downloads of the block list: the first, after additions, unchanged, and after removals. The hub must hold
/// `large` large events, followed by one with a single value.
fn measure_downloads(runtime: &Runtime, hub: &Hub<'_>, client: &Client, large: usize) -> Result<BlockListBenchResults> {
    let values = large * ATTRIBUTES;
    let mut bench = DownloadBench { runtime, hub: *hub, client, next_event: large + 1, entries: values + 1 };

    let first = bench.download_and_check_entry_count(TEXT)?;
    let text_mib = first.bytes as f64 / f64::from(1 << 20);
    let mut figures =
        BlockListBenchResults { values, first_ms: first.ms, text_mib, ..BlockListBenchResults::default() };

    bench.time_changed_lists(&mut figures)?;
    bench.time_unchanged_list(&mut figures)?;
    figures.withdrawal_ms = bench.time_withdrawal(large)?;
    figures.false_positive_ms = bench.time_false_positive()?;
    Ok(figures)
}

/// A hub whose block list is changed and downloaded.
struct DownloadBench<'a> {
    runtime: &'a Runtime,
    hub: Hub<'a>,
    client: &'a Client,
    next_event: usize,
    /// How many entries the list must have now.
    entries: usize,
}

impl DownloadBench<'_> {
    fn measure_download(&self, target: &str) -> Result<Download> {
        self.runtime.block_on(time_download(self.client, target, None))
    }

    /// Downloads a list, and checks the number of its entries.
    fn download_and_check_entry_count(&self, target: &str) -> Result<Download> {
        let entries = self.entries;
        let list = self.measure_download(target)?;
        ensure!(list.entries == Some(entries), "{target} has {:?} entries instead of {entries}", list.entries);
        Ok(list)
    }

    /// Publishes one more value, so that the hub must update its list, and downloads it.
    fn publish_value_and_download(&mut self, target: &str) -> Result<Download> {
        publish_events_dated_now(self.runtime, &self.hub, self.next_event..self.next_event + 1, 1)?;
        self.next_event += 1;
        self.entries += 1;
        self.download_and_check_entry_count(target)
    }

    /// Times each format of the list after a change.
    fn time_changed_lists(&mut self, figures: &mut BlockListBenchResults) -> Result<()> {
        figures.changed_ms = measure_median(|| Ok(self.publish_value_and_download(TEXT)?.ms))?;
        figures.scored_ms = measure_median(|| Ok(self.publish_value_and_download(SCORED)?.ms))?;
        figures.zone_ms = self.publish_value_and_download(ZONE)?.ms;

        let rules = self.publish_value_and_download(RULES)?;
        figures.rules_ms = rules.ms;
        figures.rules_mib = rules.bytes >> 20;
        Ok(())
    }

    /// Times conditional and full downloads of an unchanged list, and an empty request to compare them with.
    fn time_unchanged_list(&self, figures: &mut BlockListBenchResults) -> Result<()> {
        let etag = self.download_and_check_entry_count(TEXT)?.etag;
        figures.not_modified_ms = measure_median(|| {
            let answer = self.runtime.block_on(time_download(self.client, TEXT, Some(&etag)))?;
            ensure!(answer.status == StatusCode::NOT_MODIFIED, "an unchanged list got status {}", answer.status);
            Ok(answer.ms)
        })?;

        figures.first_byte_ms = measure_median(|| Ok(self.measure_download(TEXT)?.first_byte_ms))?;
        figures.unchanged_ms = measure_median(|| Ok(self.measure_download(TEXT)?.ms))?;
        figures.round_trip_ms = measure_median(|| Ok(self.measure_download("servers/getVersion")?.ms))?;
        Ok(())
    }

    /// Times the withdrawal of an event with one value, until the list lacks it.
    fn time_withdrawal(&mut self, event: usize) -> Result<f64> {
        let began = Instant::now();
        self.hub.run_cli(
            &["withdraw", &events::derive_event_uuid(event), "--class", "error", "--reason", "benchmark"],
            &[0],
        )?;
        self.entries -= 1;
        self.download_and_check_entry_count(TEXT)?;
        Ok(ms_since(began))
    }

    /// Times a false-positive sighting of a value, until the list lacks it.
    fn time_false_positive(&mut self) -> Result<f64> {
        let began = Instant::now();
        let sighting = json!({ "value": events::first_attribute_value(0), "type": "1" });
        self.runtime.block_on(self.client.post("sightings/add", sighting.to_string()))?;
        self.entries -= 1;
        self.download_and_check_entry_count(TEXT)?;
        Ok(ms_since(began))
    }
}

/// Events of today, so that their values have a score.
fn publish_events_dated_now(runtime: &Runtime, hub: &Hub<'_>, numbers: Range<usize>, attributes: usize) -> Result<()> {
    let now = format!("\"{}\"", SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let event = |number: usize| {
        let written = format!("\"{}\"", events::FIRST_TIMESTAMP + number as u64);
        events::build_event(number, attributes, Some("PAP:GREEN")).replace(&written, &now)
    };
    runtime.block_on(events::publish_in_batches(hub.site, numbers, event))
}

async fn time_download(client: &Client, target: &str, etag: Option<&str>) -> Result<Download> {
    let mut request = client.build_authenticated_request(Method::GET, target).header("accept-encoding", "identity");
    if let Some(etag) = etag {
        request = request.header("if-none-match", etag);
    }

    let began = Instant::now();
    let mut response = request.send().await?.error_for_status()?;
    let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let etag = header("etag").unwrap_or_default();
    let entries = header("x-result-count").and_then(|n| n.parse().ok());

    let mut bytes = 0;
    let mut first_byte_ms = 0.0;
    while let Some(chunk) = response.chunk().await? {
        if bytes == 0 {
            first_byte_ms = ms_since(began);
        }
        bytes += chunk.len();
    }
    Ok(Download { status: response.status(), etag, entries, bytes, first_byte_ms, ms: ms_since(began) })
}

/// Milliseconds to sort and join the lines of a list, and for the guard to check them.
fn time_sort_and_allowlist_check(list: &str) -> (f64, f64) {
    let mut lines: Vec<&str> = list.lines().collect();
    // Shuffle by sorting on a random part of each name.
    lines.sort_by_key(|line| line.get(4..));
    let began = Instant::now();
    lines.sort_unstable();
    black_box(lines.join("\n"));
    let sort_ms = ms_since(began);

    let guard = Guard::default();
    let values = Vec::from_iter(lines.into_iter().map(Observable::read));
    let began = Instant::now();
    black_box(values.iter().filter(|value| guard.check(value).is_some()).count());
    (sort_ms, ms_since(began))
}

fn measure_median(mut sample: impl FnMut() -> Result<f64>) -> Result<f64> {
    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        std::thread::sleep(PAUSE);
        samples.push(sample()?);
    }
    samples.sort_by(f64::total_cmp);
    Ok(samples[SAMPLES / 2])
}

fn ms_since(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1_000.0
}
