//! Sends events with differently restricted attributes, and checks what the hubs, auditors and transfer files see.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::{GROUP, TransfersScenario, deliver_files_until_probe_succeeds};
use crate::answers::SearchCommandJson;
use crate::consortium::{BRIDGE, Consortium, DEADLINE, MEMBER};
use crate::eventually::poll_until_some;
use crate::hub::{Hub, NOT_FOUND};
use crate::process::run_expecting_exit_codes;
use crate::{audit, fixture, withdrawal};

/// The attributes of each event, with the tag that limits each.
const LAYERS: [(&str, &str); 7] = [
    ("green", "tlp:green"),
    ("unadmitted", r#"cresset:purpose="advertising""#),
    ("unexported", r#"cresset:purpose="west-only""#),
    ("amber", "tlp:amber"),
    ("strict", "tlp:amber+strict"),
    ("red", "tlp:red"),
    ("victim", "tlp:green"),
];
const IN_BRIDGE_FILES: &str = "green unadmitted";
const IN_THE_NORTH: &str = "green";
const BEHIND_THE_AIR_GAP: &str = "green unadmitted unexported amber";

const SENDING_BRIDGE_RULE: &str = r#"@id("west-only")
@words("meant for the west alone")
forbid (principal, action == Action::"export", resource) when { resource.purposes.contains("west-only") };
"#;
const RECEIVING_BRIDGE_RULE: &str = r#"@id("no-advertising")
@words("the north takes nothing that was collected for advertising")
forbid (principal, action == Action::"admit", resource) when { resource.purposes.contains("advertising") };
"#;
/// Without this rule, an account whose assets cover a victim would export it over the air gap.
const AUSTRIAN_RULE: &str = r#"@id("no-victims-to-machines")
@words("identifies a victim: never exported")
forbid (principal, action == Action::"export", resource) when { resource.role == "victim" };
"#;

/// One event of Austria, and one of the bridge itself, so that each sender has a victim and TLP:RED.
pub(super) struct Events {
    member: Event,
    bridge: Event,
}

struct Event {
    uuid: String,
    /// Its owner's country.
    owner: String,
}

impl Event {
    fn layer_value(&self, layer: &str) -> String {
        format!("{layer}-of-{}.canary.example.org", self.owner.to_lowercase())
    }

    /// The layers whose values are in a text.
    fn find_layers_in_text(&self, text: &str) -> String {
        let layers = LAYERS.iter().map(|(layer, _)| *layer);
        Vec::from_iter(layers.filter(|layer| text.contains(&self.layer_value(layer)))).join(" ")
    }

    /// The layers that a hub shows its operator. Searches must agree.
    fn find_layers_at_hub(&self, hub: Hub<'_>) -> Result<String> {
        let mut answers = Vec::new();
        for command in [&["show", &self.uuid][..], &["list"], &["review", "held"], &["review", "list"]] {
            answers.extend(hub.run_cli(&[&["--json"], command].concat(), &[0, NOT_FOUND])?.stdout);
        }
        let shown = self.find_layers_in_text(&String::from_utf8_lossy(&answers));

        let values = LAYERS.map(|(layer, _)| self.layer_value(layer));
        let search = Vec::from_iter(["--json", "search"].into_iter().chain(values.iter().map(String::as_str)));
        let found: SearchCommandJson = serde_json::from_slice(&hub.run_cli(&search, &[0, NOT_FOUND])?.stdout)?;
        let hits = LAYERS.iter().zip(&found.values).filter(|(_, value)| !value.objects.is_empty());
        let found = Vec::from_iter(hits.map(|((layer, _), _)| *layer)).join(" ");
        ensure!(found == shown, "{} shows `{shown}`, and finds `{found}`", hub.site.name);
        Ok(shown)
    }

    /// Waits until the hub at `place` has exactly the `expected` layers of the event, and returns them.
    fn wait_for_layers(&self, hub: Hub<'_>, place: &str, expected: &str) -> Result<String> {
        poll_until_some(&format!("the event of {} at {place}", self.owner), DEADLINE, || {
            let layers = self.find_layers_at_hub(hub)?;
            ensure!(layers == expected, "it has `{layers}`, and not `{expected}`");
            Ok(Some(layers))
        })
    }
}

impl TransfersScenario<'_> {
    /// Checks that each policy along the way filters what crosses to another consortium. Publishes two events whose
    /// values (layers) are restricted in different ways, and checks which layers each hub gets, and from whom.
    /// Returns the events for later steps.
    pub(super) fn test_policies_filter_transferred_events(&mut self) -> Result<Events> {
        let austria = self.west.hub(MEMBER);
        let luxembourg = self.west.hub(BRIDGE);

        // Adopt one rule at the publishing member, and one at each bridge (the hubs that send and receive the
        // files).
        adopt_national_rule(austria, AUSTRIAN_RULE)?;
        adopt_national_rule(luxembourg, SENDING_BRIDGE_RULE)?;
        adopt_national_rule(self.north.hub(BRIDGE), RECEIVING_BRIDGE_RULE)?;

        // One event starts at an ordinary member, and one at the bridge itself.
        let events =
            Events { member: self.publish_layered_event(austria)?, bridge: self.publish_layered_event(luxembourg)? };

        // Check what arrived where, and print it as a table.
        let mut rows = vec![["event of", "at", "has"].map(str::to_owned).to_vec()];
        rows.extend(self.deliver_event_and_check_layers(&events.member, MEMBER)?);
        rows.extend(self.deliver_event_and_check_layers(&events.bridge, BRIDGE)?);
        self.story.print_table(&rows);

        self.check_origins(&events)?;
        Ok(events)
    }

    /// Delivers an event of the west's hub `owner` on both routes, and checks its layers at each hub. Returns rows for a table.
    fn deliver_event_and_check_layers(&mut self, event: &Event, owner: usize) -> Result<Vec<Vec<String>>> {
        let find_event = |hub: Hub<'_>| hub.fetch_object(&event.uuid);
        deliver_files_until_probe_succeeds(&self.bridge, (&mut self.north.network, MEMBER), "the event", find_event)?;
        deliver_files_until_probe_succeeds(&self.air_gap, (&mut self.inside.network, MEMBER), "the event", find_event)?;

        // The two senders are a positive control: they must have the layers that may not cross.
        let expectations: [(&Consortium<'_>, usize, &str); 5] = [
            (&self.west, MEMBER, &expected_sender_layers(MEMBER, owner)),
            (&self.west, BRIDGE, &expected_sender_layers(BRIDGE, owner)),
            (&self.north, BRIDGE, IN_THE_NORTH),
            (&self.north, MEMBER, IN_THE_NORTH),
            (&self.inside, MEMBER, BEHIND_THE_AIR_GAP),
        ];

        let mut rows = Vec::new();
        for (side, n, expected) in expectations {
            let place = format!("{} in {}", side.hub(n).site.country, side.name);
            let layers = event.wait_for_layers(side.hub(n), &place, expected)?;
            rows.push(vec![event.owner.clone(), place, layers]);
        }
        Ok(rows)
    }

    fn check_origins(&self, events: &Events) -> Result<()> {
        let origins = [
            (&events.member, &self.north, "AT in west, through SE; origin verified"),
            (&events.bridge, &self.north, "LU in west, through SE; origin verified"),
            (&events.member, &self.inside, "AT in west, through AT; origin verified"),
            (&events.bridge, &self.inside, "LU in west, through AT; origin verified"),
        ];
        for (event, side, origin) in origins {
            let output = side.hub(MEMBER).run_text(&["show", &event.uuid])?;
            ensure!(output.contains(origin), "`cresset show` does not say `{origin}`:\n{output}");
            self.story.print_text(&format!("`cresset show` in {}: from {origin}", side.name));
        }
        Ok(())
    }

    /// Publishes an event with all layers, addressed to the west's group. `--to` would also deliver TLP:RED, and then nothing of it crosses.
    fn publish_layered_event(&self, owner: Hub<'_>) -> Result<Event> {
        let (uuid, mut document) = fixture::small(&format!("layers of {}", owner.site.country));
        let event = Event { uuid, owner: owner.site.country.clone() };
        let attribute = |(layer, tag): (&str, &str)| {
            let (kind, category) =
                if layer == "victim" { ("target-machine", "Targeting data") } else { ("domain", "Network activity") };
            let value = event.layer_value(layer);
            json!({
                "uuid": fixture::uuid_of(&value), "type": kind, "category": category, "value": value,
                "Tag": [{ "name": tag }],
            })
        };

        document["Event"]["Attribute"] = LAYERS.into_iter().map(attribute).collect();
        let file = self.directory.join(format!("event-{}.json", event.owner));
        std::fs::write(&file, document.to_string())?;
        owner.publish(&file, &["--group", GROUP])?;
        Ok(event)
    }

    pub(super) fn test_withdrawal_crosses(&mut self, events: &Events) -> Result<()> {
        let uuid = &events.member.uuid;
        withdrawal::withdraw(self.west.hub(MEMBER), uuid, "personal-data", "it names a customer")?;
        for (spool, side) in [(&self.bridge, &mut self.north), (&self.air_gap, &mut self.inside)] {
            let is_gone = |hub: Hub<'_>| Ok(hub.fetch_object(uuid)?.is_none().then_some(()));
            deliver_files_until_probe_succeeds(spool, (&mut side.network, MEMBER), "the withdrawal", is_gone)?;
            side.wait_for_withdrawal(uuid)?;
            for hub in side.network.hubs() {
                ensure!(events.member.find_layers_at_hub(hub)?.is_empty(), "{} still has values of it", hub.site.name);
                ensure!(hub.fetch_object(&events.bridge.uuid)?.is_some(), "{} has lost the other event", hub.site.name);
            }
        }
        self.story
            .print_text("Austria withdraws its event. No hub of the north or behind the air gap shows or finds it.");
        Ok(())
    }

    /// Checks that the north's auditor can verify where the events came from, and follow one across the bridge.
    pub(super) fn export_and_audit_both_consortia(&mut self, events: &Events) -> Result<()> {
        let west = self.west.export_hub_bundles("bundles")?;
        let north = self.north.export_hub_bundles("bundles")?;
        self.west.check_bundles_pass_audit(&west, &[])?;

        // The west's roster alone is enough to verify the origins.
        let replay = self
            .north
            .check_bundles_pass_audit(&north, &[&format!("--partner-roster={}", self.west.roster_path().display())])?;
        let report = &replay.section("transfers")[0];
        ensure!(report["objects_arrived"] == 2 && report["origins_verified"] == 2, "the report says {report}");

        let uuid = events.member.uuid.as_str();
        self.check_sender_records(&north, &west)?;
        self.check_transfer_lists(&north, &west, uuid)?;
        self.check_and_print_event_trace(&north, &west, uuid)
    }

    /// Checks that with the west's bundles, the auditor also finds the sender's records.
    fn check_sender_records(&self, north: &[PathBuf], west: &[PathBuf]) -> Result<()> {
        let joint_report: Value =
            serde_json::from_str(&self.run_joint_audit_query(north, west, &["replay", "--json"])?)?;
        let verdict = &joint_report["verdict"];
        let transfer = &joint_report["transfers"][0];
        let is_clean = verdict == "WITNESSED" || verdict == "SIGNED-ONLY";
        ensure!(
            is_clean && transfer["records_found"] == 2,
            "with the west's bundles, the verdict is {verdict}: {transfer}"
        );
        Ok(())
    }

    /// Asks `cresset-audit` about the `north`'s bundles, with those of the `west` as its partner's.
    fn run_joint_audit_query(&self, north: &[PathBuf], west: &[PathBuf], question: &[&str]) -> Result<String> {
        let options = Vec::from_iter(west.iter().map(|bundle| format!("--partner-bundle={}", bundle.display())));
        let mut arguments = question.to_vec();
        arguments.extend(options.iter().map(String::as_str));
        audit::run_query(self.north.programs, north, &self.north.id, &arguments)
    }

    /// Checks that the auditors of both sides list the event and its withdrawal.
    fn check_transfer_lists(&self, north: &[PathBuf], west: &[PathBuf], uuid: &str) -> Result<()> {
        let imports = self.run_joint_audit_query(north, west, &["transfers", "--json"])?;
        let arrived = audit::extract_rows(&imports, &["direction", "object", "origin", "proof", "class"])?;
        let expected = format!("arrived {uuid} AT verified personal-data");
        ensure!(arrived.len() == 2 && arrived.contains(&expected), "`transfers` lists {arrived:?}");

        let exports = audit::run_query(self.west.programs, west, &self.west.id, &["transfers", "--json"])?;
        let left = audit::extract_rows(&exports, &["direction", "hub", "partner", "item", "object"])?;
        for item in ["object", "withdrawal"] {
            ensure!(left.contains(&format!("left LU north {item} {uuid}")), "in the west, `transfers` lists {left:?}");
        }
        Ok(())
    }

    /// Checks that the event's journey has its steps in both consortia, and prints it.
    fn check_and_print_event_trace(&self, north: &[PathBuf], west: &[PathBuf], uuid: &str) -> Result<()> {
        let ask = |question: &[&str]| self.run_joint_audit_query(north, west, question);
        let steps = audit::extract_rows(&ask(&["journey", uuid, "--json"])?, &["hub", "step"])?;
        let expected = [
            "west/AT decided",
            "west/LU transferred",
            "SE imported",
            "west/AT withdrew",
            "west/LU transferred withdrawal",
            "SE withdrew",
        ];
        ensure!(expected.iter().all(|step| steps.iter().any(|shown| shown == step)), "`journey` shows {steps:?}");

        self.story.print_quoted(audit::strip_evidence(&ask(&["transfers"])?));
        let journey = ask(&["journey", uuid])?;
        for partner in [self.north.name, self.bridge_tap.name] {
            ensure!(journey.contains(&format!("LU transferred it to `{partner}`")), "it omits {partner}:\n{journey}");
        }
        self.story.print_quoted(audit::strip_evidence(&journey));
        Ok(())
    }

    pub(super) fn check_transfer_files(&self, events: &Events) -> Result<()> {
        for (tap, expected) in [(&self.bridge_tap, IN_BRIDGE_FILES), (&self.air_gap_tap, BEHIND_THE_AIR_GAP)] {
            let plaintexts = tap.decrypt_files()?;
            for event in [&events.member, &events.bridge] {
                let layers = event.find_layers_in_text(&plaintexts.concat());
                ensure!(
                    layers == expected,
                    "the files of `{}` have `{layers}` of {}, not `{expected}`",
                    tap.name,
                    event.owner
                );
            }
            self.story.print_text(&format!(
                "{} decrypted files of `{}` have only: {expected}.",
                plaintexts.len(),
                tap.name
            ));
        }
        Ok(())
    }
}

/// Makes `rule` the national policy of `hub`.
fn adopt_national_rule(hub: Hub<'_>, rule: &str) -> Result<()> {
    let file = hub.site.directory.join("national.cedar");
    std::fs::write(&file, rule)?;
    run_expecting_exit_codes(hub.command(&["policy", "adopt", "--reason", "transfers"]).arg(&file), &[0])?;
    Ok(())
}

/// The layers that a hub of the west has of an event. Only its owner has TLP:RED and the victim.
fn expected_sender_layers(sender: usize, owner: usize) -> String {
    let layers = LAYERS.iter().map(|(layer, _)| *layer);
    Vec::from_iter(layers.filter(|layer| sender == owner || !["red", "victim"].contains(layer))).join(" ")
}
