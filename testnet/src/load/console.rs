//! Every page of the console, and the analysis behind it, at a hub that holds many events.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::options::Options;
use super::{catalogue, compute_percentile_ms, events};
use crate::browser::{Browser, Request, build_get_request};
use crate::hub::Hub;
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{accounts, figures, founding};

const HUB: usize = 0;
const PEER: usize = 1;
/// Each request is repeated this often, or until [`REPEAT_TIME_MAX`] is over.
const ROUNDS: usize = 21;
const REPEAT_TIME_MAX: Duration = Duration::from_secs(3);
const COUNT_DEADLINE: Duration = Duration::from_secs(1_800);
const VALUES: usize = 100;
/// Events that are withdrawn first, so that the list of withdrawals is not empty.
const WITHDRAWN: usize = 10;
/// Actors that the person watches, and the events that arrive afterwards.
const WATCHED: usize = 20;
const LATER: usize = 1_000;

/// Latency targets in milliseconds.
pub(super) const PAGE_MS_MAX: f64 = 300.0;
const WORD_MS_MAX: f64 = 50.0;
const RELATED_MS_MAX: f64 = 200.0;
const REPORT_MS_MAX: f64 = 10_000.0;
/// How many times as long a search may take if it is ranked.
pub(super) const RANKED_FACTOR_MAX: u8 = 3;
pub(super) const CATALOGUE_MIB_MAX: f64 = 64.0;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ConsoleBenchResults {
    pub(crate) events: usize,
    pub(crate) pages: Vec<Timing>,
    /// Requests to the HTTPS API.
    pub(crate) analysis: Vec<Timing>,
    /// From adding the first person until the situation page has results.
    pub(crate) first_count_s: f64,
    /// Resident memory at the end.
    pub(crate) resident_mib: Option<u64>,
    /// The growth of resident memory when the empty hub imported the catalogues.
    pub(crate) catalogue_mib: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Timing {
    pub(crate) name: &'static str,
    pub(crate) median_ms: f64,
    /// Mostly the first request, whose caches are cold.
    pub(crate) slowest_ms: f64,
    pub(crate) limit_ms: f64,
    /// The median of the same search, sorted by relevance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ranked_ms: Option<f64>,
}

/// A page to measure: its name, a request builder (given round and event count), and text that it must contain.
type PageBenchCase = (&'static str, fn(usize, usize) -> Request, &'static str);

const PAGES: &[PageBenchCase] = &[
    ("situation", |_, _| build_get_request("/"), COUNTED),
    ("last 24 hours", |_, _| build_get_request("/situation/new?hours=24"), "Phishing campaign"),
    ("report", |_, _| build_get_request("/report"), "Prepare"),
    (
        "search, a word",
        |round, held| text_search_request(events::actor_name(pick_event(round, held))),
        "Everything about this actor",
    ),
    ("search, a word in every description", |_, _| text_search_request("landing".to_owned()), "Phishing campaign"),
    ("inbox", |_, _| build_get_request("/inbox"), "<h1>"),
    ("alerts", |_, _| build_get_request("/alerts"), "<h1>"),
    ("recent objects", |_, _| build_get_request("/search"), "Phishing campaign"),
    ("search, one value", |round, held| value_search_request(round, held, 1), "1 of 1 value"),
    ("search, 100 values", |round, held| value_search_request(round, held, VALUES), "100 of 100 values"),
    (
        "object",
        |round, held| build_get_request(&format!("/objects/{}", events::derive_event_uuid(pick_event(round, held)))),
        "Provenance",
    ),
    (
        "related objects",
        |round, held| {
            build_get_request(&format!("/objects/{}/related", events::derive_event_uuid(pick_event(round, held))))
        },
        "Related objects",
    ),
    ("release", |_, _| build_get_request("/release"), "Release a file"),
    ("dry run and its plan", build_release_preview_request, "Rules applied"),
    ("withdrawals", |_, _| build_get_request("/withdrawals"), "benchmark"),
    (
        "receipts",
        |round, _| build_get_request(&format!("/withdrawals/{}", events::derive_event_uuid(round % WITHDRAWN))),
        "Receipts",
    ),
    ("consortium", |_, _| build_get_request("/consortium"), "Duty contacts"),
    ("participation", |_, _| build_get_request("/participation"), "<h1>"),
    ("health", |_, _| build_get_request("/health"), "Signing"),
    ("connections", |_, _| build_get_request("/connections"), "Systems"),
    ("accounts", |_, _| build_get_request("/accounts"), "Kind and rights"),
    ("policy", |_, _| build_get_request("/policy"), "Rules in force"),
    ("log, one leaf", |round, held| build_get_request(&format!("/log?leaf={}", pick_event(round, held))), "Proof file"),
];

/// Pages that are reached by the link with a text on another page.
const LINKED: [(PageBenchCase, &str); 5] = [
    (("objects behind a figure", |_, _| build_get_request("/"), "Phishing campaign"), COUNTED),
    (
        ("value", |round, held| text_search_request(events::sample_hash(pick_event(round, held))), "Who reported it"),
        "Who saw it",
    ),
    (
        ("actor", |round, held| text_search_request(events::actor_name(pick_event(round, held))), "Who reported it"),
        "Everything about this actor",
    ),
    (
        ("actor with an ATT&CK matrix", |_, _| text_search_request("G0007".to_owned()), "What catalogues say"),
        "Everything about this actor",
    ),
    (
        ("technique", |round, _| text_search_request(format!("T15{}6", round % 10)), "Who reported it"),
        "Everything about this technique",
    ),
];

/// Text that appears on the situation page once its statistics are ready.
pub(super) const COUNTED: &str = "Objects shared";

/// A search to measure: its name, and a function that builds a query matching a given event.
type WordSearchCase = (&'static str, fn(usize) -> String);

const SEARCHES: [WordSearchCase; 7] = [
    ("a word in 10 events", events::campaign_name),
    ("a word in 1 % of the events", events::actor_name),
    ("a word in every event", |_| "phishing".to_owned()),
    ("a word in every description", |_| "landing".to_owned()),
    ("either of two words", |number| {
        format!("{} OR {}", events::actor_name(number), events::campaign_name(number + 1))
    }),
    ("a prefix in 1 % of the events", |number| format!("{}*", &events::actor_name(number)[..6])),
    ("a rare and a common word", |number| format!("phishing {}", events::campaign_name(number))),
];

/// Fills a hub while its only peer is stopped, and asks for each page.
pub(super) fn benchmark_console_pages(
    story: &StepReporter,
    runtime: &Runtime,
    programs: &Programs,
    topology: &Topology,
    options: &Options,
) -> Result<ConsoleBenchResults> {
    let event_count = options.events;
    let attributes = usize::from(options.attributes);
    ensure!(event_count >= WITHDRAWN + VALUES, "the console needs {} events or more", WITHDRAWN + VALUES);

    let mut network = start_hubs_then_stop_peer(story, programs, topology)?;
    let hub = network.hub(HUB);
    let catalogue_mib = story.run_step("Import the catalogues", || {
        catalogue::import_and_measure_memory(hub, network.pid(HUB), &options.catalogue)
    })?;
    story.run_step(&format!("Publish {event_count} events"), || {
        runtime.block_on(events::publish_in_batches(hub.site, 0..event_count, |n| {
            events::build_related_event(n, attributes)
        }))
    })?;

    let results = time_pages_of_filled_hub(story, runtime, &network, event_count, attributes)?;
    network.stop_all()?;
    Ok(ConsoleBenchResults { catalogue_mib, ..results })
}

/// Starts both hubs with consoles, and stops the peer once they have connected.
fn start_hubs_then_stop_peer<'a>(
    story: &StepReporter,
    programs: &'a Programs,
    topology: &'a Topology,
) -> Result<Network<'a>> {
    founding::found_consortium(story, programs, topology, None)?;
    topology.hubs.iter().try_for_each(|site| site.add_console().map(drop))?;
    let mut network = Network::start_connected(programs, topology)?;
    network.stop_hub(PEER)?;
    Ok(network)
}

/// Asks for each page at the first hub, which has the catalogues and has published the events `0..held`.
pub(super) fn time_pages_of_filled_hub(
    story: &StepReporter,
    runtime: &Runtime,
    network: &Network<'_>,
    held: usize,
    attributes: usize,
) -> Result<ConsoleBenchResults> {
    let hub = network.hub(HUB);
    let began = Instant::now();
    accounts::create_console_staff_accounts(hub)?;
    let browser = story.run_step("Sign in and wait for the statistics", || {
        runtime.block_on(prepare_session_and_await_statistics(hub))
    })?;
    let first_count_s = began.elapsed().as_secs_f64();
    let client = Client::create_account(&hub, "analyst", "--kind person")?;
    let analysis =
        story.run_step("Search, relate and report", || runtime.block_on(time_analysis_requests(&client, held)))?;
    let mut pages = story.run_step("Ask for every page", || runtime.block_on(time_pages(&browser, held)))?;
    pages.push(
        story.run_step("Watch actors", || {
            runtime.block_on(fill_and_time_watched_inbox(hub, &browser, held, attributes))
        })?,
    );
    let resident_mib = network.pid(HUB).and_then(figures::read_resident_mib);
    Ok(ConsoleBenchResults { events: held, pages, analysis, first_count_s, resident_mib, catalogue_mib: None })
}

async fn prepare_session_and_await_statistics(hub: Hub<'_>) -> Result<Browser> {
    let browser = Browser::sign_in(hub).await?;
    let began = Instant::now();
    for number in 0..WITHDRAWN {
        let form = vec![
            ("object", events::derive_event_uuid(number)),
            ("class", "error".into()),
            ("reason", "benchmark".into()),
        ];
        browser.fetch_page(("/withdrawals".to_owned(), form)).await?;
    }
    while !browser.fetch_page(build_get_request("/")).await?.contains(COUNTED) {
        ensure!(began.elapsed() < COUNT_DEADLINE, "timed out waiting for the situation page's statistics");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(browser)
}

/// Times word searches, related objects and the report at a hub with `event_count` events.
async fn time_analysis_requests(client: &Client, event_count: usize) -> Result<Vec<Timing>> {
    let mut timings = Vec::new();
    for case in SEARCHES {
        timings.push(time_word_search(client, case, event_count).await?);
    }

    let related = async |round| {
        let target = format!("search/related/{}", events::derive_event_uuid(pick_event(round, event_count)));
        check_json_array_not_empty(&client.get(&target).await?, "related")
    };
    timings.push(time_request("related objects", RELATED_MS_MAX, related).await?);

    let report = async |_| check_json_array_not_empty(&client.get("report").await?, "sources");
    timings.push(time_request("report", REPORT_MS_MAX, report).await?);
    Ok(timings)
}

/// Times one word search, sorted by date and by relevance.
async fn time_word_search(client: &Client, (name, text): WordSearchCase, event_count: usize) -> Result<Timing> {
    let search = async |round: usize, sort: &str| {
        let request = json!({ "text": text(pick_event(round, event_count)), "sort": sort });
        check_json_array_not_empty(&client.post("search/objects", request.to_string()).await?, "hits")
    };
    let unranked = time_request(name, WORD_MS_MAX, async |round| search(round, "newest").await).await?;
    // Other rounds, so that the first searches have not warmed the caches for these.
    let ranked = time_request(name, PAGE_MS_MAX, async |round| search(ROUNDS + round, "relevance").await).await?;
    Ok(Timing { ranked_ms: Some(ranked.median_ms), ..unranked })
}

/// Checks that the array `list` of a JSON response has an item.
fn check_json_array_not_empty(answer: &[u8], list: &str) -> Result<()> {
    let count = serde_json::from_slice::<Value>(answer)?[list].as_array().map_or(0, Vec::len);
    ensure!(count > 0, "the answer has nothing in `{list}`");
    Ok(())
}

async fn time_pages(browser: &Browser, held: usize) -> Result<Vec<Timing>> {
    let mut timings = Vec::new();
    let direct = PAGES.iter().map(|page| (*page, None));
    for ((name, request, expected), link) in direct.chain(LINKED.map(|(page, link)| (page, Some(link)))) {
        let mut requests = Vec::new();
        for request in (0..ROUNDS).map(|round| request(round, held)) {
            requests.push(if let Some(link) = link {
                browser.fetch_page_and_find_link(request, link).await?
            } else {
                request
            });
        }
        let open = async |round: usize| {
            let html = browser.fetch_page(requests[round].clone()).await?;
            ensure!(html.contains(expected), "{name}: the page lacks `{expected}`");
            Ok(())
        };
        timings.push(time_request(name, PAGE_MS_MAX, open).await?);
    }
    Ok(timings)
}

/// Times the inbox of a person whose watched actors all have new reports.
async fn fill_and_time_watched_inbox(
    hub: Hub<'_>,
    browser: &Browser,
    held: usize,
    attributes: usize,
) -> Result<Timing> {
    for actor in (0..WATCHED).map(|number| events::actor_name(number * events::CLUSTER)) {
        browser.fetch_page(("/search/saved".to_owned(), vec![("topics", format!("actor:{actor}"))])).await?;
    }
    // The dry runs have used the numbers in between.
    let first = held + ROUNDS;
    events::publish_in_batches(hub.site, first..first + LATER, |n| events::build_related_event(n, attributes)).await?;
    let open = async |_| {
        ensure!(
            browser.fetch_page(build_get_request("/inbox")).await?.contains("Phishing campaign"),
            "the inbox has no new hits"
        );
        Ok(())
    };
    time_request("inbox, 20 watched actors", PAGE_MS_MAX, open).await
}

/// Repeats a request, which gets the number of the round.
async fn time_request(name: &'static str, limit_ms: f64, request: impl AsyncFn(usize) -> Result<()>) -> Result<Timing> {
    let mut samples: Vec<Duration> = Vec::new();
    while samples.len() < ROUNDS && samples.iter().sum::<Duration>() < REPEAT_TIME_MAX {
        let began = Instant::now();
        request(samples.len()).await?;
        samples.push(began.elapsed());
    }
    let slowest_ms = samples.iter().max().map_or(0.0, |slowest| slowest.as_secs_f64() * 1e3);
    Ok(Timing { name, median_ms: compute_percentile_ms(&mut samples, 50)?, slowest_ms, limit_ms, ranked_ms: None })
}

fn text_search_request(text: String) -> Request {
    ("/search".to_owned(), vec![("text", text)])
}

fn value_search_request(round: usize, held: usize, count: usize) -> Request {
    let values: Vec<String> =
        (0..count).map(|n| events::first_attribute_value(pick_spaced_event(round, held, n, count))).collect();
    ("/search".to_owned(), vec![("values", values.join("\n"))])
}

fn build_release_preview_request(round: usize, held: usize) -> Request {
    ("/release".to_owned(), vec![("text", events::build_event(held + round, VALUES, None))])
}

/// Picks a different event in each round.
fn pick_event(round: usize, held: usize) -> usize {
    pick_spaced_event(round, held, 0, 1)
}

/// Picks the `n`th of `count` evenly spaced events, varying by round.
fn pick_spaced_event(round: usize, held: usize, n: usize, count: usize) -> usize {
    // The first events are withdrawn, or in the year's pool are reports that have nothing in common with others.
    let first = WITHDRAWN + held / 200;
    let live = held - first;
    first + ((round + 1) * 7_919 + count + n * (live / count)) % live
}
