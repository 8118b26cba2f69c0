//! Runs a frozen release's hubs with the current programs. They must connect, publish and pass a full audit.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::crash::{self, AcknowledgedPublishes};
use crate::founding::{change_roster, newest_roster_version};
use crate::hub::Hub;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs, capture_output};
use crate::release::{PARTNER_ROSTER, UnpackedRelease};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture};

/// How long a hub may take to get an update that it missed.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(120);

/// Only two hubs publish, because the first hub's archived policy holds everything from the third for review.
const PUBLISHERS_MAX: usize = 2;
/// Hubs confirm each other's logs within a minute; the clock skips it.
const CONFIRMATION_SECONDS: i64 = 61;
/// The variable with a value that the release sent in a patch while one hub was stopped.
const MISSED_VALUE: &str = "missed-value";

/// Checks that today's programs can run on an earlier release's data. Unpacks the hubs archived in `release` into
/// `root`, and starts them with the `current` programs. They must connect, catch up, publish, and pass an audit of
/// their logs.
pub(super) fn test_running_on_release_data(
    story: &StepReporter,
    current: &Programs,
    release: &Path,
    root: &Path,
) -> Result<()> {
    let unpacked = UnpackedRelease::unpack_and_configure(current, release, root)?;
    let missed = unpacked.variable(MISSED_VALUE).map(str::to_owned);
    let UnpackedRelease { topology, programs, .. } = unpacked;
    let consortium = topology.consortium.as_deref().context("the archive names no consortium")?;

    let mut network = Network::start(&programs, &topology, DaemonLifetime::Story)?;

    // Count the log entries (leaves) at the start, for the printed summary.
    let stored_leaves = network.hubs().map(|hub| Ok(hub.fetch_status()?.size)).sum::<Result<u64>>()?;

    check_old_wire_version_is_reported(network.hub(0), root)?;

    // The archived member list (roster) has the ports of another machine, so the hubs need a new one to connect.
    // It also takes the upgrade step.
    let roster = issue_roster_with_local_ports(&programs, &topology, consortium)?;
    network.hubs().try_for_each(|hub| hub.import_roster(&roster))?;
    network.wait_until_connected()?;

    // Some releases were frozen while one hub was behind. It must catch up now.
    if let Some(value) = missed {
        wait_for_value_everywhere(&mut network, &value)?;
        story.print_text("The update that one hub had missed is at every hub.");
    }

    // New events must reach every hub.
    for n in 0..topology.hubs.len().min(PUBLISHERS_MAX) {
        test_new_event_spreads(&mut network, n, root)?;
    }
    let names = Vec::from_iter(topology.hubs.iter().map(|site| site.name.as_str())).join(", ");
    story.print_text(&format!(
        "{names}: {stored_leaves} leaves at the start. A new roster is in force, and new events are at every hub."
    ));

    audit_logs_from_first_leaf(story, &programs, &topology, &network, consortium, root)?;
    network.stop_all()
}

/// If the archived roster states a wire version below 3, the hub must refuse to publish, and name the upgrade step.
fn check_old_wire_version_is_reported(hub: Hub<'_>, root: &Path) -> Result<()> {
    const STEP: &str = "roster next --wire-version 3";

    let status: Value = hub.run_json(&["status"])?;
    if status["wire_version"]["in_force"] == 3 {
        return Ok(());
    }
    ensure!(status["warnings"].to_string().contains(STEP), "`status` does not name the step: {}", status["warnings"]);

    let event = fixture::write_small(root, "too-early")?.1;
    let refused = capture_output(hub.command(&["publish", "--lane", "urgent"]).arg(event))?;
    let error = String::from_utf8_lossy(&refused.stderr);
    ensure!(!refused.status.success() && error.contains(STEP), "the publish was not refused with the step: {error}");
    Ok(())
}

/// Waits until every running hub finds `value`.
fn wait_for_value_everywhere(network: &mut Network<'_>, value: &str) -> Result<()> {
    for n in network.running_hubs() {
        network.wait_for(n, value, CATCH_UP_DEADLINE, |hub| Ok((hub.count_search_hits(value)? > 0).then_some(())))?;
    }
    Ok(())
}

/// Publishes an event at hub `n`, and checks that every hub gets it.
fn test_new_event_spreads(network: &mut Network<'_>, n: usize, root: &Path) -> Result<()> {
    let event = fixture::write_small(root, &format!("upgraded-{n}"))?.1;
    let objects = network.hub(n).publish(&event, &["--lane", "urgent"])?.objects;
    network.wait_until_synchronised()?;
    crash::check_acknowledged_data_present(network, n, &AcknowledgedPublishes { objects, unanswered: 0 })
}

/// Audits the logs from their first leaf. The verdict must be WITNESSED, or SIGNED-ONLY if there is just one hub.
fn audit_logs_from_first_leaf(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    network: &Network<'_>,
    consortium: &str,
    root: &Path,
) -> Result<()> {
    let bundles = root.join("new-bundles");
    if topology.hubs.len() == 1 {
        return export_and_audit_single_hub(story, programs, network.hub(0), consortium, bundles);
    }

    // Skip the minute in which the hubs confirm each other's logs.
    let clock = programs.clock.as_ref().context("the programs have no clock")?;
    let until = clock.now()?;
    clock.set_to(until + CONFIRMATION_SECONDS)?;

    let partner = Some(root.join(PARTNER_ROSTER)).filter(|file| file.exists());
    audit::export_bundles_until_witnessed(
        programs,
        network,
        &bundles,
        consortium,
        until.unsigned_abs(),
        partner.as_deref(),
    )?;
    story.print_text("From the first leaf: WITNESSED.");
    Ok(())
}

/// Audits a hub that has nobody to confirm its new leaves.
fn export_and_audit_single_hub(
    story: &StepReporter,
    programs: &Programs,
    hub: Hub<'_>,
    consortium: &str,
    bundle: PathBuf,
) -> Result<()> {
    hub.export_bundle(&bundle)?;
    let replay = audit::run_audit_replay(programs, &[bundle], consortium, None)?;
    ensure!(replay.verdict == "SIGNED-ONLY", "the audit verdict is {}:{}", replay.verdict, replay.format_findings());
    story.print_text(&format!(
        "From the first leaf: SIGNED-ONLY, since the release kept the data of {} alone.",
        hub.site.name
    ));
    Ok(())
}

/// The archived officers sign a roster with wire version 3 and the hubs' ports on this machine; returns its file.
fn issue_roster_with_local_ports(programs: &Programs, topology: &Topology, consortium: &str) -> Result<PathBuf> {
    let version = newest_roster_version(topology)? + 1;
    let mut options = Vec::from_iter(
        topology
            .hubs
            .iter()
            .map(|site| format!("--endpoints={}={}:{}@{}", site.country, site.address(), site.port, site.network)),
    );
    options.push("--wire-version=3".to_owned());
    change_roster(programs, topology, consortium, version, &Vec::from_iter(options.iter().map(String::as_str)))
}
