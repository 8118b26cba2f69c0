//! IntelMQ's own collector takes events out of a hub as it does out of a MISP, and its bots exchange events through two hubs.

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::json;

use super::{Events, PythonClientRunner, add_account, add_account_in_organisation, api_url_and_certificate};
use crate::fixture;
use crate::hub::Hub;
use crate::story::StepReporter;

const COLLECTS: (&str, &str) = ("intelmq_collects.py", include_str!("../../../clients/intelmq_collects.py"));
const EXCHANGES: (&str, &str) = ("intelmq_exchanges.py", include_str!("../../../clients/intelmq_exchanges.py"));

/// Sends at the client's hub and collects at the other, which has published the event of all layers.
pub(super) fn test_exchange_between_hubs(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    other_hub: &Hub<'_>,
) -> Result<()> {
    let sender = add_account(&client.hub, "output@hub.example", "--kind organisation --publishes")?;
    let collector = add_account(other_hub, "collector@other.example", "--kind organisation --read-only")?;
    let (url, ca) = api_url_and_certificate(other_hub);
    let other = json!({ "url": url, "ca": ca, "key": collector.key, "country": other_hub.site.country });
    let plan = json!({ "key": sender.key, "other": other, "value": fixture::layer_value("green") });
    let output: CollectorScriptOutput = client.run_script(EXCHANGES, plan)?;
    story.print_text(&format!(
        "{} of 5 events arrived, each once: two attackers, and a victim of that country.",
        output.collected
    ));
    Ok(())
}

pub(super) fn test_collector(story: &StepReporter, client: &PythonClientRunner<'_>, events: &Events) -> Result<()> {
    let collector = add_account(&client.hub, "intelmq@hub.example", "--kind organisation")?;
    let other = add_account_in_organisation(&client.hub, "Grid SOC", "soc@grid.example", "--kind constituent")?;
    let plan = json!({
        "key": collector.key,
        "other_key": other.key,
        "event": events.layered,
        "values": [fixture::layer_value("green"), fixture::layer_value("strict")],
    });
    let output: CollectorScriptOutput = client.run_script(COLLECTS, plan)?;
    ensure!(output.collected == 1, "{} events were collected", output.collected);
    story.print_text("It found what an analyst had tagged for it, and tagged it as done. Nobody else sees these tags.");
    Ok(())
}

#[derive(Debug, Deserialize)]
struct CollectorScriptOutput {
    collected: usize,
}
