//! Unrelated reports that repeat an author, a technique or an indicator.

use super::*;
use crate::publish::erasure::UnitEdit;
use crate::publish::revise::revision;

const SET: Set = Set(1);
const ATTACK_COPYRIGHT: &str = "marking-definition--fa42a846-8d90-4e51-bc29-71d5b4802168";

fn author() -> Value {
    SET.organisation(1, "", "Ferry Labs")
}

fn technique() -> Value {
    SET.object("attack-pattern", 2, "", json!({ "name": "Spearphishing Attachment" }))
}

fn indicator(number: u32) -> Value {
    SET.indicator(100 + number, "", &format!("host{number}.example.org"))
}

/// As vendors export it: a marked report, its own indicator, and copies of the author and of one more member.
fn vendor_bundle(number: u32, marking: &str, member: &Value) -> Vec<Value> {
    let mut report = SET.report(200 + number, marking, &[&indicator(number), member]);
    report["created_by_ref"] = author()["id"].clone();
    report["name"] = format!("Campaign {number}").into();
    vec![report, indicator(number), author(), member.clone()]
}

impl Hubs {
    /// Publishes bundles in order, and checks that each is stored once and wholly under its TLP.
    async fn assert_independent(&mut self, bundles: &[(Vec<Value>, Option<&str>, Tlp)]) {
        let mut uuids = Vec::new();
        for (objects, label, _) in bundles {
            let answer = self.publish(objects, *label).await;
            assert_eq!(answer.objects[0].affected, [], "{objects:#?}");
            uuids.push(uuid_of(&answer));
        }
        for (uuid, (objects, _, tlp)) in uuids.iter().zip(bundles) {
            assert_eq!(self.origin.services.catalog.load_version_history(uuid).unwrap().len(), 1, "{objects:#?}");
            assert_eq!(self.labels(uuid), [*tlp], "{objects:#?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_with_one_author_and_technique_keep_their_labels_in_either_order() {
    let mut copyrighted = later(&technique(), ATTACK_COPYRIGHT);
    copyrighted["description"] = "Zq1 was written for one report".into();
    let link = SET.relationship(3, "", &indicator(5), "indicates", &technique());
    let mut bundles = [
        (vendor_bundle(1, CLEAR, &technique()), None, Tlp::Clear),
        (vendor_bundle(2, "", &technique()), Some("clear"), Tlp::Clear),
        (vec![indicator(5), link, technique()], Some("clear"), Tlp::Clear),
        (vendor_bundle(6, CLEAR, &technique())[..2].to_vec(), None, Tlp::Clear),
        (vendor_bundle(3, GREEN, &technique()), Some("clear"), Tlp::Green),
        (vendor_bundle(90, STRICT, &technique()), None, Tlp::AmberStrict),
        (vendor_bundle(91, RED, &copyrighted), Some("clear"), Tlp::Red),
        (vendor_bundle(92, "", &technique()), Some("amber"), Tlp::Amber),
    ];
    for _ in 0..2 {
        let mut hubs = Hubs::start().await;
        hubs.assert_independent(&bundles).await;
        assert_eq!(hubs.documents().len(), 5);
        assert!(["host9", "Campaign 9", "Zq1"].iter().all(|secret| !hubs.has_text(secret, true)));
        bundles.reverse();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_keeps_a_technique_that_another_marks_or_only_names() {
    let mut bundles = [
        (vendor_bundle(1, CLEAR, &later(&technique(), CLEAR)), None, Tlp::Clear),
        (vendor_bundle(2, CLEAR, &technique()), None, Tlp::Clear),
        (vendor_bundle(3, RED, &technique()), None, Tlp::Red),
        (vendor_bundle(4, RED, &technique())[..2].to_vec(), None, Tlp::Red),
    ];
    for _ in 0..2 {
        Hubs::start().await.assert_independent(&bundles).await;
        bundles.reverse();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_indicator_keeps_its_note_when_a_strict_report_repeats_it() {
    let bundles = [
        (vendor_bundle(1, GREEN, &technique()), None, Tlp::Green),
        (vec![SET.note(3, GREEN, &indicator(1), "Still active")], None, Tlp::Green),
        (vendor_bundle(2, RED, &indicator(1)), None, Tlp::Red),
    ];
    Hubs::start().await.assert_independent(&bundles).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_technique_in_a_request_of_its_own_follows_the_widest_report() {
    let bundles = [
        (vendor_bundle(1, GREEN, &technique())[..2].to_vec(), None, Tlp::Green),
        (vec![technique()], None, Tlp::Green),
        (vec![author()], None, Tlp::Green),
        (vendor_bundle(2, RED, &technique())[..2].to_vec(), None, Tlp::Red),
        (vendor_bundle(3, RED, &technique()), None, Tlp::Red),
    ];
    Hubs::start().await.assert_independent(&bundles).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_members_of_a_strict_report_do_not_leave_in_other_requests() {
    let mut hubs = Hubs::start().await;
    let malware = SET.object("malware", 3, "", json!({ "name": "Zq1 loader", "is_family": true }));
    hubs.publish(&vendor_bundle(90, RED, &malware), None).await;
    hubs.publish(&vendor_bundle(91, RED, &technique())[..1], None).await;
    let mut updated = indicator(90);
    updated["modified"] = LATER.into();
    let note = SET.note(4, GREEN, &updated, "Zq1 is still active");
    for objects in [vec![updated], vec![malware], vec![note], vendor_bundle(1, GREEN, &indicator(91))] {
        hubs.publish(&objects, Some("green")).await;
    }
    assert!(hubs.has_text("host1.", false) && !hubs.has_text("host9", true) && !hubs.has_text("Zq1", true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_states_a_restriction_in_any_way_recalls_the_others() {
    let mut hubs = Hubs::start().await;
    let red = SET.definition(9, "tlp", "red");
    let statements = [
        ("object_marking_refs", json!([RED])),
        ("object_marking_refs", json!([red["id"]])),
        ("labels", json!(["tlp:red"])),
        ("x_opencti_labels", json!(["TLP:RED"])),
        ("x_opencti_granted_refs", json!([SET.id("identity", 8)])),
        ("granular_markings", json!([{ "marking_ref": RED, "selectors": ["pattern"] }])),
    ];
    for (number, (key, value)) in (10..).zip(statements) {
        let host = format!("host{number}.");
        hubs.publish(&vendor_bundle(number, GREEN, &technique()), None).await;
        assert!(hubs.has_text(&host, false), "{key}");
        let mut stricter = indicator(number);
        stricter[key] = value;
        hubs.publish(&[vendor_bundle(number + 50, RED, &stricter), vec![red.clone()]].concat(), None).await;
        assert!(!hubs.has_text(&host, false), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_version_of_a_report_recalls_its_own_members_only() {
    let mut hubs = Hubs::start().await;
    let other = uuid_of(&hubs.publish(&vendor_bundle(1, GREEN, &technique()), None).await);
    let mut objects = vendor_bundle(2, GREEN, &technique());
    hubs.publish(&objects, None).await;
    objects[0] = later(&objects[0], RED);
    hubs.publish(&objects, None).await;
    assert!(!hubs.has_text("host2.", false));
    assert_eq!(hubs.labels(&other), [Tlp::Green]);
}

#[tokio::test(flavor = "multi_thread")]
async fn many_restricted_copies_do_not_hide_the_one_that_states_the_restriction() {
    let mut marked = technique();
    marked["object_marking_refs"] = json!([GREEN]);
    for copy in [technique(), marked] {
        let mut hubs = Hubs::start().await;
        let file = Vec::from_iter((10..16).map(|it| hubs.bundle(&vendor_bundle(it, RED, &copy)).to_string()));
        hubs.send(file.join("\n"), PublishQuery::default()).await;
        hubs.publish(&[later(&copy, RED)], None).await;
        let uuid = uuid_of(&hubs.publish(&vendor_bundle(1, GREEN, &copy), None).await);
        assert!(hubs.has_text("host1.", false) && !hubs.has_text("Spearphishing", false));
        assert_eq!(hubs.origin.services.catalog.load_version_history(&uuid).unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_bundle_does_not_state_what_it_inherited() {
    let mut hubs = Hubs::start().await;
    for (number, marking, label) in [(2, AMBER, None), (3, "", Some("amber"))] {
        let uuid = uuid_of(&hubs.publish(&vendor_bundle(number, marking, &technique()), label).await);
        let publisher = &hubs.origin.services.publisher;
        block_in_place(|| {
            let revised = revision::prepare_revision(publisher, &uuid, |_, unit| match unit.type_name.as_str() {
                "indicator" => UnitEdit::Remove,
                _ => UnitEdit::Keep,
            });
            revised.unwrap().publish(publisher, None).unwrap();
        });
        assert_eq!(hubs.labels(&uuid), [Tlp::Amber]);
    }
    hubs.assert_independent(&[(vendor_bundle(1, GREEN, &technique()), None, Tlp::Green)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_named_identity_does_not_restrict_a_technique_with_that_word() {
    let mut hubs = Hubs::start().await;
    let mut shared = technique();
    shared["description"] = "Zq1 abuses an identity provider".into();
    hubs.publish(&vendor_bundle(1, GREEN, &shared), None).await;
    let campaign = SET.object("campaign", 3, GREEN, json!({ "name": "Harbour" }));
    let target = SET.organisation(4, GREEN, "Identity");
    let targets = SET.relationship(5, GREEN, &campaign, "targets", &target);
    let objects = [vendor_bundle(2, GREEN, &shared), vec![campaign, target, targets]].concat();
    assert_eq!(hubs.publish(&objects, None).await.objects[0].affected, []);
    assert!(hubs.has_text("Zq1", false));
}
