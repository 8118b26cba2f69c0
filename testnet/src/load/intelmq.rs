//! IntelMQ events under load: acknowledged in batches and one by one, published, and collected again.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use serde_json::{Value, json};

use crate::hub::Hub;
use crate::misp::client::Client;
use crate::process::run_expecting_exit_codes;

const EVENTS: &str = "intelmq/events";
const EVENTS_PER_REQUEST: usize = 1_000;
const REQUESTS_AT_A_TIME: usize = 2;
/// Events that are sent one by one, as IntelMQ's REST API output does.
const SINGLE_EVENTS: usize = 500;
const DEADLINE: Duration = Duration::from_secs(600);
/// Environment variable that names a Python interpreter with IntelMQ.
const PYTHON: &str = "CRESSET_INTELMQ";
/// A script that does the minimum work of an IntelMQ bot, and prints events per second.
const ONE_BOT: &str = "
import sys, time
from intelmq.lib.message import MessageFactory
from intelmq.lib.utils import load_configuration
from importlib.resources import files
fields = load_configuration(str(files('intelmq') / 'etc/harmonization.conf'))
began = time.monotonic()
for _ in range(2000):
    MessageFactory.unserialize(sys.argv[1], harmonization=fields, default_type='Event').serialize()
print(2000 / (time.monotonic() - began))
";

/// Events per second.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct IntelMqBenchResults {
    pub(crate) events: usize,
    /// On disk and acknowledged.
    pub(crate) acknowledged_per_s: f64,
    /// From the first request until the last batch is signed.
    pub(crate) published_per_s: f64,
    /// Number of objects created from the events.
    pub(crate) objects: u64,
    pub(crate) collected_per_s: f64,
    pub(crate) single_per_s: f64,
    /// Baseline: IntelMQ parsing and serialising the event, without queues. `None` if it is not installed.
    pub(crate) peer_per_s: Option<f64>,
}

/// Benchmarks the hub's endpoint for IntelMQ, a tool that processes feeds of security events. Measures events per
/// second for submitting in batches, reading them back, and submitting one by one. Rounds `events` up to a multiple
/// of 10,000, so that no partial batch is left waiting at the hub.
pub(super) async fn benchmark_intelmq_endpoint(hub: &Hub<'_>, events: usize) -> Result<IntelMqBenchResults> {
    let client = Client::create_account(hub, "intelmq.example", "--kind organisation --publishes")?;
    let events = events.next_multiple_of(10_000);
    let objects_before = hub.fetch_status()?.objects;
    let bodies = build_request_bodies(events);

    // The hub acknowledges events first, and publishes them later. Both rates count from the first request.
    let began = Instant::now();
    submit_batches(&client, bodies).await?;
    let acknowledged_per_s = rate_per_second_since(events, began);
    wait_until_published(hub, events, began).await?;
    let published_per_s = rate_per_second_since(events, began);

    // Read the events back. Count the objects into which the hub packed them before the single events add more.
    let collected_per_s = measure_event_download_rate(&client, events).await?;
    let objects = hub.fetch_status()?.objects - objects_before;
    let single_per_s = measure_single_submissions(&client).await?;

    // For comparison, the rate of a minimal bot of IntelMQ itself, if that is installed.
    let peer_per_s = measure_intelmq_baseline()?;
    Ok(IntelMqBenchResults {
        events,
        acknowledged_per_s,
        published_per_s,
        objects,
        collected_per_s,
        single_per_s,
        peer_per_s,
    })
}

/// Builds the bodies that submit `events` events, one event on each line.
fn build_request_bodies(events: usize) -> Vec<String> {
    let lines = |first: usize| (first..first + EVENTS_PER_REQUEST).map(|n| build_event(n).to_string() + "\n").collect();
    (0..events).step_by(EVENTS_PER_REQUEST).map(lines).collect()
}

/// Posts the bodies, a few at a time, and checks that every event is accepted.
async fn submit_batches(client: &Client, bodies: Vec<String>) -> Result<()> {
    let requests = stream::iter(bodies).map(|body| client.post(EVENTS, body)).buffer_unordered(REQUESTS_AT_A_TIME);
    for receipt in requests.try_collect::<Vec<_>>().await? {
        let receipt: Value = serde_json::from_slice(&receipt)?;
        ensure!(receipt["accepted"] == EVENTS_PER_REQUEST, "not all events were accepted: {receipt}");
    }
    Ok(())
}

/// Waits until a search finds the last of the submitted events.
async fn wait_until_published(hub: &Hub<'_>, events: usize, began: Instant) -> Result<()> {
    // Any of the requests that were under way together may be in the last batch.
    for request in 0..REQUESTS_AT_A_TIME {
        let last = build_event(events - 1 - request * EVENTS_PER_REQUEST);
        let search = ["search", last["source.ip"].as_str().context("no address")?];
        while !String::from_utf8(hub.run_cli(&search, &[0, 5])?.stdout)?.contains(FEED) {
            ensure!(began.elapsed() < DEADLINE, "the events are not published");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
    Ok(())
}

/// Collects all events page by page, and returns the events per second.
async fn measure_event_download_rate(client: &Client, events: usize) -> Result<f64> {
    let began = Instant::now();
    let mut collected = 0;
    let mut repeated = 0;
    while collected < events {
        // Each page begins with the new events of the one before.
        let page = client.get(&format!("{EVENTS}?consumer=bench&min_score=0")).await?;
        ensure!(!page.is_empty(), "{collected} of {events} events were collected");
        let new = String::from_utf8(page)?.matches(FEED).count().saturating_sub(repeated);
        collected += new;
        repeated = new;
    }
    ensure!(collected == events, "{collected} of {events} events were collected");
    Ok(rate_per_second_since(events, began))
}

/// Submits events one by one, and returns the events per second.
async fn measure_single_submissions(client: &Client) -> Result<f64> {
    let began = Instant::now();
    for n in 0..SINGLE_EVENTS {
        client.post(EVENTS, build_event(n).to_string()).await?;
    }
    Ok(rate_per_second_since(SINGLE_EVENTS, began))
}

/// Events per second of a minimal IntelMQ bot, or `None` if IntelMQ is not installed.
fn measure_intelmq_baseline() -> Result<Option<f64>> {
    let Some(python) = std::env::var_os(PYTHON).filter(|python| !python.is_empty()) else { return Ok(None) };
    let output =
        run_expecting_exit_codes(Command::new(python).args(["-c", ONE_BOT, &build_event(0).to_string()]), &[0])?;
    Ok(Some(String::from_utf8(output.stdout)?.trim().parse()?))
}

fn rate_per_second_since(events: usize, began: Instant) -> f64 {
    events as f64 / began.elapsed().as_secs_f64()
}

const FEED: &str = "Benchmark sensors";
/// The hub does not export benign addresses, such as public resolvers. Its lists have none in 11.0.0.0/8.
const FIRST_ADDRESS: u32 = 0x0b00_0000;

/// An attack as a honeypot feed reports it.
pub(super) fn build_event(n: usize) -> Value {
    json!({
        "feed.name": FEED, "feed.accuracy": 100.0, "tlp": "GREEN",
        "classification.taxonomy": "intrusion-attempts", "classification.type": "brute-force",
        "source.ip": std::net::Ipv4Addr::from(FIRST_ADDRESS + n as u32).to_string(), "source.port": 1_024 + n % 60_000,
        "source.asn": 64_496, "source.geolocation.cc": "US", "destination.ip": "198.51.100.22", "destination.port": 22,
        "protocol.application": "ssh", "time.source": "2026-11-02T08:16:00+00:00", "time.observation": "2026-11-02T08:20:00+00:00",
    })
}
