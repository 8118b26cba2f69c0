//! Suspensions of a bridge and of an origin.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{BridgedScenario, NEAR};
use crate::consortium::{self, BRIDGE, Consortium, DEADLINE, MEMBER};
use crate::hub::Hub;
use crate::withdrawal::withdraw;
use crate::{fixture, process};

impl BridgedScenario<'_> {
    /// Suspends the bridge, the hub that passes events from the western consortium to the northern one. Checks that
    /// it sends withdrawals but no events, until it is reinstated.
    pub(super) fn test_officer_suspension(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);

        // Send one event across now, to have something to withdraw later.
        let earlier = self.publish_across_bridge(BRIDGE, "before the suspension")?;

        // Stopping releases keeps this event at the bridge until the suspension is in force.
        self.stop_releases()?;
        let waiting = self.publish_small_event(self.west.hub(MEMBER), "waiting at the bridge")?;
        self.west.wait_for_object(BRIDGE, &waiting)?;

        // Suspend the bridge, and give it a second event that it must hold back.
        let statement = sign_bridge_suspension(&self.west, self.directory)?;
        self.west.network.hubs().try_for_each(|hub| hub.import_roster(&statement))?;
        self.start_releases()?;
        let own = self.publish_small_event(bridge, "during the suspension")?;
        wait_for_paused_transfer(&mut self.west, |hub| consortium::fetch_outgoing_transfer_status(hub, "north"))?;

        // Withdrawals must still cross. Files are imported in order, so once this one has arrived, a leaked event
        // would have arrived too.
        withdraw(bridge, &earlier, "error", "exercise")?;
        self.north.wait_for_withdrawal(&earlier)?;
        for uuid in [&waiting, &own] {
            ensure!(self.north.hub(BRIDGE).fetch_object(uuid)?.is_none(), "{uuid} has crossed during the suspension");
        }

        // Once the suspension is lifted, both events cross.
        let lifted = sign_reinstatement(&self.west, &statement)?;
        self.west.network.hubs().try_for_each(|hub| hub.import_roster(&lifted))?;
        [waiting, own].iter().try_for_each(|uuid| self.north.wait_for_object(MEMBER, uuid).map(drop))
    }

    pub(super) fn test_quorum_suspension(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let earlier = self.publish_across_bridge(BRIDGE, "before the vote")?;
        self.west.change_roster(&["--suspend=LU".to_owned()])?;

        let file = self.write_events(&[fixture::small("refused").1])?;
        let refusal = process::capture_output(bridge.command(&["publish", "--lane", "urgent"]).arg(file))?;
        let message = String::from_utf8_lossy(&refusal.stderr);
        ensure!(!refusal.status.success() && message.contains("this hub is suspended"), "unexpected output: {message}");
        wait_for_paused_transfer(&mut self.north, |hub| consortium::fetch_incoming_transfer_status(hub, "west"))?;
        wait_for_paused_transfer(&mut self.north, |hub| consortium::fetch_outgoing_transfer_status(hub, "west"))?;

        withdraw(bridge, &earlier, "error", "exercise")?;
        self.north.wait_for_withdrawal(&earlier)?;

        self.west.change_roster(&["--reinstate=LU".to_owned()])?;
        self.publish_across_bridge(BRIDGE, "after the vote").map(drop)
    }

    /// The north's bridge never gets the statement, and so behaves like one that ignores it.
    pub(super) fn test_ignored_suspension(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let statement = sign_bridge_suspension(&self.north, self.directory)?;
        import_northern_roster_file(bridge, &self.north.roster_path())?;
        import_northern_roster_file(bridge, &statement)?;
        wait_for_paused_transfer(&mut self.west, |hub| consortium::fetch_outgoing_transfer_status(hub, "north"))?;

        let outgoing = self.publish_small_event(bridge, "for a suspended hub")?;
        let incoming = self.publish_small_event(self.north.hub(BRIDGE), "from a suspended hub")?;
        self.west.network.wait_for(BRIDGE, "a waiting file", DEADLINE, |hub| {
            Ok(consortium::fetch_incoming_transfer_status(hub, "north")?["waiting"]
                .to_string()
                .contains("is suspended")
                .then_some(()))
        })?;
        ensure!(bridge.fetch_object(&incoming)?.is_none(), "an event of the suspended hub was imported");
        ensure!(self.north.hub(BRIDGE).fetch_object(&outgoing)?.is_none(), "the suspended hub was sent an event");

        import_northern_roster_file(bridge, &sign_reinstatement(&self.north, &statement)?)?;
        self.west.wait_for_object(NEAR, &incoming)?;
        self.north.wait_for_object(MEMBER, &outgoing).map(drop)
    }

    pub(super) fn test_resend_of_suspended_origin(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let crossed = self.publish_across_bridge(NEAR, "of a suspended origin")?;
        self.stop_releases()?;
        let waiting = self.publish_small_event(self.west.hub(NEAR), "waiting for its origin")?;
        self.west.network.wait_until_synchronised()?;
        self.west.wait_for_object(BRIDGE, &waiting)?;

        self.west.change_roster(&["--suspend=EE".to_owned()])?;
        self.start_releases()?;
        self.resend_all_and_await_import(bridge)?;
        ensure!(self.north.hub(BRIDGE).fetch_object(&crossed)?.is_some(), "the resend has withdrawn an event");

        self.west.change_roster(&["--reinstate=EE".to_owned()])?;
        self.north.wait_for_object(MEMBER, &waiting).map(drop)
    }

    /// Has the west's `bridge` send everything again, and waits until the north has imported the last file.
    fn resend_all_and_await_import(&mut self, bridge: Hub<'_>) -> Result<()> {
        bridge.run_text(&["transfer", "resend", "north", "--from", "1"])?;
        self.north.network.wait_for(BRIDGE, "the resend", DEADLINE, |hub| {
            let sent = consortium::fetch_outgoing_transfer_status(bridge, "north")?;
            let is_imported =
                consortium::fetch_incoming_transfer_status(hub, "west")?["last_file"] == sent["last_file"];
            Ok((sent["resending_from"].is_null() && is_imported).then_some(()))
        })
    }
}

/// Gives the west's `bridge` a roster, suspension or reinstatement of the north.
fn import_northern_roster_file(bridge: Hub<'_>, file: &Path) -> Result<()> {
    process::run_expecting_exit_codes(bridge.command(&["transfer", "import-roster", "north"]).arg(file), &[0])?;
    Ok(())
}

/// Has an officer sign the bridge's suspension, and returns its file.
fn sign_bridge_suspension(side: &Consortium<'_>, directory: &Path) -> Result<PathBuf> {
    let file = directory.join(format!("{}.suspension", side.name));
    side.officers().suspend(0, side.hub(BRIDGE).site, &file)?;
    Ok(file)
}

fn sign_reinstatement(side: &Consortium<'_>, suspension: &Path) -> Result<PathBuf> {
    let file = suspension.with_extension("lifted");
    side.officers().reinstate(0, suspension, &file)?;
    Ok(file)
}

/// Waits until a transfer of the bridge says that a suspension has paused it.
fn wait_for_paused_transfer(side: &mut Consortium<'_>, transfer: impl Fn(Hub<'_>) -> Result<Value>) -> Result<()> {
    side.network.wait_for(BRIDGE, "the suspension in its status", DEADLINE, |hub| {
        Ok(transfer(hub)?["paused"].as_str().filter(|reason| reason.contains("is suspended")).map(drop))
    })
}
