//! One member's invalid event does not break the clients of another.

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{PythonClientRunner, add_account, api_url_and_certificate};
use crate::hub::Hub;
use crate::story::StepReporter;

const PROGRAM: (&str, &str) = ("pymisp_odd_events.py", include_str!("../../../clients/pymisp_odd_events.py"));

#[derive(Debug, Deserialize)]
struct InvalidEventsScriptOutput {
    loaded: usize,
}

/// Publishes at the client's hub, and searches at the other.
pub(super) fn test_invalid_events_load(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    elsewhere: &Hub<'_>,
) -> Result<()> {
    let account = |hub: &Hub<'_>, options: &str| -> Result<Value> {
        let (url, ca) = api_url_and_certificate(hub);
        let added = add_account(hub, "odd-events.example", options)?;
        Ok(json!({ "url": url, "ca": ca, "key": added.key }))
    };
    let writer = account(&client.hub, "--kind organisation --publishes")?;
    // Only an account that writes gets the authors' timestamps.
    let reader = account(elsewhere, "--kind organisation --publishes")?;
    let InvalidEventsScriptOutput { loaded } =
        client.run_script(PROGRAM, json!({ "writer": writer, "reader": reader }))?;
    story.print_text(&format!("PyMISP loaded {loaded} results."));
    Ok(())
}
