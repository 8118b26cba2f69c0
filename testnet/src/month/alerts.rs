//! Alerts for the demo month. Most are cleared; the latest await the duty officer.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::attachment::SparseTestFile;
use crate::hub::{Hub, PENDING};
use crate::network::Network;

const ARRIVAL_DEADLINE: Duration = Duration::from_secs(60);
/// Alerts from this day on stay open; the others get their all-clear after three days.
const OPEN_FROM: u64 = 27;
/// Alerts of this day are not acknowledged yet.
const LAST_DAY: u64 = super::DAYS;

struct DemoAlert {
    day: u64,
    /// Index of the sending hub.
    hub: usize,
    title: &'static str,
    description: &'static str,
    options: &'static str,
    /// Longitude and latitude of a sensor's report.
    position: Option<[f64; 2]>,
}

const fn build_demo_alert(
    day: u64,
    hub: usize,
    title: &'static str,
    description: &'static str,
    options: &'static str,
) -> DemoAlert {
    DemoAlert { day, hub, title, description, options, position: None }
}

#[rustfmt::skip]
static PLAN: [DemoAlert; 9] = [
    build_demo_alert(5, 2, "Loader spreads through ferry booking mails", "Port agents in two countries opened the attachment.",
        "--severity medium --label green --kind threat --sector transport --country EE,FI --aware-at 3h"),
    build_demo_alert(11, 1, "Phishing wave against online banking", "Text messages lead to a copy of the login page.",
        "--severity medium --label clear --kind threat --sector banking --country LU,BE --aware-at 95m"),
    build_demo_alert(17, 0, "Ransomware in two hospital networks", "Both were entered through the same remote access tool.",
        "--severity high --label green --kind incident --sector health --country AT --aware-at 40m"),
    build_demo_alert(22, 1, "Outage of a payment network", "Communication check. Acknowledge and do nothing else.",
        "--severity high --label green --kind incident --sector banking --country LU --exercise"),
    build_demo_alert(27, 0, "Exposed pump controllers are being scanned", "The scans try default passwords. Take the web interface offline.",
        "--severity medium --label green --kind vulnerability --sector drinking-water --country AT,SI,CZ --aware-at 2h"),
    DemoAlert { position: Some([5.2, 55.4]), ..build_demo_alert(28, 1, "Vessel loiters near a North Sea cable", "It has crossed the route four times at low speed.",
        "--severity low --label green --kind sensor --sector undersea --sensor ais --asset cable-segment-12 --aware-at 25m") },
    build_demo_alert(29, 1, "Botnet uses home routers as proxies", "Logins from these relays bypass country filters.",
        "--severity low --label clear --kind threat --sector digital-infrastructure --country LU,FR --aware-at 5h"),
    DemoAlert { position: Some([24.3, 59.75]), ..build_demo_alert(30, 2, "Anchor noise at a cable in the Gulf of Finland", "Acoustic sensing shows a dragged anchor two kilometres from the cable.",
        "--severity high --label green --kind sensor --sector undersea --country EE,FI --sensor das --asset cable-segment-4 --aware-at 12m") },
    build_demo_alert(30, 2, "Grid operators' VPN gateways are compromised", "The same web shell is on the gateways of three operators. Check yours against the related indicators.",
        "--severity critical --label green --kind large-scale --sector energy --country EE,LV,LT --aware-at 35m"),
];

/// The alerts that were sent, each with its place in the plan.
#[derive(Default)]
pub(super) struct SentDemoAlerts(Vec<(&'static DemoAlert, String)>);

impl SentDemoAlerts {
    /// Sends, acknowledges and clears what belongs to a day. The last alert of the month refers to `related`.
    pub(super) fn simulate_alerts_for_day(
        &mut self,
        day: u64,
        network: &mut Network<'_>,
        related: &[String],
    ) -> Result<()> {
        self.clear_old_alerts(day, network)?;

        for (number, planned) in PLAN.iter().enumerate().filter(|(_, planned)| planned.day == day) {
            let related = if number + 1 == PLAN.len() { related } else { &[] };
            self.0.push((planned, send_and_acknowledge_alert(network, planned, related)?));
        }

        if day == LAST_DAY {
            self.ask_open_question(network)?;
        }
        Ok(())
    }

    /// Clears the alerts that are three days old, except those that stay open.
    fn clear_old_alerts(&self, day: u64, network: &Network<'_>) -> Result<()> {
        let hubs = network.hubs().count();
        for (planned, id) in &self.0 {
            if planned.day < OPEN_FROM && planned.day + 3 == day {
                let sender = network.hub(planned.hub % hubs);
                sender.run_cli(&["alert", "clear", id, "--note", "No new cases for two days."], &[0])?;
            }
        }
        Ok(())
    }

    /// Leaves an unanswered question about the oldest open alert.
    fn ask_open_question(&self, network: &Network<'_>) -> Result<()> {
        if network.hubs().count() > 1
            && let Some((_, id)) = self.0.iter().find(|(planned, _)| planned.day == OPEN_FROM)
        {
            let question = "Which firmware versions did the scans look for?";
            network.hub(1).run_cli(&["alert", "ask", id, "--text", question], &[0])?;
        }
        Ok(())
    }
}

/// Sends an alert, has the other hubs acknowledge it, and returns its id.
fn send_and_acknowledge_alert(network: &mut Network<'_>, planned: &DemoAlert, related: &[String]) -> Result<String> {
    let hubs = network.hubs().count();
    let sender = planned.hub % hubs;
    let id = send_demo_alert(&network.hub(sender), planned, related)?;

    // Leave the last day's alerts unacknowledged at the first hub, whose console the demo shows.
    let first_hub = if planned.day == LAST_DAY { 1 } else { 0 };
    for n in (first_hub..hubs).filter(|n| *n != sender) {
        network.wait_for(n, "an alert to arrive", ARRIVAL_DEADLINE, |hub| {
            hub.run_cli(&["alert", "ack", &id], &[0]).map(Some)
        })?;
    }

    if planned.day == LAST_DAY && planned.position.is_some() {
        attach_recording(&network.hub(sender), &network.hub(0).site.country, &id)?;
    }
    Ok(id)
}

/// Attaches a recording to the sensor alert that the hub has just sent.
fn attach_recording(hub: &Hub<'_>, to: &str, alert: &str) -> Result<()> {
    // With fewer than three hubs, sender and recipient may be the same.
    if hub.site.country == to {
        return Ok(());
    }
    let recording = SparseTestFile::create(hub.site.directory.join("segment-4.h5"), 24)?;
    let mut command = hub.command(&["object", "attachment", "add", "--kind", "sensor", "--label", "amber", "--to", to]);
    command.args(["--title", "Acoustic recording of the dragged anchor", "--about", alert]).arg(&recording.path);
    crate::process::run_expecting_exit_codes(
        command.arg("--geometry").arg(hub.site.directory.join("position.json")),
        &[0, PENDING],
    )
    .map(drop)
}

fn send_demo_alert(hub: &Hub<'_>, planned: &DemoAlert, related: &[String]) -> Result<String> {
    let mut command =
        hub.command(&["--json", "alert", "send", "--title", planned.title, "--description", planned.description]);
    command.args(planned.options.split_whitespace());
    command.args(related.iter().flat_map(|uuid| ["--related", uuid]));
    if let Some(position) = planned.position {
        let file = hub.site.directory.join("position.json");
        std::fs::write(&file, json!({ "type": "Point", "coordinates": position }).to_string())?;
        command.arg("--geometry").arg(file);
    }
    let sent: Value = serde_json::from_slice(&crate::process::run_expecting_exit_codes(&mut command, &[0])?.stdout)?;
    sent["id"].as_str().map(str::to_owned).context("`alert send` printed no id")
}
