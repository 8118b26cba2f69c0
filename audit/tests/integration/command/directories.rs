//! Replays and questions over a directory of scheduled bundles.

use cresset_audit::source::InMemoryBundle;
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::months::{AT, ArchivesFixture, EE, LU};
use crate::support::reseal;
use crate::support::traffic::sign;

/// The path of one of AT's scheduled bundles, without its extension.
fn scheduled(number: u64) -> String {
    format!("in/hub.at.example_1790000000_{number:06}")
}

/// AT's bundle without Merkle tiles, the founding roster, and the first `tiles` files of LU's leaves.
fn increment(months: &ArchivesFixture, tiles: u64) -> InMemoryBundle {
    let paths = LogPaths(months.traffic.story.logs[LU].id);
    let mut bundle = months.traffic.export(AT);
    bundle.0.retain(|path, _| !path.contains("/tile/0/") && path != "roster/00000000.cbor");
    for tile in 0..tiles {
        bundle.0.remove(&paths.leaves(tile, 256));
        bundle.0.remove(&paths.sidecar(tile, 256));
    }

    reseal(&mut bundle);
    sign(&mut bundle, &months.traffic.story.logs[AT], Period::default(), &[]);
    bundle
}

/// Three bundles in `in`, and the whole one in `at.tar`. Only the second has all of LU's first 256 leaves.
fn export_series() -> ArchivesFixture {
    let mut months = ArchivesFixture::pass();
    std::fs::create_dir(months.path("in")).unwrap();
    months.write(&scheduled(0), &months.traffic.export(AT));

    for number in 1..=2 {
        months.traffic.story.logs[LU].noise(300);
        months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
        months.traffic.heartbeat();
        months.write(&scheduled(number), &increment(&months, number - 1));
    }
    months.write("at", &months.traffic.export(AT));
    months
}

#[test]
fn a_directory_gives_the_result_and_the_answers_of_the_whole_bundle() {
    let months = export_series();
    let mut joined = months.run("replay in --json").expect(0, &[]).json();
    let whole = months.run("replay at.tar --json").json();
    assert_eq!(joined["bundles"][0]["signed"], whole["bundles"][0]["signed"]);
    joined["bundles"] = whole["bundles"].clone();
    assert_eq!(joined, whole);

    // Each hub's archives are joined by themselves.
    months.write("in/ee", &months.traffic.export(EE));
    let journey = format!("journey {}", months.march.object.hyphenated());
    for question in ["releases", &journey, "members", "policies", "transfers", "matches"] {
        let rows = |bundles| months.run(&format!("{question} {bundles} --json")).expect(0, &[]).json()["rows"].take();
        assert_eq!(rows("in"), rows("at.tar in/ee.tar"), "{question}");
    }
}

#[test]
fn a_missing_bundle_is_named_and_an_export_replaces_it() {
    let months = export_series();
    let remove = |name: String| std::fs::remove_file(months.path(&format!("{name}.tar"))).unwrap();

    remove(scheduled(1));
    let gap = "a bundle is missing after `hub.at.example_1790000000_000000.tar`";
    months.run("replay in").expect(12, &[gap, "to 255 of hub.lu.example/prov/1"]);
    months.run("releases in").expect(12, &["No answer", gap]);

    months.write("in/again", &increment(&months, 0));
    months.run("replay in").expect(0, &["scheduled bundle 1 of hub.at.example is missing"]);

    remove(scheduled(0));
    months.run("replay in").expect(12, &["none has roster version 0"]);
}

#[test]
fn an_earlier_bundle_supplies_a_record_that_the_hub_has_lost() {
    let mut months = export_series();
    let log = &mut months.traffic.story.logs[AT];
    let slot = log.size() - 2;
    log.beside.remove(&slot);
    log.audits.remove(&slot);
    months.traffic.heartbeat();

    months.write("in/restored", &months.traffic.export(AT));
    months.run("replay in/restored.tar").expect(12, &["1 private openings are neither shown nor erased"]);
    months.run("replay in").expect(0, &[]);
}

#[test]
fn a_fault_in_any_archive_fails_the_directory() {
    let mut months = export_series();
    std::fs::write(months.path("in/bad.tar"), "").unwrap();
    months.run("replay in").expect(2, &["`bad.tar`: it is cut short", "copy that archive again"]);

    let mut forged = increment(&months, 2);
    sign(&mut forged, &months.traffic.story.logs[EE], Period::default(), &[]);
    months.write("in/bad", &forged);
    months.run("replay in").expect(40, &["invalid bundle signature: `bad.tar`"]);

    let log = &mut months.traffic.story.logs[LU];
    log.truncate(log.size() - 2);
    log.noise(3);
    log.checkpoint();
    months.write("in/bad", &increment(&months, 2));
    months.run("replay in").expect(40, &["another history of hub.lu.example/prov/1", "`bad.tar`"]);
}

#[test]
fn a_gap_in_the_archives_of_one_hub_leaves_the_others_audited() {
    let months = export_series();
    std::fs::remove_file(months.path(&format!("{}.tar", scheduled(1)))).unwrap();
    months.write("in/ee", &months.traffic.export(EE));

    let result = months.run("replay in --json").expect(12, &["archives were left out"]).json();
    assert_eq!(result["bundles"].as_array().unwrap().len(), 1);
    months.run("replay in --hub AT").expect(12, &[]);

    // The second verifier stops at the gap, which 10.10 allows.
    let id = months.traffic.story.consortium.id.to_string();
    let mut command = assert_cmd::Command::cargo_bin("cresset-audit").unwrap();
    command.current_dir(months.path("")).args(["replay", "in", "--hub", "EE", "--consortium", &id]).assert().success();
}
