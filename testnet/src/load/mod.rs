//! Benchmarks of real hubs: searches, throughput, disk space and latency.
//!
//! Machines vary, so each result is shown next to a baseline measured in the same run.

mod alerts;
mod attachments;
mod blocklist;
mod bridge;
mod catalogue;
mod console;
mod constituents;
mod emergencies;
mod events;
mod history;
mod hostile;
mod hubs;
mod intelmq;
mod lake;
mod large;
mod latency;
mod limits;
mod matching;
mod mosquitto;
mod national;
mod options;
mod postgres;
mod reads;
mod results;
mod stage;
mod table;
mod throughput;
mod transfer;
mod withdrawal;
mod words;
mod year;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use tokio::runtime::Runtime;

use self::hubs::{AWAY, OFFICERS, PUBLISHER, READER, found_and_start_network};
pub(crate) use self::latency::compute_percentile_ms;
use self::options::BenchmarkKind;
pub(crate) use self::options::Options;
pub(crate) use self::results::BenchmarkResults;
use crate::founding;
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

/// Parts that share three hubs. `misp` and `intelmq` begin with empty ones, because `cresset status` counts only 10,000 objects.
const WRITES: [&[BenchmarkKind]; 3] = [
    &[BenchmarkKind::Transfer, BenchmarkKind::Urgent, BenchmarkKind::Large],
    &[BenchmarkKind::Misp, BenchmarkKind::Bulk],
    &[BenchmarkKind::Intelmq],
];

/// Parts that each create their own hubs, in the order in which they run.
const STANDALONE: &[(BenchmarkKind, MeasurePart)] = &[
    (BenchmarkKind::Reads, run_search_benchmark),
    (BenchmarkKind::Words, measure_word_index),
    (BenchmarkKind::Lake, run_lake_export_benchmark),
    (BenchmarkKind::Blocklist, measure_blocklist),
    (BenchmarkKind::Constituents, run_constituent_matching_benchmark),
    (BenchmarkKind::Withdrawal, measure_withdrawal),
    (BenchmarkKind::Alerts, measure_alerts),
    (BenchmarkKind::Attachments, measure_attachments),
    (BenchmarkKind::Bridge, run_bridge_transfer_benchmark),
    (BenchmarkKind::History, run_history_delivery_benchmark),
    (BenchmarkKind::Matching, run_private_matching_benchmark),
    (BenchmarkKind::Postgres, measure_postgres),
    (BenchmarkKind::Console, measure_console),
    (BenchmarkKind::Emergencies, run_emergencies_benchmark),
    (BenchmarkKind::Year, run_simulated_year_benchmark),
];

type MeasurePart = fn(&BenchContext<'_>, &mut BenchmarkResults) -> Result<()>;

/// What all parts of a run share.
struct BenchContext<'a> {
    story: &'a StepReporter,
    runtime: &'a Runtime,
    programs: &'a Programs,
    directory: &'a Path,
    options: &'a Options,
}

/// Runs the selected benchmarks in a new directory, and prints the table of results.
pub(crate) fn run_benchmarks(directory: &Path, options: &Options) -> Result<BenchmarkResults> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, 3, OFFICERS)?;
    let story = StepReporter::new();
    let runtime = Runtime::new().context("cannot start the async runtime")?;
    let limits = story.run_step("Measure this machine's limits", || limits::measure_signature_rates(directory))?;
    let mut figures = create_empty_benchmark_results(limits);

    let context = BenchContext { story: &story, runtime: &runtime, programs: &programs, directory, options };
    let failures = run_selected_parts(&context, &topology, &mut figures);

    println!("\nResults");
    story.print_table(&table::build_rows(&figures));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(figures)
}

/// Runs the selected benchmarks, and returns their errors. A whole run takes hours, so none stops the others.
fn run_selected_parts(context: &BenchContext<'_>, topology: &Topology, figures: &mut BenchmarkResults) -> Vec<String> {
    let mut failures = Vec::new();
    let mut record_outcome = |outcome: Result<()>| {
        if let Err(error) = outcome {
            context.story.print_text(&format!("This part failed: {error:#}"));
            failures.push(format!("{error:#}"));
        }
    };

    for number in 0..WRITES.len() {
        record_outcome(run_publishing_benchmark_group(context, topology, number, figures));
    }
    for (kind, measure) in STANDALONE {
        if context.options.is_selected(*kind) {
            record_outcome(measure(context, figures));
        }
    }
    failures
}

/// Runs the selected benchmarks of one group of [`WRITES`], if there are any, on a network that they share.
fn run_publishing_benchmark_group(
    context: &BenchContext<'_>,
    first_topology: &Topology,
    number: usize,
    figures: &mut BenchmarkResults,
) -> Result<()> {
    let only = Vec::from_iter(WRITES[number].iter().copied().filter(|part| context.options.is_selected(*part)));
    if only.is_empty() {
        return Ok(());
    }
    let options = Options { only, ..context.options.clone() };

    // The first group uses the network in the run's directory itself. Each later one gets empty hubs.
    let topology = match number {
        0 => first_topology,
        _ => &Topology::create(&context.directory.join(format!("writes-{number}")), 3, OFFICERS)?,
    };
    let mut programs = context.programs.clone();
    programs.reports_allocations = true;

    let mut network = found_and_start_network(context.story, &programs, topology)?;
    run_selected_publishing_benchmarks(
        context.story,
        context.runtime,
        &mut network,
        context.directory,
        &options,
        figures,
    )?;
    network.stop_all()
}

/// Returns the results before any benchmark has run. Each benchmark that is selected later fills in its own field.
/// `limits` are this machine's signature rates, which serve as a baseline.
fn create_empty_benchmark_results(limits: limits::SignatureRates) -> BenchmarkResults {
    BenchmarkResults {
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
        history: None,
        matching: None,
        postgres: None,
        console: None,
        blocklist: None,
        constituents: None,
        emergencies: vec![],
        year: vec![],
        limits,
    }
}

fn run_search_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    // A network of its own, so that the hub holds exactly these events.
    let topology = Topology::create(&directory.join("reads"), 2, OFFICERS)?;
    let mut network = found_and_start_network(story, programs, &topology)?;
    let load = ([options.baseline, options.events], usize::from(options.attributes));
    figures.reads = reads::time_searches_at_each_size(story, runtime, &mut network, (PUBLISHER, AWAY), load)?;
    network.stop_all()
}

fn measure_word_index(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let topology = Topology::create(&directory.join("words"), 2, OFFICERS)?;
    let mut network = found_and_start_network(story, programs, &topology)?;
    network.stop_hub(AWAY)?;
    let measure = || runtime.block_on(words::measure_word_index_cost(network.hub(PUBLISHER).site, options.bulk));
    figures.words = Some(story.run_step("Publish events with and without words", measure)?);
    network.stop_all()
}

fn run_lake_export_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let directory = directory.join("lake");
    let topology = Topology::create(&directory, 2, OFFICERS)?;
    let mut network = found_and_start_network(story, programs, &topology)?;
    let hubs = (PUBLISHER, AWAY);
    figures.lake = lake::benchmark_lake_exports(story, runtime, &mut network, hubs, &directory, options.observables)?;
    network.stop_all()
}

fn measure_blocklist(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let topology = Topology::create(&directory.join("blocklist"), 2, OFFICERS)?;
    let mut network = found_and_start_network(story, programs, &topology)?;
    let hubs = (PUBLISHER, AWAY);
    figures.blocklist = Some(blocklist::benchmark_block_lists(story, runtime, &mut network, hubs, options.listed)?);
    network.stop_all()
}

fn run_constituent_matching_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, programs, directory, options, .. } = *context;
    let topology = Topology::create(&directory.join("constituents"), 2, OFFICERS)?;
    let mut network = found_and_start_network(story, programs, &topology)?;
    let measure =
        || constituents::benchmark_import_and_matching(&mut network, (PUBLISHER, AWAY), options.constituents.into());
    figures.constituents = Some(story.run_step("Import constituents, and match events against them", measure)?);
    network.stop_all()
}

fn measure_withdrawal(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let topology = Topology::create(&directory.join("withdrawal"), withdrawal::HUBS, OFFICERS)?;
    let mut network = found_and_start_network(story, programs, &topology)?;
    let measure = || runtime.block_on(withdrawal::measure_publish_and_withdrawal_latency(&network, options.urgent));
    figures.withdrawal = Some(story.run_step("Publish and withdraw objects one by one", measure)?);
    network.stop_all()
}

fn measure_alerts(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let topology = Topology::create(&directory.join("alerts"), alerts::HUBS, OFFICERS)?;
    founding::found_consortium(story, programs, &topology, None)?;
    let webhooks = alerts::add_webhooks_and_consoles(runtime, &topology, directory)?;
    let mut network = Network::start_connected(programs, &topology)?;
    let measure = || alerts::measure_alert_latencies(runtime, &network, webhooks, options.urgent, options.bulk);
    figures.alerts = Some(story.run_step("Send alerts one by one, then during an import", measure)?);
    network.stop_all()
}

fn measure_attachments(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let topology = Topology::create(&directory.join("attachments"), attachments::HUBS, OFFICERS)?;
    founding::found_consortium(story, programs, &topology, None)?;
    let webhook =
        alerts::add_webhooks_and_consoles(runtime, &topology, directory)?.pop().context("there is no receiver")?;
    let mut network = Network::start_connected(programs, &topology)?;
    let load = (options.mib, options.urgent);
    let measure = || attachments::benchmark_attachment_sharing(runtime, &mut network, webhook, directory, load);
    figures.attachments = Some(story.run_step("Add, fetch and save an attachment, and send alerts", measure)?);
    network.stop_all()
}

fn run_bridge_transfer_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let load = (options.bridged, options.urgent);
    figures.bridge = Some(bridge::benchmark_bridge_transfers(story, runtime, programs, directory, load)?);
    Ok(())
}

fn run_history_delivery_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let measure = || history::compare_live_and_history_delivery(runtime, programs, directory, options.history);
    figures.history = Some(story.run_step("Publish events, then admit a hub with history", measure)?);
    Ok(())
}

fn run_private_matching_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, programs, directory, options, .. } = *context;
    figures.matching = Some(matching::benchmark_private_matching(story, programs, directory, options.offered)?);
    Ok(())
}

fn measure_postgres(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    if options.postgres.is_empty() {
        return Ok(());
    }

    figures.postgres = Some(postgres::compare_storage_backends(story, runtime, programs, directory, options)?);
    Ok(())
}

fn measure_console(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    let topology = Topology::create(&directory.join("console"), 2, OFFICERS)?;
    figures.console = Some(console::benchmark_console_pages(story, runtime, programs, &topology, options)?);
    Ok(())
}

fn run_emergencies_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    emergencies::run_stages(story, runtime, programs, &directory.join("emergencies"), options, &mut figures.emergencies)
}

fn run_simulated_year_benchmark(context: &BenchContext<'_>, figures: &mut BenchmarkResults) -> Result<()> {
    let BenchContext { story, runtime, programs, directory, options } = *context;
    year::run_selected_stages(story, runtime, programs, &directory.join("year"), options, &mut figures.year)
}

/// Runs the benchmarks that publish data, as far as `options` selects them, and stores each result in `figures`.
/// They share one network of three hubs, so their order matters. `story` prints the title of each step.
fn run_selected_publishing_benchmarks(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    directory: &Path,
    options: &Options,
    figures: &mut BenchmarkResults,
) -> Result<()> {
    // Delivery rate, compared with the message broker mosquitto. It comes first, because it needs hubs that have
    // received nothing yet.
    if options.is_selected(BenchmarkKind::Transfer) {
        let title = format!("Pass {} events of 1 kB through mosquitto, then to two hubs", options.bulk);
        let measure =
            || transfer::measure_delivery_rate_and_cost(runtime, network, directory, (PUBLISHER, READER), options.bulk);
        figures.transfer = Some(story.run_step(&title, measure)?);
    }

    // The latency of single objects.
    if options.is_selected(BenchmarkKind::Urgent) {
        let title = format!("Publish {} urgent objects one by one", options.urgent);
        figures.latency = Some(story.run_step(&title, || {
            latency::measure_urgent_publish_latency(runtime, network, PUBLISHER, options.urgent)
        })?);
    }

    // The API that analysts' MISP tools call.
    if options.is_selected(BenchmarkKind::Misp) {
        let measure = || national::measure_misp_clients(runtime, network, (PUBLISHER, READER), options);
        figures.national = Some(story.run_step("MISP clients add, pull and search events", measure)?);
    }

    // Publishing throughput, and how fast an absent hub catches up.
    if options.is_selected(BenchmarkKind::Bulk) {
        let title = format!("Publish {} objects in bulk while one hub is away, then bring it back", options.bulk);
        let measure = || throughput::measure_publish_and_catch_up(runtime, network, PUBLISHER, AWAY, options.bulk);
        figures.throughput = Some(story.run_step(&title, measure)?);
    }

    // These two come last, because they stop the recipients.
    if options.is_selected(BenchmarkKind::Large) {
        figures.large = Some(measure_large_events(story, runtime, network, options.large)?);
    }
    if options.is_selected(BenchmarkKind::Intelmq) {
        figures.intelmq = Some(measure_intelmq(story, runtime, network, options.intelmq)?);
    }
    Ok(())
}

/// Times large events without the recipients, which in production would not share the publisher's CPUs.
fn measure_large_events(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    attributes: usize,
) -> Result<large::LargeEventBenchResults> {
    network.stop_hub(AWAY)?;
    network.stop_hub(READER)?;
    let client = Client::create_account(&network.hub(PUBLISHER), "large.example", "--kind organisation --publishes")?;
    let title = format!("Submit events of {attributes} attributes");
    story.run_step(&title, || runtime.block_on(large::measure_large_event_publishing(&client, attributes)))
}

/// Times IntelMQ events with only the publisher running.
fn measure_intelmq(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    events: usize,
) -> Result<intelmq::IntelMqBenchResults> {
    for recipient in network.running_hubs().into_iter().filter(|hub| *hub != PUBLISHER) {
        network.stop_hub(recipient)?;
    }
    let title = format!("Send and collect {events} IntelMQ events");
    story.run_step(&title, || runtime.block_on(intelmq::benchmark_intelmq_endpoint(&network.hub(PUBLISHER), events)))
}
