//! Operator workflows: delaying and cancelling a publish, approving a plan, labelling an event, and reviewing received objects.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::diagnosis::wait_for_command_output;
use crate::fixture;
use crate::founding;
use crate::hub::{Hub, PENDING};
use crate::leaks::check_no_file_contains;
use crate::network::Network;
use crate::process::{Programs, capture_output, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::Topology;

const AUSTRIA: usize = 0;
/// Holds every object of others for review.
const LUXEMBOURG: usize = 1;
const HUBS: usize = 2;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(60);
/// An arbitrary user id other than the one that runs the scenario.
const SECOND_USER: u32 = 65_534;

/// Takes two hubs through an operator's daily tasks.
pub(crate) fn run_operator_tasks_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("Operator workflows at two hubs: delayed publishes, plans, missing labels and the review queue.");
    founding::found_consortium(&story, &programs, &topology, None)?;

    configure_review_of_received_events(&topology)?;
    let mut network = Network::start_connected(&programs, &topology)?;

    story.run_step("A delayed publish survives a restart and is cancelled", || {
        test_cancelling_delayed_publish(&mut network, directory)
    })?;
    story.run_step("Luxembourg releases one event and drops another", || {
        test_review_release_and_drop(&mut network, directory)
    })?;
    story.run_step("An approved plan is published unchanged or not at all", || {
        test_plan_approval_and_publishing(network.hub(AUSTRIA), directory)
    })?;
    story.run_step("An unlabelled event gets its label", || test_labelling_of_held_event(&mut network, directory))?;
    story.run_step("Luxembourg leaves, and its disk holds no title or value", || {
        test_leaving_removes_received_events(&network, directory)
    })?;
    story.run_step("Austria's status says that Luxembourg has left", || {
        wait_for_command_output(&mut network, AUSTRIA, "status", 0, "has left the consortium")
    })?;
    network.stop_all()
}

/// Sets a limit on size so low that Luxembourg holds the events that it receives for review.
fn configure_review_of_received_events(topology: &Topology) -> Result<()> {
    let config = std::fs::OpenOptions::new().append(true).open(topology.hubs[LUXEMBOURG].config_file());
    config.and_then(|mut config| config.write_all(b"\n[review]\nunits_max = 1\n")).context("no configuration")
}

/// Checks that no file of a hub's data directory holds the title or the value of a small event.
fn check_no_plaintext(hub: Hub<'_>, name: &str) -> Result<()> {
    let (_, event) = fixture::small(name);
    let mut searched = 0;
    for text in [&event["Event"]["info"], &event["Event"]["Attribute"][0]["value"]] {
        check_no_file_contains(
            &hub.site.data_directory(),
            text.as_str().context("no text")?.as_bytes(),
            &mut searched,
        )?;
    }
    ensure!(searched > 0, "the data directory is empty");
    Ok(())
}

fn test_leaving_removes_received_events(network: &Network<'_>, directory: &Path) -> Result<()> {
    let hub = network.hub(LUXEMBOURG);
    let departure = directory.join("departure");
    hub.run_cli(
        &["hub", "leave", "--confirm", &hub.site.domain, "--reason", "a test", "-o", path_to_str(&departure)?],
        &[0],
    )?;
    ensure!(hub.fetch_object(&fixture::small("released").0)?.is_none(), "it still serves another hub's event");
    ["released", "unlabelled"].into_iter().try_for_each(|name| check_no_plaintext(hub, name))
}

fn test_cancelling_delayed_publish(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, "taken-back")?;
    let published = run_json(network.hub(AUSTRIA), &["publish", path_to_str(&file)?, "--hold", "24h"], PENDING)?;
    let id = published["hold"]["id"].to_string();

    network.stop_hub(AUSTRIA)?;
    network.start_stopped_hub(AUSTRIA)?;
    let waiting = run_json(network.hub(AUSTRIA), &["review", "waiting"], 0)?;
    ensure!(waiting["holds"][0]["objects"][0]["uuid"] == uuid.as_str(), "the restart lost it: {waiting}");

    run_json(network.hub(AUSTRIA), &["publish", "undo", &id, "--reason", "wrong file"], 0)?;
    ensure!(network.hub(AUSTRIA).fetch_object(&uuid)?.is_none(), "the cancelled event was published");
    network.wait_until_connected()
}

/// Checks that Luxembourg serves a received event only if an operator releases it from the review queue.
fn test_review_release_and_drop(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    test_review_decision(network, directory, "released", "approve")?;
    test_review_decision(network, directory, "dropped", "reject")
}

/// Sends the event `name` into Luxembourg's review queue, and checks the effect of `decision` on it.
fn test_review_decision(network: &mut Network<'_>, directory: &Path, name: &str, decision: &str) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, name)?;
    run_json(network.hub(AUSTRIA), &["publish", path_to_str(&file)?, "--hold", "1s"], PENDING)?;
    let id = wait_for_review_case(network, &uuid)?;

    let case = run_json(network.hub(LUXEMBOURG), &["review", "show", &id], 0)?;
    ensure!(case["summary"]["reason"] == "size" && case["native"]["Event"].is_object(), "unexpected output: {case}");
    ensure!(network.hub(LUXEMBOURG).fetch_object(&uuid)?.is_none(), "it is served before anybody has looked");

    run_json(network.hub(LUXEMBOURG), &["review", decision, &id, "--reason", "read it"], 0)?;
    let is_served = network.hub(LUXEMBOURG).fetch_object(&uuid)?.is_some();
    ensure!(is_served == (decision == "approve"), "after `{decision}` it is served: {is_served}");
    check_no_plaintext(network.hub(LUXEMBOURG), name)
}

/// Waits until an event is in Luxembourg's review queue, and returns the id of its case.
fn wait_for_review_case(network: &mut Network<'_>, uuid: &str) -> Result<String> {
    network.wait_for(LUXEMBOURG, "an event in the review queue", DEADLINE, |hub| {
        let list = run_json(hub, &["review", "list"], 0)?;
        let cases = list["cases"].as_array().context("no list")?;
        Ok(cases.iter().find(|case| case["uuid"] == uuid).map(|case| case["id"].to_string()))
    })
}

/// Checks that a second user can approve a plan, and that the plan publishes only the file that it was made for.
fn test_plan_approval_and_publishing(hub: Hub<'_>, directory: &Path) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, "planned")?;
    let (_, other_file) = fixture::write_small(directory, "not-planned")?;
    let plan = directory.join("event.plan");
    let plan = path_to_str(&plan)?;
    run_json(hub, &["publish", path_to_str(&file)?, "--to", "LU", "--dry-run", "--plan-out", plan], 0)?;

    // Only root can switch to another user.
    if rustix::process::geteuid().is_root() {
        approve_as_second_user(hub, directory, &[plan, path_to_str(&file)?])?;
        let details = run_json(hub, &["review", "plan", "show", plan], 0)?;
        ensure!(details["approved_by"][0]["uid"] == SECOND_USER, "nobody approved it: {details}");
    } else {
        crate::skip::report_skip_or_fail("scenario desk", "root, to approve as a second user", "root")?;
    }

    check_plan_refuses_file(hub, plan, &other_file)?;
    run_json(hub, &["publish", "--plan", plan, path_to_str(&file)?], 0)?;
    ensure!(hub.fetch_object(&uuid)?.is_some(), "the planned event did not go out");
    Ok(())
}

/// Checks that a plan does not publish a file that it was not made for.
fn check_plan_refuses_file(hub: Hub<'_>, plan: &str, other_file: &Path) -> Result<()> {
    let refused = capture_output(&mut hub.command(&["publish", "--plan", plan, path_to_str(other_file)?]))?;
    let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(
        !refused.status.success() && stderr.contains("not the one that the plan was made for"),
        "unexpected output: {stderr}"
    );
    Ok(())
}

/// The socket is open to the group, as on a real hub. The user may read any file, because the program and a prebuilt RocksDB can be
/// in root's home.
fn approve_as_second_user(hub: Hub<'_>, directory: &Path, files: &[&str]) -> Result<()> {
    let mut as_user = Command::new("setpriv");
    as_user.args(["--reuid", &SECOND_USER.to_string(), "--regid", "0", "--clear-groups"]);
    as_user.args(["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search", "--"]);
    as_user.arg(hub.programs.command("cresset").get_program());
    for (path, mode) in [(directory, 0o710), (&hub.site.directory, 0o750), (&hub.site.config_file(), 0o640)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).context("cannot open it to the group")?;
    }
    let mut approve = hub.configure_command(as_user, &["review", "plan", "approve", "--reason", "read it"]);
    run_program(approve.args(files), &[0]).map(drop)
}

fn test_labelling_of_held_event(network: &mut Network<'_>, directory: &Path) -> Result<()> {
    let hub = network.hub(AUSTRIA);
    let (uuid, mut event) = fixture::small("unlabelled");
    event["Event"]["Tag"] = json!([]);
    event["Event"]["Attribute"][0]["Tag"] = json!([]);
    event["Event"]["Orgc"] = json!({ "name": "CSIRT Utopia" });
    let file = directory.join("unlabelled.json");
    std::fs::write(&file, event.to_string()).context("cannot write the event")?;

    run_json(hub, &["publish", path_to_str(&file)?], PENDING)?;
    let held = run_json(hub, &["review", "held"], 0)?;
    let request = held["sources"][0]["request"].as_str().unwrap_or_default();
    ensure!(request.contains("CSIRT Utopia") && request.contains(&uuid), "the request is {held}");

    let id = run_json(hub, &["review", "list"], 0)?["cases"][0]["id"].to_string();
    run_json(hub, &["review", "answer", &id, "--label", "green", "--reason", "asked them"], 0)?;
    network.wait_for(LUXEMBOURG, "the event with its label", DEADLINE, |hub| {
        let cases = run_json(hub, &["review", "list"], 0)?.to_string();
        Ok(cases.contains(&uuid).then_some(()))
    })
}

/// Runs a command, checks its exit code, and parses its JSON output.
fn run_json(hub: Hub<'_>, arguments: &[&str], code: i32) -> Result<Value> {
    let arguments: Vec<&str> = std::iter::once("--json").chain(arguments.iter().copied()).collect();
    let output = hub.run_cli(&arguments, &[code])?;
    serde_json::from_slice(&output.stdout).context("invalid JSON output")
}

fn path_to_str(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}
