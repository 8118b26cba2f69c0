//! `cresset-testnet up --samples`: accounts and an event to try things with.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::fixture::{self, BEACON_UUID, GREEN_VALUE};
use crate::hub::Hub;
use crate::network::Network;
use crate::story::Story;
use crate::topology::Topology;

/// Accounts of every hub, with their options. Each sees a different part of the sample event.
const ACCOUNTS: [(&str, &[&str]); 3] = [
    ("misp", &["--kind", "organisation", "--organisation", "National CERT", "--publishes"]),
    ("analyst", &["--kind", "person", "--organisation", "National CERT", "--cleared"]),
    ("hospital", &["--kind", "constituent", "--organisation", "City Hospital", "--contributes"]),
];

/// Adds the accounts at every hub, and publishes the sample event from the first hub to the group and the last hub.
pub(crate) fn add(story: &Story, network: &mut Network<'_>, topology: &Topology, group: &str) -> Result<()> {
    for hub in network.hubs() {
        for (name, options) in ACCOUNTS {
            add_account(hub, name, options)?;
        }
    }
    story.say("Every hub has the accounts misp, analyst and hospital. Their API keys are NAME.key in its directory.");
    let event = fixture::write_beacon(&topology.root, group)?;
    let mut options = vec!["--group", group];
    if let [_, .., last] = topology.hubs.as_slice() {
        options.extend(["--to", &last.country]);
        network.hub(0).publish(&event, &options)?;
        network.wait_until_equal()?;
        story.say(&format!("{} published; its TLP:RED part went to {} only.", event.display(), last.name));
    }
    Ok(())
}

/// Commands to paste into a shell.
pub(crate) fn suggestions(topology: &Topology, has_samples: bool) -> Vec<String> {
    let (Some(first), Some(last)) = (topology.hubs.first(), topology.hubs.last()) else { return Vec::new() };
    let (from, to) = (first.country.to_lowercase(), last.country.to_lowercase());
    let mut lines =
        vec![format!("cd {}", topology.root.display()), format!("cresset --config {from}/cresset.toml peers")];
    lines.push(format!("cresset --config {from}/cresset.toml console link {}", crate::console::DUTY_OFFICER));
    if has_samples {
        lines.extend([
            format!("cresset --config {from}/cresset.toml marking beacon-event.json"),
            format!("cresset --config {to}/cresset.toml search {GREEN_VALUE}"),
            format!("cresset --config {to}/cresset.toml show {BEACON_UUID}"),
            format!("curl --cacert {to}/data/national/certificate.pem -H \"Authorization: $(cat {to}/misp.key)\" \\"),
            format!("  https://127.0.0.1:{}/events/view/{BEACON_UUID}", last.national_port),
        ]);
    }
    lines
}

fn add_account(hub: Hub<'_>, name: &str, options: &[&str]) -> Result<()> {
    #[derive(Deserialize)]
    struct Added {
        key: String,
    }
    let output = hub.run(&[&["--json", "account", "add", name], options].concat(), &[0])?;
    let added: Added = serde_json::from_slice(&output.stdout).context("`account add` printed no key")?;
    let path = hub.site.directory.join(format!("{name}.key"));
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| writeln!(file, "{}", added.key))
        .with_context(|| format!("cannot write `{}`", path.display()))
}
