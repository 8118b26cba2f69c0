//! A fork: one hub runs twice with one key, in the two halves of a divided network. Then one honest hub connects the halves.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cresset_test_support::ports;
use jiff::Timestamp;

use crate::answers::EvidenceItem;
use crate::disk;
use crate::fixture;
use crate::founding::{self, FoundedConsortiumIds, roster_file};
use crate::hub::Hub;
use crate::logged::find_log_time;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs, run_expecting_exit_codes as run_program};
use crate::scenario::fork_recovery;
use crate::story::StepReporter;
use crate::token;
use crate::topology::{HubSite, Topology};

/// The hub that runs twice.
const AUSTRIA: usize = 0;
/// The hub that connects the halves.
const LUXEMBOURG: usize = 1;
const OFFICERS: usize = 3;
const HUBS_MIN: usize = 4;
const HALVES: [&str; 2] = ["north", "south"];
/// Timeout for each half to receive its branch of the log.
const SPREAD_DEADLINE: Duration = Duration::from_secs(120);
/// Target time for fork evidence to reach every hub. Only printed, because machines differ.
const EVIDENCE_TARGET_S: u64 = 10;
/// How long the whole may take, with the restart of a hub in it.
const MEET_DEADLINE: Duration = Duration::from_secs(60);

/// End-to-end test of a fork: one hub signs two different histories of its log, as happens if its machine is
/// cloned. Checks that the other hubs prove this, stop accepting that log (freeze it), and let the hub back in with
/// a new log, its next generation.
pub(crate) fn run_fork_scenario(directory: &Path, hubs: usize) -> Result<()> {
    ensure!(hubs >= HUBS_MIN, "the fork scenario needs at least {HUBS_MIN} hubs");

    let programs = Programs::locate()?;
    let mut topology = Topology::create(directory, hubs, OFFICERS)?;
    divide_network(&mut topology)?;
    let story = StepReporter::new();
    println!("A fork: Austria's hub runs twice with one key, in the two halves of a divided network of {hubs} hubs.");

    // Cause the fork: two copies of one hub publish where they cannot see each other.
    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    story.run_step("Austria opens its log; then somebody copies its machine", || {
        open_log_and_clone_hub(&programs, &mut topology)
    })?;
    let mut network = story
        .run_step("Each half runs, with an Austria of its own", || start_partitioned_network(&programs, &topology))?;
    story.run_step("Both Austrias publish", || publish_at_hub_and_twin(&story, &mut network, directory))?;

    // Once one hub sees both histories, their two signatures are the evidence. Then check the recovery.
    let evidence = story.run_step("Luxembourg connects the halves", || {
        connect_halves_and_await_evidence(&story, &programs, &topology, &mut network)
    })?;
    story.run_step("Anybody can verify the proof", || {
        export_and_verify_evidence(&story, &programs, &topology, &network, &founded)
    })?;
    story.run_step("The log stays frozen, everything else goes on", || {
        test_only_forked_log_is_frozen(&mut network, directory, &evidence)
    })?;
    story.run_step("Austria rejoins with the next generation of its log", || {
        rejoin_with_next_generation(&story, &programs, &topology, &mut network, &founded)
    })?;
    network.stop_all()
}

/// Assigns each hub to the north or south half. Austria has an address in both.
fn divide_network(topology: &mut Topology) -> Result<()> {
    for (n, site) in topology.hubs.iter_mut().enumerate() {
        site.network = HALVES[usize::from(n > LUXEMBOURG && n % 2 == 1)].to_owned();
    }
    let port = ports::reserve_free_port()?;
    topology.hubs[AUSTRIA].elsewhere = Some((port, HALVES[1].to_owned()));
    topology.save()
}

/// Lets Austria open its log, then adds a copy of its machine, keys included, to the other half of the network.
fn open_log_and_clone_hub(programs: &Programs, topology: &mut Topology) -> Result<()> {
    let alone = Topology { hubs: vec![topology.hubs[AUSTRIA].clone()], ..topology.clone() };
    let mut network = Network::start_connected(programs, &alone)?;
    network.stop_all()?;

    let austria = &topology.hubs[AUSTRIA];
    disk::remove_unconfirmed_roster_marker(&austria.directory.join("data"))?;
    let (port, half) = austria.elsewhere.clone().context("Austria has one address only")?;
    let twin = HubSite {
        name: "Austria's twin".to_owned(),
        port,
        network: half,
        elsewhere: None,
        ..austria.clone_with_directory_and_ports(topology.root.join("at-twin"))?
    };

    disk::copy_directory(&austria.directory, &twin.directory)?;
    twin.write_config(&programs.softtoken)?;
    token::write_configuration(&token::configuration_file(&twin.directory), &[&twin.directory])?;
    topology.hubs.push(twin);
    Ok(())
}

fn start_partitioned_network<'a>(programs: &'a Programs, topology: &'a Topology) -> Result<Network<'a>> {
    let mut network = Network::start(programs, topology, DaemonLifetime::Story)?;
    for (n, site) in topology.hubs.iter().enumerate() {
        let others = topology.hubs.iter().filter(|other| other.network == site.network).count() - 1;
        network.wait_for(n, &format!("{} to see its half", site.name), SPREAD_DEADLINE, |hub| {
            let status = hub.fetch_status()?;
            ensure!(status.gate == "open", "its gate is {}", status.gate);
            Ok((status.peers >= others).then_some(()))
        })?;
    }
    Ok(network)
}

fn publish_at_hub_and_twin(story: &StepReporter, network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let twin = network.hubs().count() - 1;
    publish_within_network_partition(network, AUSTRIA, directory)?;
    publish_within_network_partition(network, twin, directory)?;

    let [north, south] = [LUXEMBOURG, LUXEMBOURG + 2].map(|n| network.hub(n).fetch_log_size_and_root("AT"));
    let (north_size, north_root) = north?;
    let (south_size, south_root) = south?;
    ensure!(north_root != south_root, "both halves hold the same log");
    story.print_text(&format!(
        "The north holds {north_size} leaves of Austria's log, the south {south_size}: two histories."
    ));
    Ok(())
}

/// Publishes an event at hub `n`, and waits until the honest hubs in its half of the network have it.
fn publish_within_network_partition(network: &mut Network<'_>, n: usize, directory: &Path) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, &format!("event-of-{n}"))?;
    let publisher = network.hub(n);
    publisher.publish(&file, &["--lane", "urgent"])?;

    for peer in honest_hub_indices(network) {
        if network.hub(peer).site.network == publisher.site.network {
            network.wait_for(peer, "the event of its half", SPREAD_DEADLINE, |hub| hub.fetch_object(&uuid))?;
        }
    }
    Ok(())
}

/// Joins the two halves of the divided network, so that the hubs see both histories of Austria's log. Returns the
/// evidence of this fork, on which all honest hubs must agree.
fn connect_halves_and_await_evidence(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    network: &mut Network<'_>,
) -> Result<Vec<EvidenceItem>> {
    move_luxembourg_to_other_partition(programs, topology, network)?;
    let restarted = Timestamp::now();
    network.start_stopped_hub(LUXEMBOURG)?;

    let common = wait_for_same_evidence(network)?;
    let slowest = measure_slowest_fork_detection(topology, network, restarted)?;

    let evidence = common.context("there is no honest hub")?;
    let leaves = evidence.first().and_then(|item| item.common).unwrap_or_default();
    story.print_text(&format!(
        "{:.1} s after the first session (target: {EVIDENCE_TARGET_S} s), each of {} honest hubs has the proof, and has frozen \
         the log at {leaves} leaves.",
        slowest.as_secs_f64(),
        honest_hub_indices(network).count(),
    ));
    Ok(evidence)
}

/// Stops Luxembourg and configures it to dial the southern half, while the northern half still dials it.
fn move_luxembourg_to_other_partition(
    programs: &Programs,
    topology: &Topology,
    network: &mut Network<'_>,
) -> Result<()> {
    network.stop_hub(LUXEMBOURG)?;
    let bridge = HubSite { network: HALVES[1].to_owned(), ..topology.hubs[LUXEMBOURG].clone() };
    bridge.write_config(&programs.softtoken)
}

/// Reads from the service logs how long the last honest hub took to have the proof.
fn measure_slowest_fork_detection(
    topology: &Topology,
    network: &Network<'_>,
    restarted: Timestamp,
) -> Result<Duration> {
    // Measure from Luxembourg's first connection, the earliest time at which it could have both checkpoints.
    let connected_at = find_log_time(&topology.hubs[LUXEMBOURG], &["peer connected"], restarted)?;
    let mut slowest = Duration::ZERO;
    for n in honest_hub_indices(network) {
        let proven_at = find_log_time(&topology.hubs[n], &["signed two histories"], restarted)?;
        slowest = slowest.max(Duration::try_from(proven_at.duration_since(connected_at)).unwrap_or_default());
    }
    Ok(slowest)
}

/// Waits until every honest hub has proof of the fork, and fails unless all have the same.
fn wait_for_same_evidence(network: &mut Network<'_>) -> Result<Option<Vec<EvidenceItem>>> {
    let mut common: Option<Vec<EvidenceItem>> = None;
    for n in honest_hub_indices(network) {
        let evidence = network.wait_for(n, "the proof", MEET_DEADLINE, |hub| {
            let mut evidence = hub.fetch_fork_evidence()?;
            evidence.retain(|item| item.common.is_some());
            Ok((!evidence.is_empty()).then_some(evidence))
        })?;

        match &common {
            Some(common) if *common != evidence => bail!("{} has other evidence", network.hub(n).site.name),
            _ => common = Some(evidence),
        }
    }
    Ok(common)
}

fn export_and_verify_evidence(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    network: &Network<'_>,
    founded: &FoundedConsortiumIds,
) -> Result<()> {
    for n in honest_hub_indices(network) {
        let hub = network.hub(n);
        let files = hub.site.directory.join("evidence");
        run_program(hub.command(&["audit", "evidence", "--out"]).arg(&files), &[0])?;
        let file = std::fs::read_dir(&files)?.next().context("no file was written")??;

        let mut audit = programs.command("cresset-audit");
        audit.args(["evidence", "verify"]).arg(file.path()).args(["--consortium", &founded.consortium]);
        let output = run_program(audit.arg("--roster").arg(roster_file(topology, 1)), &[0])?;
        if n == LUXEMBOURG {
            String::from_utf8_lossy(&output.stdout).lines().for_each(|line| story.print_text(line));
        }
    }
    Ok(())
}

fn test_only_forked_log_is_frozen(
    network: &mut Network<'_>,
    directory: &Path,
    evidence: &[EvidenceItem],
) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, "event-after-the-fork")?;
    network.hub(LUXEMBOURG).publish(&file, &["--lane", "urgent"])?;
    for n in honest_hub_indices(network).collect::<Vec<_>>() {
        network.wait_for(n, "Luxembourg's event", SPREAD_DEADLINE, |hub| hub.fetch_object(&uuid))?;
    }

    network.kill_hub(LUXEMBOURG)?;
    network.start_stopped_hub(LUXEMBOURG)?;
    let luxembourg: Hub<'_> = network.hub(LUXEMBOURG);
    ensure!(luxembourg.fetch_fork_evidence()? == evidence, "a restart has changed the evidence");
    let austria = luxembourg.fetch_peers()?.into_iter().find(|peer| peer.country == "AT").context("Austria is gone")?;
    ensure!(austria.log.starts_with("frozen at "), "after a restart Austria's log is {}", austria.log);
    Ok(())
}

/// Follows the recovery guide: stops one node, and requests a new log generation for the other.
fn rejoin_with_next_generation(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    network: &mut Network<'_>,
    founded: &FoundedConsortiumIds,
) -> Result<()> {
    let honest: Vec<usize> = honest_hub_indices(network).collect();
    network.stop_hub(network.hubs().count() - 1)?;
    let recovery =
        fork_recovery::start_next_log_generation(programs, topology, network, &founded.consortium, AUSTRIA, 2)?;

    let (uuid, file) = fixture::write_small(&topology.root, "event-of-the-next-generation")?;
    network.hub(AUSTRIA).publish(&file, &["--lane", "urgent"])?;
    for n in honest {
        network.wait_for(n, "Austria's event", SPREAD_DEADLINE, |hub| hub.fetch_object(&uuid))?;
    }

    let seconds = recovery.duration.as_secs_f64();
    story.print_text(&format!(
        "{seconds:.0} s after Austria's request, {} is signed and all hubs accept its objects.",
        recovery.origin
    ));
    Ok(())
}

/// Everybody but the two Austrias.
fn honest_hub_indices(network: &Network<'_>) -> impl Iterator<Item = usize> + use<> {
    1..network.hubs().count() - 1
}
