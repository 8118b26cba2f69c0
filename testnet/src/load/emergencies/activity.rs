//! What the activity record adds to searches and polls.
//!
//! The record cannot be switched off. So earlier programs serve a copy of the same data, and both get each request in turn.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};

use super::pool::{BLOCK_LIST, DEADLINE, Pool, RECIPIENT, START_DEADLINE};
use crate::eventually::poll_until_some;
use crate::load::events;
use crate::load::stage::{Figure, median};
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs};
use crate::topology::{HubSite, Topology};
use crate::{disk, figures, token};

const ROUNDS_MAX: usize = 1_000;
/// Each poll with content has its own account, because only an account's first read of a day is recorded.
const POLLERS_MAX: usize = 400;
/// A slow machine makes fewer rounds of one kind of read.
const MEASURING_TIME_MAX: Duration = Duration::from_secs(180);
const EVENTS_PER_POLL: usize = 10;
/// Keeps the requests below an account's rate limit.
const PAUSE: Duration = Duration::from_millis(5);
/// Longer than a hub collects records before it writes them.
const FLUSH_TIME: Duration = Duration::from_secs(2);
/// A hub is quiet if it uses less processor time than this in [`FLUSH_TIME`].
const QUIET_CPU_S: f64 = 0.05;
const QUIET_CHECKS_MAX: usize = 60;
const ROWS_METRIC: &str = "cresset_activity_rows_total";

#[derive(Clone, Copy)]
enum Read {
    Search,
    Poll,
    EmptyPoll,
    UnchangedList,
}

/// The empty polls come first, because the count of a key's uses adds a row after ten minutes.
const READS: [(Read, &str); 4] = [
    (Read::EmptyPoll, "poll without content"),
    (Read::UnchangedList, "poll of an unchanged block list"),
    (Read::Search, "search for one value"),
    (Read::Poll, "poll with ten new events"),
];

/// A process that serves the recipient's data.
struct Server {
    pid: u32,
    client: Client,
    /// Other accounts on the same connection.
    pollers: Vec<Client>,
    list_etag: String,
}

/// What one request costs a server, in microseconds.
struct Cost {
    rounds: usize,
    median_us: f64,
    /// A tenth of the requests were faster. Other programs affect this less than the median.
    first_decile_us: f64,
    cpu_us: f64,
}

/// Measures each kind of read at the recipient, and with the `earlier` programs if there are any.
pub(super) fn measure_reads(pool: &mut Pool<'_>, topology: &Topology, earlier: Option<&Programs>) -> Result<()> {
    let hub = pool.network.hub(RECIPIENT);
    // The polls go by the authors' timestamps, which only accounts that write get.
    let options = "--kind organisation --publishes";
    let client = Client::create_account(&hub, "reader.example", options)?;
    let mut poller_keys = Vec::new();
    for number in 0..POLLERS_MAX.min(pool.events / EVENTS_PER_POLL) {
        poller_keys.push(Client::create_account(&hub, &format!("poller-{number}.example"), options)?.key);
    }

    // The origin stays stopped. Without a peer neither process signs, so the copy cannot fork the log.
    pool.network.stop_all()?;
    let copies =
        Topology { hubs: Vec::from_iter(earlier.map(|_| copy_hub(hub.site)).transpose()?), ..topology.clone() };
    let mut baseline = earlier.map(|programs| Network::new_stopped(programs, &copies, DaemonLifetime::Story));
    if let Some(network) = &mut baseline {
        network.extend_deadlines(START_DEADLINE);
        network.start_all()?;
    }
    pool.network.start_stopped_hub(RECIPIENT)?;

    let mut servers = vec![Server::connect(pool, &pool.network, RECIPIENT, &client, &poller_keys)?];
    if let Some(network) = &baseline {
        servers.push(Server::connect(pool, network, 0, &client, &poller_keys)?);
    }
    servers.iter().try_for_each(Server::wait_until_quiet)?;

    let mut failures = Vec::new();
    for (read, name) in READS {
        if let Err(error) = measure_and_report_read(pool, &servers, read, name) {
            failures.push(format!("{name}: {error:#}"));
        }
    }

    let memory = servers
        .iter()
        .zip(["  peak memory", "  peak memory, earlier"])
        .try_for_each(|(server, name)| pool.report_peak_memory_of_process(name, server.pid));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    memory
}

/// Copies a stopped hub to a second machine with the same token.
fn copy_hub(site: &HubSite) -> Result<HubSite> {
    let copy = site.create_second_machine_site(site.directory.with_file_name("earlier"))?;
    token::write_configuration(&token::configuration_file(&copy.directory), &[site.directory.as_path()])?;
    for name in ["data", "software-keys"] {
        if site.directory.join(name).exists() {
            disk::copy_directory(&site.directory.join(name), &copy.directory.join(name))?;
        }
    }
    Ok(copy)
}

fn measure_and_report_read(pool: &mut Pool<'_>, servers: &[Server], read: Read, name: &str) -> Result<()> {
    let site = pool.network.hub(RECIPIENT).site;
    let rounds_max = if matches!(read, Read::Poll) { servers[0].pollers.len() } else { ROUNDS_MAX.min(pool.events) };
    let rows_before = figures::read_metric(site, ROWS_METRIC)?;
    let costs = measure_in_turn(pool, servers, read, rounds_max)?;
    let rows = figures::read_metric(site, ROWS_METRIC)? - rows_before;

    let mut time = Figure::new(name, costs[0].median_us, " us");
    let mut decile = Figure::new("  10th percentile", costs[0].first_decile_us, " us");
    let mut cpu = Figure::new("  processor time", costs[0].cpu_us, " us");
    if let Some(earlier) = costs.get(1) {
        time = time.with_reference(earlier.median_us, "earlier; limit 1.10");
        decile = decile.with_reference(earlier.first_decile_us, "earlier");
        cpu = cpu.with_reference(earlier.cpu_us, "earlier");
    }
    pool.report(time);
    pool.report(decile);
    pool.report(cpu);
    pool.report(Figure::new(format!("  rows added by {} of them", costs[0].rounds), rows, ""));
    Ok(())
}

/// Returns the cost at each server. The processor time includes writing the records afterwards.
fn measure_in_turn(pool: &Pool<'_>, servers: &[Server], read: Read, rounds_max: usize) -> Result<Vec<Cost>> {
    let cpu_before = servers.iter().map(Server::read_cpu_seconds).collect::<Result<Vec<_>>>()?;
    let mut samples = vec![Vec::<f64>::new(); servers.len()];
    let began = Instant::now();
    for round in 0..rounds_max {
        // The servers take turns to go first, so that neither always follows the other's work.
        for turn in 0..servers.len() {
            let n = (round + turn) % servers.len();
            std::thread::sleep(PAUSE);
            let request = servers[n].build_request(read, round, pool.events);
            samples[n].push(pool.runtime.block_on(time_and_check_request(request, read))?.as_secs_f64() * 1e6);
        }
        if began.elapsed() > MEASURING_TIME_MAX {
            break;
        }
    }
    std::thread::sleep(FLUSH_TIME);

    let mut costs = Vec::new();
    for ((server, mut samples), before) in servers.iter().zip(samples).zip(cpu_before) {
        samples.sort_by(f64::total_cmp);
        let rounds = samples.len();
        let first_decile_us = samples[rounds / 10];
        let cpu_us = (server.read_cpu_seconds()? - before) * 1e6 / rounds as f64;
        costs.push(Cost { rounds, median_us: median(samples), first_decile_us, cpu_us });
    }
    Ok(costs)
}

async fn time_and_check_request(request: RequestBuilder, read: Read) -> Result<Duration> {
    let began = Instant::now();
    let response = request.send().await?.error_for_status()?;
    let status = response.status();
    let body = response.bytes().await?;
    let time = began.elapsed();

    let (pointer, expected) = match read {
        Read::Search => ("/response/Attribute", 1),
        Read::Poll => ("/response", EVENTS_PER_POLL),
        Read::EmptyPoll => ("/response", 0),
        Read::UnchangedList => {
            ensure!(status == StatusCode::NOT_MODIFIED, "an unchanged list got status {status}");
            return Ok(time);
        }
    };
    let answer: Value = serde_json::from_slice(&body)?;
    let found = answer.pointer(pointer).and_then(Value::as_array).map(Vec::len);
    ensure!(found == Some(expected), "{found:?} results instead of {expected}");
    Ok(time)
}

impl Server {
    /// Waits until hub `n` of `network` has built its block list.
    fn connect(
        pool: &Pool<'_>,
        network: &Network<'_>,
        n: usize,
        account: &Client,
        poller_keys: &[String],
    ) -> Result<Self> {
        let mut client = account.clone_with_new_connections()?;
        client.url = format!("https://127.0.0.1:{}", network.hub(n).site.national_port);
        let pollers = poller_keys.iter().map(|key| client.clone_with_key(key)).collect();

        let list = poll_until_some("the block list", DEADLINE, || {
            let request = client.build_authenticated_request(Method::GET, BLOCK_LIST);
            Ok(Some(pool.runtime.block_on(async { request.send().await })?.error_for_status()?))
        })?;
        let list_etag = list.headers().get("etag").context("the block list has no ETag")?.to_str()?.to_owned();
        pool.runtime.block_on(list.bytes())?;
        Ok(Self { pid: network.pid(n).context("the hub is not running")?, client, pollers, list_etag })
    }

    /// Gives the compaction and the checks after a start some time to end.
    fn wait_until_quiet(&self) -> Result<()> {
        for _ in 0..QUIET_CHECKS_MAX {
            let before = self.read_cpu_seconds()?;
            std::thread::sleep(FLUSH_TIME);
            if self.read_cpu_seconds()? - before < QUIET_CPU_S {
                break;
            }
        }
        Ok(())
    }

    fn read_cpu_seconds(&self) -> Result<f64> {
        figures::read_cpu_seconds(self.pid).context("cannot read the hub's processor time")
    }

    /// No account reads an event twice, so every read is recorded.
    fn build_request(&self, read: Read, round: usize, held: usize) -> RequestBuilder {
        let post = |target: &str, body: Value| {
            self.client.build_authenticated_request(Method::POST, target).body(body.to_string())
        };
        let timestamp = |number: usize| events::FIRST_TIMESTAMP + number as u64;

        match read {
            Read::Search => post("attributes/restSearch", json!({ "value": events::first_attribute_value(round) })),
            Read::Poll => {
                let body = json!({ "timestamp": timestamp(held - EVENTS_PER_POLL) });
                self.pollers[round]
                    .build_authenticated_request(Method::POST, "events/restSearch")
                    .body(body.to_string())
            }
            Read::EmptyPoll => post("events/restSearch", json!({ "timestamp": timestamp(held + round) })),
            Read::UnchangedList => self
                .client
                .build_authenticated_request(Method::GET, BLOCK_LIST)
                .header("if-none-match", &self.list_etag),
        }
    }
}
