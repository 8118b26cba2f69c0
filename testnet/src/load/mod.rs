//! Benchmarks of real hubs: searches, throughput, disk space and latency.
//!
//! Machines vary, so each result is shown next to a baseline measured in the same run.

mod alerts;
mod attachments;
mod blocklist;
mod bridge;
mod browser;
mod console;
mod constituents;
mod events;
mod hostile;
mod intelmq;
mod lake;
mod large;
mod latency;
mod limits;
mod matching;
mod mosquitto;
mod national;
mod postgres;
mod reads;
mod table;
mod throughput;
mod transfer;
mod withdrawal;
mod words;

use std::path::Path;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use serde::Serialize;
use tokio::runtime::Runtime;

pub(crate) use self::latency::percentile;
use crate::founding;
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::Topology;

const OFFICERS: usize = 3;
const PUBLISHER: usize = 0;
const AWAY: usize = 1;
const READER: usize = 2;
/// Parts that share three hubs. `misp` and `intelmq` begin with empty ones, because `cresset status` counts only 10,000 objects.
const WRITES: [&[BenchmarkKind]; 3] = [
    &[BenchmarkKind::Transfer, BenchmarkKind::Urgent, BenchmarkKind::Large],
    &[BenchmarkKind::Misp, BenchmarkKind::Bulk],
    &[BenchmarkKind::Intelmq],
];

/// What to measure, and with how much load.
#[derive(Clone, Debug, Args)]
pub(crate) struct Options {
    /// Benchmarks to run, separated by commas; all by default.
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    only: Vec<BenchmarkKind>,
    /// Events that the hub holds for the second round of searches.
    #[arg(long, default_value_t = 1_000_000)]
    events: usize,
    /// Events stored for the first round of searches.
    #[arg(long, default_value_t = 10_000)]
    baseline: usize,
    /// Attributes per event in the search benchmark.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    attributes: u16,
    /// Number of latency samples in `urgent`, `withdrawal`, `alerts`, `attachments` and `bridge` (which uses at most 20).
    #[arg(long, default_value_t = 200)]
    urgent: usize,
    /// Objects of the parts `transfer`, `bulk`, `words` and `alerts`.
    #[arg(long, default_value_t = 20_000)]
    bulk: usize,
    /// Events that a MISP client pulls.
    #[arg(long, default_value_t = 1_000)]
    pulled: usize,
    /// Attributes of one large event.
    #[arg(long, default_value_t = 20_000)]
    large: usize,
    /// IntelMQ events that are sent in batches.
    #[arg(long, default_value_t = 200_000)]
    intelmq: usize,
    /// Servers for the part `postgres`, as HOST:PORT separated by commas; user cresset, database postgres.
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', required_if_eq("only", "postgres"))]
    postgres: Vec<String>,
    /// Observables of the first export to a lake; the second has ten times as many.
    #[arg(long, default_value_t = 200_000)]
    observables: usize,
    /// Size of the attachment in MiB. Needs three times as much disk space.
    #[arg(long, default_value_t = 4_096, value_parser = clap::value_parser!(u64).range(1..65_536))]
    mib: u64,
    /// Objects that cross the bridge.
    #[arg(long, default_value_t = 100_000)]
    bridged: usize,
    /// Values of the large offer in private matching.
    #[arg(long, default_value_t = 1_000_000)]
    offered: usize,
    /// Values of the block list.
    #[arg(long, default_value_t = 1_000_000)]
    listed: usize,
    /// Accounts of the part `constituents`, which matches twice as many IntelMQ events.
    #[arg(long, default_value_t = 50_000, value_parser = clap::value_parser!(u16).range(1..))]
    constituents: u16,
}

/// A benchmark that can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum BenchmarkKind {
    /// Delivery of 1 kB events to two hubs, compared with mosquitto; disk usage.
    Transfer,
    /// Latency of urgent objects.
    Urgent,
    /// Publishing a feed, and a hub that catches up after an outage.
    Bulk,
    /// Publishing one large event, compared with parsing and writing its JSON.
    Large,
    /// MISP clients add, pull and search events, and send invalid ones.
    Misp,
    /// IntelMQ events are sent, published and collected.
    Intelmq,
    /// Searches at two sizes; memory and start time.
    Reads,
    /// Cost of the word index when publishing.
    Words,
    /// Data lake exports at two sizes, compared with the MISP API; memory usage.
    Lake,
    /// Withdrawals one by one, until ten hubs have stopped serving.
    Withdrawal,
    /// Alerts one by one, until the webhooks and consoles of nine other hubs have them; also during an import.
    Alerts,
    /// Adding, fetching and saving an attachment, compared with `openssl dgst -sha256`; memory usage; alerts during a fetch.
    Attachments,
    /// Throughput, memory usage and latency of transfers to another consortium.
    Bridge,
    /// Private matching: an offer of `--offered` values, and 1,024 values against ten hubs.
    Matching,
    /// Searches and bulk publishing on PostgreSQL, compared with the embedded store. Needs --postgres.
    Postgres,
    /// Searches by words, related objects, the report and every page of the console, at `--events`.
    Console,
    /// A block list of `--listed` values: first, unchanged, changed and with scores; memory.
    Blocklist,
    /// Constituents are imported from CSV, and IntelMQ events are matched against their networks.
    Constituents,
}

impl Options {
    fn wants(&self, part: BenchmarkKind) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

/// What a run measured. Parts that did not run are null or empty.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct BenchmarkResults {
    latency: Option<latency::Latency>,
    throughput: Option<throughput::Throughput>,
    national: Option<national::MispBenchResults>,
    transfer: Option<transfer::DeliveryBenchResults>,
    large: Option<large::LargeEventBenchResults>,
    intelmq: Option<intelmq::IntelMqBenchResults>,
    reads: Vec<reads::SearchBenchResults>,
    words: Option<words::WordIndexBenchResults>,
    lake: Vec<lake::LakeBenchResults>,
    withdrawal: Option<withdrawal::WithdrawalBenchResults>,
    alerts: Option<alerts::AlertBenchResults>,
    attachments: Option<attachments::AttachmentBenchResults>,
    bridge: Option<bridge::BridgeBenchResults>,
    matching: Option<matching::MatchingBenchResults>,
    postgres: Option<postgres::BackendComparison>,
    console: Option<console::ConsoleBenchResults>,
    blocklist: Option<blocklist::BlockListBenchResults>,
    constituents: Option<constituents::ConstituentBenchResults>,
    limits: limits::SignatureRates,
}

/// Measures in a new directory and prints the table.
pub(crate) fn run(directory: &Path, options: &Options) -> Result<BenchmarkResults> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, 3, OFFICERS)?;
    let story = StepReporter::new();
    let runtime = Runtime::new().context("cannot start the async runtime")?;
    let limits = story.step("Measure this machine's limits", || limits::measure(directory))?;
    let mut figures = BenchmarkResults {
        latency: None,
        throughput: None,
        national: None,
        transfer: None,
        large: None,
        intelmq: None,
        reads: vec![],
        words: None,
        lake: vec![],
        withdrawal: None,
        alerts: None,
        attachments: None,
        bridge: None,
        matching: None,
        postgres: None,
        console: None,
        blocklist: None,
        constituents: None,
        limits,
    };
    let mut measure = || {
        for (number, parts) in WRITES.into_iter().enumerate() {
            let only = Vec::from_iter(parts.iter().copied().filter(|part| options.wants(*part)));
            if only.is_empty() {
                continue;
            }
            let own = (number > 0).then(|| Topology::create(&directory.join(format!("writes-{number}")), 3, OFFICERS));
            let own = own.transpose()?;
            let mut programs = programs.clone();
            programs.reports_allocations = true;
            let mut network = start(&story, &programs, own.as_ref().unwrap_or(&topology))?;
            writes(&story, &runtime, &mut network, directory, &Options { only, ..options.clone() }, &mut figures)?;
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Reads) {
            // A network of its own, so that the hub holds exactly these events.
            let topology = Topology::create(&directory.join("reads"), 2, OFFICERS)?;
            let mut network = start(&story, &programs, &topology)?;
            let load = ([options.baseline, options.events], usize::from(options.attributes));
            figures.reads = reads::measure(&story, &runtime, &mut network, (PUBLISHER, AWAY), load)?;
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Words) {
            let topology = Topology::create(&directory.join("words"), 2, OFFICERS)?;
            let mut network = start(&story, &programs, &topology)?;
            network.stop(AWAY)?;
            let measure = || runtime.block_on(words::measure(network.hub(PUBLISHER).site, options.bulk));
            figures.words = Some(story.step("Publish events with and without words", measure)?);
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Lake) {
            let directory = directory.join("lake");
            let topology = Topology::create(&directory, 2, OFFICERS)?;
            let mut network = start(&story, &programs, &topology)?;
            let hubs = (PUBLISHER, AWAY);
            figures.lake = lake::measure(&story, &runtime, &mut network, hubs, &directory, options.observables)?;
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Blocklist) {
            let topology = Topology::create(&directory.join("blocklist"), 2, OFFICERS)?;
            let mut network = start(&story, &programs, &topology)?;
            let hubs = (PUBLISHER, AWAY);
            figures.blocklist = Some(blocklist::measure(&story, &runtime, &mut network, hubs, options.listed)?);
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Constituents) {
            let topology = Topology::create(&directory.join("constituents"), 2, OFFICERS)?;
            let mut network = start(&story, &programs, &topology)?;
            let measure = || constituents::measure(&mut network, (PUBLISHER, AWAY), options.constituents.into());
            figures.constituents = Some(story.step("Import constituents, and match events against them", measure)?);
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Withdrawal) {
            let topology = Topology::create(&directory.join("withdrawal"), withdrawal::HUBS, OFFICERS)?;
            let mut network = start(&story, &programs, &topology)?;
            let measure = || runtime.block_on(withdrawal::measure(&network, options.urgent));
            figures.withdrawal = Some(story.step("Publish and withdraw objects one by one", measure)?);
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Alerts) {
            let topology = Topology::create(&directory.join("alerts"), alerts::HUBS, OFFICERS)?;
            founding::found(&story, &programs, &topology, None)?;
            let webhooks = alerts::configure(&runtime, &topology, directory)?;
            let mut network = Network::start(&programs, &topology, DaemonLifetime::Story)?;
            network.wait_until_connected()?;
            let measure = || alerts::measure(&runtime, &network, webhooks, options.urgent, options.bulk);
            figures.alerts = Some(story.step("Send alerts one by one, then during an import", measure)?);
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Attachments) {
            let topology = Topology::create(&directory.join("attachments"), attachments::HUBS, OFFICERS)?;
            founding::found(&story, &programs, &topology, None)?;
            let webhook = alerts::configure(&runtime, &topology, directory)?.pop().context("there is no receiver")?;
            let mut network = Network::start(&programs, &topology, DaemonLifetime::Story)?;
            network.wait_until_connected()?;
            let load = (options.mib, options.urgent);
            let measure = || attachments::measure(&runtime, &mut network, webhook, directory, load);
            figures.attachments = Some(story.step("Add, fetch and save an attachment, and send alerts", measure)?);
            network.stop_all()?;
        }
        if options.wants(BenchmarkKind::Bridge) {
            let load = (options.bridged, options.urgent);
            figures.bridge = Some(bridge::measure(&story, &runtime, &programs, directory, load)?);
        }
        if options.wants(BenchmarkKind::Matching) {
            figures.matching = Some(matching::measure(&story, &programs, directory, options.offered)?);
        }
        if options.wants(BenchmarkKind::Postgres) && !options.postgres.is_empty() {
            figures.postgres = Some(postgres::measure(&story, &runtime, &programs, directory, options)?);
        }
        if options.wants(BenchmarkKind::Console) {
            let topology = Topology::create(&directory.join("console"), 2, OFFICERS)?;
            let load = (options.events, usize::from(options.attributes));
            figures.console = Some(console::measure(&story, &runtime, &programs, &topology, load)?);
        }
        Ok(())
    };
    // Print the completed results even if a benchmark fails.
    let outcome = measure();
    println!("\nResults");
    story.table(&table::rows(&figures));
    outcome.map(|()| figures)
}

fn start<'a>(story: &StepReporter, programs: &'a Programs, topology: &'a Topology) -> Result<Network<'a>> {
    founding::found(story, programs, topology, None)?;
    let mut network = Network::start(programs, topology, DaemonLifetime::Story)?;
    network.wait_until_connected()?;
    Ok(network)
}

fn writes(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    directory: &Path,
    options: &Options,
    figures: &mut BenchmarkResults,
) -> Result<()> {
    if options.wants(BenchmarkKind::Transfer) {
        let title = format!("Pass {} events of 1 kB through mosquitto, then to two hubs", options.bulk);
        let measure = || transfer::measure(runtime, network, directory, (PUBLISHER, READER), options.bulk);
        figures.transfer = Some(story.step(&title, measure)?);
    }
    if options.wants(BenchmarkKind::Urgent) {
        let title = format!("Publish {} urgent objects one by one", options.urgent);
        figures.latency = Some(story.step(&title, || latency::measure(runtime, network, PUBLISHER, options.urgent))?);
    }
    if options.wants(BenchmarkKind::Misp) {
        let measure = || national::measure(runtime, network, (PUBLISHER, READER), options);
        figures.national = Some(story.step("MISP clients add, pull and search events", measure)?);
    }
    if options.wants(BenchmarkKind::Bulk) {
        let title = format!("Publish {} objects in bulk while one hub is away, then bring it back", options.bulk);
        let measure = || throughput::measure(runtime, network, PUBLISHER, AWAY, options.bulk);
        figures.throughput = Some(story.step(&title, measure)?);
    }
    if options.wants(BenchmarkKind::Large) {
        // Stop the recipients, which in production would not share the publisher's CPUs.
        [AWAY, READER].into_iter().try_for_each(|hub| network.stop(hub))?;
        let client = Client::with(&network.hub(PUBLISHER), "large.example", "--kind organisation --publishes")?;
        let title = format!("Submit events of {} attributes", options.large);
        figures.large = Some(story.step(&title, || runtime.block_on(large::measure(&client, options.large)))?);
    }
    if options.wants(BenchmarkKind::Intelmq) {
        let recipients: Vec<usize> = network.running().into_iter().filter(|hub| *hub != PUBLISHER).collect();
        recipients.into_iter().try_for_each(|hub| network.stop(hub))?;
        let measure = || runtime.block_on(intelmq::measure(&network.hub(PUBLISHER), options.intelmq));
        figures.intelmq = Some(story.step(&format!("Send and collect {} IntelMQ events", options.intelmq), measure)?);
    }
    Ok(())
}
