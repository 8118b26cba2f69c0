//! `transfers`, and `journey` with the bundles of two consortia.

use std::path::Path;

use assert_cmd::Command;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;

use super::months::{EE, FI, Run};
use crate::support::bridge::{BRIDGE, Bridge};
use crate::support::second::compare_command;
use crate::support::traffic::{TrafficFixture, sign};
use crate::support::{reseal, write_archive};

/// Bundles on disk: those of both bridges, of the north's Finland and of the south's Estonia, and the north's roster file.
fn write(bridge: &mut Bridge) -> tempfile::TempDir {
    bridge.heartbeat();
    let directory = tempfile::tempdir().unwrap();
    let bundles = [
        ("north.tar", bridge.north.export(BRIDGE)),
        ("north-fi.tar", bridge.north.export(FI)),
        ("south.tar", bridge.south.export(BRIDGE)),
        ("south-ee.tar", bridge.south.export(EE)),
        ("with-roster.tar", bridge.export_south(BRIDGE)),
    ];
    for (name, bundle) in &bundles {
        write_archive(bundle, &directory.path().join(name));
    }
    std::fs::write(directory.path().join("north.cbor"), bridge.north_roster_file()).unwrap();
    directory
}

/// Runs a command line as the auditor of one consortium.
fn run(directory: &Path, auditor: &TrafficFixture, line: &str) -> Run {
    let line = format!("{line} --consortium {}", auditor.story.consortium.id);
    let run = Run::of(Command::cargo_bin("cresset-audit").unwrap().current_dir(directory).args(line.split(' ')));
    if let Some(arguments) = line.strip_prefix("replay ") {
        compare_command(directory, arguments, run.code);
    }
    run
}

#[test]
fn an_object_and_its_withdrawal_are_followed_across() {
    let mut bridge = Bridge::build();
    let (shared, imported) = bridge.cross(Tlp::Green);
    bridge.set_clocks(bridge.north.now + 60);
    bridge.north.withdraw(&shared, WithdrawReason::PersonalData, "names a victim");
    bridge.send_withdrawal(shared.object, WithdrawReason::PersonalData);
    bridge.south.withdraw(&imported, WithdrawReason::PersonalData, "");
    let directory = write(&mut bridge);
    let north = |line: &str| run(directory.path(), &bridge.north, line);
    let south = |line: &str| run(directory.path(), &bridge.south, line);

    let columns = ["direction", "hub", "partner", "file", "item", "origin", "proof", "class"];
    let left = north("transfers north.tar --json").expect(0, &["1 object and 1 withdrawal, in 2 files"]);
    let expected = ["left LU south 1 object FI null null", "left LU south 2 withdrawal null null personal-data"];
    assert_eq!(left.rows(&columns), expected);
    north("releases north.tar").expect(0, &["Not counted: 1 transfer."]);
    let arrived = south("transfers south.tar --partner-bundle north.tar --json");
    let arrived = arrived.expect(0, &["The partner's Transfer records list every import."]);
    assert_eq!(arrived.rows(&columns), ["arrived LU north 1 object FI verified personal-data"]);
    let csv = south("transfers with-roster.tar --csv").expect(0, &["Transfer records were not compared"]).stdout;
    assert!(csv.starts_with("time,direction,hub,") && csv.contains(",arrived,LU,north,,object,"), "{csv}");
    south("transfers south-ee.tar").expect(0, &["show no transfer", "Unknown: what LU exchanged with `north`"]);

    let object = shared.object.hyphenated();
    let both = format!("journey {object} south.tar --partner-bundle north.tar --partner-bundle north-fi.tar --json");
    let told = ["In `north`: FI gave it to", "LU imported it from FI in `north`; origin verified; in file 1 of LU."];
    let mut steps = south(&both).expect(0, &told).rows(&["hub", "step"]);
    steps.retain(|step| ["decided", "transferred", "imported", "withdrew"].iter().any(|word| step.contains(word)));
    let expected = "north/FI decided,north/LU transferred,LU imported,LU decided,\
                    north/FI withdrew,north/LU transferred withdrawal,LU withdrew";
    assert_eq!(steps.join(","), expected);
    north(&format!("journey {object} north.tar")).expect(0, &["LU transferred it to `south` in file 1."]);
    north(&format!("journey {object} north.tar --partner-bundle south.tar")).expect(0, &["south/LU", "imported"]);

    south("replay with-roster.tar --html page.html").expect(0, &[]);
    let html = std::fs::read_to_string(directory.path().join("page.html")).unwrap();
    assert!(html.contains("<h2>Transfers</h2>") && html.contains("Every origin is verified."), "{html}");
    assert_eq!(south("replay with-roster.tar --json").json()["transfers"][0]["origins_verified"], 1);
}

#[test]
fn the_partner_s_roster_comes_from_the_auditor_or_the_origin_is_not_checked() {
    let mut bridge = Bridge::build();
    bridge.cross(Tlp::Green);
    let directory = write(&mut bridge);
    let south = |line: &str| run(directory.path(), &bridge.south, line);
    south("replay south.tar").expect(12, &["was NOT checked", "--partner-roster"]);
    south("replay south.tar --partner-roster north.cbor --verbose").expect(0, &["Every origin is verified."]);
    assert_eq!(south("transfers south.tar --json").expect(12, &[]).rows(&["origin", "proof"]), ["null NOT checked"]);
    south("transfers south.tar --partner-roster south.tar").expect(1, &["is not a valid roster file"]);
    south("transfers south.tar --partner-bundle south-ee.tar").expect(20, &["which no roster lists as a partner"]);
    south("transfers south.tar --partner-bundle absent.tar").expect(2, &["`absent.tar` does not exist"]);
}

#[test]
fn an_import_without_its_transfer_record_is_invalid() {
    let mut bridge = Bridge::build();
    let shared = bridge.share(FI, Tlp::Green);
    // Anyone with the origin's leaf can build the proof. Here the bridge listed in the roster logs no transfer file.
    let proof = bridge.proof_without_a_record(&shared);
    bridge.import(BRIDGE, shared.object, Tlp::Green, &proof);
    let early = write(&mut bridge);
    let question = "transfers south.tar --partner-bundle north.tar";
    run(early.path(), &bridge.south, question).expect(12, &["no Transfer record is shown for 1 import from `north`"]);

    bridge.set_clocks(bridge.north.now + 300);
    let later = write(&mut bridge);
    run(later.path(), &bridge.south, "replay with-roster.tar").expect(0, &[]);
    run(later.path(), &bridge.south, question).expect(40, &["No answer", "no Transfer record there lists it"]);
    run(later.path(), &bridge.south, "transfers south.tar --partner-bundle north-fi.tar").expect(12, &["sending hub"]);
    let reverse = "transfers north.tar --partner-bundle south.tar";
    run(later.path(), &bridge.north, reverse).expect(40, &["of partner `south`: it was imported from this consortium"]);
}

#[test]
fn a_lost_disk_spoils_only_the_period_in_which_it_was_lost() {
    let mut bridge = Bridge::build();
    // The Transfer record of this import is lost with the disk, and so is every audit part so far.
    let shared = bridge.share(FI, Tlp::Green);
    let proof = bridge.proof_without_a_record(&shared);
    bridge.import(BRIDGE, shared.object, Tlp::Green, &proof);
    bridge.share(BRIDGE, Tlp::Green);
    let before = [bridge.north.export(BRIDGE), bridge.export_south(BRIDGE)];
    let loss = bridge.north.now;
    bridge.set_clocks(loss + 100);
    bridge.cross(Tlp::Green);
    bridge.heartbeat();

    let directory = tempfile::tempdir().unwrap();
    for (name, side) in [("north.tar", &bridge.north), ("south.tar", &bridge.south)] {
        let mut bundle = side.export(BRIDGE);
        bundle.0.retain(|path, _| !path.contains("/audit/") || before.iter().all(|old| !old.0.contains_key(path)));
        reseal(&mut bundle);
        sign(&mut bundle, &side.story.logs[BRIDGE], Default::default(), &[]);
        write_archive(&bundle, &directory.path().join(name));
    }
    std::fs::write(directory.path().join("north.cbor"), bridge.north_roster_file()).unwrap();
    for (auditor, line, finding) in [
        (&bridge.north, "replay north.tar", "the audit part of this PUBLISH"),
        (&bridge.south, "replay south.tar --partner-roster north.cbor", "the audit part of this PUBLISH"),
        (&bridge.south, "transfers south.tar --partner-bundle north.tar", "INCOMPLETE"),
    ] {
        let since = |time: u64| run(directory.path(), auditor, &format!("{line} --since {time}"));
        since(loss).expect(12, &[finding]);
        since(loss + 50).expect(0, &[]);
    }
}

#[test]
fn the_import_shows_an_export_above_the_sender_s_ceiling() {
    let mut bridge = Bridge::build_with(|_, inward| inward.ceiling = Tlp::Amber);
    bridge.cross(Tlp::Amber);
    let directory = write(&mut bridge);
    let south = |line: &str| run(directory.path(), &bridge.south, line);
    south("transfers south.tar --partner-bundle north.tar").expect(40, &["above the sender's ceiling, TLP:GREEN"]);
    let with_origin = "transfers south.tar --partner-bundle north.tar --partner-bundle north-fi.tar";
    south(with_origin).expect(40, &["the bundles of partner `north`, replayed by themselves: INVALID"]);
}
