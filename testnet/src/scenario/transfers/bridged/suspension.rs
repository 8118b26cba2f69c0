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
    /// Checks that a bridge that an officer has suspended sends withdrawals but no events, until it is reinstated.
    pub(super) fn suspension(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let earlier = self.cross(BRIDGE, "before the suspension")?;

        // Stopping releases keeps this event at the bridge until the suspension is in force.
        self.stop_releases()?;
        let waiting = self.publish(self.west.hub(MEMBER), "waiting at the bridge")?;
        self.west.arrives(BRIDGE, &waiting)?;

        let statement = suspend_bridge(&self.west, self.directory)?;
        self.west.network.hubs().try_for_each(|hub| hub.import_roster(&statement))?;
        self.start_releases()?;
        let own = self.publish(bridge, "during the suspension")?;
        shows_suspension(&mut self.west, |hub| consortium::outgoing(hub, "north"))?;

        // Files are imported in order, so the events would have arrived before this withdrawal.
        withdraw(bridge, &earlier, "error", "exercise")?;
        self.north.drops(&earlier)?;
        for uuid in [&waiting, &own] {
            ensure!(self.north.hub(BRIDGE).show(uuid)?.is_none(), "{uuid} has crossed during the suspension");
        }

        let lifted = lift(&self.west, &statement)?;
        self.west.network.hubs().try_for_each(|hub| hub.import_roster(&lifted))?;
        [waiting, own].iter().try_for_each(|uuid| self.north.arrives(MEMBER, uuid).map(drop))
    }

    pub(super) fn quorum(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let earlier = self.cross(BRIDGE, "before the vote")?;
        self.west.change_roster(&["--suspend=LU".to_owned()])?;

        let file = self.write(&[fixture::small("refused").1])?;
        let refusal = process::output(bridge.command(&["publish", "--lane", "urgent"]).arg(file))?;
        let message = String::from_utf8_lossy(&refusal.stderr);
        ensure!(!refusal.status.success() && message.contains("this hub is suspended"), "unexpected output: {message}");
        shows_suspension(&mut self.north, |hub| consortium::incoming(hub, "west"))?;
        shows_suspension(&mut self.north, |hub| consortium::outgoing(hub, "west"))?;

        withdraw(bridge, &earlier, "error", "exercise")?;
        self.north.drops(&earlier)?;

        self.west.change_roster(&["--reinstate=LU".to_owned()])?;
        self.cross(BRIDGE, "after the vote").map(drop)
    }

    /// The north's bridge never gets the statement, and so behaves like one that ignores it.
    pub(super) fn compromise(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let import =
            |file: &Path| process::run(bridge.command(&["transfer", "import-roster", "north"]).arg(file), &[0]);
        let statement = suspend_bridge(&self.north, self.directory)?;
        import(&self.north.roster())?;
        import(&statement)?;
        shows_suspension(&mut self.west, |hub| consortium::outgoing(hub, "north"))?;

        let outgoing = self.publish(bridge, "for a suspended hub")?;
        let incoming = self.publish(self.north.hub(BRIDGE), "from a suspended hub")?;
        self.west.network.wait(BRIDGE, "a waiting file", DEADLINE, |hub| {
            Ok(consortium::incoming(hub, "north")?["waiting"].to_string().contains("is suspended").then_some(()))
        })?;
        ensure!(bridge.show(&incoming)?.is_none(), "an event of the suspended hub was imported");
        ensure!(self.north.hub(BRIDGE).show(&outgoing)?.is_none(), "the suspended hub was sent an event");

        import(&lift(&self.north, &statement)?)?;
        self.west.arrives(NEAR, &incoming)?;
        self.north.arrives(MEMBER, &outgoing).map(drop)
    }

    pub(super) fn resend(&mut self) -> Result<()> {
        let bridge = self.west.hub(BRIDGE);
        let crossed = self.cross(NEAR, "of a suspended origin")?;
        self.stop_releases()?;
        let waiting = self.publish(self.west.hub(NEAR), "waiting for its origin")?;
        self.west.network.wait_until_equal()?;
        self.west.arrives(BRIDGE, &waiting)?;

        self.west.change_roster(&["--suspend=EE".to_owned()])?;
        self.start_releases()?;
        bridge.text(&["transfer", "resend", "north", "--from", "1"])?;
        self.north.network.wait(BRIDGE, "the resend", DEADLINE, |hub| {
            let sent = consortium::outgoing(bridge, "north")?;
            let is_imported = consortium::incoming(hub, "west")?["last_file"] == sent["last_file"];
            Ok((sent["resending_from"].is_null() && is_imported).then_some(()))
        })?;
        ensure!(self.north.hub(BRIDGE).show(&crossed)?.is_some(), "the resend has withdrawn an event");

        self.west.change_roster(&["--reinstate=EE".to_owned()])?;
        self.north.arrives(MEMBER, &waiting).map(drop)
    }
}

/// Has an officer sign the bridge's suspension, and returns its file.
fn suspend_bridge(side: &Consortium<'_>, directory: &Path) -> Result<PathBuf> {
    let file = directory.join(format!("{}.suspension", side.name));
    side.officers().suspend(0, side.hub(BRIDGE).site, &file)?;
    Ok(file)
}

fn lift(side: &Consortium<'_>, suspension: &Path) -> Result<PathBuf> {
    let file = suspension.with_extension("lifted");
    side.officers().reinstate(0, suspension, &file)?;
    Ok(file)
}

/// Waits until a transfer of the bridge says that a suspension has paused it.
fn shows_suspension(side: &mut Consortium<'_>, transfer: impl Fn(Hub<'_>) -> Result<Value>) -> Result<()> {
    side.network.wait(BRIDGE, "the suspension in its status", DEADLINE, |hub| {
        Ok(transfer(hub)?["paused"].as_str().filter(|reason| reason.contains("is suspended")).map(drop))
    })
}
