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
use crate::figures::{peak_mib, resident_mib};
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
pub(super) fn measure(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    (hub, peer): (usize, usize),
    values: usize,
) -> Result<BlockListBenchResults> {
    let client = Client::create_account(&network.hub(hub), "resolver.example", "--kind organisation --publishes")?;
    let event_count = values.div_ceil(ATTRIBUTES).max(1);

    network.stop(peer)?;
    story.run_step(&format!("Publish {} values to block", event_count * ATTRIBUTES), || {
        for first in (0..event_count).step_by(EVENTS_AT_A_TIME) {
            let end = event_count.min(first + EVENTS_AT_A_TIME);
            publish(runtime, &network.hub(hub), first..end, ATTRIBUTES)?;
        }
        Ok(())
    })?;

    story.run_step("Restart the hub and download its lists", || {
        network.stop(hub)?;
        network.restart(hub)?;

        // A restarted hub cannot sign until a peer has confirmed its log.
        network.restart(peer)?;
        network.wait_until_connected()?;
        publish(runtime, &network.hub(hub), event_count..event_count + 1, 1)?;
        network.stop(peer)?;

        let pid = network.pid(hub).context("the hub is not running")?;
        let before = resident_mib(pid).context("the hub's memory is unknown")?;
        let mut figures = measure_downloads(runtime, &network.hub(hub), &client, event_count)?;
        figures.more_mib = peak_mib(pid).context("the hub's memory is unknown")?.saturating_sub(before);
        (figures.sort_ms, figures.guard_ms) =
            measure_baselines(&String::from_utf8(runtime.block_on(client.get(TEXT))?)?);
        Ok(figures)
    })
}

/// Times downloads of the block list: the first, after additions, unchanged, and after removals. The hub must hold
/// `large` large events, followed by one with a single value.
fn measure_downloads(runtime: &Runtime, hub: &Hub<'_>, client: &Client, large: usize) -> Result<BlockListBenchResults> {
    let get = |target: &str, etag: Option<&str>| runtime.block_on(download(client, target, etag));
    let get_checked = |target: &str, entries: usize| -> Result<Download> {
        let list = get(target, None)?;
        ensure!(list.entries == Some(entries), "{target} has {:?} entries instead of {entries}", list.entries);
        Ok(list)
    };

    let values = large * ATTRIBUTES;
    let first = get_checked(TEXT, values + 1)?;
    let text_mib = first.bytes as f64 / f64::from(1 << 20);
    let mut figures =
        BlockListBenchResults { values, first_ms: first.ms, text_mib, ..BlockListBenchResults::default() };

    // Each sample first publishes one more value, so that the hub must update its list.
    let mut small = 1;
    let mut get_after_change = |target: &str| -> Result<Download> {
        publish(runtime, hub, large + small..large + small + 1, 1)?;
        small += 1;
        get_checked(target, values + small)
    };
    figures.changed_ms = measure_median(|| Ok(get_after_change(TEXT)?.ms))?;
    figures.scored_ms = measure_median(|| Ok(get_after_change(SCORED)?.ms))?;
    figures.zone_ms = get_after_change(ZONE)?.ms;
    let rules = get_after_change(RULES)?;
    figures.rules_ms = rules.ms;
    figures.rules_mib = rules.bytes >> 20;

    let etag = get_checked(TEXT, values + small)?.etag;
    figures.not_modified_ms = measure_median(|| {
        let answer = get(TEXT, Some(&etag))?;
        ensure!(answer.status == StatusCode::NOT_MODIFIED, "an unchanged list got status {}", answer.status);
        Ok(answer.ms)
    })?;
    figures.first_byte_ms = measure_median(|| Ok(get(TEXT, None)?.first_byte_ms))?;
    figures.unchanged_ms = measure_median(|| Ok(get(TEXT, None)?.ms))?;
    figures.round_trip_ms = measure_median(|| Ok(get("servers/getVersion", None)?.ms))?;

    // A withdrawal and a false-positive sighting each remove one value.
    let began = Instant::now();
    hub.run(&["withdraw", &events::uuid(large), "--class", "error", "--reason", "benchmark"], &[0])?;
    get_checked(TEXT, values + small - 1)?;
    figures.withdrawal_ms = ms_since(began);

    let began = Instant::now();
    runtime.block_on(
        client.post("sightings/add", json!({ "value": events::first_attribute_value(0), "type": "1" }).to_string()),
    )?;
    get_checked(TEXT, values + small - 2)?;
    figures.false_positive_ms = ms_since(began);
    Ok(figures)
}

/// Events of today, so that their values have a score.
fn publish(runtime: &Runtime, hub: &Hub<'_>, numbers: Range<usize>, attributes: usize) -> Result<()> {
    let now = format!("\"{}\"", SystemTime::UNIX_EPOCH.elapsed()?.as_secs());
    let event = |number: usize| {
        let written = format!("\"{}\"", events::FIRST_TIMESTAMP + number as u64);
        events::build_event(number, attributes, Some("PAP:GREEN")).replace(&written, &now)
    };
    runtime.block_on(events::publish(hub.site, numbers, event))
}

async fn download(client: &Client, target: &str, etag: Option<&str>) -> Result<Download> {
    let mut request = client.request(Method::GET, target).header("accept-encoding", "identity");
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
fn measure_baselines(list: &str) -> (f64, f64) {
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
