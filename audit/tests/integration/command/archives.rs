//! Archives, the exporting hub's signature, and bundles that cover only a period or a hub.

use cresset_audit::source::InMemoryBundle;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle::MANIFEST_PATH;
use cresset_protocol::log::bundle_signature::{Period, SIGNATURE_PATH};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::object::marking::{Marking, Tlp};

use super::months::{AT, ArchivesFixture, EE, FI, LU, time};
use crate::support::traffic::sign;
use crate::support::with_manifest;

#[test]
fn an_archive_gives_the_result_of_its_directory() {
    let months = ArchivesFixture::pass();
    tar::Archive::new(std::fs::File::open(months.path("at.tar")).unwrap()).unpack(months.path("unpacked")).unwrap();
    let of_archive = months.run("replay at.tar --json").expect(0, &[]);
    assert_eq!(of_archive.json()["bundles"][0]["signed"]["by"], "hub.at.example");
    assert_eq!(months.run("replay unpacked/bundle --json").stdout, of_archive.stdout);
}

#[test]
fn a_damaged_archive_gets_cause_and_remedy() {
    let months = ArchivesFixture::pass();
    let whole = std::fs::read(months.path("at.tar")).unwrap();
    let replay = |bytes: &[u8]| {
        std::fs::write(months.path("damaged.tar"), bytes).unwrap();
        months.run("replay damaged.tar")
    };
    for length in [0, 100, 512, 700, whole.len() / 2, whole.len() / 1_024 * 512, whole.len() - 2_000] {
        assert_eq!(replay(&whole[..length]).expect(2, &["cut short", "hint: copy the archive again"]).stdout, "");
    }
    let flipped = |at: usize| [&whole[..at], &[whole[at] ^ 1], &whole[at + 1..]].concat();
    replay(&flipped(20)).expect(2, &["damaged"]);
    replay(&flipped(520)).expect(40, &["does not match its digest in the manifest", "fresh copy"]);
    let entries = &whole[..whole.len() - 1_024];
    replay(&[entries, &whole].concat()).expect(2, &["twice"]);

    let bundle = months.traffic.export(AT);
    let mut two = bundle.clone();
    two.0.insert(format!("other/{MANIFEST_PATH}"), Vec::new());
    months.write("two", &two);
    months.run("replay two.tar").expect(2, &["several bundles", "unpack it"]);
    let mut long_name = bundle;
    long_name.0.insert("x/".repeat(40_000) + "x", Vec::new());
    months.write("long", &long_name);
    months.run("replay long.tar").expect(2, &["damaged"]);
}

#[test]
fn a_signature_is_optional_and_a_wrong_one_is_invalid() {
    let months = ArchivesFixture::pass();
    let replay = |change: &dyn Fn(&mut InMemoryBundle)| {
        let mut bundle = months.traffic.export(AT);
        change(&mut bundle);
        months.write("changed", &bundle);
        months.run("replay changed.tar --verbose")
    };
    replay(&|bundle| drop(bundle.0.remove(SIGNATURE_PATH))).expect(0, &["bytes, not signed"]);
    months.run("replay changed.tar at.tar --verbose").expect(0, &["signed by hub.at.example"]);
    replay(&|bundle| with_manifest(bundle, |manifest| manifest.created.0 += 1))
        .expect(40, &["changed after the export"]);
    replay(&|bundle| sign(bundle, &months.traffic.story.logs[LU], Period::default(), &[]))
        .expect(40, &["another hub's"]);
    // Flip a bit in the framing, the log id, and each of the two signatures.
    for at in [0, 50, 120, 1_000] {
        replay(&|bundle| bundle.0.get_mut(SIGNATURE_PATH).unwrap()[at] ^= 1).expect(40, &["invalid bundle signature"]);
    }
}

/// Omits Austria's private records, except key grants and those that `keep` selects.
fn withhold(months: &mut ArchivesFixture, keep: impl Fn(u64, &Leaf) -> bool) {
    let log = &mut months.traffic.story.logs[AT];
    for (index, leaf) in (0..).zip(&log.leaves) {
        if !leaf.kind.opening_is_public() && leaf.kind != LeafKind::KeyGrant && !keep(index, leaf) {
            log.beside.get_mut(&index).unwrap().opening = None;
            log.audits.remove(&index);
        }
    }
}

#[test]
fn a_bundle_of_one_month_is_complete_only_for_that_month() {
    let mut months = ArchivesFixture::pass();
    let march = Period { since: Some(UnixSeconds(time("2027-03"))), until: Some(UnixSeconds(time("2027-04") - 1)) };
    withhold(&mut months, |_, leaf| march.contains(leaf.time));
    months.write("march", &months.traffic.export_part(AT, march, &[]));
    let options = "--since 2027-03-01T00:00:00Z --until 2027-03-31T23:59:59Z";
    months.run("replay march.tar").expect(12, &[options]);
    months
        .run(&format!("replay march.tar ee.tar {options} --verbose"))
        .expect(0, &["Findings\n  NOTICE", "are outside the scope"]);
    months.run("releases march.tar --since 2027-02 --until 2027-03").expect(12, &["INCOMPLETE, there may be more"]);
    let given = months.run(&format!("releases march.tar --to FI --json {options}")).expect(0, &[]);
    assert_eq!(given.rows(&["tlp"]), ["TLP:GREEN", "TLP:AMBER"]);
    // No option makes a partial bundle pass as complete.
    months.run("releases march.tar --public-only").expect(2, &["needs private records"]);
    months.run("releases march.tar ee.tar --hub EE --tlp red --unnamed").expect(0, &["No. EE gave no TLP:RED"]);
    months.run("replay march.tar --public-only --html page.html").expect(0, &[]);
    assert!(std::fs::read_to_string(months.path("page.html")).unwrap().contains("What was shared was not examined"));
    let earlier = months.february.object.hyphenated();
    months.run(&format!("journey {earlier} march.tar {options}")).expect(5, &["no release"]);
}

#[test]
fn a_post_dated_release_does_not_escape_the_period() {
    let mut months = ArchivesFixture::pass();
    let until = months.traffic.now + 10;
    months.traffic.story.logs[AT].clock = Some(UnixSeconds(until + 1));
    months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
    months.traffic.heartbeat();
    withhold(&mut months, |_, leaf| leaf.time.0 <= until);
    months.write("at", &months.traffic.export(AT));
    months.write("ee", &months.traffic.export(EE));
    months.run(&format!("replay at.tar ee.tar --until {until}")).expect(12, &["its record was left out"]);
}

#[test]
fn a_bundle_for_one_hub_is_tested_by_that_hubs_receipts() {
    let mut months = ArchivesFixture::pass();
    let view = months.for_finland.view_of(FI).unwrap().index.0;
    // The RELEASE, its key grant and its view.
    withhold(&mut months, |index, _| !(view - 2..=view).contains(&index));
    months.write("for-ee", &months.traffic.export_part(AT, Period::default(), &[EE as u8]));
    months.run("replay for-ee.tar").expect(12, &["--concerning hub.ee.example"]);
    months.run("replay for-ee.tar ee.tar --concerning EE --verbose").expect(0, &["The exporting hub chose"]);
    months.run("releases for-ee.tar --to FI --concerning FI").expect(12, &["INCOMPLETE"]);
    months.run("releases for-ee.tar --to FI --concerning EE").expect(12, &["INCOMPLETE"]);

    months.write("for-fi", &months.traffic.export_part(AT, Period::default(), &[FI as u8]));
    months.run("replay for-fi.tar fi.tar --concerning FI").expect(12, &["hub.fi.example logged it as received"]);
}
