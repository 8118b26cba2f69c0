//! Private matching through the command line.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use crate::consortium::Consortium;
use crate::hub::{Hub, NOT_FOUND, PENDING};
use crate::network::Network;

const DEADLINE: Duration = Duration::from_secs(90);

/// An own query with its results.
#[derive(Debug, Deserialize)]
pub(crate) struct Query {
    pub(crate) id: String,
    pub(crate) verdict: String,
    pub(crate) values: Vec<QueriedValueOutput>,
    pub(crate) hubs: Vec<QueriedHubOutput>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct QueriedValueOutput {
    pub(crate) value: String,
    pub(crate) verdict: String,
    pub(crate) hubs: Vec<Name>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct QueriedHubOutput {
    pub(crate) hub: Name,
    pub(crate) state: String,
    pub(crate) matches: usize,
    pub(crate) cause: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Name {
    pub(crate) country: String,
}

impl Query {
    /// Checks the verdict, and what each hub has said, as in `EE refused quota, LU no-match`.
    pub(crate) fn check_outcome(self, verdict: &str, hubs: &str) -> Result<Self> {
        let describe = |holder: &QueriedHubOutput| {
            let parts = [&holder.hub.country, &holder.state].into_iter().chain(&holder.cause);
            Vec::from_iter(parts.map(String::as_str)).join(" ")
        };
        let mut responses = Vec::from_iter(self.hubs.iter().map(describe));
        responses.sort();

        let actual = responses.join(", ");
        ensure!(
            self.verdict == verdict && actual == hubs,
            "got {} ({actual}), expected {verdict} ({hubs})",
            self.verdict
        );
        Ok(self)
    }
}

/// Assigns the role `matching` to the first `count` hubs.
pub(crate) fn assign_matching_role(consortium: &mut Consortium<'_>, count: usize) -> Result<()> {
    let hubs = consortium.network.hubs().take(count);
    consortium.change_roster(&Vec::from_iter(hubs.map(|hub| format!("--roles={}=matching", hub.site.country))))
}

/// Publishes `values` for private matching only. Returns the object's UUID.
pub(crate) fn publish_matchable(hub: Hub<'_>, file: &Path, values: &[String]) -> Result<String> {
    std::fs::write(file, values.join("\n"))?;
    let published = hub.publish(file, &["--format", "list", "--label", "amber+strict", "--matchable"])?;
    Ok(published.objects.into_iter().next().context("nothing was published")?.uuid)
}

/// Refreshes a holder's offer and waits until the querying hub has it. Returns its number of values.
pub(crate) fn refresh_offer(network: &mut Network<'_>, holder: usize, asker: usize) -> Result<u64> {
    let offer: Value = network.hub(holder).run_json(&["match", "refresh"])?;
    let country = network.hub(holder).site.country.as_str();
    network.wait_for(asker, &format!("the offer of {country}"), DEADLINE, |hub| {
        let list: Value = hub.run_json(&["match", "list"])?;
        let peer = list["hubs"].as_array().into_iter().flatten().find(|peer| peer["hub"]["country"] == country);
        Ok((peer.and_then(|peer| peer["offer"]["at"].as_u64()) >= offer["at"].as_u64()).then_some(()))
    })?;
    offer["values"].as_u64().context("the offer has no number of values")
}

/// Runs `cresset match ask` or `show`, and checks that the exit code agrees with the verdict.
pub(crate) fn run_query(hub: Hub<'_>, arguments: &[&str]) -> Result<Query> {
    let output = hub.run_cli(&[&["--json", "match"], arguments].concat(), &[0, PENDING, NOT_FOUND])?;
    let query: Query = serde_json::from_slice(&output.stdout).with_context(|| {
        format!("no query: {}", String::from_utf8_lossy(&[output.stdout.clone(), output.stderr].concat()))
    })?;
    let exit_verdict = match output.status.code() {
        Some(0) => "match",
        Some(NOT_FOUND) => "no-match",
        _ => "unknown",
    };
    ensure!(query.verdict == exit_verdict, "the verdict is {}, and the exit code says {exit_verdict}", query.verdict);
    Ok(query)
}
