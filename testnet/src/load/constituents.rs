//! Many constituents: their import from CSV, and the matching of IntelMQ events against their networks.

use std::net::Ipv4Addr;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde_json::{Value, json};

use crate::hub::Hub;
use crate::network::Network;

const EVENTS_PER_CONSTITUENT: usize = 2;
const EVENTS_PER_BATCH: usize = 10_000;
/// Each constituent has a /26, from here on.
const FIRST_ADDRESS: u32 = 0x2d00_0000;
const ADDRESSES: usize = 64;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct ConstituentBenchResults {
    pub(crate) accounts: usize,
    pub(crate) events: usize,
    pub(crate) import_s: f64,
    /// Time to find the affected, authorised constituents for every batch, just after a start.
    pub(crate) match_s: f64,
    /// The same with the matcher built and the batches cached.
    pub(crate) again_s: f64,
    /// Time to list the matches of one constituent.
    pub(crate) one_ms: f64,
}

/// Imports `accounts` constituents at the hub `at`, publishes events about their networks, and times the matching.
pub(super) fn benchmark_import_and_matching(
    network: &mut Network<'_>,
    (at, other): (usize, usize),
    accounts: usize,
) -> Result<ConstituentBenchResults> {
    network.stop_hub(other)?;
    let hub = network.hub(at);

    let began = Instant::now();
    register_constituents(hub, accounts)?;
    let import_s = began.elapsed().as_secs_f64();
    let batches = publish_batches(hub, &network.hub(other).site.country, accounts)?;

    // Restart to clear the caches.
    network.stop_hub(at)?;
    network.start_stopped_hub(at)?;

    let (match_s, _) = time_batch_matches(hub, &batches)?;
    let (again_s, last) = time_batch_matches(hub, &batches)?;
    let one_ms = time_account_matches(hub, last["constituents"][0]["account"].as_str().context("no account")?)?;
    let events = accounts * EVENTS_PER_CONSTITUENT;
    Ok(ConstituentBenchResults { accounts, events, import_s, match_s, again_s, one_ms })
}

/// Publishes events about all constituents. Returns each batch's UUID, and how many constituents it concerns.
fn publish_batches(hub: Hub<'_>, recipient: &str, accounts: usize) -> Result<Vec<(String, usize)>> {
    let file = hub.site.directory.join("batch.json").to_string_lossy().into_owned();
    let events = accounts * EVENTS_PER_CONSTITUENT;
    let mut batches = Vec::new();
    for first in (0..events).step_by(EVENTS_PER_BATCH) {
        let numbers = first..events.min(first + EVENTS_PER_BATCH);
        let uuid = format!("c0c0c0c0-0000-4000-8000-{first:012}");
        let concerned = numbers.len().min(accounts);
        let events: Vec<Value> = numbers.map(|number| build_event(number, accounts)).collect();
        let batch = json!({ "__type": "Batch", "uuid": uuid, "timestamp": 1_790_000_000, "events": events });
        std::fs::write(&file, batch.to_string())?;

        // TLP:AMBER needs an addressee, which gets none of the victims.
        hub.run_cli(&["publish", &file, "--to", recipient], &[0])?;
        batches.push((uuid, concerned));
    }
    Ok(batches)
}

/// Runs `cresset object concerns`, and parses its output.
fn run_concerns_command(hub: Hub<'_>, arguments: &[&str]) -> Result<Value> {
    Ok(serde_json::from_slice(
        &hub.run_cli(&[["--json", "object", "concerns"].as_slice(), arguments].concat(), &[0])?.stdout,
    )?)
}

/// Asks whom each batch concerns. Returns the seconds for all, and the last answer.
fn time_batch_matches(hub: Hub<'_>, batches: &[(String, usize)]) -> Result<(f64, Value)> {
    let began = Instant::now();
    let mut last = Value::Null;
    for (uuid, concerned) in batches {
        last = run_concerns_command(hub, &[uuid, "--limit", "1"])?;
        ensure!(last["total"] == *concerned && last["excluded"] == 0, "{concerned} should be concerned: {last}");
    }
    Ok((began.elapsed().as_secs_f64(), last))
}

/// Asks what concerns one constituent, and returns the milliseconds for it.
fn time_account_matches(hub: Hub<'_>, account: &str) -> Result<f64> {
    let began = Instant::now();
    let matches_of_one = run_concerns_command(hub, &["--account", account])?;
    let one_ms = began.elapsed().as_secs_f64() * 1e3;
    let reasons =
        matches_of_one["items"].as_array().into_iter().flatten().filter_map(|item| item["reasons"].as_array());
    ensure!(reasons.flatten().count() == EVENTS_PER_CONSTITUENT, "a constituent lacks its events: {matches_of_one}");
    Ok(one_ms)
}

/// Registers constituents with their assets, and returns their API keys.
pub(super) fn register_constituents(hub: Hub<'_>, accounts: usize) -> Result<Vec<String>> {
    let table = hub.site.directory.join("constituents.csv");
    let keys = hub.site.directory.join("keys.csv");
    let header = "organisation,sector,need_to_know,email,networks,domains,products\n".to_owned();
    std::fs::write(&table, (0..accounts).fold(header, |text, number| text + &format_csv_row(number)))?;
    hub.run_cli(&["account", "import", &table.to_string_lossy(), "--keys-out", &keys.to_string_lossy()], &[0])?;
    let rows = std::fs::read_to_string(keys)?;
    Ok(rows.lines().skip(1).filter_map(|row| row.rsplit(',').next()).map(str::to_owned).collect())
}

fn constituent_host_address(constituent: usize, host: usize) -> Ipv4Addr {
    Ipv4Addr::from(FIRST_ADDRESS + (constituent * ADDRESSES + host) as u32)
}

fn format_csv_row(number: usize) -> String {
    let sector = ["energy", "health", "transport"][number % 3];
    let network = constituent_host_address(number, 0);
    let domain = format!("org{number}.example");
    format!(
        "Organisation {number},{sector},yes,soc@{domain},{network}/26,{domain},Fortinet FortiOS 7.{}.1\n",
        number % 5
    )
}

/// An infected system, as a sinkhole reports it.
fn build_event(number: usize, accounts: usize) -> Value {
    json!({
        "tlp": "AMBER", "classification.taxonomy": "malicious-code", "classification.type": "infected-system",
        "malware.name": "qakbot", "source.ip": constituent_host_address(number % accounts, 1 + number / accounts).to_string(),
        "source.port": 1_024 + number % 60_000, "source.asn": 64_496, "source.geolocation.cc": "AT",
        "destination.ip": "198.51.100.22", "destination.port": 443,
        "time.source": "2026-11-02T08:16:00+00:00", "time.observation": "2026-11-02T08:20:00+00:00",
    })
}
