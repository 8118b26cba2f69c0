//! Creates one of each kind of hub state, and compares it before and after the disk loss.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::fixture;
use crate::hub::{Hub, PENDING};
use crate::misp::client::Client;
use crate::network::Network;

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
    state: Vec<Value>,
}

impl HubStateSnapshot {
    /// Gives Austria one of each kind of state, and records how the hub shows it.
    pub(super) fn populate_hub_and_capture(network: &mut Network<'_>, directory: &Path) -> Result<Self> {
        let objects = exchange_events(network, directory)?;

        let hub = network.hub(AUSTRIA);
        adopt_policy(hub, directory)?;
        let contacts = directory.join("contacts.toml");
        std::fs::write(&contacts, CONTACTS)?;
        hub.run_cli(&["peer", "contacts", "state", path_to_str(&contacts)?], &[0])?;
        queue_unreleased_events(hub, directory)?;

        // An API account, and a draft that it owns.
        let client = Client::create_default_account(&hub)?;
        let runtime = Runtime::new()?;
        let (draft, mut event) = fixture::small("draft");
        event["Event"]["published"] = json!(false);
        runtime.block_on(client.post("events/add", event.to_string()))?;

        let mut holdings = Self { client, runtime, objects, draft, state: Vec::new() };
        holdings.state = holdings.read_state(hub)?;
        Ok(holdings)
    }

    /// Checks that the state is unchanged, and that the delayed publish now needs an operator, since it may have been cancelled
    /// after the backup.
    pub(super) fn check_unchanged(&self, hub: Hub<'_>) -> Result<()> {
        for (before, now) in self.state.iter().zip(self.read_state(hub)?) {
            ensure!(*before == now, "before the loss: {before}\nnow: {now}");
        }
        let waiting = run_json(hub, &["review", "waiting"], 0)?;
        ensure!(waiting["holds"][0]["refused"].is_string(), "the publish on hold is lost or will go out: {waiting}");
        let status = run_json(hub, &["status"], 0)?;
        ensure!(status["unreadable_objects"] == 0 && status["unreadable_documents"] == 0, "status says {status}");
        Ok(())
    }

    fn read_state(&self, hub: Hub<'_>) -> Result<Vec<Value>> {
        let mut state = Vec::new();
        for uuid in &self.objects {
            state.push(hub.fetch_object(uuid)?.with_context(|| format!("the event {uuid} is missing"))?.native);
        }
        state.push(serde_json::from_slice(
            &self.runtime.block_on(self.client.get(&format!("events/view/{}", self.draft)))?,
        )?);
        let case = run_json(hub, &["review", "list"], 0)?["cases"][0]["id"].to_string();
        state.push(run_json(hub, &["review", "show", &case], 0)?);

        // Without the last use, which the request above has changed.
        let mut list = run_json(hub, &["account", "list"], 0)?;
        for account in list["accounts"].as_array_mut().context("the list has no accounts")? {
            account["last_use"].take();
        }
        state.push(list);

        // Without `waiting`, which counts deliveries under way.
        state.push(run_json(hub, &["peer", "contacts"], 0)?["hubs"].take());
        state.push(run_json(hub, &["policy", "show"], 0)?);
        Ok(state)
    }
}

/// Sends a TLP:GREEN and a TLP:RED event in each direction, and returns their UUIDs.
fn exchange_events(network: &mut Network<'_>, directory: &Path) -> Result<Vec<String>> {
    let mut objects = Vec::new();
    for (from, to, country) in [(AUSTRIA, LUXEMBOURG, "LU"), (LUXEMBOURG, AUSTRIA, "AT")] {
        for label in ["tlp:green", "tlp:red"] {
            let name = format!("{label} for {country}");
            let (uuid, file) = write_tagged_event(directory, &name, json!([{ "name": label }]))?;
            network.hub(from).publish(&file, &["--to", country, "--lane", "urgent"])?;
            network.wait_for(to, label, DEADLINE, |hub| Ok(hub.fetch_object(&uuid)?.map(drop)))?;
            objects.push(uuid);
        }
    }
    Ok(objects)
}

/// Leaves one event waiting for its label, and one for its delay to end.
fn queue_unreleased_events(hub: Hub<'_>, directory: &Path) -> Result<()> {
    let (_, unlabelled) = write_tagged_event(directory, "unlabelled", json!([]))?;
    hub.run_cli(&["publish", path_to_str(&unlabelled)?], &[PENDING])?;
    let (_, delayed) = fixture::write_small(directory, "on hold")?;
    hub.run_cli(&["publish", path_to_str(&delayed)?, "--hold", "24h"], &[PENDING])?;
    Ok(())
}

/// Writes a small event with `tags` on itself and on its attribute, and returns its UUID and file.
fn write_tagged_event(directory: &Path, name: &str, tags: Value) -> Result<(String, PathBuf)> {
    let (uuid, mut event) = fixture::small(name);
    event["Event"]["Tag"] = tags.clone();
    event["Event"]["Attribute"][0]["Tag"] = tags;

    let file = directory.join(format!("{name}.json"));
    std::fs::write(&file, event.to_string())?;
    Ok((uuid, file))
}

pub(super) fn adopt_policy(hub: Hub<'_>, directory: &Path) -> Result<()> {
    let file = directory.join("national.cedar");
    std::fs::write(&file, POLICY)?;
    hub.run_cli(&["policy", "adopt", path_to_str(&file)?, "--reason", "exercise"], &[0]).map(drop)
}

/// The JSON response of a command that must end with this exit code.
pub(super) fn run_json(hub: Hub<'_>, arguments: &[&str], code: i32) -> Result<Value> {
    let output = hub.run_cli(&[&["--json"], arguments].concat(), &[code])?;
    serde_json::from_slice(&output.stdout).context("invalid JSON")
}

pub(super) fn path_to_str(path: &Path) -> Result<&str> {
    path.to_str().context("the path is not UTF-8")
}
