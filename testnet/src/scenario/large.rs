//! A large event passes in, across three hops and out.
//!
//! Four hubs form a line, each connected only to its neighbours. Memory is checked; time is only printed, as it depends on the
//! machine.

mod event;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::runtime::Runtime;

use self::event::LargeEventCase;
use crate::misp::MockMispServers;
use crate::misp::client::Client;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{disk, figures, founding};

const HUBS: usize = 4;
const OFFICERS: usize = 3;
const RESIDENT_MIB_MAX: u64 = 256;
const DEADLINE: Duration = Duration::from_secs(600);
const ON_DEMAND: &str = "0s";

/// Sends events with this many `attributes` along a line of four hubs, and checks their content and the hubs' peak
/// memory.
pub(crate) fn run_large_event_scenario(directory: &Path, attributes: usize) -> Result<()> {
    let programs = Programs::locate()?;
    let topology = create_line_topology(directory)?;
    let story = StepReporter::new();
    founding::found_consortium(&story, &programs, &topology, None)?;

    // The hub at each end of the line has a MISP server and an API client.
    let servers = MockMispServers::start(directory, &["first", "last"].map(str::to_owned))?;
    servers.all[0].add_to_hub_config(&topology.hubs[0], ON_DEMAND)?;
    servers.all[1].add_to_hub_config(&topology.hubs[HUBS - 1], ON_DEMAND)?;
    let mut network = story.run_step("Start four hubs in a row", || start_hubs(&programs, &topology))?;
    let end_clients =
        (Client::create_default_account(&network.hub(0))?, Client::create_default_account(&network.hub(HUBS - 1))?);
    let runtime = Runtime::new().context("cannot start the async runtime")?;
    let ends = LineEnds { servers: &servers, clients: &end_clients, runtime: &runtime };

    let is_unoptimised = programs.are_unoptimised();
    test_delivery_and_memory_use(&story, &mut network, &ends, attributes, is_unoptimised)?;
    network.stop_all()
}

/// Sends each kind of large event along the line, and checks the hubs' memory after each.
fn test_delivery_and_memory_use(
    story: &StepReporter,
    network: &mut Network<'_>,
    ends: &LineEnds<'_>,
    attributes: usize,
    is_unoptimised: bool,
) -> Result<()> {
    let mut code_mib = [0; HUBS];
    record_peak_code_sizes(network, &mut code_mib);

    for (count, event) in (1..).zip([LargeEventCase::Fetched, LargeEventCase::Whole, LargeEventCase::Redacted]) {
        story.run_step(&format!("{attributes} attributes, {}", event.description()), || {
            ends.test_end_to_end_delivery(story, network, event, attributes)?;

            // Memory is judged once the hubs in between have stored the event too.
            (1..HUBS).try_for_each(|n| wait_for_events(network, n, count))?;
            record_peak_code_sizes(network, &mut code_mib);
            print_and_check_peak_memory(story, network, code_mib, is_unoptimised)
        })?;
    }
    Ok(())
}

/// The ways into the first hub of the line and out of the last.
struct LineEnds<'a> {
    servers: &'a MockMispServers,
    clients: &'a (Client, Client),
    runtime: &'a Runtime,
}

impl LineEnds<'_> {
    /// Sends an event in at one end, and checks what comes out at the other.
    fn test_end_to_end_delivery(
        &self,
        story: &StepReporter,
        network: &mut Network<'_>,
        event: LargeEventCase,
        attributes: usize,
    ) -> Result<()> {
        let received = match event {
            LargeEventCase::Fetched => sync_between_misp_servers(story, network, self.servers, event, attributes)?,
            LargeEventCase::Whole | LargeEventCase::Redacted => {
                self.runtime.block_on(push_and_pull_event(story, self.clients, event, attributes))?
            }
        };
        let intact = event.check_response(attributes, &received)?;
        story.print_text(&format!("{intact} attributes came out as they went in."));
        Ok(())
    }
}

/// Each hub is on a network of its own, and has an endpoint on that of the next.
fn create_line_topology(directory: &Path) -> Result<Topology> {
    let mut topology = Topology::create(directory, HUBS, OFFICERS)?;
    for (n, site) in topology.hubs.iter_mut().enumerate() {
        site.network = format!("hop-{n}");
        site.elsewhere = Some((site.port, format!("hop-{}", n + 1)));
    }
    topology.save()?;
    Ok(topology)
}

fn start_hubs<'a>(programs: &'a Programs, topology: &'a Topology) -> Result<Network<'a>> {
    // The hubs at the ends have too few peers for a majority to confirm the roster.
    topology.hubs.iter().try_for_each(|site| disk::remove_unconfirmed_roster_marker(&site.data_directory()))?;
    let mut network = Network::start(programs, topology, DaemonLifetime::Story)?;
    for n in 0..HUBS {
        let neighbours = if n == 0 || n == HUBS - 1 { 1 } else { 2 };
        network.wait_for(n, "a hub to reach its neighbours alone, and to sign", DEADLINE, |hub| {
            let status = hub.fetch_status()?;
            Ok((status.peers == neighbours && status.gate == "open" && status.signed_size > 0).then_some(()))
        })?;
    }
    Ok(network)
}

fn sync_between_misp_servers(
    story: &StepReporter,
    network: &mut Network<'_>,
    servers: &MockMispServers,
    event: LargeEventCase,
    attributes: usize,
) -> Result<Vec<u8>> {
    servers.all[0].publish(serde_json::from_str(&event.build_document(attributes))?)?;
    let began = Instant::now();
    network.hub(0).run_cli(&["connector", "misp", "pull", "national"], &[0])?;
    let published = began.elapsed().as_secs_f64();
    wait_for_events(network, HUBS - 1, 1)?;
    network.hub(HUBS - 1).run_cli(&["connector", "misp", "push", "national"], &[0])?;

    story.print_text(&format!(
        "Published after {published:.1} s, on the far server after {:.1} s.",
        began.elapsed().as_secs_f64()
    ));
    let given = servers.all[1].event(&event.uuid()).context("the far server lacks the event")?;
    Ok(format!(r#"{{"Event":{given}}}"#).into_bytes())
}

async fn push_and_pull_event(
    story: &StepReporter,
    (first, last): &(Client, Client),
    event: LargeEventCase,
    attributes: usize,
) -> Result<Vec<u8>> {
    let document = event.build_document(attributes);
    let uuid = event.uuid();
    let megabytes = document.len() / 1_000_000;

    let began = Instant::now();
    let pushed = async { first.push_event(document).await.map(|_| began.elapsed()) };
    let (answered, pulled) = tokio::try_join!(pushed, last.fetch_event_when_available(&uuid))?;
    let answered = answered.as_secs_f64();
    let out = began.elapsed().as_secs_f64();
    story.print_text(&format!(
        "{megabytes} MB pushed and answered after {answered:.1} s, pulled at the far end after {out:.1} s."
    ));
    Ok(pulled)
}

/// Waits until hub `n` has received `count` events.
fn wait_for_events(network: &mut Network<'_>, n: usize, count: u64) -> Result<()> {
    network.wait_for(n, "the event", DEADLINE, |hub| {
        Ok((figures::read_received_object_count(hub.site)? >= Some(count)).then_some(()))
    })
}

/// Tracks each hub's maximum resident code, because the kernel may evict code after the memory peak.
fn record_peak_code_sizes(network: &Network<'_>, most: &mut [u64; HUBS]) {
    for (n, most) in most.iter_mut().enumerate() {
        *most = network.pid(n).and_then(figures::read_file_mapped_mib).unwrap_or(0).max(*most);
    }
}

fn print_and_check_peak_memory(
    story: &StepReporter,
    network: &Network<'_>,
    code: [u64; HUBS],
    is_unoptimised: bool,
) -> Result<()> {
    let largest = code.into_iter().max().unwrap_or(0);
    let uncounted = if is_unoptimised {
        story.print_text(&format!("The programs are not optimised, so their code ({largest} MiB) is not counted."));
        code
    } else {
        story.print_text(&format!("The figures include up to {largest} MiB of program code."));
        [0; HUBS]
    };

    let peaks = read_peak_memory(network, uncounted)?;
    let summaries: Vec<String> =
        network.hubs().zip(&peaks).map(|(hub, peak)| format!("{} {peak} MiB", hub.site.name)).collect();
    story.print_text(&format!("Most resident memory since the start: {}.", summaries.join(", ")));
    ensure!(peaks.iter().all(|peak| *peak < RESIDENT_MIB_MAX), "a hub needed {RESIDENT_MIB_MAX} MiB or more");
    Ok(())
}

/// Each hub's peak resident memory in MiB, less its entry in `uncounted_mib`.
fn read_peak_memory(network: &Network<'_>, uncounted_mib: [u64; HUBS]) -> Result<Vec<u64>> {
    let mut peaks = Vec::new();
    for (n, uncounted) in uncounted_mib.into_iter().enumerate() {
        let peak =
            network.pid(n).and_then(figures::read_peak_resident_mib).context("cannot read the hub's memory usage")?;
        peaks.push(peak.saturating_sub(uncounted));
    }
    Ok(peaks)
}
