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

pub(super) fn check_canary_reaches_no_peer(
    story: &StepReporter,
    network: &Network<'_>,
    uuids: &[String],
) -> Result<()> {
    // Positive control: the search must find the canary at the publisher.
    let (at_publisher, _) = search_for_canary(network.hub(PUBLISHER), uuids)?;
    let shown = at_publisher.iter().filter(|place| place.starts_with("show ")).count();
    ensure!(shown == uuids.len(), "only {shown} samples show it at their own hub");
    ensure!(at_publisher.iter().any(|place| place.starts_with("events/view/")), "no route has it at the publisher");

    let (leaks, request_count) = search_for_canary(network.hub(RECIPIENT), uuids)?;
    ensure!(leaks.is_empty(), "the other hub has the TLP:RED word in {leaks:?}");
    story.print_text(&format!(
        "A cleared person finds it in {} answers at the publisher, and in none of {request_count} at the other hub.",
        at_publisher.len()
    ));
    Ok(())
}

/// Returns the requests whose response contains the canary, and the total number of requests.
fn search_for_canary(hub: Hub<'_>, uuids: &[String]) -> Result<(Vec<String>, usize)> {
    let mut answers = Vec::new();
    let others = ["list", "review held", "review list", "log AT --limit 200", "search *.example"].map(str::to_owned);
    for command in uuids.iter().map(|uuid| format!("show {uuid}")).chain(others) {
        let arguments: Vec<&str> = std::iter::once("--json").chain(command.split(' ')).collect();
        let output = hub.run_cli(&arguments, &[0, NOT_FOUND])?;
        answers.push((command.clone(), String::from_utf8_lossy(&output.stdout).into_owned()));
    }

    let client = Client::create_account(&hub, "canary@hub.example", "--kind person --cleared")?;
    answers.extend(tokio::runtime::Runtime::new()?.block_on(crawl_api_routes(&client, uuids))?);

    let request_count = answers.len();
    Ok((answers.into_iter().filter(|(_, text)| text.contains(CANARY)).map(|(place, _)| place).collect(), request_count))
}

/// Fetches every OpenAPI route with no parameter or an object UUID, and follows the links in TAXII and CSAF listings.
async fn crawl_api_routes(client: &Client, uuids: &[String]) -> Result<Vec<(String, String)>> {
    let mut targets = fetch_parameterless_routes(client).await?;
    // The samples are stale, which must not be what keeps the canary out.
    targets.extend(
        ["feeds/blocklist/text", "feeds/blocklist/rpz", "intelmq/events"].map(|route| format!("{route}?min_score=0")),
    );
    targets.push(".well-known/csaf/provider-metadata.json".to_owned());
    targets.extend(uuids.iter().flat_map(|uuid| [format!("events/view/{uuid}"), format!("feeds/files/{uuid}")]));

    let mut responses = Vec::new();
    let mut visited = BTreeSet::new();
    while let Some(target) = targets.pop() {
        if !visited.insert(target.clone()) {
            continue;
        }
        ensure!(visited.len() <= VISITS_MAX, "more than {VISITS_MAX} documents");

        let text = fetch_text(client, &target).await?;
        targets.extend(extract_links(&target, &text));
        responses.push((target, text));
    }

    responses.extend(search_in_every_format(client).await?);
    Ok(responses)
}

/// Fetches a route. A failed or throttled request is an error, because it could hide a leak.
async fn fetch_text(client: &Client, target: &str) -> Result<String> {
    let response = client.build_authenticated_request(Method::GET, target).send().await?;
    let status = response.status();
    let text = response.text().await?;
    ensure!(!status.is_server_error() && status.as_u16() != 429, "{target}: {status}");
    Ok(text)
}

/// Runs both searches in each export format, any of which could leak by itself.
async fn search_in_every_format(client: &Client) -> Result<Vec<(String, String)>> {
    let mut responses = Vec::new();
    for route in ["events/restSearch", "attributes/restSearch"] {
        for format in RETURN_FORMATS {
            let response = client.post(route, json!({ "returnFormat": format, "min_score": 0 }).to_string()).await?;
            responses.push((format!("{route} {format}"), String::from_utf8_lossy(&response).into_owned()));
        }
    }
    Ok(responses)
}

/// Lists the GET routes of the hub's OpenAPI description that have no path parameter.
async fn fetch_parameterless_routes(client: &Client) -> Result<Vec<String>> {
    let description: Value = serde_json::from_slice(&client.get("openapi.json").await?)?;
    let Some(paths) = description["paths"].as_object() else {
        return Ok(Vec::new());
    };

    let readable = paths.iter().filter(|(_, item)| item.get("get").is_some());
    Ok(readable.map(|(path, _)| path[1..].to_owned()).filter(|path| !path.contains('{')).collect())
}

/// Paths on this hub that a response names.
fn extract_links(target: &str, text: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(text).unwrap_or_default();
    let mut paths = Vec::new();

    if let Some(collections) = document["collections"].as_array() {
        for id in collections.iter().filter_map(|collection| collection["id"].as_str()) {
            paths.push(format!("{target}{id}/objects/"));
        }
    }

    if let Some(roots) = document["api_roots"].as_array() {
        paths.extend(roots.iter().filter_map(to_collections_path));
    }

    // CSAF listings have URLs in many fields, so look at every quoted string.
    if target.contains("csaf") {
        paths.extend(text.split('"').filter_map(parse_csaf_path));
    }
    paths
}

/// The path that lists the collections of a TAXII API root.
fn to_collections_path(root: &Value) -> Option<String> {
    let url = root.as_str()?;
    let path = url.get(url.find("taxii2/")?..)?;
    Some(format!("{path}collections/"))
}

/// The path of `url`, if it leads to a CSAF document or listing.
fn parse_csaf_path(url: &str) -> Option<String> {
    let (_host, path) = url.strip_prefix("https://")?.split_once('/')?;
    let is_csaf = path.starts_with("csaf/") || path.starts_with(".well-known/csaf/");
    is_csaf.then(|| path.to_owned())
}
