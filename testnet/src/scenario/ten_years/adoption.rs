//! The consortium that release 0.3.0 founded and stored follows the upgrade guide, without being founded again.

use std::path::Path;

use anyhow::{Context, Result};

use super::consortium::{AUSTRIA, Consortium, DEADLINE};
use crate::preload::ShiftedClock;
use crate::process::Programs;
use crate::release::{PARTNER_ROSTER, UnpackedRelease};
use crate::story::StepReporter;
use crate::topology::HubSite;
use crate::{audit, fixture};

const RELEASE: &str = "2b8a072";
const LUXEMBOURG: usize = 1;
const PORTUGAL: usize = 3;
const DAY_SECONDS: i64 = cresset_protocol::ids::SECONDS_PER_DAY as i64;

/// Unpacks the consortium of an old release from the directory `releases`, and takes it through key rotation, a new
/// member, a new root and an audit.
pub(crate) fn run_old_consortium_scenario(directory: &Path, releases: Option<&Path>) -> Result<()> {
    let release = releases.unwrap_or(Path::new("testnet/releases")).join(RELEASE);
    let UnpackedRelease { mut topology, programs, .. } = UnpackedRelease::unpack_and_configure(
        &Programs::locate_without_token()?,
        &std::path::absolute(release)?,
        directory,
    )?;
    topology.hubs.push(HubSite::create(directory, "PT", "Portugal")?);
    let clock = programs.clock.as_ref().context("the programs have no clock")?;

    let story = StepReporter::new();
    let mut consortium = story.run_step("Name the issuing service and a carrier, and connect the officers", || {
        Consortium::adopt_unpacked_release(&programs, &topology, &story, PORTUGAL)
    })?;
    story.run_step("Luxembourg rotates its keys through Austria's hub", || consortium.rotate_keys(&[LUXEMBOURG]))?;
    story.run_step("Portugal joins, and gets history", || {
        admit_portugal_and_await_history(&mut consortium, directory)
    })?;
    story.run_step("A new root, under which all certificates renew", || {
        replace_root_and_renew_certificates(&mut consortium, clock)
    })?;
    story.run_step("The audit, from the first leaf", || {
        advance_clock_and_await_audit(&story, &programs, &consortium, clock, directory)
    })?;

    consortium.network.stop_all()
}

/// Admits Portugal, and checks that it gets an event from before it joined.
fn admit_portugal_and_await_history(consortium: &mut Consortium<'_>, directory: &Path) -> Result<()> {
    let (uuid, file) = fixture::write_small(directory, "before Portugal")?;
    consortium.network.hub(LUXEMBOURG).publish(&file, &[])?;
    consortium.network.wait_for(AUSTRIA, "the event", DEADLINE, |hub| hub.fetch_object(&uuid))?;
    consortium.admit_hub(PORTUGAL)?;
    consortium.network.wait_for(PORTUGAL, "the earlier event", DEADLINE, |hub| hub.fetch_object(&uuid)).map(drop)
}

/// Replaces the root CA, lets every certificate renew, and checks that the hubs reconnect after a crash.
fn replace_root_and_renew_certificates(consortium: &mut Consortium<'_>, clock: &ShiftedClock) -> Result<()> {
    consortium.replace_root()?;
    let hubs = consortium.network.running_hubs();

    // After 70 days every certificate is due for renewal.
    consortium.trigger_and_await_new_certificates(&hubs, |_| clock.set_to(clock.now()? + 70 * DAY_SECONDS))?;
    consortium.network.kill_and_restart_all()?;
    consortium.network.wait_until_connected()
}

/// Waits until the audit confirms every log up to now.
fn advance_clock_and_await_audit(
    story: &StepReporter,
    programs: &Programs,
    consortium: &Consortium<'_>,
    clock: &ShiftedClock,
    directory: &Path,
) -> Result<()> {
    let until = clock.now()?.cast_unsigned();
    clock.advance_one_log_time_slot()?;
    let bundles = directory.join("new-bundles");
    let partner = directory.join(PARTNER_ROSTER);
    audit::export_bundles_until_witnessed(
        programs,
        &consortium.network,
        &bundles,
        &consortium.id,
        until,
        Some(&partner),
    )?;
    story.print_text("WITNESSED.");
    Ok(())
}
