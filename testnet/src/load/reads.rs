//! Searches over HTTPS at a small and at a large number of events, and the hub's memory and start time at each.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{compute_percentile_ms, events};
use crate::figures;
use crate::misp::client::Client;
use crate::network::Network;
use crate::story::StepReporter;

/// Each search is repeated this often, or until [`SEARCH_TIME_MAX`] is over.
const ROUNDS: usize = 21;
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);
const LIMIT: usize = 100;
const VALUES: usize = 1_000;
/// Events tagged [`RARE_TAG`] in each fill. They are evenly spread, so that a scan cannot find [`LIMIT`] of them early.
const TAGGED: usize = 200;
const RARE_TAG: &str = "campaign:rare";

#[derive(Clone, Debug, Serialize)]
pub(crate) struct SearchBenchResults {
    pub(crate) events: usize,
    pub(crate) searches: Vec<Timing>,
    /// From starting the process until it has served a search.
    pub(crate) start_s: f64,
    /// From SIGTERM, right after the last publish, to the end of the process.
    pub(crate) stop_s: f64,
    /// The most resident memory from that start to the last search.
    pub(crate) peak_mib: u64,
    /// Resident code after the last search. How much of it the kernel maps differs between machines.
    pub(crate) code_mib: u64,
}

impl SearchBenchResults {
    /// Pairs each multi-result search with the single-value search.
    pub(super) fn pair_with_single_value_search(&self) -> impl Iterator<Item = (&Timing, &Timing)> {
        let long = self.searches.iter().zip(&SEARCHES).filter(|(_, search)| search.results > 1);
        long.filter_map(|(timing, _)| Some((timing, self.searches.first()?)))
    }
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Timing {
    pub(crate) name: &'static str,
    pub(crate) median_ms: f64,
    /// The first request of this kind after the start.
    pub(crate) first_ms: f64,
}

struct SearchBenchCase {
    name: &'static str,
    target: &'static str,
    /// Builds the request body from the round and the number of stored events.
    body: fn(usize, usize) -> Value,
    /// Expected number of results.
    results: usize,
}

const ATTRIBUTES: &str = "attributes/restSearch";
const EVENTS: &str = "events/restSearch";
const SEARCHES: [SearchBenchCase; 8] = [
    SearchBenchCase {
        name: "one value",
        target: ATTRIBUTES,
        body: |round, held| build_value_query(round, held, 1, 1),
        results: 1,
    },
    SearchBenchCase {
        name: "one unknown value",
        target: EVENTS,
        body: |round, held| build_value_query(round, held, 1, 0),
        results: 0,
    },
    SearchBenchCase { name: "empty poll", target: EVENTS, body: build_query_matching_no_events, results: 0 },
    SearchBenchCase {
        name: "empty poll, index",
        target: "events/index",
        body: build_query_matching_no_events,
        results: 0,
    },
    SearchBenchCase {
        name: "rare tag, limit 100",
        target: EVENTS,
        body: |_, _| json!({ "tags": RARE_TAG, "limit": LIMIT }),
        results: LIMIT,
    },
    SearchBenchCase {
        name: "common type, limit 100",
        target: ATTRIBUTES,
        body: |_, _| json!({ "type": "domain", "limit": LIMIT }),
        results: LIMIT,
    },
    SearchBenchCase {
        name: "1,000 values, 100 found",
        target: ATTRIBUTES,
        body: |round, held| build_value_query(round, held, VALUES, LIMIT),
        results: LIMIT,
    },
    SearchBenchCase {
        name: "1,000 values, all found",
        target: ATTRIBUTES,
        body: |round, held| build_value_query(round, held, VALUES, VALUES),
        results: VALUES,
    },
];

/// Benchmarks how search time grows with the amount of data. Fills `hub` up to each of the two `sizes` in turn,
/// with events of `attributes` values each, while its only `peer` is stopped. Then restarts it, so that its caches
/// are empty, and times searches. Returns one result for each size.
pub(super) fn time_searches_at_each_size(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    (hub, peer): (usize, usize),
    (sizes, attributes): ([usize; 2], usize),
) -> Result<Vec<SearchBenchResults>> {
    ensure!(VALUES <= sizes[0] && sizes[0] < sizes[1], "the sizes must ascend, from {VALUES} events or more");
    let client = Client::create_default_account(&network.hub(hub))?;

    let mut event_count = 0;
    let mut measured = Vec::new();
    for size in sizes {
        if event_count > 0 {
            // The last round restarted the hub, which cannot sign again until a peer has confirmed its log.
            network.start_stopped_hub(peer)?;
            network.wait_until_connected()?;
        }
        network.stop_hub(peer)?;

        // Publish only the events that are still missing.
        story.run_step(&format!("Publish events until the hub holds {size}"), || {
            runtime.block_on(publish_events(network, hub, event_count..size, attributes))
        })?;
        event_count = size;

        let results = story.run_step("Restart it and search", || {
            time_restart_and_searches(runtime, network, hub, &client, event_count)
        })?;
        measured.push(results);
    }
    Ok(measured)
}

async fn publish_events(network: &Network<'_>, hub: usize, numbers: Range<usize>, attributes: usize) -> Result<()> {
    let stride = (numbers.len() / TAGGED).max(1);
    let event = |n: usize| events::build_event(n, attributes, n.is_multiple_of(stride).then_some(RARE_TAG));
    events::publish_in_batches(network.hub(hub).site, numbers, event).await
}

fn time_restart_and_searches(
    runtime: &Runtime,
    network: &mut Network<'_>,
    hub: usize,
    client: &Client,
    held: usize,
) -> Result<SearchBenchResults> {
    let signalled = Instant::now();
    network.stop_hub(hub)?;
    let stop_s = signalled.elapsed().as_secs_f64();

    let began = Instant::now();
    network.start_stopped_hub(hub)?;
    runtime.block_on(client.post(EVENTS, build_query_matching_no_events(0, held).to_string()))?;
    let start_s = began.elapsed().as_secs_f64();

    let searches = SEARCHES.iter().map(|search| runtime.block_on(time_search(client, search, held)));
    let searches = searches.collect::<Result<_>>()?;
    let peak_mib =
        network.pid(hub).and_then(figures::read_peak_resident_mib).context("cannot read the hub's memory")?;
    let code_mib = network.pid(hub).and_then(figures::read_file_mapped_mib).context("cannot read the hub's memory")?;
    Ok(SearchBenchResults { events: held, searches, start_s, stop_s, peak_mib, code_mib })
}

async fn time_search(client: &Client, search: &SearchBenchCase, held: usize) -> Result<Timing> {
    let mut samples: Vec<Duration> = Vec::new();
    while samples.len() < ROUNDS && samples.iter().sum::<Duration>() < SEARCH_TIME_MAX {
        let body = (search.body)(samples.len(), held).to_string();
        let began = Instant::now();
        let response = client.post(search.target, body).await?;
        samples.push(began.elapsed());

        let response: Value = serde_json::from_slice(&response)?;
        let lists = [&response, &response["response"], &response["response"]["Attribute"]];
        let found = lists.into_iter().find_map(Value::as_array).map(Vec::len);
        ensure!(found == Some(search.results), "{}: {found:?} results, not {}", search.name, search.results);
    }
    let first_ms = samples[0].as_secs_f64() * 1e3;
    Ok(Timing { name: search.name, median_ms: compute_percentile_ms(&mut samples, 50)?, first_ms })
}

/// Asks for `count` values of which `known` are held, spread over all events and different in each round.
fn build_value_query(round: usize, held: usize, count: usize, known: usize) -> Value {
    let offset = (round + 1) * 7_919 + known;
    let number = |n: usize| if n < known { (offset + n * (held / known)) % held } else { held + round * count + n };
    json!({ "value": (0..count).map(|n| events::first_attribute_value(number(n))).collect::<Vec<_>>() })
}

fn build_query_matching_no_events(round: usize, held: usize) -> Value {
    json!({ "timestamp": events::FIRST_TIMESTAMP + (held + round) as u64, "published": 1 })
}
