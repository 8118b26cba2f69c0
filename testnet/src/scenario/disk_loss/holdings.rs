//! Creates one of each kind of hub state, and compares it before and after the disk loss.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::fixture;
use crate::hub::{Hub, PENDING};
use crate::misp::client::Client;
use crate::network::Network;

const NOTHING_RELEASED: i32 = 4;
const POLICY: &str = r#"@id("not-to-estonia")
@words("an exercise: Estonia gets nothing from here")
forbid (principal, action == Action::"release", resource)
when { principal.country == "EE" };
"#;
const CONTACTS: &str = "[[contact]]\nrole = \"duty-officer\"\nname = \"Duty desk\"\nphones = [\"+43 1 555 0100\"]\n\
                        emails = [\"duty@hub.at.example\"]\nhours = \"24/7\"\nlanguages = [\"en\"]\n";

/// The hub that loses its disk.
pub(super) const AUSTRIA: usize = 0;
pub(super) const LUXEMBOURG: usize = 1;
pub(super) const DEADLINE: Duration = Duration::from_secs(90);

/// What Austria held when it was backed up.
pub(super) struct HubStateSnapshot {
    /// Uses the API key and pinned certificate from before the loss.
    client: Client,
    runtime: Runtime,
    /// Own and received, TLP:GREEN and TLP:RED.
    objects: Vec<String>,
    draft: String,
    seen: Vec<Value>,
}

impl HubStateSnapshot {
    pub(super) fn create(network: &mut Network<'_>, directory: &Path) -> Result<Self> {
        let write = |name: &str, content: &str| {
            let path = directory.join(name);
            std::fs::write(&path, content).map(|()| path)
        };
        let labelled = |name: &str, tags: Value| {
            let (uuid, mut event) = fixture::small(name);
            event["Event"]["Tag"] = tags.clone();
            event["Event"]["Attribute"][0]["Tag"] = tags;
            write(&format!("{name}.json"), &event.to_string()).map(|file| (uuid, file))
        };
        let mut objects = Vec::new();
        for (from, to, country) in [(AUSTRIA, LUXEMBOURG, "LU"), (LUXEMBOURG, AUSTRIA, "AT")] {
            for label in ["tlp:green", "tlp:red"] {
                let (uuid, file) = labelled(&format!("{label} for {country}"), json!([{ "name": label }]))?;
                network.hub(from).publish(&file, &["--to", country, "--lane", "urgent"])?;
                network.wait(to, label, DEADLINE, |hub| Ok(hub.show(&uuid)?.map(drop)))?;
                objects.push(uuid);
            }
        }
        let hub = network.hub(AUSTRIA);
        adopt_policy(hub, directory)?;
        hub.run(&["contacts", "state", text(&write("contacts.toml", CONTACTS)?)?], &[0])?;
        hub.run(&["publish", text(&labelled("unlabelled", json!([]))?.1)?], &[NOTHING_RELEASED])?;
        hub.run(&["publish", text(&fixture::write_small(directory, "on hold")?.1)?, "--hold", "24h"], &[PENDING])?;
        let client = Client::of(&hub)?;
        let runtime = Runtime::new()?;
        let (draft, mut event) = fixture::small("draft");
        event["Event"]["published"] = json!(false);
        runtime.block_on(client.post("events/add", event.to_string()))?;
        let mut holdings = Self { client, runtime, objects, draft, seen: Vec::new() };
        holdings.seen = holdings.look(hub)?;
        Ok(holdings)
    }

    /// Checks that the state is unchanged, and that the delayed publish now needs an operator, since it may have been cancelled
    /// after the backup.
    pub(super) fn check(&self, hub: Hub<'_>) -> Result<()> {
        for (before, now) in self.seen.iter().zip(self.look(hub)?) {
            ensure!(*before == now, "before the loss: {before}\nnow: {now}");
        }
        let waiting = ask(hub, &["publish", "waiting"], 0)?;
        ensure!(waiting["holds"][0]["refused"].is_string(), "the publish on hold is lost or will go out: {waiting}");
        let status = ask(hub, &["status"], 0)?;
        ensure!(status["unreadable_objects"] == 0 && status["unreadable_documents"] == 0, "status says {status}");
        Ok(())
    }

    fn look(&self, hub: Hub<'_>) -> Result<Vec<Value>> {
        let mut seen = Vec::new();
        for uuid in &self.objects {
            seen.push(hub.show(uuid)?.with_context(|| format!("the event {uuid} is missing"))?.native);
        }
        seen.push(serde_json::from_slice(
            &self.runtime.block_on(self.client.get(&format!("events/view/{}", self.draft)))?,
        )?);
        let case = ask(hub, &["review", "list"], 0)?["cases"][0]["id"].to_string();
        seen.push(ask(hub, &["review", "show", &case], 0)?);
        seen.push(ask(hub, &["account", "list"], 0)?);
        // Without `waiting`, which counts deliveries under way.
        seen.push(ask(hub, &["contacts"], 0)?["hubs"].take());
        seen.push(ask(hub, &["policy", "show"], 0)?);
        Ok(seen)
    }
}

pub(super) fn adopt_policy(hub: Hub<'_>, directory: &Path) -> Result<()> {
    let file = directory.join("national.cedar");
    std::fs::write(&file, POLICY)?;
    hub.run(&["policy", "adopt", text(&file)?, "--reason", "exercise"], &[0]).map(drop)
}

/// The JSON response of a command that must end with this exit code.
pub(super) fn ask(hub: Hub<'_>, arguments: &[&str], code: i32) -> Result<Value> {
    let output = hub.run(&[&["--json"], arguments].concat(), &[code])?;
    serde_json::from_slice(&output.stdout).context("invalid JSON")
}

pub(super) fn text(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}
