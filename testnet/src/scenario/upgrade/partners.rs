//! Hubs of earlier releases in a consortium that has a bridge, and in which other hubs match values.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::consortium::{self, BRIDGE, Consortium, MEMBER};
use crate::hub::Hub;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::COUNTRIES;
use crate::{fixture, matching, withdrawal};

/// The hubs before this one run the current programs.
const FIRST_OLD: usize = 2;
const VALUE: &str = "quiet-relay.example.org";

/// Checks that hubs of earlier releases keep working while other members use features that they may not know: a
/// bridge (file exchange with another consortium) and private matching (asking whether a hub knows a value). There
/// is one such hub for each release in `old`, or a single one with the current programs.
pub(super) fn test_old_hubs_keep_working(
    story: &StepReporter,
    current: &Programs,
    old: &[Programs],
    directory: &Path,
) -> Result<()> {
    let old = if old.is_empty() { std::slice::from_ref(current) } else { old };

    // The western consortium has two current hubs, followed by the old ones. The north is its partner.
    let countries = Vec::from_iter(COUNTRIES.iter().take(FIRST_OLD + old.len()).map(|(country, _)| *country));
    let west_topology = consortium::create_topology(directory, "west", &countries)?;
    let north_topology = consortium::create_topology(directory, "north", &["FI", "SE"])?;

    // The first of the old releases founds the west; then each hub gets its own programs.
    let mut west = Consortium::create_and_start("west", &old[0], &west_topology)?;
    let mut north = Consortium::create_and_start("north", current, &north_topology)?;
    assign_programs_and_restart_hubs(&mut west, current, old)?;
    set_up_bridge_and_matching(&mut west, &mut north)?;

    // Use each new feature beside the old hubs.
    let imported = exchange_events(&mut west, &mut north, &countries, directory)?;
    test_match_leaves_old_hubs_unchanged(&mut west, &countries, directory)?;

    // The north takes its event back, which every western hub that knows withdrawals must honour.
    withdrawal::withdraw(north.hub(MEMBER), &imported, "error", "a false positive")?;
    wait_for_withdrawal_where_supported(&mut west, &imported)?;

    // The logs of old and new hubs must pass one audit.
    let bundles = west.export_hub_bundles("bundles")?;
    west.check_bundles_pass_audit(&bundles, &[&format!("--partner-roster={}", north.roster_path().display())])?;
    story.print_text(&format!(
        "{}: each accepts the roster, receives an imported event, publishes across the bridge, and sees nothing of a match \
         between two other hubs. Those that support withdrawals apply the partner's. All bundles verify.",
        countries[FIRST_OLD..].join(", ")
    ));

    west.network.stop_all()?;
    north.network.stop_all()
}

/// Gives the officers and the first hubs the current programs, and each further hub one of `old`.
fn assign_programs_and_restart_hubs<'a>(
    west: &mut Consortium<'a>,
    current: &'a Programs,
    old: &'a [Programs],
) -> Result<()> {
    west.programs = current;
    for (n, programs) in [current; FIRST_OLD].into_iter().chain(old).enumerate() {
        if programs.directory() != old[0].directory() {
            west.network.set_programs(n, programs);
            west.restart_hub(n)?;
        }
    }
    Ok(())
}

/// Sends an event over the bridge to each old hub, and one from each. Returns the UUID of the former.
fn exchange_events(
    west: &mut Consortium<'_>,
    north: &mut Consortium<'_>,
    countries: &[&str],
    directory: &Path,
) -> Result<String> {
    let (imported, file) = fixture::write_small(directory, "from the north")?;
    north.hub(MEMBER).publish(&file, &[])?;
    for (n, country) in countries.iter().enumerate().skip(FIRST_OLD) {
        west.wait_for_object(n, &imported)?;
        let (uuid, file) = fixture::write_small(directory, &format!("from {country}"))?;
        west.hub(n).publish(&file, &[])?;
        north.wait_for_object(MEMBER, &uuid)?;
    }
    Ok(imported)
}

/// Waits for a withdrawal at each hub that has the command. Release 0.1.0 has not, and ignores every withdrawal.
fn wait_for_withdrawal_where_supported(west: &mut Consortium<'_>, uuid: &str) -> Result<()> {
    for (n, hub) in west.network.hubs().enumerate() {
        if hub.run_cli(&["withdraw", "--help"], &[0, 2])?.status.success() {
            west.wait_for_withdrawal_at(n, uuid)?;
        }
    }
    Ok(())
}

fn set_up_bridge_and_matching(west: &mut Consortium<'_>, north: &mut Consortium<'_>) -> Result<()> {
    west.appoint_bridge(&[(north.name, &north.id)])?;
    north.appoint_bridge(&[(west.name, &west.id)])?;
    // The north publishes seed trees, which the bridge must convert for wire version 1.
    west.change_roster(&["--roles=AT=matching", "--roles=LU=bridge,matching", "--wire-version=1"].map(str::to_owned))?;

    consortium::link_bridges(west, north)?;
    consortium::link_bridges(north, west)?;
    west.hub(BRIDGE).site.append_config("[matching]")?;
    west.restart_hub(BRIDGE)?;
    north.restart_hub(BRIDGE)
}

fn test_match_leaves_old_hubs_unchanged(west: &mut Consortium<'_>, countries: &[&str], directory: &Path) -> Result<()> {
    let old_hubs = FIRST_OLD..countries.len();
    west.network.wait_until_synchronised()?;
    let before = old_hubs.clone().map(|n| fetch_count_and_held_objects(west.hub(n))).collect::<Result<Vec<_>>>()?;

    matching::publish_matchable(west.hub(BRIDGE), &directory.join("seen.txt"), &[VALUE.to_owned()])?;
    matching::refresh_offer(&mut west.network, BRIDGE, MEMBER)?;
    matching::run_query(west.hub(MEMBER), &["ask", VALUE, "--wait=90s"])?.check_outcome("match", "LU match")?;

    west.network.wait_until_synchronised()?;
    for (n, before) in old_hubs.zip(before) {
        let after = fetch_count_and_held_objects(west.hub(n))?;
        ensure!(after == before, "matching has changed {before:?} to {after:?} at {}", countries[n]);
    }
    Ok(())
}

/// How many objects a hub has, and what it holds back; every release answers this.
fn fetch_count_and_held_objects(hub: Hub<'_>) -> Result<(u64, Value)> {
    Ok((hub.fetch_status()?.objects, hub.run_json(&["review", "held"])?))
}
