//! Tests the national API with real clients. Each kind of account must see exactly what the markings allow, and events must reach
//! another hub intact.

mod clients;
mod intelmq;
mod invalid_events;
mod round_trip;
mod schemathesis;
mod sightings;
mod stix;
mod writes;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::eventually::poll_until_some;
use crate::fixture;
use crate::founding;
use crate::hub::Hub;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use clients::{
    ARRIVAL_DEADLINE, Events, GROUP, ORGANISATION, PythonClientRunner, ReplayScriptOutput, SMALL_EVENTS,
    TestAccountCredentials, add_account, add_account_in_organisation, add_reader_with_expectations,
    api_url_and_certificate, skip_check_unless_required,
};

const AUSTRIA: usize = 0;
const LUXEMBOURG: usize = 1;
const HUBS: usize = 2;
const OFFICERS: usize = 3;
/// Python with PyMISP; `.ci/pymisp` makes it.
const PYTHON: &str = "CRESSET_PYMISP";
/// Python with schemathesis, where `make test-clients` asks for it: its calls take minutes.
const SCHEMATHESIS: &str = "CRESSET_SCHEMATHESIS";
/// Environment variable that names a Python with IntelMQ.
const INTELMQ: &str = "CRESSET_INTELMQ";
/// Environment variable that names a Python with PyMISP and the OASIS STIX tools.
const STIX: &str = "CRESSET_STIX";
const READS: (&str, &str) = ("pymisp_reads.py", include_str!("../../clients/pymisp_reads.py"));
const PUBLISHES: (&str, &str) = ("pymisp_publishes.py", include_str!("../../clients/pymisp_publishes.py"));
const PULLS: (&str, &str) = ("misp_server_pulls.py", include_str!("../../clients/misp_server_pulls.py"));
/// What a real MISP server sent and got, among the shared test data.
const TRANSCRIPT: &str = "transcripts/misp_B_syncs_with_mini.md";

/// Who reads, with which options of `cresset account add`, and the layers that it sees.
const READERS: [(&str, &str, &[&str]); 5] = [
    ("misp@hub.example", "--kind organisation", &["clear", "green", "group", "amber", "strict"]),
    ("analyst@hub.example", "--kind person --cleared", &["clear", "green", "group", "amber", "strict", "red"]),
    ("soc@ministry.example", "--kind constituent --need-to-know --group Layers", &["clear", "green", "group", "amber"]),
    ("soc@energy.example", "--kind constituent --need-to-know --sector energy", &["clear", "green", "amber"]),
    ("desk@shop.example", "--kind constituent", &["clear", "green"]),
];

/// Publishes events at Austria, and tests Luxembourg's national API with each real client that is installed.
pub(crate) fn run_national_api_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("The national side: MISP's own client reads a hub.");

    let founded = founding::found_consortium(&story, &programs, &topology, Some(GROUP))?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    let group = founded.group.context("the group was not founded")?;
    let events = story.run_step("Austria publishes events with mixed TLP levels", || {
        publish_events_and_await_delivery(&network, directory, &group)
    })?;

    let luxembourg = network.hub(LUXEMBOURG);
    match find_python(PYTHON) {
        Some(python) => {
            let client = PythonClientRunner { python, hub: luxembourg, directory };
            run_pymisp_steps(&story, &client, &network.hub(AUSTRIA), &events)?;
        }
        None => skip_check_unless_required("PyMISP from PyPI", "pymisp")?,
    }
    run_optional_clients(&story, &network, directory, &events)?;
    network.stop_all()
}

/// Runs the clients whose absence does not count as a skipped check.
fn run_optional_clients(story: &StepReporter, network: &Network<'_>, directory: &Path, events: &Events) -> Result<()> {
    let luxembourg = network.hub(LUXEMBOURG);
    if let Some(python) = find_python(INTELMQ) {
        let client = PythonClientRunner { python, hub: luxembourg, directory };
        story.run_step("IntelMQ collects events", || intelmq::test_collector(story, &client, events))?;
        story.run_step("IntelMQ sends events, and collects them at Austria's hub", || {
            intelmq::test_exchange_between_hubs(story, &client, &network.hub(AUSTRIA))
        })?;
    }
    if let Some(python) = find_python(STIX) {
        let client = PythonClientRunner { python, hub: luxembourg, directory };
        story.run_step("Programs of OASIS read STIX bundles", || {
            stix::test_reading_stix_bundles(story, &client, events)
        })?;
    }
    if let Some(python) = find_python(SCHEMATHESIS) {
        story.run_step("Schemathesis tests the API against its OpenAPI description", || {
            schemathesis::run_schemathesis(story, &python, &luxembourg, directory)
        })?;
    }
    Ok(())
}

fn run_pymisp_steps(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    austria: &Hub<'_>,
    events: &Events,
) -> Result<()> {
    story.run_step("PyMISP reads at Luxembourg's hub", || test_pymisp_reads(story, client, events))?;
    story.run_step("PyMISP publishes there, and reads at Austria's", || {
        test_pymisp_publishing_across_hubs(story, client, austria)
    })?;
    story.run_step("A MISP server pulls", || replay_server_pull(story, client))?;
    story.run_step("PyMISP works on events, and a server pushes some", || {
        writes::test_edits_contributions_and_pushes(story, client, austria)
    })?;
    story.run_step("PyMISP reports sightings", || {
        sightings::test_sightings_and_rules(story, client, austria, &events.layered)
    })?;
    story.run_step("Events from many tools survive a round trip", || {
        round_trip::test_corpus_round_trip(story, client, austria)
    })?;
    story.run_step("PyMISP loads events with invalid fields", || {
        invalid_events::test_invalid_events_load(story, client, austria)
    })
}

/// Publishes the events that the clients will read, and waits until Luxembourg has them all.
fn publish_events_and_await_delivery(network: &Network<'_>, directory: &Path, group: &str) -> Result<Events> {
    let austria = network.hub(AUSTRIA);
    let events = Events { layered: fixture::uuid_of("layers"), secret: fixture::uuid_of("secret") };
    let small: Vec<Value> = (0..SMALL_EVENTS).map(|n| fixture::small(&format!("national {n}")).1).collect();
    let documents =
        [("layers", fixture::layers(group)?), ("secret", fixture::secret()), ("small", json!({ "response": small }))];
    for (name, document) in documents {
        let file = directory.join(format!("{name}.json"));
        std::fs::write(&file, serde_json::to_vec_pretty(&document)?)?;
        austria.publish(&file, &["--to", "LU", "--group", GROUP.name])?;
    }

    let luxembourg = network.hub(LUXEMBOURG);
    let last = fixture::small(&format!("national {}", SMALL_EVENTS - 1)).0;
    for uuid in [&events.layered, &events.secret, &last] {
        let what = format!("Luxembourg to have {uuid}");
        poll_until_some(&what, ARRIVAL_DEADLINE, || Ok(luxembourg.fetch_object(uuid)?.map(drop)))?;
    }
    poll_until_some("Luxembourg to have every event", ARRIVAL_DEADLINE, || {
        Ok((luxembourg.fetch_status()?.objects >= SMALL_EVENTS as u64 + 2).then_some(()))
    })?;
    Ok(events)
}

fn find_python(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|python| python.is_file())
}

fn test_pymisp_reads(story: &StepReporter, client: &PythonClientRunner<'_>, events: &Events) -> Result<()> {
    let accounts =
        READERS.iter().map(|(name, options, sees)| add_reader_with_expectations(&client.hub, name, options, sees));
    let plan = json!({
        "accounts": accounts.collect::<Result<Vec<Value>>>()?,
        "event": events.layered,
        "secret_event": events.secret,
        "small": SMALL_EVENTS,
        "values": fixture::LAYERS.map(fixture::layer_value),
    });

    let output: ReadScriptOutput = client.run_script(READS, plan)?;
    ensure!(output.accounts == READERS.len(), "only {} accounts read", output.accounts);
    let ReadScriptOutput { accounts, checks } = output;
    story.print_text(&format!("{accounts} accounts, {checks} checks: each saw its layers and no trace of others."));
    Ok(())
}

fn test_pymisp_publishing_across_hubs(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    other_hub: &Hub<'_>,
) -> Result<()> {
    let writer = add_account(&client.hub, "duty@hub.example", "--kind person --publishes")?;
    let reader = add_account(&client.hub, "intern@hub.example", "--kind person")?;
    let remote_reader = add_account(other_hub, "duty@other.example", "--kind person")?;
    let (url, ca) = api_url_and_certificate(other_hub);
    let output: PublishScriptOutput = client.run_script(
        PUBLISHES,
        json!({
            "key": writer.key,
            "organisation": ORGANISATION,
            "reading_key": reader.key,
            "reader": { "url": url, "ca": ca, "key": remote_reader.key, "country": other_hub.site.country },
        }),
    )?;
    story.print_text(&format!("{:.1} s from one analyst's script to the other's.", output.seconds));
    Ok(())
}

#[derive(Debug, Deserialize)]
struct PublishScriptOutput {
    seconds: f64,
}

/// Replays a real MISP server's pull, after publishing the event that it refers to.
fn replay_server_pull(story: &StepReporter, client: &PythonClientRunner<'_>) -> Result<()> {
    let folder = std::env::var_os("CRESSET_TEST_DATA").map(PathBuf::from).unwrap_or_default();
    let transcript = folder.join(TRANSCRIPT);
    let Ok(text) = std::fs::read_to_string(&transcript) else {
        return skip_check_unless_required("the recorded transcripts", "data");
    };

    let event =
        text.lines().find_map(|line| line.strip_prefix("   resp ").filter(|body| body.starts_with("{\"Event\"")));
    let file = client.directory.join("recorded.json");
    std::fs::write(&file, event.context("the transcript has no event")?)?;
    client.hub.publish(&file, &[])?;

    let added = add_account(&client.hub, "pull@hub.example", "--kind organisation")?;
    let output: ReplayScriptOutput = client.run_script(PULLS, json!({ "key": added.key, "transcript": transcript }))?;
    story.print_text(&format!(
        "Replayed {} calls of a real MISP 2.5: all responses have the expected structure.",
        output.repeated
    ));
    Ok(())
}

#[derive(Debug, Deserialize)]
struct ReadScriptOutput {
    accounts: usize,
    checks: usize,
}
