//! A rolling upgrade of three publishing hubs, followed by running the current programs on each frozen release's data.

mod stored;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use serde_json::{Value, json};

use crate::attachment::{SparseTestFile, wait_for_manifest};
use crate::crash::{self, AcknowledgedPublishes};
use crate::eventually::poll_until_some;
use crate::hub::{Hub, PublishOutcome};
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture, founding, release, skip};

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

/// End-to-end test of upgrading. Three hubs start with the last release's programs in the directory `from`, and are
/// upgraded one by one while they publish. Then the current programs run on the archived data of each earlier
/// release in `releases`. Finally, the upgraded hubs' logs must pass an audit.
pub(crate) fn run_upgrade_scenario(directory: &Path, from: Option<&Path>, releases: Option<&Path>) -> Result<()> {
    let current = Programs::locate_without_token()?;
    let old = from.map_or_else(|| Ok(current.clone()), Programs::from_directory)?;
    let releases = find_frozen_releases(releases)?;
    if from.is_none() {
        println!("No --from DIRECTORY: the first three hubs are only restarted one by one, with the current programs.");
    }

    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    let consortium = founding::found_consortium(&story, &old, &topology, None)?.consortium;
    let mut network = Network::start(&old, &topology, DaemonLifetime::Story)?;
    network.wait_until_connected()?;

    // A file of 2 MiB, to be shared while old and new hubs run side by side.
    let recording = SparseTestFile::create(directory.join("recording.h5"), 2)?;
    run_rolling_upgrade(&story, &mut network, &current, directory, &recording)?;

    // The audit must cover everything up to now.
    let until = jiff::Timestamp::now().as_second().unsigned_abs();
    // Run these steps during the minute that the upgraded hubs need to confirm each other's logs.
    for release in &releases {
        let name = release.file_name().unwrap_or_default();
        story.run_step(&format!("The current programs run on the data of release {}", name.display()), || {
            stored::test_running_on_release_data(&story, &current, release, &directory.join(name))
        })?;
    }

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

/// Upgrades the hubs to the `current` programs, and checks that nothing was lost.
fn run_rolling_upgrade<'a>(
    story: &StepReporter,
    network: &mut Network<'a>,
    current: &'a Programs,
    directory: &Path,
    recording: &SparseTestFile,
) -> Result<()> {
    let (loads, attachment) = story.run_step("Replace each hub's program while all publish", || {
        upgrade_under_load(story, network, current, directory, recording)
    })?;
    story.run_step("The others fetch the attachment whose manifest they got before their upgrade", || {
        fetch_and_verify_attachment(network, &attachment, recording, directory)
    })?;
    story.run_step("Nothing acknowledged is lost", || {
        check_acknowledged_publishes_survived_upgrade(story, network, &loads)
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
        story.print_text(&format!("{} is back.", network.hub(n).site.name));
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
