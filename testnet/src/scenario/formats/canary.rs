//! Searches every command output and API route for the canary word in the samples' TLP:RED parts.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use reqwest::Method;
use serde_json::{Value, json};

use super::{PUBLISHER, RECIPIENT};
use crate::hub::{Hub, NOT_FOUND};
use crate::misp::client::Client;
use crate::network::Network;
use crate::story::StepReporter;

const CANARY: &str = "red-canary";
const RETURN_FORMATS: [&str; 5] = ["json", "csv", "text", "suricata", "stix2"];
/// Documents that are followed from the routes of the API's description.
const VISITS_MAX: usize = 500;

pub(super) fn check(story: &StepReporter, network: &Network<'_>, uuids: &[String]) -> Result<()> {
    // Positive control: the search must find the canary at the publisher.
    let (at_home, _) = search(network.hub(PUBLISHER), uuids)?;
    let shown = at_home.iter().filter(|place| place.starts_with("show ")).count();
    ensure!(shown == uuids.len(), "only {shown} samples show it at their own hub");
    ensure!(at_home.iter().any(|place| place.starts_with("events/view/")), "no route has it at the publisher");
    let (leaks, asked) = search(network.hub(RECIPIENT), uuids)?;
    ensure!(leaks.is_empty(), "the other hub has the TLP:RED word in {leaks:?}");
    story.say(&format!(
        "A cleared person finds it in {} answers at the publisher, and in none of {asked} at the other hub.",
        at_home.len()
    ));
    Ok(())
}

/// Returns the requests whose response contains the canary, and the total number of requests.
fn search(hub: Hub<'_>, uuids: &[String]) -> Result<(Vec<String>, usize)> {
    let mut answers = Vec::new();
    let others = ["list", "held", "review list", "log AT --limit 200", "search *.example"].map(str::to_owned);
    for command in uuids.iter().map(|uuid| format!("show {uuid}")).chain(others) {
        let arguments: Vec<&str> = std::iter::once("--json").chain(command.split(' ')).collect();
        let output = hub.run(&arguments, &[0, NOT_FOUND])?;
        answers.push((command.clone(), String::from_utf8_lossy(&output.stdout).into_owned()));
    }
    let client = Client::with(&hub, "canary@hub.example", "--kind person --cleared")?;
    answers.extend(tokio::runtime::Runtime::new()?.block_on(crawl(&client, uuids))?);
    let asked = answers.len();
    Ok((answers.into_iter().filter(|(_, text)| text.contains(CANARY)).map(|(place, _)| place).collect(), asked))
}

/// Fetches every OpenAPI route with no parameter or an object UUID, and follows the links in TAXII and CSAF listings.
async fn crawl(client: &Client, uuids: &[String]) -> Result<Vec<(String, String)>> {
    let description: Value = serde_json::from_slice(&client.get("openapi.json").await?)?;
    let paths = description["paths"].as_object().into_iter().flatten().filter(|(_, item)| item.get("get").is_some());
    let mut targets: Vec<String> =
        paths.map(|(path, _)| path[1..].to_owned()).filter(|path| !path.contains('{')).collect();
    targets.push(".well-known/csaf/provider-metadata.json".to_owned());
    targets.extend(uuids.iter().flat_map(|uuid| [format!("events/view/{uuid}"), format!("feeds/files/{uuid}")]));
    let mut answers = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some(target) = targets.pop() {
        if seen.insert(target.clone()) {
            ensure!(seen.len() <= VISITS_MAX, "more than {VISITS_MAX} documents");
            let answer = client.request(Method::GET, &target).send().await?;
            let status = answer.status();
            let text = answer.text().await?;
            ensure!(!status.is_server_error() && status.as_u16() != 429, "{target}: {status}");
            targets.extend(links(&target, &text));
            answers.push((target, text));
        }
    }
    for route in ["events/restSearch", "attributes/restSearch"] {
        for format in RETURN_FORMATS {
            let answer = client.post(route, json!({ "returnFormat": format }).to_string()).await?;
            answers.push((format!("{route} {format}"), String::from_utf8_lossy(&answer).into_owned()));
        }
    }
    Ok(answers)
}

/// Paths on this hub that a response names.
fn links(target: &str, text: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(text).unwrap_or_default();
    let ids =
        document["collections"].as_array().into_iter().flatten().filter_map(|collection| collection["id"].as_str());
    let roots = document["api_roots"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let roots = roots.filter_map(|root| Some(format!("{}collections/", root.get(root.find("taxii2/")?..)?)));
    let urls = text
        .split('"')
        .filter(|_| target.contains("csaf"))
        .filter_map(|word| word.strip_prefix("https://")?.split_once('/'));
    let files = urls
        .map(|(_, path)| path.to_owned())
        .filter(|path| path.starts_with("csaf/") || path.starts_with(".well-known/csaf/"));
    ids.map(|id| format!("{target}{id}/objects/")).chain(roots).chain(files).collect()
}
