//! The results table, which shows each measurement with its baseline or target.

use super::BenchmarkResults;
use super::alerts::{self, AlertBenchResults, AlertLatencies};
use super::attachments::AttachmentBenchResults;
use super::blocklist::BlockListBenchResults;
use super::bridge::BridgeBenchResults;
use super::console::{CATALOGUE_MIB_MAX, ConsoleBenchResults, PAGE_MS_MAX, RANKED_FACTOR_MAX};
use super::constituents::ConstituentBenchResults;
use super::history::HistoryBenchResults;
use super::intelmq::IntelMqBenchResults;
use super::lake::LakeBenchResults;
use super::large::LargeEventBenchResults;
use super::latency::Latency;
use super::limits::SignatureRates;
use super::matching::{self, MatchingBenchResults};
use super::national::MispBenchResults;
use super::postgres::BackendComparison;
use super::reads::SearchBenchResults;
use super::stage::{Figure, StageResults};
use super::throughput::Throughput;
use super::transfer::DeliveryBenchResults;
use super::withdrawal::{self, WithdrawalBenchResults};

type Row = Vec<String>;

/// Target p99 latency of an alert during an import.
const ALERT_MS_MAX: f64 = 500.0;
/// Maximum extra memory for an attachment.
const ATTACHMENT_MIB_MAX: f64 = 64.0;
/// Target time for matching 100,000 events against 50,000 constituents.
const MATCH_S_MAX: f64 = 5.0;
/// Targets for latency across a bridge, and for each bridge's memory.
const CROSSING_MS_MAX: f64 = 15_000.0;
const BRIDGE_MIB_MAX: f64 = 256.0;
/// Target for the memory of each hub while history is sent.
const HISTORY_MIB_MAX: f64 = 256.0;
/// Targets for an offer of a million values, and for a full query against ten hubs.
const OFFER_CPU_S_MAX: f64 = 120.0;
const OFFER_MIB_MAX: f64 = 128.0;
const QUERY_MS_MAX: f64 = 5_000.0;

/// Builds the table: a header, then the rows of each benchmark that ran.
pub(super) fn build_rows(figures: &BenchmarkResults) -> Vec<Row> {
    let mut rows = vec![["what", "figure", "ratio", "beside"].map(str::to_owned).to_vec()];
    rows.extend(build_search_and_indexing_rows(figures));
    rows.extend(build_publish_and_export_rows(figures));
    rows.extend(build_multi_hub_benchmark_rows(figures));
    rows.extend(figures.postgres.iter().flat_map(build_backend_comparison_rows));
    rows.extend(figures.emergencies.iter().chain(&figures.year).flat_map(build_stage_rows));
    rows
}

/// The rows about searching.
fn build_search_and_indexing_rows(figures: &BenchmarkResults) -> Vec<Row> {
    let mut rows = Vec::new();
    if let [small, large] = figures.reads.as_slice() {
        rows.extend(build_search_timing_rows(small, large));
    }
    rows.extend(figures.console.iter().flat_map(build_console_benchmark_rows));
    rows.extend(figures.words.iter().map(|rates| {
        comparison_row(
            "publishing events with words",
            rates.with_words_per_s,
            "/s",
            rates.without_words_per_s,
            "without words",
        )
    }));
    rows
}

/// The rows about publishing and exporting.
fn build_publish_and_export_rows(figures: &BenchmarkResults) -> Vec<Row> {
    let mut rows = Vec::new();
    rows.extend(figures.transfer.iter().flat_map(delivery_rows));
    rows.extend(figures.throughput.iter().flat_map(|measured| throughput_rows(measured, &figures.limits)));
    rows.extend(figures.intelmq.iter().flat_map(build_intelmq_benchmark_rows));
    rows.extend(figures.constituents.iter().flat_map(build_constituent_benchmark_rows));
    rows.extend(figures.lake.iter().flat_map(build_lake_export_rows));
    rows.extend(figures.blocklist.iter().flat_map(block_list_rows));
    rows.extend(figures.large.iter().map(large_event_row));
    rows.extend(figures.latency.iter().flat_map(latency_rows));
    rows.extend(figures.national.iter().flat_map(build_misp_benchmark_rows));
    rows
}

/// The rows about features that involve several hubs.
fn build_multi_hub_benchmark_rows(figures: &BenchmarkResults) -> Vec<Row> {
    let mut rows = Vec::new();
    rows.extend(figures.withdrawal.iter().flat_map(build_withdrawal_latency_rows));
    rows.extend(figures.alerts.iter().flat_map(build_alert_latency_rows));
    rows.extend(figures.attachments.iter().flat_map(build_attachment_benchmark_rows));
    rows.extend(figures.bridge.iter().flat_map(build_bridge_benchmark_rows));
    rows.extend(figures.history.iter().flat_map(build_history_delivery_rows));
    rows.extend(figures.matching.iter().flat_map(build_private_matching_rows));
    rows
}

/// A row that compares a measurement with a baseline in the same unit.
fn comparison_row(what: &str, figure: f64, unit: &str, other: f64, other_is: &str) -> Row {
    let ratio = format!("{:.2}", figure / other);
    vec![what.to_owned(), format_amount(figure, unit), ratio, format!("{} {other_is}", format_amount(other, unit))]
}

fn build_row_without_baseline(what: &str, figure: f64, unit: &str, note: &str) -> Row {
    vec![what.to_owned(), format_amount(figure, unit), String::new(), note.to_owned()]
}

fn heading_row(heading: String) -> Row {
    vec![heading, String::new(), String::new(), String::new()]
}

fn format_amount(figure: f64, unit: &str) -> String {
    let decimals = usize::from(figure < 100.0);
    format!("{figure:.decimals$}{unit}")
}

fn build_stage_rows(measured: &StageResults) -> Vec<Row> {
    let mut rows = vec![heading_row(measured.stage.clone())];
    rows.extend(measured.figures.iter().map(build_figure_row));
    rows
}

pub(super) fn build_figure_row(figure: &Figure) -> Row {
    let name = format!("  {}", figure.name);
    match figure.reference {
        Some((reference, description)) => comparison_row(&name, figure.value, figure.unit, reference, description),
        None => build_row_without_baseline(&name, figure.value, figure.unit, ""),
    }
}

fn build_withdrawal_latency_rows(measured: &WithdrawalBenchResults) -> [Row; 2] {
    let what = format!("withdrawn at all of {} hubs, median of {}", withdrawal::HUBS, measured.samples);
    [
        comparison_row(&what, measured.hidden_p50_ms, " ms", measured.stored_p50_ms, "to publish to all"),
        comparison_row("  99th percentile", measured.hidden_p99_ms, " ms", measured.stored_p99_ms, "to publish to all"),
    ]
}

fn build_attachment_benchmark_rows(measured: &AttachmentBenchResults) -> [Row; 7] {
    let rate = |what: &str, figure| comparison_row(what, figure, " MiB/s", measured.openssl_per_s, "by openssl dgst");
    let memory = |what: &str, mib: u64| comparison_row(what, mib as f64, " MiB", ATTACHMENT_MIB_MAX, "at most");
    let alert =
        |what: &str, n: usize| comparison_row(what, measured.fetching_ms[n], " ms", measured.idle_ms[n], "idle");
    [
        rate(&format!("adding an attachment of {} MiB", measured.mib), measured.add_per_s),
        rate("  fetching it", measured.fetch_per_s),
        rate("  saving it", measured.save_per_s),
        memory("  extra memory of the origin", measured.extra_mib[0]),
        memory("  extra memory of the receiver", measured.extra_mib[1]),
        alert("  an alert during a fetch, median", 0),
        alert("  an alert during a fetch, p99", 1),
    ]
}

/// A row that compares the slowest sample with its limit.
fn slowest_sample_row(what: &str, [median, most]: [f64; 2], limit: f64) -> Row {
    comparison_row(what, most, " ms", limit, &format!("at most; median {}", format_amount(median, " ms")))
}

fn build_bridge_benchmark_rows(measured: &BridgeBenchResults) -> [Row; 5] {
    let what = format!("{} objects across a bridge", measured.objects);
    let samples = measured.samples;
    let memory = |what, mib: u64| comparison_row(what, mib as f64, " MiB", BRIDGE_MIB_MAX, "at most");
    [
        comparison_row(&what, measured.crossed_per_s, "/s", measured.published_per_s, "bulk publish; half is wanted"),
        memory("  peak memory, sender", measured.peak_mib[0]),
        memory("  peak memory, receiver", measured.peak_mib[1]),
        slowest_sample_row(&format!("  a publication, slowest of {samples}"), measured.publication_ms, CROSSING_MS_MAX),
        slowest_sample_row(&format!("  a withdrawal, slowest of {samples}"), measured.withdrawal_ms, CROSSING_MS_MAX),
    ]
}

fn build_history_delivery_rows(measured: &HistoryBenchResults) -> [Row; 4] {
    let memory = |hub: &str, mib: u64| {
        comparison_row(&format!("peak memory of {hub}"), mib as f64, " MiB", HISTORY_MIB_MAX, "at most")
    };
    let [origin, member, newcomer] = measured.peak_mib;
    let what = format!("history of {} events", measured.events);
    [
        comparison_row(&what, measured.history_per_s, "/s", measured.published_per_s, "published and received"),
        memory("the origin", origin),
        memory("another member", member),
        memory("the new member", newcomer),
    ]
}

fn build_private_matching_rows(measured: &MatchingBenchResults) -> [Row; 3] {
    let offer = format!("an offer of {} values, processor time", measured.offered);
    let query = format!("{} values against {} hubs, slowest", matching::ASKED, matching::HOLDERS);
    [
        comparison_row(&offer, measured.offer_cpu_s, " s", OFFER_CPU_S_MAX, "at most, for a million"),
        comparison_row("  more memory, at the peak", measured.offer_more_mib as f64, " MiB", OFFER_MIB_MAX, "at most"),
        slowest_sample_row(&query, measured.answered_ms, QUERY_MS_MAX),
    ]
}

fn build_alert_latency_rows(measured: &AlertBenchResults) -> Vec<Row> {
    let [_, p99] = measured.bulk.webhook_ms;
    let target = comparison_row("an alert to nine hubs during an import, p99", p99, " ms", ALERT_MS_MAX, "at most");
    let bulk = alert_phase_rows(&format!("{} events in bulk", measured.imported), &measured.bulk);
    [vec![target], alert_phase_rows("idle", &measured.idle), bulk].concat()
}

/// The alert latencies of one phase, each beside that of an urgent event.
fn alert_phase_rows(when: &str, phase: &AlertLatencies) -> Vec<Row> {
    let heading = format!("{} alerts to {} hubs, {when}:", phase.samples, alerts::HUBS - 1);
    let [stored_median, stored_p99] = phase.stored_ms;

    let mut rows = vec![heading_row(heading)];
    for (what, [median, p99]) in [("webhook", phase.webhook_ms), ("console", phase.console_ms)] {
        for (name, figure, baseline) in [("median", median, stored_median), ("p99", p99, stored_p99)] {
            let label = format!("  last {what}, {name}");
            rows.push(comparison_row(&label, figure, " ms", baseline, "to store an urgent event"));
        }
    }
    rows
}

/// Compares the searches at the large size with those at the small one, and with the search for one value.
fn build_search_timing_rows(small: &SearchBenchResults, large: &SearchBenchResults) -> Vec<Row> {
    let at_small = format!("at {}", small.events);
    let mut rows = vec![heading_row(format!("holding {} events:", large.events))];

    for (search, baseline) in large.searches.iter().zip(&small.searches) {
        let note = format!("{at_small}; cold {}", format_amount(search.first_ms, " ms"));
        rows.push(comparison_row(&format!("  {}", search.name), search.median_ms, " ms", baseline.median_ms, &note));
    }
    for (search, one) in large.pair_with_single_value_search() {
        let label = format!("  {}, beside one value", search.name);
        rows.push(comparison_row(&label, search.median_ms, " ms", one.median_ms, "one value"));
    }

    rows.extend(memory_and_restart_rows(small, large, &at_small));
    rows
}

/// Compares the hub's memory, start time and stop time at the two sizes.
fn memory_and_restart_rows(small: &SearchBenchResults, large: &SearchBenchResults, at_small: &str) -> [Row; 4] {
    [
        comparison_row("  peak memory while serving", large.peak_mib as f64, " MiB", small.peak_mib as f64, at_small),
        comparison_row("    of that, mapped code", large.code_mib as f64, " MiB", small.code_mib as f64, at_small),
        comparison_row("  start to first search", large.start_s, " s", small.start_s, at_small),
        comparison_row("  stop after the import", large.stop_s, " s", small.stop_s, at_small),
    ]
}

fn build_backend_comparison_rows(BackendComparison { embedded, postgres }: &BackendComparison) -> Vec<Row> {
    let mut rows = vec![comparison_row(
        "PostgreSQL: bulk publish",
        postgres.published_per_s,
        "/s",
        embedded.published_per_s,
        "embedded",
    )];
    if let (Some(postgres), Some(embedded)) = (&postgres.reads, &embedded.reads) {
        rows.push(comparison_row("  stop after the import", postgres.stop_s, " s", embedded.stop_s, "embedded"));
        rows.extend(postgres.searches.iter().zip(&embedded.searches).map(|(one, other)| {
            comparison_row(
                &format!("  {}, of {} events", one.name, postgres.events),
                one.median_ms,
                " ms",
                other.median_ms,
                "embedded",
            )
        }));
    }
    rows
}

/// A row for each analysis request and each page, compared with its limit, then rows for the first count and
/// memory.
fn build_console_benchmark_rows(measured: &ConsoleBenchResults) -> Vec<Row> {
    let mut rows = Vec::new();
    for (what, timings) in [("analysis", &measured.analysis), ("console", &measured.pages)] {
        rows.push(heading_row(format!("{what}, holding {} events:", measured.events)));
        for timing in timings {
            let note = format!("limit; slowest {}", format_amount(timing.slowest_ms, " ms"));
            rows.push(comparison_row(&format!("  {}", timing.name), timing.median_ms, " ms", timing.limit_ms, &note));

            if let Some(ranked_ms) = timing.ranked_ms {
                let unranked = format!("unranked; limit {RANKED_FACTOR_MAX} times");
                rows.push(comparison_row("    ranked", ranked_ms, " ms", timing.median_ms, &unranked));
            }
        }
    }

    rows.push(build_row_without_baseline(
        "  first count",
        measured.first_count_s,
        " s",
        "after a start or a change of policy",
    ));
    if let Some(mib) = measured.resident_mib {
        rows.push(build_row_without_baseline("  memory", mib as f64, " MiB", "resident at the end"));
    }
    if let Some(mib) = measured.catalogue_mib {
        rows.push(comparison_row("  memory that the catalogues add", mib as f64, " MiB", CATALOGUE_MIB_MAX, "limit"));
    }
    rows
}

/// The delivery rate compared with mosquitto's, then what one event costs the publisher and a recipient.
fn delivery_rows(measured: &DeliveryBenchResults) -> Vec<Row> {
    let what = format!("{} events, stored at two hubs", measured.events);
    let mut rows = vec![match measured.mosquitto_per_s {
        Some(peer) => comparison_row(&what, measured.stored_per_s, "/s", peer, "mosquitto, TLS, QoS 1"),
        None => build_row_without_baseline(&what, measured.stored_per_s, "/s", "mosquitto is not installed"),
    }];

    rows.extend(event_cost_rows(measured, 0, "publisher"));
    rows.extend(event_cost_rows(measured, 1, "recipient"));
    rows
}

/// What one event costs `hub`, whose figures are at index `side`.
fn event_cost_rows(measured: &DeliveryBenchResults, side: usize, hub: &str) -> Vec<Row> {
    let event = measured.bytes_per_event as f64;
    let bytes = |what: &str, bytes: [f64; 2]| comparison_row(what, bytes[side], " B", event, "the event");
    let mut rows = vec![
        build_row_without_baseline(&format!("  processor time, {hub}"), measured.cpu_us[side], " us", "per event"),
        build_row_without_baseline("    rows written", measured.rows_written[side], "", "per event"),
        build_row_without_baseline("    lookups and scans", measured.reads[side], "", "per event"),
    ];
    rows.extend(
        measured.allocations[side].map(|count| build_row_without_baseline("    allocations", count, "", "per event")),
    );

    rows.extend([
        bytes("    bytes written", measured.bytes_written),
        bytes("    JSON parsed", measured.parsed_bytes),
        bytes(&format!("  disk, {hub}"), measured.disk_bytes),
        bytes("    of that, envelopes and opening backups", measured.envelope_bytes),
    ]);
    rows
}

fn throughput_rows(measured: &Throughput, limits: &SignatureRates) -> [Row; 2] {
    [
        comparison_row("bulk publish", measured.published_per_s, "/s", limits.signatures_per_s, "hybrid signatures"),
        comparison_row(
            "receive after an outage",
            measured.received_per_s,
            "/s",
            limits.verifications_per_s,
            "hybrid verifications",
        ),
    ]
}

fn build_intelmq_benchmark_rows(measured: &IntelMqBenchResults) -> [Row; 4] {
    let row = |what: &str, rate| match measured.peer_per_s {
        Some(peer) => comparison_row(what, rate, "/s", peer, "one IntelMQ bot, no queue"),
        None => build_row_without_baseline(what, rate, "/s", "IntelMQ is not installed"),
    };
    [
        row(&format!("IntelMQ: {} events acknowledged", measured.events), measured.acknowledged_per_s),
        row(&format!("  published, as {} objects", measured.objects), measured.published_per_s),
        row("  collected", measured.collected_per_s),
        row("  acknowledged one by one", measured.single_per_s),
    ]
}

fn build_constituent_benchmark_rows(measured: &ConstituentBenchResults) -> [Row; 4] {
    let matched = format!("  {} IntelMQ events matched, after a start", measured.events);
    [
        build_row_without_baseline(
            &format!("{} constituents imported from CSV", measured.accounts),
            measured.import_s,
            " s",
            "",
        ),
        comparison_row(&matched, measured.match_s, " s", MATCH_S_MAX, "at most"),
        comparison_row("  again", measured.again_s, " s", measured.match_s, "after a start"),
        comparison_row("  what concerns one of them", measured.one_ms, " ms", PAGE_MS_MAX, "for a page"),
    ]
}

fn build_lake_export_rows(measured: &LakeBenchResults) -> [Row; 4] {
    let what = format!("lake: {} observables exported", measured.observables);
    [
        comparison_row(&what, measured.exported_per_s, "/s", measured.searched_per_s, "restSearch"),
        build_row_without_baseline(
            "  peak memory",
            measured.peak_mib as f64,
            " MiB",
            "of the whole hub, from its start",
        ),
        build_row_without_baseline(
            "  size",
            measured.bytes_per_row,
            " B",
            &format!("per observable, in {} files", measured.files),
        ),
        build_row_without_baseline(
            "  export again after a withdrawal",
            measured.withdrawal_s,
            " s",
            "scans everything, writes one part",
        ),
    ]
}

/// The times of block list downloads, each beside the baseline that fits it.
fn block_list_rows(measured: &BlockListBenchResults) -> Vec<Row> {
    let timed = |what: &str, ms: f64| comparison_row(what, ms, " ms", measured.sort_ms, "to sort and join the values");
    let changed = |what: &str, ms: f64| comparison_row(what, ms, " ms", measured.changed_ms, "changed");
    let cached = |what: &str, ms: f64| comparison_row(what, ms, " ms", measured.round_trip_ms, "an empty request");
    let rest_ms = measured.first_ms - measured.guard_ms;
    let more_mib = measured.more_mib as f64;

    vec![
        timed(&format!("block list of {} values, first after a start", measured.values), measured.first_ms),
        comparison_row("  of that, the guard", measured.guard_ms, " ms", rest_ms, "the rest"),
        timed("  changed", measured.changed_ms),
        changed("  changed, with min_score", measured.scored_ms),
        changed("  changed, as a zone", measured.zone_ms),
        changed(&format!("  changed, as {} MiB of rules", measured.rules_mib), measured.rules_ms),
        cached("  unchanged, status 304", measured.not_modified_ms),
        cached("  unchanged, first byte", measured.first_byte_ms),
        changed("  unchanged, last byte", measured.unchanged_ms),
        changed("  withdrawal, until it shows", measured.withdrawal_ms),
        changed("  false positive, until it shows", measured.false_positive_ms),
        comparison_row("  more memory, at the peak", more_mib, " MiB", measured.text_mib, "the list as text"),
    ]
}

fn large_event_row(measured: &LargeEventBenchResults) -> Row {
    let what = format!("one event of {} attributes", measured.attributes);
    comparison_row(&what, measured.published_ms, " ms", measured.json_ms, "JSON parse and write")
}

fn latency_rows(measured: &Latency) -> [Row; 3] {
    let row = |what, ms| comparison_row(what, ms, " ms", measured.sign_p50_ms, "signing on the token");
    [
        row("urgent: stored elsewhere, p50", measured.stored_p50_ms),
        row("urgent: stored elsewhere, p99", measured.stored_p99_ms),
        row("urgent: acknowledged, p50", measured.acknowledged_p50_ms),
    ]
}

fn build_misp_benchmark_rows(measured: &MispBenchResults) -> Vec<Row> {
    let attributes = |what: &str, rate| comparison_row(what, rate, "/s", measured.json_per_s, "JSON parse and write");
    let added = measured.added_per_s.iter().map(|(way, rate)| {
        attributes(&format!("MISP: attributes added, {} x {}", way.at_a_time, way.attributes), *rate)
    });
    let per_mib = |what, ms| comparison_row(what, ms, " ms/MiB", measured.json_ms_per_mib, "JSON parse and write");
    let others = [
        attributes("MISP: attributes searched", measured.searched_per_s),
        build_row_without_baseline(&format!("MISP: pull {} events", measured.pulled), measured.pull_s, " s", ""),
        per_mib("MISP: first large event", measured.large_ms_per_mib),
        per_mib("MISP: slowest invalid document", measured.refused_ms_per_mib),
    ];
    added.chain(others).collect()
}
