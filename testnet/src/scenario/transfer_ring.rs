//! Three fully bridged consortia. Every object has two routes to each of them, and must not loop.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::consortium::{self, BRIDGE, Consortium, DEADLINE, MEMBER};
use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::{fixture, withdrawal};

const SIDES: [(&str, [&str; 2]); 3] = [("west", ["AT", "LU"]), ("north", ["FI", "SE"]), ("south", ["ES", "PT"])];
/// A bridge writes a file within five seconds of a change.
const SILENCE: Duration = Duration::from_secs(6);

/// Bridges three consortia with each other, and checks that an event and its withdrawal reach each once and do not
/// loop.
pub(crate) fn run_bridge_ring_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let mut topologies = Vec::new();
    for (name, countries) in &SIDES {
        topologies.push(consortium::create_topology(directory, name, countries)?);
    }
    let story = StepReporter::new();
    println!("Three consortia in a ring of bridges, with a transfer in each direction.");

    let mut sides = story.run_step("Create three consortia", || {
        let start = |((name, _), topology)| Consortium::create_and_start(name, &programs, topology);
        SIDES.into_iter().zip(&topologies).map(start).collect::<Result<Vec<_>>>()
    })?;
    story.run_step("Each lists the others, and sends to both", || bridge_all_consortia(&mut sides))?;
    run_publish_and_withdrawal_steps(&story, &mut sides, directory)?;

    sides.iter_mut().try_for_each(|side| side.network.stop_all())
}

/// Publishes an event on each side and withdraws the first, checking for loops after both.
fn run_publish_and_withdrawal_steps(
    story: &StepReporter,
    sides: &mut [Consortium<'_>],
    directory: &Path,
) -> Result<()> {
    let uuids = story.run_step("Each publishes an event", || {
        let uuids = publish_event_in_each_consortium(sides, directory)?;
        check_no_loop(story, sides, &uuids, None)?;
        Ok(uuids)
    })?;
    story.run_step("The west withdraws its event", || {
        withdrawal::withdraw(sides[0].hub(MEMBER), &uuids[0], "error", "a false positive")?;
        for side in sides.iter_mut() {
            side.wait_for_withdrawal(&uuids[0])?;
        }
        check_no_loop(story, sides, &uuids[1..], Some(sides[0].name))
    })
}

/// Publishes one event in each consortium, waits until all have all of them, and returns their UUIDs.
fn publish_event_in_each_consortium(sides: &mut [Consortium<'_>], directory: &Path) -> Result<Vec<String>> {
    let mut uuids = Vec::new();
    for side in sides.iter() {
        let (uuid, file) = fixture::write_small(directory, side.name)?;
        side.hub(MEMBER).publish(&file, &[])?;
        uuids.push(uuid);
    }

    for side in sides {
        for uuid in &uuids {
            side.wait_for_object(MEMBER, uuid)?;
        }
    }
    Ok(uuids)
}

fn bridge_all_consortia(sides: &mut [Consortium<'_>]) -> Result<()> {
    let ids = Vec::from_iter(sides.iter().map(|side| (side.name, side.id.clone())));
    for side in sides.iter_mut() {
        let others = ids.iter().filter(|(name, _)| *name != side.name);
        side.appoint_bridge(&Vec::from_iter(others.map(|(name, id)| (*name, id.as_str()))))?;
    }
    list_links(sides).try_for_each(|(from, to)| consortium::link_bridges(from, to))?;
    sides.iter_mut().try_for_each(|side| side.restart_hub(BRIDGE))
}

fn list_links<'s, 'a>(sides: &'s [Consortium<'a>]) -> impl Iterator<Item = (&'s Consortium<'a>, &'s Consortium<'a>)> {
    sides.iter().flat_map(move |from| sides.iter().filter(move |to| to.name != from.name).map(move |to| (from, to)))
}

/// Checks that each link carried only its sender's own objects, that traffic then stops, and that each hub has one copy.
fn check_no_loop(
    story: &StepReporter,
    sides: &[Consortium<'_>],
    uuids: &[String],
    withdrawing_side: Option<&str>,
) -> Result<()> {
    let last_files = poll_until_some("all links to be done", DEADLINE, || {
        check_links_and_list_last_files(sides, withdrawing_side).map(Some)
    })?;
    // An object that loops would make a bridge write another file in this time.
    std::thread::sleep(SILENCE);
    ensure!(check_links_and_list_last_files(sides, withdrawing_side)? == last_files, "the bridges go on writing files");

    for hub in sides.iter().flat_map(|side| side.network.hubs()) {
        check_one_copy_of_each(hub, uuids)?;
    }

    story.print_text(&format!(
        "Each of the six links has carried only what its sender's consortium owns, and no file follows in {} s. Every hub has \
         each of {} events once.",
        SILENCE.as_secs(),
        uuids.len()
    ));
    Ok(())
}

/// Checks that a hub lists exactly these events, and finds the value of each once.
fn check_one_copy_of_each(hub: Hub<'_>, uuids: &[String]) -> Result<()> {
    let mut expected = uuids.to_vec();
    expected.sort();
    let mut listed = Vec::from_iter(hub.list_newest_objects()?.into_iter().map(|object| object.uuid));
    listed.sort();
    ensure!(listed == expected, "{} lists {listed:?}, and not {expected:?}", hub.site.name);

    for uuid in uuids {
        let value = hub.fetch_object(uuid)?.map(|shown| shown.native["Event"]["Attribute"][0]["value"].clone());
        let copies = hub.count_search_hits(value.as_ref().and_then(Value::as_str).unwrap_or(uuid))?;
        ensure!(copies == 1, "{} finds {copies} copies of {uuid}", hub.site.name);
    }
    Ok(())
}

/// Checks that each link has carried one object, and a withdrawal only from `withdrawing_side`. Returns each link's last file.
fn check_links_and_list_last_files(sides: &[Consortium<'_>], withdrawing_side: Option<&str>) -> Result<Vec<Value>> {
    let mut last_files = Vec::new();
    for (from, to) in list_links(sides) {
        let sent = consortium::fetch_outgoing_transfer_status(from.hub(BRIDGE), to.name)?;
        let arrived = consortium::fetch_incoming_transfer_status(to.hub(BRIDGE), from.name)?;

        let withdrawals = u64::from(withdrawing_side == Some(from.name));
        let totals = &arrived["totals"];
        let counts =
            json!([sent["sent"], sent["withdrawn"], totals["objects"], totals["withdrawals"], totals["skipped"]]);
        let is_done = counts == json!([1, withdrawals, 1, withdrawals, 0]) && sent["last_file"] == arrived["last_file"];
        ensure!(is_done, "{} has sent {sent}, and {} has imported {arrived}", from.name, to.name);
        last_files.push(sent["last_file"].clone());
    }
    Ok(last_files)
}
