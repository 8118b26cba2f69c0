//! `cresset-testnet up --samples`: an event, and commands to try.

use anyhow::Result;

use crate::accounts::DUTY_OFFICER;
use crate::fixture::{self, BEACON_UUID, GREEN_VALUE};
use crate::network::Network;
use crate::story::StepReporter;
use crate::topology::Topology;

/// Publishes the sample event from the first hub to the group and the last hub.
pub(crate) fn publish_sample_event(
    story: &StepReporter,
    network: &mut Network<'_>,
    topology: &Topology,
    group: &str,
) -> Result<()> {
    let event = fixture::write_beacon(&topology.root, group)?;
    let mut options = vec!["--group", group];
    if let [_, .., last] = topology.hubs.as_slice() {
        options.extend(["--to", &last.country]);
        network.hub(0).publish(&event, &options)?;
        network.wait_until_synchronised()?;
        story.print_text(&format!("{} published; its TLP:RED part went to {} only.", event.display(), last.name));
    }
    Ok(())
}

/// Commands to paste into a shell.
pub(crate) fn suggest_commands(topology: &Topology, has_samples: bool) -> Vec<String> {
    let (Some(first), Some(last)) = (topology.hubs.first(), topology.hubs.last()) else { return Vec::new() };
    let from = first.country.to_lowercase();
    let to = last.country.to_lowercase();
    let mut lines =
        vec![format!("cd {}", topology.root.display()), format!("cresset --config {from}/cresset.toml peer list")];
    lines.push(format!("cresset --config {from}/cresset.toml account link {DUTY_OFFICER}"));
    if has_samples {
        lines.extend([
            format!("cresset --config {from}/cresset.toml policy marking beacon-event.json"),
            format!("cresset --config {to}/cresset.toml search {GREEN_VALUE}"),
            format!("cresset --config {to}/cresset.toml show {BEACON_UUID}"),
            format!("curl --cacert {to}/data/national/certificate.pem -H \"Authorization: $(cat {to}/misp.key)\" \\"),
            format!("  https://127.0.0.1:{}/events/view/{BEACON_UUID}", last.national_port),
        ]);
    }
    lines
}
