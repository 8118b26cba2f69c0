//! Two consortia with a bridge, and an isolated hub behind an air gap. The scenario is the program that moves the files.

pub(crate) mod bridged;
mod crossing;
mod faults;
mod spool;
mod tap;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use self::spool::Spool;
use self::tap::InspectingReceiver;
use crate::consortium::{self, BRIDGE, BRIDGE_ACCOUNT, Consortium, DEADLINE, MEMBER};
use crate::hub::Hub;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::story::StepReporter;

/// The account whose view crosses the air gap. It may read TLP:AMBER, and nothing stricter.
const ISOLATED_ACCOUNT: &str = "isolated";
/// Both hubs of the west.
const GROUP: &str = "pair";

struct TransfersScenario<'a> {
    story: &'a StepReporter,
    directory: &'a Path,
    /// The sending consortium: Austria over the air gap, and Luxembourg over the bridge.
    west: Consortium<'a>,
    north: Consortium<'a>,
    inside: Consortium<'a>,
    bridge: Spool,
    air_gap: Spool,
    bridge_tap: InspectingReceiver,
    air_gap_tap: InspectingReceiver,
}

/// End-to-end test of sharing by files with hubs outside the consortium. Events go from "west" over a bridge to the
/// partner consortium "north", and over an air gap to the isolated hub "inside". Some files are lost, repeated or
/// late on the way; `seed` chooses which.
pub(crate) fn run_file_transfer_scenario(directory: &Path, seed: u64) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let west = consortium::create_topology(directory, "west", &["AT", "LU"])?;
    let north = consortium::create_topology(directory, "north", &["FI", "SE"])?;
    let inside = consortium::create_topology(directory, "inside", &["AT"])?;

    // The isolated hub has no peers, so its clock can jump past timeouts.
    let mut isolated = programs.clone();
    isolated.clock = ShiftedClock::create(directory).ok();

    let story = StepReporter::new();
    println!("Transfers: from the west (AT, bridge LU) to the north (FI, bridge SE), and from AT over an air gap.");

    let (west, north, inside) = story.run_step("Create two consortia, and one of a single isolated hub", || {
        Ok((
            Consortium::create_and_start("west", &programs, &west)?,
            Consortium::create_and_start("north", &programs, &north)?,
            Consortium::create_and_start("inside", &isolated, &inside)?,
        ))
    })?;

    // The test plays the courier. Each route has a spool, through which it moves the files, and a tap, an extra
    // receiver with which it looks inside them.
    let mut scenario = TransfersScenario {
        story: &story,
        directory,
        west,
        north,
        inside,
        bridge: Spool::new(directory, "bridge"),
        air_gap: Spool::new(directory, "air-gap"),
        bridge_tap: InspectingReceiver::create(directory, "bridge-tap")?,
        air_gap_tap: InspectingReceiver::create(directory, "air-gap-tap")?,
    };
    run_transfer_steps(&mut scenario, seed, isolated.clock.as_ref())?;

    [scenario.west, scenario.north, scenario.inside].iter_mut().try_for_each(|side| side.network.stop_all())
}

/// Connects the consortia, and transfers events first without faults, then with them.
fn run_transfer_steps(
    scenario: &mut TransfersScenario<'_>,
    seed: u64,
    isolated_clock: Option<&ShiftedClock>,
) -> Result<()> {
    let story = scenario.story;
    story.run_step("List the partners, and set up the transfers", || scenario.configure_partners_and_transfers())?;
    let events = story.run_step("Two events cross, redacted by both policies", || {
        scenario.test_policies_filter_transferred_events()
    })?;
    story.run_step("The withdrawal of one crosses", || scenario.test_withdrawal_crosses(&events))?;
    story.run_step("The far auditor verifies the origin", || scenario.export_and_audit_both_consortia(&events))?;

    story.run_step("Files are lost, repeated and late, and both bridges are killed", || {
        scenario.test_recovery_from_delivery_faults(seed)
    })?;
    story.run_step("A damaged, a truncated and a foreign file", || {
        scenario.test_bad_files_are_set_aside(isolated_clock)
    })?;
    story.run_step("No file has what must not cross", || scenario.check_transfer_files(&events))
}

impl TransfersScenario<'_> {
    /// Lists the partners in each roster, and configures the transfers from the west over the bridge and the air
    /// gap.
    fn configure_partners_and_transfers(&mut self) -> Result<()> {
        let Self { west, north, inside, .. } = self;
        west.change_roster(&[format!("--group={GROUP}=AT,LU")])?;
        west.appoint_bridge(&[(north.name, &north.id), (self.bridge_tap.name, &self.bridge_tap.consortium_id())])?;
        north.appoint_bridge(&[(west.name, &west.id)])?;
        inside.change_roster(&inside.prepare_partner_agreement_options(
            (west.name, &west.id),
            MEMBER,
            "amber+strict",
        )?)?;

        self.configure_bridge()?;
        self.configure_air_gap()?;

        self.west.restart_hub(MEMBER)?;
        self.west.restart_hub(BRIDGE)?;
        self.north.restart_hub(BRIDGE)?;
        self.inside.restart_hub(MEMBER)?;
        self.story.print_text(
            "The bridge's ceiling is TLP:GREEN; the air gap's account may read TLP:AMBER. Each transfer has a duplicate \
             with the same settings, whose files the scenario can decrypt.",
        );
        Ok(())
    }

    /// Configures the transfer from Luxembourg to the north.
    fn configure_bridge(&self) -> Result<()> {
        let sender = self.west.hub(BRIDGE);
        let key = consortium::configure_incoming_transfer(self.north.hub(BRIDGE), self.west.name, &self.bridge.to)?;
        consortium::configure_outgoing_transfer(sender, self.north.name, BRIDGE_ACCOUNT, &key, &self.bridge.from)?;
        self.bridge_tap.configure_sending_hub(sender, BRIDGE_ACCOUNT)
    }

    /// Configures the transfer from Austria to the isolated hub, with what one constituent account may read.
    fn configure_air_gap(&self) -> Result<()> {
        let sender = self.west.hub(MEMBER);
        let key = consortium::configure_incoming_transfer(self.inside.hub(MEMBER), self.west.name, &self.air_gap.to)?;
        consortium::add_read_only_account(sender, ISOLATED_ACCOUNT, "--kind constituent --need-to-know")?;
        consortium::configure_outgoing_transfer(sender, self.inside.name, ISOLATED_ACCOUNT, &key, &self.air_gap.from)?;
        self.air_gap_tap.configure_sending_hub(sender, ISOLATED_ACCOUNT)
    }
}

/// Keeps delivering a spool's files until `probe` returns a value.
fn deliver_files_until_probe_succeeds<T>(
    spool: &Spool,
    (network, n): (&mut Network<'_>, usize),
    what: &str,
    mut probe: impl FnMut(Hub<'_>) -> Result<Option<T>>,
) -> Result<T> {
    const PAUSE: Duration = Duration::from_millis(150);
    network.wait_for(n, what, DEADLINE, |hub| {
        spool.deliver_all()?;
        // Poll slowly: each check starts processes that compete with the hubs for CPU.
        std::thread::sleep(PAUSE);
        probe(hub)
    })
}
