//! Applies restrictions in one consortium, and checks that a hub across the bridge serves the same as a hub next to the owner.

mod removal;
mod suspension;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};

use super::tap::InspectingReceiver;
use crate::consortium::{self, BRIDGE, BRIDGE_ACCOUNT, Consortium, DEADLINE, MEMBER};
use crate::fixture;
use crate::hub::Hub;
use crate::process::Programs;
use crate::story::StepReporter;

/// The hub in `west` that serves as the reference for `north`.
const NEAR: usize = 2;

/// A part of the scenario. Each can run alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BridgedScenarioPart {
    /// Withdrawals of every class cross, in both directions
    Withdrawal,
    /// Corrected versions cross after the withdrawal of the wrong ones
    Correction,
    /// A false-positive report says whom it does not reach
    Messages,
    /// One officer suspends the bridge
    Suspension,
    /// The quorum suspends the bridge
    Quorum,
    /// A suspended bridge does not stop itself
    Compromise,
    /// A resend while the origin is suspended
    Resend,
    /// The bridge is restored from an older backup
    Restore,
    /// A value that the bridge has erased keeps arriving
    Erasure,
}

impl BridgedScenarioPart {
    /// The title of the part's step, which is its help text on the command line.
    fn title(self) -> String {
        self.to_possible_value().and_then(|value| value.get_help().map(ToString::to_string)).unwrap_or_default()
    }
}

struct BridgedScenario<'a> {
    directory: &'a Path,
    west: Consortium<'a>,
    north: Consortium<'a>,
    tap: InspectingReceiver,
    /// Every event that has been within the bridge's TLP ceiling.
    events: BTreeSet<String>,
}

/// End-to-end test that restrictions, such as a withdrawal, reach a partner consortium. Links "west" and "north" by
/// bridges, the hubs that exchange files. After each restriction in the west, a northern hub must serve the same as
/// a western one. Runs `only` some parts, or all if that is empty. `partner` may hold another release's programs
/// for the north.
pub(crate) fn run_bridged_restrictions_scenario(
    directory: &Path,
    only: &[BridgedScenarioPart],
    partner: Option<&Path>,
) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let partner = partner.map(Programs::from_directory).transpose()?;
    let west = consortium::create_topology(directory, "west", &["AT", "LU", "EE"])?;
    let north = consortium::create_topology(directory, "north", &["FI", "SE"])?;
    let story = StepReporter::new();
    println!("Bridged: the west (AT, EE, bridge LU) and the north (FI, bridge SE). FI must serve what EE serves.");

    let mut scenario = story.run_step("Create two consortia with a bridge", || {
        let mut scenario = BridgedScenario {
            directory,
            west: Consortium::create_and_start("west", &programs, &west)?,
            north: Consortium::create_and_start("north", partner.as_ref().unwrap_or(&programs), &north)?,

            // An extra receiver, through which the test looks inside transfer files.
            tap: InspectingReceiver::create(directory, "tap")?,
            events: BTreeSet::new(),
        };
        scenario.configure_bridges()?;
        Ok(scenario)
    })?;

    // After each part, both sides must serve the same.
    let parts = if only.is_empty() { BridgedScenarioPart::value_variants() } else { only };
    for part in parts {
        story.run_step(&part.title(), || {
            scenario.run_part(*part)?;
            scenario.wait_for_matching_event_versions()
        })?;
    }

    scenario.west.network.stop_all()?;
    scenario.north.network.stop_all()
}

impl BridgedScenario<'_> {
    fn configure_bridges(&mut self) -> Result<()> {
        let Self { west, north, tap, .. } = self;
        west.appoint_bridge(&[(north.name, &north.id), (tap.name, &tap.consortium_id())])?;
        north.appoint_bridge(&[(west.name, &west.id)])?;
        consortium::link_bridges(west, north)?;
        consortium::link_bridges(north, west)?;
        tap.configure_sending_hub(west.hub(BRIDGE), BRIDGE_ACCOUNT)?;
        west.restart_hub(BRIDGE)?;
        north.restart_hub(BRIDGE)
    }

    fn run_part(&mut self, part: BridgedScenarioPart) -> Result<()> {
        match part {
            BridgedScenarioPart::Withdrawal => self.test_withdrawals_cross(),
            BridgedScenarioPart::Correction => self.test_corrections_cross(),
            BridgedScenarioPart::Messages => self.test_false_positive_warnings(),
            BridgedScenarioPart::Suspension => self.test_officer_suspension(),
            BridgedScenarioPart::Quorum => self.test_quorum_suspension(),
            BridgedScenarioPart::Compromise => self.test_ignored_suspension(),
            BridgedScenarioPart::Resend => self.test_resend_of_suspended_origin(),
            BridgedScenarioPart::Restore => self.test_restored_bridge_forwards_withdrawals(),
            BridgedScenarioPart::Erasure => self.test_erased_value_never_crosses(),
        }
    }

    /// Writes events into one file.
    fn write_events(&self, events: &[Value]) -> Result<PathBuf> {
        let file = self.directory.join("events.json");
        std::fs::write(&file, json!({ "response": events }).to_string())?;
        Ok(file)
    }

    /// Publishes TLP:GREEN events in one command, and returns their UUIDs.
    fn publish_and_track_events(&mut self, hub: Hub<'_>, events: &[Value]) -> Result<Vec<String>> {
        hub.publish(&self.write_events(events)?, &["--lane", "urgent"])?;
        let uuids = Vec::from_iter(events.iter().filter_map(|event| Some(event["Event"]["uuid"].as_str()?.to_owned())));
        self.events.extend(uuids.clone());
        Ok(uuids)
    }

    fn publish_small_event(&mut self, hub: Hub<'_>, name: &str) -> Result<String> {
        self.publish_and_track_events(hub, &[fixture::small(name).1])?.pop().context("the event has no UUID")
    }

    /// Publishes an event at a hub of the west, and waits until the near and the far hub serve it.
    fn publish_across_bridge(&mut self, hub: usize, name: &str) -> Result<String> {
        let uuid = self.publish_small_event(self.west.hub(hub), name)?;
        self.west.wait_for_object(NEAR, &uuid)?;
        self.north.wait_for_object(MEMBER, &uuid)?;
        Ok(uuid)
    }

    /// Waits until the far hub serves the same versions of the events as the near one does within the ceiling.
    fn wait_for_matching_event_versions(&mut self) -> Result<()> {
        self.west.network.wait_until_synchronised()?;
        let served = |hub: Hub<'_>, only_green: bool| -> Result<BTreeMap<String, u64>> {
            let list: Value = hub.run_json(&["list", "--limit", "1000"])?;
            let objects = list["objects"].as_array().context("no list of objects")?.iter();
            let objects = objects.filter(|object| !only_green || object["tlp"] == "TLP:GREEN");
            let versions =
                objects.filter_map(|entry| Some((entry["uuid"].as_str()?.to_owned(), entry["version"].as_u64()?)));
            Ok(versions.filter(|(uuid, _)| self.events.contains(uuid)).collect())
        };

        self.north.network.wait_for(MEMBER, "what the near hub serves", DEADLINE, |hub| {
            let near = served(self.west.hub(NEAR), true)?;
            let far = served(hub, false)?;
            ensure!(!near.is_empty() && far == near, "it serves {far:?}, and the near hub {near:?}");
            Ok(Some(()))
        })
    }

    /// Waits until the far hub has withdrawn an event with this class.
    fn wait_for_withdrawal(&mut self, uuid: &str, class: &str) -> Result<()> {
        self.north.network.wait_for(MEMBER, &format!("the withdrawal of {uuid}"), DEADLINE, |hub| {
            let withdrawals: Value = hub.run_json(&["object", "withdrawals", uuid])?;
            ensure!(withdrawals["received"][0]["class"] == class, "it is not `{class}`: {withdrawals}");
            Ok(Some(()))
        })
    }

    fn stop_releases(&self) -> Result<()> {
        self.west.hub(BRIDGE).run_text(&["sharing", "stop", "--reason", "exercise"]).map(drop)
    }

    fn start_releases(&self) -> Result<()> {
        self.west.hub(BRIDGE).run_text(&["sharing", "start", "--reason", "exercise"]).map(drop)
    }
}
