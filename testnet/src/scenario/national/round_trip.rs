//! Every event of the shared corpus goes from a MISP through two hubs to another MISP, and comes out as it went in.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{PythonClientRunner, add_account, api_url_and_certificate, skip_check_unless_required};
use crate::hub::Hub;
use crate::story::StepReporter;

const PROGRAM: (&str, &str) = ("misp_round_trip.py", include_str!("../../../clients/misp_round_trip.py"));
/// MISP events of many tools, among the shared test data.
const CORPUS: &str = "corpus/misp";
/// All events that the corpus has, without its one index line.
const EVENTS: usize = 31;

#[derive(Debug, Deserialize)]
struct RoundTripScriptOutput {
    events: usize,
    values: usize,
}

/// The script does the comparison, and lists each allowed difference with its reason.
pub(super) fn test_corpus_round_trip(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    elsewhere: &Hub<'_>,
) -> Result<()> {
    let corpus = std::env::var_os("CRESSET_TEST_DATA").map(PathBuf::from).unwrap_or_default().join(CORPUS);
    if !corpus.is_dir() {
        return skip_check_unless_required("the shared corpus", "data");
    }

    let server = |hub: &Hub<'_>, options: &str| -> Result<Value> {
        let (url, ca) = api_url_and_certificate(hub);
        let added = add_account(hub, "round-trip.example", options)?;
        Ok(json!({ "url": url, "ca": ca, "key": added.key }))
    };
    let writer = server(&client.hub, "--kind organisation --publishes")?;
    // Only an account that writes gets the authors' timestamps.
    let reader = server(elsewhere, "--kind organisation --publishes")?;

    let RoundTripScriptOutput { events, values } =
        client.run_script(PROGRAM, json!({ "corpus": corpus, "writer": writer, "reader": reader }))?;
    ensure!(events == EVENTS, "{events} events came through, and the corpus has {EVENTS}");
    story.print_text(&format!("{events} events with {values} values came out as they went in."));
    Ok(())
}
