//! A rolling upgrade of three publishing hubs, followed by running the current programs on each frozen release's data.

mod partners;
mod stored;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};

use crate::attachment::{SparseTestFile, wait_for_manifest};
use crate::crash::{self, AcknowledgedPublishes};
use crate::eventually::poll_until_some;
use crate::founding::{self, TestPkiAdmin};
use crate::hub::{Hub, PublishOutcome};
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture, release, skip};

const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// Where the frozen releases are, from the root of the repository.
const RELEASES: &str = "testnet/releases";
/// Publishes that every hub acknowledges in each mix of versions.
const PUBLISHES_PER_STAGE: usize = 5;
/// Bounds the load if a stage never ends.
const ATTEMPTS_MAX: usize = 2_000;
const PUBLISH_PAUSE: Duration = Duration::from_millis(200);
const DEADLINE: Duration = Duration::from_secs(120);

/// The publishes that one hub acknowledged.
#[derive(Default)]
struct UpgradePublishes {
    promises: AcknowledgedPublishes,
    /// TLP:RED values for the next hub in the ring.
    red: Vec<String>,
}

/// End-to-end test of upgrading. Three hubs start with the older programs in the directories `from`, taken in turn,
/// and are upgraded one by one while they publish. Then the current programs run on the archived data of each
/// earlier release in `releases`. Finally, the upgraded hubs' logs must pass an audit.
pub(crate) fn run_upgrade_scenario(directory: &Path, from: &[PathBuf], releases: Option<&Path>) -> Result<()> {
    ensure!(from.len() <= HUBS, "there are {HUBS} hubs, so --from can be given {HUBS} times at most");
    let current = Programs::locate_without_token()?;
    let old = from.iter().map(|from| Programs::from_directory(from)).collect::<Result<Vec<_>>>()?;
    let releases = find_frozen_releases(releases)?;
    if old.is_empty() {
        println!("No --from DIRECTORY: the first three hubs are only restarted one by one, with the current programs.");
    }

    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();

    // The oldest programs make the files, because the newer ones can read them.
    let oldest = old.first().unwrap_or(&current);
    let consortium = founding::found_consortium(&story, oldest, &topology, None)?.consortium;
    let mut network = start_old_hubs(&story, &topology, oldest, &old)?;

    let office = TestPkiAdmin { programs: &current, topology: &topology };
    if old.is_empty() {
        // Start at version 1 of the protocol between hubs, like a consortium that an earlier release founded.
        set_wire_version(&mut network, &office, &consortium, &json!(1))?;
    }

    // A file of 2 MiB, to be shared while old and new hubs run side by side.
    let recording = SparseTestFile::create(directory.join("recording.h5"), 2)?;
    run_rolling_upgrade(&story, &mut network, &office, &consortium, &recording)?;

    // The audit must cover everything up to now.
    let until = jiff::Timestamp::now().as_second().unsigned_abs();
    // Run these steps during the minute that the upgraded hubs need to confirm each other's logs.
    test_compatibility_with_earlier_releases(&story, &current, &old, &releases, directory)?;

    story.run_step("An auditor replays the logs of the rolling upgrade from their first leaf", || {
        audit::export_bundles_until_witnessed(
            &current,
            &network,
            &directory.join("bundles"),
            &consortium,
            until,
            None,
        )?;
        story.print_text("WITNESSED.");
        Ok(())
    })?;
    network.stop_all()
}

/// Starts all hubs with the `oldest` programs, then gives them those of `old` in turn.
fn start_old_hubs<'a>(
    story: &StepReporter,
    topology: &'a Topology,
    oldest: &'a Programs,
    old: &'a [Programs],
) -> Result<Network<'a>> {
    let mut network = Network::start(oldest, topology, DaemonLifetime::Story)?;
    for (n, programs) in old.iter().cycle().take(HUBS).enumerate() {
        if programs.directory() != oldest.directory() {
            restart_with_programs(&mut network, n, programs)?;
        }
        let name = &topology.hubs[n].name;
        story.print_text(&format!("{name} runs the programs in {}.", programs.directory().display()));
    }
    network.wait_until_connected()?;
    Ok(network)
}

/// Upgrades the hubs to the programs of `office`, raises the wire version, and checks that nothing was lost.
fn run_rolling_upgrade<'a>(
    story: &StepReporter,
    network: &mut Network<'a>,
    office: &TestPkiAdmin<'a>,
    consortium: &str,
    recording: &SparseTestFile,
) -> Result<()> {
    let directory = &office.topology.root;
    let (loads, attachment) = story.run_step("Replace each hub's program while all publish", || {
        upgrade_under_load(story, network, office.programs, directory, recording)
    })?;
    story.run_step("The others fetch the attachment whose manifest they got before their upgrade", || {
        fetch_and_verify_attachment(network, &attachment, recording, directory)
    })?;
    story.run_step("The officers raise the wire version", || raise_wire_version(story, network, office, consortium))?;
    story.run_step("Nothing acknowledged is lost", || {
        check_acknowledged_publishes_survived_upgrade(story, network, &loads)
    })
}

/// Runs the current programs on the data of the frozen `releases`, and beside hubs with the `old` programs.
fn test_compatibility_with_earlier_releases(
    story: &StepReporter,
    current: &Programs,
    old: &[Programs],
    releases: &[PathBuf],
    directory: &Path,
) -> Result<()> {
    for release in releases {
        let name = release.file_name().unwrap_or_default();
        story.run_step(&format!("The current programs run on the data of release {}", name.display()), || {
            stored::test_running_on_release_data(story, current, release, &directory.join(name))
        })?;
    }
    story.run_step("Hubs that are not upgraded, beside a bridge and private matching", || {
        partners::test_old_hubs_keep_working(story, current, old, &directory.join("partners"))
    })
}

fn fetch_and_verify_attachment(
    network: &mut Network<'_>,
    id: &str,
    original: &SparseTestFile,
    directory: &Path,
) -> Result<()> {
    let copy = directory.join("saved.h5");
    for n in 1..HUBS {
        network.wait_until_synchronised()?;
        release_if_held(network.hub(n), id)?;
        wait_for_manifest(network, n, id)?;
        run_program(network.hub(n).command(&["object", "attachment", "get", id, "--out"]).arg(&copy), &[0])?;
        original.verify_and_delete_copy(&copy)?;
    }
    Ok(())
}

/// An operator who rehearses an upgrade with installed programs has no frozen releases.
fn find_frozen_releases(named: Option<&Path>) -> Result<Vec<PathBuf>> {
    if named.is_none() && !Path::new(RELEASES).exists() {
        skip::report_skip_or_fail(
            "going on with the data of earlier releases",
            &format!("--releases or `{RELEASES}`"),
            "releases",
        )?;
        return Ok(Vec::new());
    }
    release::list_frozen_releases(named.unwrap_or(Path::new(RELEASES)))
}

/// Releases an object that an older version held for its unknown format, as the upgrade guide instructs.
fn release_if_held(hub: Hub<'_>, uuid: &str) -> Result<()> {
    let queue: Value = hub.run_json(&["review", "list"])?;
    let cases = queue["cases"].as_array().into_iter().flatten();
    for case in cases.filter(|case| case["uuid"] == uuid && case["reason"] == "format") {
        hub.run_cli(&["review", "approve", &case["id"].to_string(), "--reason", "upgraded"], &[0])?;
    }
    Ok(())
}

fn restart_with_programs<'a>(network: &mut Network<'a>, n: usize, programs: &'a Programs) -> Result<()> {
    network.stop_hub(n)?;
    network.set_programs(n, programs);
    network.start_stopped_hub(n)
}

/// Upgrades the hubs one by one to the `current` programs, while a client thread keeps publishing at each. Returns
/// what each client published, so that the caller can check that nothing was lost, and the UUID under which the
/// first upgraded hub shared the file `recording`.
fn upgrade_under_load<'a>(
    story: &StepReporter,
    network: &mut Network<'a>,
    current: &'a Programs,
    directory: &Path,
    recording: &SparseTestFile,
) -> Result<(Vec<UpgradePublishes>, String)> {
    let done = AtomicBool::new(false);

    // Each client counts its successful publishes, so that the upgrade can wait for traffic between its steps.
    let acknowledged = [const { AtomicUsize::new(0) }; HUBS];

    std::thread::scope(|scope| {
        // The clients keep the old command line throughout, as scripts on other machines would.
        let mut clients = Vec::new();
        for (n, count) in acknowledged.iter().enumerate() {
            let hub = network.hub(n);

            // Each client addresses its events to the next hub.
            let next = network.hub((n + 1) % HUBS);
            let done = &done;
            clients.push(scope.spawn(move || publish_until_done(hub, &next.site.country, directory, done, count)));
        }

        // Stop the clients even after a failure, because the scope waits for them.
        let result = upgrade_each_hub(story, network, current, recording, &acknowledged);
        done.store(true, Ordering::SeqCst);
        let attachment = result?;

        let mut loads = Vec::new();
        for client in clients {
            loads.push(client.join().map_err(|_| anyhow!("a client panicked"))??);
        }
        Ok((loads, attachment))
    })
}

/// Restarts one hub after the other with the `current` programs. Before the first and after each, waits until the
/// clients' counters in `acknowledged` have risen, so that every mix of old and new hubs carries traffic. Returns
/// the UUID under which the first upgraded hub shared the file `recording`.
fn upgrade_each_hub<'a>(
    story: &StepReporter,
    network: &mut Network<'a>,
    current: &'a Programs,
    recording: &SparseTestFile,
    acknowledged: &[AtomicUsize; HUBS],
) -> Result<String> {
    wait_for_more_publishes(acknowledged)?;

    let mut attachment = String::new();
    for n in 0..HUBS {
        restart_with_programs(network, n, current)?;
        network.wait_until_connected()?;

        if n == 0 {
            // The other hubs learn of this attachment while they still run the old programs.
            attachment = publish_to_other_hubs(network, recording)?;
        }
        wait_for_more_publishes(acknowledged)?;

        // Show which hubs do not yet speak the next version of the protocol.
        let hub = network.hub(n);
        let not_ready = &fetch_wire_versions(hub)?["not_ready"];
        story.print_text(&format!("{} is back. Not ready for the next wire version: {not_ready}", hub.site.name));
    }
    Ok(attachment)
}

/// Publishes the file at the first hub for all others, and returns the attachment's UUID.
fn publish_to_other_hubs(network: &Network<'_>, recording: &SparseTestFile) -> Result<String> {
    let others: Vec<&str> = network.hubs().skip(1).map(|hub| hub.site.country.as_str()).collect();
    recording.publish(network.hub(0), &others.join(","))
}

fn wait_for_more_publishes(acknowledged: &[AtomicUsize; HUBS]) -> Result<()> {
    let before = acknowledged.each_ref().map(|count| count.load(Ordering::SeqCst));
    poll_until_some("every hub to acknowledge publishes", DEADLINE, || {
        let mut counts = acknowledged.iter().zip(before);
        Ok(counts.all(|(count, before)| count.load(Ordering::SeqCst) >= before + PUBLISHES_PER_STAGE).then_some(()))
    })
}

/// Plays a client during the upgrade test: keeps publishing events at `hub` until `done` is set, and returns what
/// was acknowledged. Each event is TLP:GREEN with one TLP:RED value for `recipient` alone, so that both relayed and
/// direct delivery are used. `acknowledged` shows the progress to the thread that upgrades.
fn publish_until_done(
    hub: Hub<'_>,
    recipient: &str,
    directory: &Path,
    done: &AtomicBool,
    acknowledged: &AtomicUsize,
) -> Result<UpgradePublishes> {
    let mut load = UpgradePublishes::default();
    let file = directory.join(format!("load-{}.json", hub.site.country));

    for attempt in 0..ATTEMPTS_MAX {
        if done.load(Ordering::SeqCst) {
            break;
        }

        let (event, red) = build_mixed_event(&format!("upgrade {} {attempt}", hub.site.country));
        std::fs::write(&file, event.to_string())?;

        match hub.try_publish(&file, &["--to", recipient])? {
            // Remember what the hub has accepted, to check later that it arrived.
            PublishOutcome::Acknowledged(published) => {
                load.promises.objects.extend(published.objects);
                load.red.extend(red["value"].as_str().map(str::to_owned));
                acknowledged.fetch_add(1, Ordering::SeqCst);
            }

            // Expected while the hub is down for its upgrade.
            PublishOutcome::Refused => load.promises.unanswered += 1,
        }

        std::thread::sleep(PUBLISH_PAUSE);
    }
    Ok(load)
}

/// Builds a TLP:GREEN event with one TLP:RED attribute, and returns both.
fn build_mixed_event(name: &str) -> (Value, Value) {
    let mut event = fixture::small(name).1;
    let other = fixture::small(&format!("red {name}")).1;
    let green = event["Event"]["Attribute"][0].take();
    let mut red = other["Event"]["Attribute"][0].clone();
    red["Tag"] = json!([{ "name": "tlp:red" }]);
    event["Event"]["Attribute"] = json!([green, red]);
    (event, red)
}

fn set_wire_version(
    network: &mut Network<'_>,
    office: &TestPkiAdmin<'_>,
    consortium: &str,
    version: &Value,
) -> Result<()> {
    let roster = sign_roster_with_wire_version(office, consortium, version)?;
    network.hub(0).import_roster(&roster)?;

    for n in 0..HUBS {
        network.wait_for(n, "the new wire version", DEADLINE, |hub| {
            Ok((fetch_wire_versions(hub)?["in_force"] == *version).then_some(()))
        })?;
    }
    network.wait_until_connected()?;
    Ok(())
}

/// Has the officers sign the next roster, which sets the wire `version`. Returns its file.
fn sign_roster_with_wire_version(office: &TestPkiAdmin<'_>, consortium: &str, version: &Value) -> Result<PathBuf> {
    // The scenario changes the roster at most twice.
    let roster = if office.roster_path(2).exists() { 3 } else { 2 };
    let body = office.topology.root.join(format!("roster-{roster}.body.cbor"));

    let mut next = office.programs.command("cresset-pki");
    next.args(["roster", "next", "--wire-version", &version.to_string(), "--out"]).arg(&body);
    run_program(office.add_roster_arguments(&mut next, roster - 1, consortium), &[0])?;
    office.sign_and_assemble_roster(&body, roster, consortium)?;
    Ok(office.roster_path(roster))
}

fn raise_wire_version(
    story: &StepReporter,
    network: &mut Network<'_>,
    office: &TestPkiAdmin<'_>,
    consortium: &str,
) -> Result<()> {
    let before = fetch_wire_versions(network.hub(0))?;
    ensure!(before["not_ready"] == json!([]), "some hubs are not ready: {before}");
    set_wire_version(network, office, consortium, &before["supported"])?;

    let objects = network.hub(0).publish(&fixture::write_small(&office.topology.root, "raised")?.1, &[])?.objects;
    network.wait_until_synchronised()?;
    crash::check_acknowledged_data_present(network, 0, &AcknowledgedPublishes { objects, unanswered: 0 })?;
    story.print_text(&format!(
        "From {} to {} at every hub; objects go on arriving.",
        before["in_force"], before["supported"]
    ));
    Ok(())
}

fn check_acknowledged_publishes_survived_upgrade(
    story: &StepReporter,
    network: &mut Network<'_>,
    loads: &[UpgradePublishes],
) -> Result<()> {
    for (n, load) in loads.iter().enumerate() {
        crash::check_acknowledged_data_present(network, n, &load.promises)?;
        check_red_reaches_only_recipient(network, n, &load.red)?;
        story.print_text(&format!(
            "{}: {} events acknowledged and at every hub, their TLP:RED values at the named hub only; {} refused while it was down.",
            network.hub(n).site.name,
            load.promises.objects.len(),
            load.promises.unanswered
        ));
    }
    Ok(())
}

/// Checks that the TLP:RED `values` of `publisher` are at the next hub, and not at the third.
fn check_red_reaches_only_recipient(network: &mut Network<'_>, publisher: usize, values: &[String]) -> Result<()> {
    let recipient = (publisher + 1) % HUBS;
    let other = network.hub((publisher + 2) % HUBS);
    for value in values {
        network.wait_for(recipient, value, DEADLINE, |hub| Ok((hub.count_search_hits(value)? > 0).then_some(())))?;
        ensure!(
            other.count_search_hits(value)? == 0,
            "{} holds `{value}`, which is TLP:RED for another hub",
            other.site.name
        );
    }
    Ok(())
}

fn fetch_wire_versions(hub: Hub<'_>) -> Result<Value> {
    let mut status: Value = serde_json::from_slice(&hub.run_cli(&["--json", "status"], &[0])?.stdout)?;
    Ok(status["wire_version"].take())
}
