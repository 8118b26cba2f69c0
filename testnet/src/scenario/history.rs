//! Two hubs join late: one gets the history of a group, the other that of the consortium.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::diagnosis::wait_for_command_output;
use crate::consortium::Consortium;
use crate::founding::{self, GroupPlan, TestPkiAdmin};
use crate::hub::Hub;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::webhook::Webhook;
use crate::{audit, fixture, withdrawal};

const AT: usize = 0;
/// Joins the group `demo`, with its history.
const PT: usize = 2;
/// Joins no group, and gets the history of the consortium.
const FI: usize = 3;
const GROUP_EVENTS: u64 = 20;
const DEADLINE: Duration = Duration::from_secs(90);

/// End-to-end test of history: the earlier events that a new member may be given. Admits Portugal and Finland after
/// Austria has published, one with the history of a sharing group and one with that of the consortium. Checks which
/// events each receives, and that an audit shows it.
pub(crate) fn run_late_admission_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate()?;

    // Prepare four hubs, and one officer to sign the member list.
    let topology = Topology::create_for_countries(directory, &["AT", "LU", "PT", "FI"], 1)?;
    let founders = Topology { hubs: topology.hubs[..PT].to_vec(), ..topology.clone() };
    let story = StepReporter::new();
    println!("History: Portugal and Finland join after Austria has published.");

    // Only Austria and Luxembourg found the consortium.
    let group = GroupPlan { name: "demo", members: &["AT", "LU"] };
    let id = founding::found_consortium(&story, &programs, &founders, Some(group))?.consortium;
    let mut network = Network::start_connected(&programs, &founders)?;
    story.run_step("Austria publishes", || publish_samples_and_withdraw_one(network.hub(AT), directory))?;

    // The last step restores this backup, which knows nothing of the new hubs.
    let backup = directory.join("backup");
    network.hub(AT).backup(&backup)?;

    story.run_step("The officers admit both hubs, with history", || {
        let office = TestPkiAdmin { programs: &programs, topology: &topology };
        admit_newcomers_and_stop_founders(&office, &mut network, &id)
    })?;

    // Portugal asks to be notified of the events' domains, to show that old events trigger no notification.
    let runtime = Runtime::new()?;
    let mut webhook = runtime.block_on(Webhook::start(directory))?;
    add_watch_channel(&topology, &webhook)?;

    // Start all four hubs, and check what the newcomers get.
    let mut consortium = Consortium::start_founded("history", id, &programs, &topology)?;
    check_history_delivery_and_withdrawal(&story, &mut consortium, &runtime, &mut webhook, directory)?;

    story.run_step("The auditor replays and lists the history", || {
        test_audit_lists_history(&programs, &mut consortium)
    })?;
    story.run_step("After a restore, a stricter version still withdraws the history", || {
        test_restriction_after_restore(&mut consortium, &backup, directory)
    })?;
    consortium.network.stop_all()
}

/// Has Portugal notify `webhook` of events with a domain below `example.org`.
fn add_watch_channel(topology: &Topology, webhook: &Webhook) -> Result<()> {
    let channel = "[[notify]]\nname = 'watch'\nsubscribe = ['watch']\nwatch = ['*.example.org']";
    topology.hubs[PT].append_config(&format!("{channel}\n{}", webhook.format_notification_config()))
}

/// Admits Portugal with the group's history and Finland with the consortium's, then stops the founders.
fn admit_newcomers_and_stop_founders(
    office: &TestPkiAdmin<'_>,
    founders: &mut Network<'_>,
    consortium: &str,
) -> Result<()> {
    let sites = &office.topology.hubs;
    let into_group = ["--group=demo=AT,LU,PT", "--history-from=demo=2020-01-01"];
    founding::admit_hub(office, &sites[PT], consortium, 2, &into_group)?;
    let roster = founding::admit_hub(office, &sites[FI], consortium, 3, &["--history-from=2020-01-01"])?;
    founders.hubs().try_for_each(|hub| hub.import_roster(&roster))?;
    founders.stop_all()
}

/// Checks what the new hubs receive, what they are notified of, and that a withdrawal reaches them.
fn check_history_delivery_and_withdrawal(
    story: &StepReporter,
    consortium: &mut Consortium<'_>,
    runtime: &Runtime,
    webhook: &mut Webhook,
    directory: &Path,
) -> Result<()> {
    story.run_step("TLP:GREEN arrives without a command", || {
        check_received_history(consortium, PT, GROUP_EVENTS + 1, &["group-only"])?;
        check_received_history(consortium, FI, GROUP_EVENTS + 1, &["everybody"])
    })?;
    story.run_step("The group's TLP:AMBER arrives after one approval", || {
        test_amber_needs_approval(story, consortium)
    })?;
    story.run_step("Portugal is notified of a new event, but was not of history", || {
        test_only_new_event_notifies(consortium.hub(AT), runtime, webhook, directory)
    })?;
    story.run_step("A withdrawal reaches the new holders", || {
        let uuid = fixture::uuid_of("group-0");
        withdrawal::withdraw(consortium.hub(AT), &uuid, "personal-data", "names a person")?;
        consortium.wait_for_withdrawal(&uuid)
    })
}

fn test_amber_needs_approval(story: &StepReporter, consortium: &mut Consortium<'_>) -> Result<()> {
    let waiting = "1 with TLP:AMBER waiting for `cresset sharing history approve demo`";
    wait_for_command_output(&mut consortium.network, AT, "sharing history", 0, waiting)?;
    wait_for_command_output(
        &mut consortium.network,
        AT,
        "sharing history",
        0,
        &format!("{} released", GROUP_EVENTS + 1),
    )?;
    consortium.hub(AT).run_text(&["sharing", "history"])?.lines().for_each(|line| story.print_text(line));

    consortium.hub(AT).run_cli(&["sharing", "history", "approve", "demo", "--reason", "agreed in the group"], &[0])?;
    check_received_history(consortium, PT, GROUP_EVENTS + 2, &["group-only", "amber"])
}

/// Publishes a new event, and checks that it is the first that the webhook hears of.
fn test_only_new_event_notifies(
    origin: Hub<'_>,
    runtime: &Runtime,
    webhook: &mut Webhook,
    directory: &Path,
) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, "live")?;
    origin.publish(&file, &[])?;

    let (_, first) = runtime.block_on(webhook.next_call()).context("no notification came")?;
    let text = first.to_string();
    ensure!(text.contains(&uuid) && !text.contains(&fixture::uuid_of("amber")), "the first notification is {text}");
    Ok(())
}

fn test_audit_lists_history(programs: &Programs, consortium: &mut Consortium<'_>) -> Result<()> {
    let bundles = consortium.export_hub_bundles("bundles")?;
    consortium.check_bundles_pass_audit(&bundles, &[])?;

    let releases = audit::run_query(programs, &bundles, &consortium.id, &["--json", "releases", "--history"])?;
    let rows = audit::extract_rows(&releases, &["to", "tlp"])?;
    let counts = ["PT TLP:GREEN", "PT TLP:AMBER", "FI TLP:GREEN"]
        .map(|wanted| rows.iter().filter(|row| row.as_str() == wanted).count() as u64);
    ensure!(counts == [GROUP_EVENTS + 1, 1, GROUP_EVENTS + 1], "the auditor lists {rows:?}");
    Ok(())
}

/// Restores Austria, raises the TLP:AMBER event to TLP:RED, and checks that Portugal loses it.
///
/// The backup has neither the approval nor the record that Portugal got the event.
fn test_restriction_after_restore(consortium: &mut Consortium<'_>, backup: &Path, directory: &Path) -> Result<()> {
    let origin = consortium.hub(AT);
    restore_origin(consortium, backup)?;

    let (uuid, mut event) = fixture::small("amber");
    event["Event"]["timestamp"] = json!("1790000100");
    event["Event"]["Tag"] = json!([{ "name": "tlp:red" }]);
    let file = directory.join("stricter.json");
    std::fs::write(&file, event.to_string())?;
    origin.publish(&file, &["--to=FI"])?;

    // Like any holder, Portugal gets the withdrawal and an empty version.
    let value = event["Event"]["Attribute"][0]["value"].as_str().context("the event has no value")?;
    consortium.network.wait_for(PT, "the withdrawal", DEADLINE, |hub| {
        let withdrawals: Value = hub.run_json(&["object", "withdrawals", &uuid])?;
        let is_withdrawn = withdrawals["received"][0]["class"] == "source-protection";
        Ok((is_withdrawn && hub.count_search_hits(value)? == 0).then_some(()))
    })
}

/// Restores Austria from `backup`, and waits until it has finished sending history.
fn restore_origin(consortium: &mut Consortium<'_>, backup: &Path) -> Result<()> {
    let origin = consortium.hub(AT);
    consortium.network.stop_hub(AT)?;
    std::fs::remove_dir_all(origin.site.directory.join("data/db"))?;
    origin.restore_backup(backup)?;
    consortium.network.start_stopped_hub(AT)?;
    consortium.network.wait_for(AT, "the end of its history", DEADLINE, |hub| {
        let progress: Value = hub.run_json(&["sharing", "history"])?;
        Ok((progress["running"].as_bool() == Some(false)).then_some(()))
    })
}

/// The name, label and publish options of each event that at least one new hub must not get.
const SPECIAL_EVENTS: [(&str, &str, &[&str]); 8] = [
    ("everybody", "green", &[]),
    ("group-only", "green", &["--group=demo", "--only"]),
    ("amber", "amber", &["--group=demo"]),
    ("strict", "amber+strict", &["--group=demo"]),
    ("red", "red", &["--group=demo", "--to=LU"]),
    ("named-green", "green", &["--to=LU", "--only"]),
    ("named-amber", "amber", &["--to=LU"]),
    ("withdrawn", "green", &["--group=demo"]),
];

fn publish_samples_and_withdraw_one(hub: Hub<'_>, directory: &Path) -> Result<()> {
    let file = directory.join("events.json");
    let events = Vec::from_iter((0..GROUP_EVENTS).map(|number| fixture::small(&format!("group-{number}")).1));
    std::fs::write(&file, json!({ "response": events }).to_string())?;
    hub.publish(&file, &["--group=demo"])?;
    for (name, label, options) in SPECIAL_EVENTS {
        std::fs::write(&file, fixture::small(name).1.to_string().replace("tlp:green", &format!("tlp:{label}")))?;
        hub.publish(&file, options)?;
    }
    withdrawal::withdraw(hub, &fixture::uuid_of("withdrawn"), "error", "a mistake")
}

/// Waits until a hub has exactly `count` objects from Austria, and checks which of the special events are among them.
fn check_received_history(consortium: &mut Consortium<'_>, hub: usize, count: u64, special: &[&str]) -> Result<()> {
    consortium.network.wait_for(hub, "its history", DEADLINE, |hub| {
        let progress: Value = hub.run_json(&["sharing", "history"])?;
        ensure!(progress["incoming"][0]["received"] == count, "its progress is {progress}");
        Ok(Some(()))
    })?;
    for (name, ..) in SPECIAL_EVENTS {
        let is_served = consortium.hub(hub).fetch_object(&fixture::uuid_of(name))?.is_some();
        ensure!(is_served == special.contains(&name), "event `{name}` is served: {is_served}");
    }
    Ok(())
}
