//! Analysts work on events, a constituent hands one in that an operator publishes, and a MISP server pushes.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    ARRIVAL_DEADLINE, PythonClientRunner, ReplayScriptOutput, TestAccountCredentials, add_account,
    api_url_and_certificate, skip_check_unless_required,
};
use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::story::StepReporter;

const WRITES: (&str, &str) = ("pymisp_writes.py", include_str!("../../../clients/pymisp_writes.py"));
const PUSHES: (&str, &str) = ("misp_server_pushes.py", include_str!("../../../clients/misp_server_pushes.py"));
/// What a real MISP server sent and got, among the shared test data.
const TRANSCRIPT: &str = "transcripts/misp_B_syncs_with_A.md";
const CONSTITUENT: &str = "Grid SOC";

#[derive(Debug, Deserialize)]
struct WriteScriptOutput {
    event: String,
}

#[derive(Debug, Deserialize)]
struct ContributionListOutput {
    contributions: Vec<Contribution>,
}

#[derive(Debug, Deserialize)]
struct Contribution {
    id: u64,
    event: String,
    organisation: String,
}

pub(super) fn test_edits_contributions_and_pushes(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    elsewhere: &Hub<'_>,
) -> Result<()> {
    let constituent = add_constituent(&client.hub)?;
    test_event_editing(client, elsewhere, &constituent)?;
    story.print_text(
        "Draft, changes of single elements, publish, next version, unpublish and delete: each as PyMISP expects it.",
    );
    test_contribution_workflow(client, elsewhere, &constituent)?;
    story.print_text("A constituent's event waited for an operator, who published it.");
    replay_server_push(story, client)
}

fn test_event_editing(
    client: &PythonClientRunner<'_>,
    elsewhere: &Hub<'_>,
    stranger: &TestAccountCredentials,
) -> Result<()> {
    let writer = add_account(&client.hub, "writer@hub.example", "--kind person --publishes")?;
    let remote_reader = add_account(elsewhere, "writer@other.example", "--kind person")?;
    let (url, ca) = api_url_and_certificate(elsewhere);
    let reader = json!({ "url": url, "ca": ca, "key": remote_reader.key, "country": elsewhere.site.country });
    let plan = json!({ "does": "works", "key": writer.key, "stranger_key": stranger.key, "reader": reader });
    client.run_script::<WriteScriptOutput>(WRITES, plan).map(drop)
}

fn test_contribution_workflow(
    client: &PythonClientRunner<'_>,
    elsewhere: &Hub<'_>,
    constituent: &TestAccountCredentials,
) -> Result<()> {
    let plan = |does: &str, event: Value| json!({ "does": does, "key": constituent.key, "event": event });
    let WriteScriptOutput { event } = client.run_script(WRITES, plan("contributes", Value::Null))?;

    let output = client.hub.run_cli(&["--json", "review", "contribution", "list"], &[0])?;
    let waiting: ContributionListOutput = serde_json::from_slice(&output.stdout).context("no list of contributions")?;
    let [contribution] = waiting.contributions.as_slice() else { anyhow::bail!("{waiting:?} instead of one") };
    ensure!(
        (contribution.event.as_str(), contribution.organisation.as_str()) == (&event, CONSTITUENT),
        "{contribution:?}"
    );

    client.hub.run_cli(&["review", "contribution", "approve", &contribution.id.to_string()], &[0])?;
    poll_until_some("the contribution to arrive", ARRIVAL_DEADLINE, || Ok(elsewhere.fetch_object(&event)?.map(drop)))?;
    client.run_script::<WriteScriptOutput>(WRITES, plan("hears", json!(event))).map(drop)
}

fn replay_server_push(story: &StepReporter, client: &PythonClientRunner<'_>) -> Result<()> {
    let folder = std::env::var_os("CRESSET_TEST_DATA").map(PathBuf::from).unwrap_or_default();
    let transcript = folder.join(TRANSCRIPT);
    if !transcript.is_file() {
        return skip_check_unless_required("the recorded transcripts", "data");
    }
    let server = add_account(&client.hub, "push@hub.example", "--kind organisation --publishes")?;
    let done: ReplayScriptOutput = client.run_script(PUSHES, json!({ "key": server.key, "transcript": transcript }))?;
    story.print_text(&format!(
        "Replayed {} push calls of a real MISP 2.5: all responses have the expected structure.",
        done.repeated
    ));
    Ok(())
}

fn add_constituent(hub: &Hub<'_>) -> Result<TestAccountCredentials> {
    let options = ["--organisation", CONSTITUENT, "--kind", "constituent", "--contributes"];
    let output =
        hub.run_cli(&[["--json", "account", "add", "soc@grid.example"].as_slice(), &options].concat(), &[0])?;
    serde_json::from_slice(&output.stdout).context("no key for the constituent")
}
