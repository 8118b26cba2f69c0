//! Benchmarks the MISP API: one client submits events to a hub, and another pulls and searches them at a second hub.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{Options, hostile};
use crate::answers::PublishOutput;
use crate::control::ControlConnection;
use crate::eventually::poll_until_some;
use crate::fixture;
use crate::misp::client::Client;
use crate::network::Network;

/// Attributes of an ordinary event.
const ATTRIBUTES: usize = 50;
/// Each call waits for a signature and the log signs 50 times a second, which caps sequential submissions.
const WAYS_IN: [SubmissionPattern; 3] = [
    SubmissionPattern { events: 300, attributes: ATTRIBUTES, at_a_time: 3 },
    SubmissionPattern { events: 100, attributes: ATTRIBUTES, at_a_time: 1 },
    SubmissionPattern { events: 20, attributes: 500, at_a_time: 1 },
];
const ARRIVAL_DEADLINE: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct SubmissionPattern {
    events: usize,
    /// Attributes per event.
    pub(crate) attributes: usize,
    /// Concurrent requests.
    pub(crate) at_a_time: usize,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct MispBenchResults {
    /// Attributes submitted and acknowledged per second.
    pub(crate) added_per_s: Vec<(SubmissionPattern, f64)>,
    /// Events pulled, each by a call of its own.
    pub(crate) pulled: usize,
    pub(crate) pull_s: f64,
    /// Attributes per second in the response to a search for all of them.
    pub(crate) searched_per_s: f64,
    /// Baseline: attributes per second when one core parses and serialises the search response.
    pub(crate) json_per_s: f64,
    /// The JSON baseline in milliseconds per MiB.
    pub(crate) json_ms_per_mib: f64,
    /// Slowest rejection of a hostile document.
    pub(crate) refused_ms_per_mib: f64,
    /// Time until a large event is signed and acknowledged.
    pub(crate) large_ms_per_mib: f64,
}

/// Benchmarks the API through which MISP, the analysts' threat-sharing tool, talks to a hub. One client submits
/// events at the hub `writer`. Once they have all arrived at the hub `reader`, another client downloads (pulls) and
/// searches them there.
pub(super) fn measure_misp_clients(
    runtime: &Runtime,
    network: &mut Network<'_>,
    (writer, reader): (usize, usize),
    options: &Options,
) -> Result<MispBenchResults> {
    let writer_client = Client::create_default_account(&network.hub(writer))?;
    let reader_client = Client::create_default_account(&network.hub(reader))?;
    let objects_before = network.hub(reader).fetch_status()?.objects as usize;

    runtime.block_on(async {
        // Time the submissions, then add more events for the reader to pull.
        let (large_ms_per_mib, added_per_s) =
            measure_large_event_and_submissions(network, writer, &writer_client, options.large).await?;
        publish_feed(network, writer, options.pulled).await?;

        // Wait for all of them: the feed, those of each submission pattern, one warm-up event and the large event.
        let event_count = options.pulled + WAYS_IN.iter().map(|pattern| pattern.events).sum::<usize>() + 2;
        wait_for_objects(network, reader, objects_before + event_count)?;

        let (pulled, pull_s) = time_pull(&reader_client, event_count).await?;
        let search = measure_search(&reader_client, options.pulled * ATTRIBUTES).await?;

        Ok(MispBenchResults {
            added_per_s,
            pulled,
            pull_s,
            searched_per_s: search.searched_per_s,
            json_per_s: search.json_per_s,
            json_ms_per_mib: search.json_ms_per_mib,

            // Also time how long the hub takes to reject bad input.
            refused_ms_per_mib: measure_slowest_refusal(&writer_client).await?,
            large_ms_per_mib,
        })
    })
}

/// Returns the milliseconds per MiB of a large event, and the rate of each pattern of submissions.
async fn measure_large_event_and_submissions(
    network: &mut Network<'_>,
    writer: usize,
    client: &Client,
    large_attributes: usize,
) -> Result<(f64, Vec<(SubmissionPattern, f64)>)> {
    client.push_event(build_event("national warm-up", 1).to_string()).await?;

    // Stop the recipients, which in production would not share the publisher's CPUs.
    let others: Vec<usize> = network.running_hubs().into_iter().filter(|hub| *hub != writer).collect();
    others.iter().try_for_each(|hub| network.stop_hub(*hub))?;

    let large_ms_per_mib = measure_large_event(client, large_attributes).await?;
    let mut added_per_s = Vec::new();
    for pattern in WAYS_IN {
        added_per_s.push((pattern, measure_submissions(client, pattern).await?));
    }

    others.iter().try_for_each(|hub| network.start_stopped_hub(*hub))?;
    network.wait_until_connected()?;
    Ok((large_ms_per_mib, added_per_s))
}

/// Blocks until a hub holds `count` objects.
fn wait_for_objects(network: &Network<'_>, hub: usize, count: usize) -> Result<()> {
    let has_all = || Ok((network.hub(hub).fetch_status()?.objects >= count as u64).then_some(()));
    #[allow(clippy::disallowed_methods, reason = "the only call in this program")]
    tokio::task::block_in_place(|| poll_until_some("every event", ARRIVAL_DEADLINE, has_all))
}

/// Pulls all events, which must be `event_count` or more. Returns their number and the seconds.
async fn time_pull(client: &Client, event_count: usize) -> Result<(usize, f64)> {
    let began = Instant::now();
    let pulled = pull_and_count_all_events(client).await?;
    let pull_s = began.elapsed().as_secs_f64();
    ensure!(pulled >= event_count, "{pulled} of {event_count} events were pulled");
    Ok((pulled, pull_s))
}

/// The speed of a search, and of its baseline.
struct SearchRates {
    searched_per_s: f64,
    json_per_s: f64,
    json_ms_per_mib: f64,
}

/// Times a search for all domains, which must find `attributes_min` or more.
async fn measure_search(client: &Client, attributes_min: usize) -> Result<SearchRates> {
    let began = Instant::now();
    let found = client.post("attributes/restSearch", json!({ "type": "domain" }).to_string()).await?;
    let search_s = began.elapsed().as_secs_f64();

    // The baseline: parsing and serialising the same response in this process.
    let began = Instant::now();
    let answer: Value = serde_json::from_slice(&found)?;
    let written = answer.to_string().len();
    let json_s = began.elapsed().as_secs_f64();

    let attributes = answer["response"]["Attribute"].as_array().map_or(0, Vec::len);
    ensure!(attributes >= attributes_min && written > 0, "{attributes} attributes were found");
    Ok(SearchRates {
        searched_per_s: attributes as f64 / search_s,
        json_per_s: attributes as f64 / json_s,
        json_ms_per_mib: ms_per_mib(json_s, found.len()),
    })
}

/// Submits one event with `attributes` attributes. Returns milliseconds per MiB.
async fn measure_large_event(client: &Client, attributes: usize) -> Result<f64> {
    let document = build_event("large", attributes).to_string();
    let length = document.len();
    let began = Instant::now();
    client.push_event(document).await?;
    Ok(ms_per_mib(began.elapsed().as_secs_f64(), length))
}

/// Publishes `count` ordinary events in one document.
async fn publish_feed(network: &Network<'_>, hub: usize, count: usize) -> Result<()> {
    let events = (0..count).map(|n| build_event(&format!("pulled {n}"), ATTRIBUTES));
    let feed = serde_json::to_vec(&json!({ "response": events.collect::<Vec<Value>>() }))?;
    let _: PublishOutput = ControlConnection::connect(network.hub(hub).site).await?.post("/v1/publish", feed).await?;
    Ok(())
}

fn ms_per_mib(seconds: f64, bytes: usize) -> f64 {
    seconds * 1e3 / (bytes as f64 / f64::from(1 << 20))
}

/// Submits events as PyMISP does. Returns attributes per second.
async fn measure_submissions(client: &Client, way: SubmissionPattern) -> Result<f64> {
    let name = |n| format!("{n} of {}", way.events);
    let documents: Vec<String> = (0..way.events).map(|n| build_event(&name(n), way.attributes).to_string()).collect();
    let began = Instant::now();
    let calls = stream::iter(documents).map(|document| client.post("events/add", document));
    calls.buffer_unordered(way.at_a_time).map_ok(drop).try_collect::<()>().await?;
    Ok((way.events * way.attributes) as f64 / began.elapsed().as_secs_f64())
}

/// Pulls every event, as an empty MISP server would. Returns their number.
async fn pull_and_count_all_events(client: &Client) -> Result<usize> {
    client.get("servers/getVersion").await?;
    let filter = json!({ "minimal": 1, "published": 1 }).to_string();
    let lines: Vec<Value> = serde_json::from_slice(&client.post("events/index", filter).await?)?;
    for line in &lines {
        client.fetch_event_when_available(line["uuid"].as_str().context("an event without a UUID")?).await?;
    }
    Ok(lines.len())
}

/// The longest time taken to reject a hostile document, in milliseconds per MiB.
async fn measure_slowest_refusal(client: &Client) -> Result<f64> {
    let mut slowest = 0.0_f64;
    for document in hostile::build_malformed_documents() {
        let length = document.len();
        let began = Instant::now();
        let answer = client.build_authenticated_request(Method::POST, "events/add").body(document).send().await?;
        ensure!(answer.status() == StatusCode::BAD_REQUEST, "a hostile document: {}", answer.status());
        slowest = slowest.max(ms_per_mib(began.elapsed().as_secs_f64(), length));
    }
    Ok(slowest)
}

/// An event with the fields that MISP itself writes.
fn build_event(name: &str, attributes: usize) -> Value {
    let (uuid, event) = fixture::small(name);
    let attribute = |n: usize| {
        json!({
            "id": n.to_string(), "uuid": fixture::uuid_of(&format!("{uuid}/{n}")), "type": "domain", "category": "Network activity",
            "to_ids": true, "timestamp": "1790000000", "distribution": "5", "comment": "",
            "value": format!("h{n}.{}.example.org", &uuid[..8]),
        })
    };
    let mut event = event;
    event["Event"]["Attribute"] = (0..attributes).map(attribute).collect();
    event
}
