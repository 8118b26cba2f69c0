//! Sightings reach the event's owner, and Suricata loads the rules that a hub generates.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    ARRIVAL_DEADLINE, GROUP, ORGANISATION, PythonClientRunner, TestAccountCredentials, add_account,
    api_url_and_certificate, skip_check_unless_required,
};
use crate::eventually::poll_until_some;
use crate::fixture;
use crate::hub::Hub;
use crate::process::run_expecting_exit_codes as run_program;
use crate::story::StepReporter;

const PROGRAM: (&str, &str) = ("pymisp_sightings.py", include_str!("../../../clients/pymisp_sightings.py"));
const SURICATA: &str = "suricata";

/// One value of each network attribute type, with characters that are special in Suricata rules.
const DETECTED: [(&str, &str); 13] = [
    ("ip-dst", "198.51.100.7"),
    ("ip-src", "2001:db8::/48"),
    ("ip-dst|port", "198.51.100.7|8443"),
    ("ip-src|port", "198.51.100.7|53"),
    ("domain", "Beacon.example.org"),
    ("hostname", "a.beacon.example.org"),
    ("domain|ip", "pair.example.org|198.51.100.8"),
    ("url", "https://beacon.example.org/a;b\"c|d?e=\\f(g)"),
    ("url", "http://host.example.org"),
    ("user-agent", "Loader/1.0; \"x\") alert ip any any -> any any (sid:1;)"),
    ("ja3-fingerprint-md5", "e7d705a3286e19ea42f587b344ee6865"),
    ("filename", "invoice; \u{202e}fdp.exe"),
    ("email-attachment", "a b:c.doc"),
];
/// Number of rules expected for `DETECTED`.
const RULES: usize = 23;

#[derive(Debug, Deserialize)]
struct SightingScriptOutput {
    seconds: f64,
}

/// Checks a hub against two real tools. A PyMISP script reports sightings ("we saw this value") of `event`, which
/// must reach the hub `owner` that published it, but no unauthorised account. Then the intrusion detector Suricata
/// must load the rules that the hub generates.
pub(super) fn test_sightings_and_rules(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    owner: &Hub<'_>,
    event: &str,
) -> Result<()> {
    // Give the hub values from which to generate rules.
    publish_network_indicators(client)?;

    // Three accounts: one that reports, an outsider, and a reader at the owner's hub.
    let analyst = add_account(&client.hub, "sensors@hub.example", "--kind organisation")?;
    let outsider = add_unrelated_constituent(&client.hub)?;
    let (url, ca) = api_url_and_certificate(owner);
    let reader = add_account(owner, "sensors@other.example", "--kind person")?;

    // The script checks who sees the sightings, and saves the hub's rules in this file.
    let rules = client.directory.join("cresset.rules");
    let value = fixture::layer_value;
    let output: SightingScriptOutput = client.run_script(
        PROGRAM,
        json!({
            "analyst": analyst.key,
            "outsider": outsider.key,
            "owner": { "url": url, "ca": ca, "key": reader.key },
            "event": event,

            // The test event's values for three TLP levels.
            "green": value("green"),
            "amber": value("amber"),
            "strict": value("strict"),
            "organisation": ORGANISATION,
            "group": GROUP.name,
            "rules": rules,
        }),
    )?;
    story.print_text(&format!(
        "The sightings reached the event's owner in {:.0} s, and no unauthorised account.",
        output.seconds
    ));

    validate_rules_with_suricata(story, &rules, client.directory)
}

/// Adds a constituent from an unrelated organisation.
fn add_unrelated_constituent(hub: &Hub<'_>) -> Result<TestAccountCredentials> {
    let options = ["--organisation", "Shop", "--kind", "constituent"];
    let output =
        hub.run_cli(&[["--json", "account", "add", "sensors@shop.example"].as_slice(), &options].concat(), &[0])?;
    serde_json::from_slice(&output.stdout).context("no key for the outsider")
}

fn publish_network_indicators(client: &PythonClientRunner<'_>) -> Result<()> {
    let (uuid, mut event) = fixture::small("detected");
    event["Event"]["Tag"] = json!([{ "name": "tlp:clear" }, { "name": "PAP:CLEAR" }]);
    let attribute = |(number, (type_name, value)): (usize, &(&str, &str))| {
        json!({
            "uuid": fixture::uuid_of(&format!("detected {number}")), "type": type_name, "category": "Network activity",
            "to_ids": true, "value": value,
        })
    };
    event["Event"]["Attribute"] = DETECTED.iter().enumerate().map(attribute).collect::<Value>();
    let file = client.directory.join("detected.json");
    std::fs::write(&file, serde_json::to_vec_pretty(&event)?)?;
    client.hub.publish(&file, &[])?;
    poll_until_some("the event to be there", ARRIVAL_DEADLINE, || Ok(client.hub.fetch_object(&uuid)?.map(drop)))
}

/// Has Suricata load the rules, which fails at the first invalid one.
fn validate_rules_with_suricata(story: &StepReporter, rules: &Path, directory: &Path) -> Result<()> {
    let text = std::fs::read_to_string(rules)?;
    let count = text.lines().filter(|line| line.starts_with("alert ")).count();
    ensure!(count == RULES, "{count} rules instead of {RULES}:\n{text}");

    if Command::new(SURICATA).arg("-V").output().is_err() {
        return skip_check_unless_required("Suricata (Debian package `suricata`)", SURICATA);
    }
    let mut test = Command::new(SURICATA);
    test.args(["-T", "--init-errors-fatal", "-l"]).arg(directory).arg("-S").arg(rules);
    run_program(&mut test, &[0]).context("Suricata rejects the rules")?;
    story.print_text(&format!("Suricata accepts all {count} rules."));
    Ok(())
}
