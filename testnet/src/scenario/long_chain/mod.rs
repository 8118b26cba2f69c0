//! A consortium of 27 hubs and 20 sharing groups has many roster versions. A hub joins, restarts and passes the chain on, in
//! bounded memory. The time of a restart is measured beside that of a hub with ten versions.

mod rosters;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::diagnosis::wait_for_command_output;
use crate::network::Network;
use crate::pki_admin::request_file;
use crate::process::{Daemon, Programs};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{figures, fixture, founding};

const AUSTRIA: usize = 0;
/// Has ten versions until it meets the newcomer.
const SHORT_CHAIN_HUB: usize = 1;
const NEWCOMER: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const SHORT_CHAIN_VERSIONS: u64 = 10;
/// Over two years of absence. An unoptimised hub takes about a second for each version that it gets from a peer.
const CATCH_UP_VERSIONS_MAX: u64 = 100;
const MEMORY_MIB_MAX: u64 = 256;
const RESTARTS: usize = 7;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Long enough for two unoptimised hubs to catch up on a busy machine.
const DEADLINE: Duration = Duration::from_secs(1_800);

pub(crate) fn run_long_chain_scenario(directory: &Path, versions: u64, quorum_changes: u64) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;

    // A hub that starts without peers would otherwise wait ten seconds for them.
    topology.hubs.iter().try_for_each(|site| site.append_config("[withdrawal]\nstart_wait = \"0s\""))?;
    let mut network = Network::start_connected(&programs, &topology)?;
    network.extend_deadlines(DEADLINE);

    let event =
        story.run_step("AT publishes under version 1, while a hub is away", || publish_early_event(&mut network))?;
    story.run_step(&format!("The officers sign {versions} versions"), || {
        let [short, long] = rosters::write_chains(&topology, [SHORT_CHAIN_VERSIONS, versions], quorum_changes)?;
        story.print_text(&format!("The chain has {} MiB.", std::fs::metadata(long)?.len() >> 20));
        network.hub(SHORT_CHAIN_HUB).import_roster(&short)?;
        (0..NEWCOMER).try_for_each(|hub| network.stop_hub(hub))
    })?;

    story.run_step("That hub joins with nothing but its keys and the consortium id", || {
        let site = network.hub(NEWCOMER).site;
        founding::reissue_welcome_bundle(&programs, &topology, &consortium, versions, site, &request_file(site))?;
        let began = Instant::now();
        let memory = enrol_and_measure_memory(&network)?;
        story.print_text(&format!("That took {:.0} s.", began.elapsed().as_secs_f64()));
        memory.print_and_check(&story, &programs, "`enrol finish`")
    })?;

    story.run_step("It restarts in turn with a hub that has ten versions", || {
        let ([short, long], memory) = measure_restarts(&mut network)?;
        let ratio = long / short;
        story.print_text(&format!("Median of {RESTARTS}: {long:.2} s beside {short:.2} s, ratio {ratio:.2}; limit 2."));
        memory.print_and_check(&story, &programs, "The hub")
    })?;

    if versions > CATCH_UP_VERSIONS_MAX {
        story.print_text(&format!("Catching up over the network is left out above {CATCH_UP_VERSIONS_MAX} versions."));
        return Ok(());
    }

    story.run_step("The other hubs catch up from it, and it gets the early event", || {
        catch_up(&mut network, versions, &event)?;
        for hub in 0..HUBS {
            let memory = network.pid(hub).and_then(Memory::read).context("cannot read a hub's memory")?;
            memory.print_and_check(&story, &programs, &network.hub(hub).site.name)?;
        }
        Ok(())
    })?;
    network.stop_all()
}

/// Publishes an event whose key the newcomer can find only in the roster of version 1. Returns its UUID.
fn publish_early_event(network: &mut Network<'_>) -> Result<String> {
    network.stop_hub(NEWCOMER)?;
    let hub = network.hub(AUSTRIA);
    let (uuid, file) = fixture::write_small(&hub.site.directory, "under-version-1")?;
    hub.publish(&file, &["--lane", "urgent"])?;
    network.wait_for(SHORT_CHAIN_HUB, "the event", DEADLINE, |hub| Ok(hub.fetch_object(&uuid)?.map(drop)))?;
    Ok(uuid)
}

/// Deletes the newcomer's chain, and installs its welcome file. Returns the memory of that command.
fn enrol_and_measure_memory(network: &Network<'_>) -> Result<Memory> {
    let hub = network.hub(NEWCOMER);
    std::fs::remove_file(hub.site.data_directory().join("roster/chain.cbor"))?;

    let log = hub.site.directory.join("enrol.log");
    let mut command = hub.command(&["hub", "enrol", "finish"]);
    let mut process = Daemon::start(command.arg(hub.site.directory.join("welcome.cbor")), &log)?;

    let mut memory = Memory::default();
    loop {
        memory = Memory::read(process.pid()).unwrap_or(memory);
        if let Some(status) = process.exit_status()? {
            ensure!(status.success(), "`enrol finish` failed: {}", std::fs::read_to_string(&log)?);
            return Ok(memory);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The median seconds from the start of a process to its first answer, with the short chain and with the long one. Each hub runs
/// alone, so that neither learns from the other. Also returns the memory of the hub with the long chain.
fn measure_restarts(network: &mut Network<'_>) -> Result<([f64; 2], Memory)> {
    let mut memory = Memory::default();
    let mut seconds = [Vec::new(), Vec::new()];
    for _ in 0..RESTARTS {
        for (hub, times) in [SHORT_CHAIN_HUB, NEWCOMER].into_iter().zip(&mut seconds) {
            let began = Instant::now();
            network.start_stopped_hub(hub)?;
            times.push(began.elapsed().as_secs_f64());
            if hub == NEWCOMER {
                memory = network.pid(hub).and_then(Memory::read).context("cannot read a hub's memory")?;
            }
            network.stop_hub(hub)?;
        }
    }

    let medians = seconds.map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[RESTARTS / 2]
    });
    Ok((medians, memory))
}

fn catch_up(network: &mut Network<'_>, versions: u64, event: &str) -> Result<()> {
    (0..HUBS).try_for_each(|hub| network.start_stopped_hub(hub))?;
    for hub in 0..HUBS {
        wait_for_command_output(network, hub, "status", 0, &format!("version {versions},"))?;
    }
    network.wait_for(NEWCOMER, "the early event", DEADLINE, |hub| Ok(hub.fetch_object(event)?.map(drop)))
}

/// The memory of a process, in MiB.
#[derive(Clone, Copy, Default)]
struct Memory {
    peak: u64,
    /// The resident code of the program and its libraries.
    code: u64,
}

impl Memory {
    fn read(pid: u32) -> Option<Self> {
        Some(Self { peak: figures::read_peak_resident_mib(pid)?, code: figures::read_file_mapped_mib(pid)? })
    }

    /// Unoptimised programs have several times the code of the shipped ones, so as in the scenario `large`, theirs is not counted.
    fn print_and_check(self, story: &StepReporter, programs: &Programs, what: &str) -> Result<()> {
        let Self { peak, code } = self;
        story.print_text(&format!("{what} peaked at {peak} MiB, of which {code} MiB are code."));

        let counted = if programs.are_unoptimised() { peak.saturating_sub(code) } else { peak };
        ensure!(counted <= MEMORY_MIB_MAX, "{what} took {counted} MiB, which is more than {MEMORY_MIB_MAX}");
        Ok(())
    }
}
