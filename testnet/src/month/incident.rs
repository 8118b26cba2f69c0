//! The incident with which the month ends, and which the console's guide follows: a flaw in a VPN gateway is used against grid
//! operators in several countries.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::invented::{self, DemoDataGenerator, LATEST_CAMPAIGN};
use super::write_hub_file;
use crate::hub::Hub;

const CVE: &str = "CVE-2026-990077";
const COMMAND_SERVER: &str = "203.0.113.250";
const COMMAND_DOMAIN: &str = "sync.grid-maintenance.example";
const WEB_SHELL: &str = "5d2c0a4f1b7e93c86a1f04d7e2b95c3870a6e1d4f92b3c5e8a07d61f4b2c9e35";
const GATEWAY: &str = "cpe:2.3:o:example:vpn_gateway";
/// A server of the first constituent.
const VICTIM: &str = "198.51.100.10";

/// Account, organisation, sector, network, and version of the gateway. The third has the fix.
const CONSTITUENTS: [(&str, &str, &str, &str, &str); 3] = [
    ("soc.alpengrid.example", "Alpengrid Transmission", "energy", "198.51.100.0/28", "4.1"),
    ("it.city-water.example", "City Waterworks", "drinking-water", "198.51.100.16/28", "4.1"),
    ("soc.harbour.example", "Harbour Authority", "transport", "198.51.100.32/28", "4.2"),
];

/// Publishes what the hubs found on the last day. Returns the UUIDs of the objects that the critical alert refers to.
pub(super) fn set_up_demo_incident(hubs: &[Hub<'_>], author: &mut DemoDataGenerator<'_>) -> Result<Vec<String>> {
    let related = publish_incident_advisory_and_events(hubs, author)?;
    publish_infection(&hubs[0], author.now)?;
    hubs.iter().try_for_each(|hub| add_constituents_and_catalogue(hub, author.now))?;
    Ok(related)
}

/// Publishes the advisory and two events about the web shell, and returns their UUIDs.
fn publish_incident_advisory_and_events(hubs: &[Hub<'_>], author: &mut DemoDataGenerator<'_>) -> Result<Vec<String>> {
    let hub = |n: usize| &hubs[n % hubs.len()];
    let web_shell = [
        ("ip-dst", "Network activity", COMMAND_SERVER, "Command server of the web shell"),
        ("domain", "Network activity", COMMAND_DOMAIN, "Resolved to the command server"),
        ("sha256", "Payload delivery", WEB_SHELL, "The web shell, stored as healthcheck.cgi"),
        ("vulnerability", "External analysis", CVE, "Used for the first access"),
    ];

    let advisory = invented::build_advisory("VPN Gateway", "Authentication bypass", 77, author.now);
    let breach = build_event(author, hub(2), "three grid operators breached through their VPN gateways", &web_shell);
    let callback =
        build_event(author, hub(1), "a transmission operator's gateway calls a known server", &web_shell[..2]);
    let documents = [(1, advisory), (2, breach.to_string()), (1, callback.to_string())];

    let mut related = Vec::new();
    for (n, document) in documents {
        let published = hub(n).publish(&write_hub_file(hub(n), "incident.json", &document)?, &[])?;
        related.push(published.objects.first().context("nothing was published")?.uuid.clone());
    }
    Ok(related)
}

/// Publishes a sinkhole's report that one of the constituents is infected too.
fn publish_infection(hub: &Hub<'_>, now: i64) -> Result<()> {
    let infection = json!({ "feed.name": "Sinkhole", "tlp": "GREEN", "classification.type": "infected-system", "malware.name": "coldspark",
        "source.ip": VICTIM, "destination.ip": COMMAND_SERVER, "time.source": invented::format_time(now - 3_600) });
    hub.publish(&write_hub_file(hub, "Sinkhole.ndjson", &format!("{infection}\n"))?, &[])?;
    Ok(())
}

/// Gives a hub its constituents and a catalogue of exploited vulnerabilities.
fn add_constituents_and_catalogue(hub: &Hub<'_>, now: i64) -> Result<()> {
    for (name, organisation, sector, network, version) in CONSTITUENTS {
        let add = ["account", "add", name, "--organisation", organisation, "--kind", "constituent", "--need-to-know"];
        hub.run_cli(&[&add[..], &["--sector", sector]].concat(), &[0])?;
        hub.run_cli(
            &["account", "assets", name, "--network", network, "--product", &format!("{GATEWAY}:{version}")],
            &[0],
        )?;
    }
    let day = |seconds: i64| invented::format_time(seconds)[..10].to_owned();
    let catalogue = json!({ "title": "Invented catalogue", "catalogVersion": day(now), "dateReleased": invented::format_time(now), "count": 1,
        "vulnerabilities": [{ "cveID": CVE, "vendorProject": "Example Controls", "product": "VPN Gateway",
            "vulnerabilityName": "Example Controls VPN Gateway Authentication Bypass", "dateAdded": day(now),
            "shortDescription": "The diagnostics page needs no login.", "requiredAction": "Update to 4.2.",
            "dueDate": day(now + 7 * super::DAY_S), "knownRansomwareCampaignUse": "Unknown" }] });
    let file = write_hub_file(hub, "exploited.json", &catalogue.to_string())?;
    hub.run_cli(&["reference", "exploited", "import", &file.to_string_lossy()], &[0]).map(drop)
}

fn build_event(
    author: &mut DemoDataGenerator<'_>,
    hub: &Hub<'_>,
    title: &str,
    values: &[(&str, &str, &str, &str)],
) -> Value {
    let mut event = author.generate_campaign_event(LATEST_CAMPAIGN, &hub.site.name, "green");
    let attributes = values.iter().map(|(kind, category, value, comment)| {
        json!({ "type": kind, "category": category, "value": value, "comment": comment, "to_ids": *kind != "vulnerability" })
    });
    event["Event"]["info"] = json!(format!("{}: {title}", LATEST_CAMPAIGN.name));
    event["Event"]["Attribute"] = attributes.collect();
    event
}
