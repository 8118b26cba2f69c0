use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Pap};

use super::MispFormat;
use super::*;
use crate::formats::format::Format;

#[test]
fn a_group_is_found_by_the_uuid_that_misp_has_for_it() {
    let group = GroupId([0xf1; 16]);
    let id = ObjectUuid(group.0).hyphenated();
    let mapped = portable_uuid(&ObjectUuid(group.0)).hyphenated();
    let text = |uuid: &str| format!(r#"{{"SharingGroup": {{"uuid" : "{uuid}"}}, "value": "{mapped}", "uuid":"x"}}"#);
    let mut document = text(&mapped).into_bytes();
    resolve_groups(&mut document, &[GroupId([0xf2; 16]), group]);
    assert_eq!(String::from_utf8(document).unwrap(), text(&id));
}

const ATTRIBUTE: &str = "5f1c2d8e-0d3c-4a3d-9f5e-000000000001";

/// An event with these tags and one address attribute whose role is unknown.
fn event(tags: &str) -> String {
    format!(
        r#"{{"Event": {{"uuid":"5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e","info":"x","timestamp":"1790000000",{tags}
        "Attribute":[{{"uuid":"{ATTRIBUTE}","type":"ip-src","category":"Other","timestamp":1790000000,"value":"192.0.2.1","ratio":1.50}}]}}}}"#
    )
}

fn markings(native: &[u8]) -> (u64, Vec<Marking>) {
    let object = MispFormat.parse(native).unwrap();
    let units = object.units.iter().filter(|unit| unit.kind != UnitKind::Tag);
    (object.version.0, units.map(|unit| unit.marking.clone()).collect())
}

#[test]
fn an_unlabelled_event_gets_a_label_and_the_next_version() {
    for tags in ["", r#""Tag":[],"#, r#""Tag":[{"name":"osint:source-type=\"blog\""}],"#] {
        let corrected = correct(event(tags).as_bytes(), &Correction::Label(Tlp::Green)).unwrap();
        let (version, units) = markings(&corrected.native);
        assert_eq!(version, 1_790_000_001);
        assert!(units.iter().all(|unit| unit.tlp == Tlp::Green && !unit.tlp_is_default), "{tags}");
        assert_eq!(corrected.at_the_source, "add the tag `tlp:green` to the event");
        let text = String::from_utf8(corrected.native).unwrap();
        assert!(text.contains(r#""ratio":1.50"#), "other tokens stay: {text}");
    }
}

#[test]
fn a_label_that_cannot_be_read_is_replaced_and_stricter_ones_count() {
    let tags = r#""Tag":[{"name":"tlp:gren","colour":"green"},{"name":"tlp:amber"}],"#;
    let corrected = correct(event(tags).as_bytes(), &Correction::Label(Tlp::Green)).unwrap();
    assert!(markings(&corrected.native).1.iter().all(|unit| unit.tlp == Tlp::Amber && unit.held.is_none()));
    assert_eq!(corrected.at_the_source, "replace the label `tlp:gren` by `tlp:green`");
}

#[test]
fn red_answers_several_unreadable_labels_at_once() {
    let tags = r#""Tag":[{"name":"tlp:gren"},{"name":"tlp:purple"}],"#;
    let corrected = correct(event(tags).as_bytes(), &Correction::Label(Tlp::Red)).unwrap();
    assert!(markings(&corrected.native).1.iter().all(|unit| unit.tlp == Tlp::Red && unit.held.is_none()));
}

#[test]
fn an_answer_keeps_the_pap_and_the_chatham_house_rule_of_the_tag_that_it_replaces() {
    let answer =
        |tags: &str, tlp| markings(&correct(event(tags).as_bytes(), &Correction::Label(tlp)).unwrap().native).1;
    let one = answer(r#""Tag":[{"name":"TLP:AMBER PAP:RED"}],"#, Tlp::Amber);
    assert!(one.iter().all(|unit| (unit.tlp, unit.pap, unit.held) == (Tlp::Amber, Pap::Red, None)), "{one:?}");

    let two = answer(r#""Tag":[{"name":"TLP:AMBER PAP:RED"},{"name":"tlp:ex-chr"}],"#, Tlp::Red);
    assert!(two.iter().all(|unit| unit.pap == Pap::Red && unit.strip_attribution && unit.held.is_none()), "{two:?}");
}

#[test]
fn an_answer_keeps_restrictions_in_other_spellings_and_its_advice_names_them() {
    for (tag, kept) in [
        ("TLP:AMBER (Chatham House Rule)", ", and add the tag `tlp:ex:chr`"),
        ("tlp:amber:ex:chr", ", and add the tag `tlp:ex:chr`"),
        ("TLP:AMBER PAP:ROT", ", and add the tag `PAP:RED`"),
        ("TLP:AMBER PAP: GREEN", ""),
    ] {
        let tags = format!(r#""Tag":[{{"name":"{tag}"}}],"#);
        let corrected = correct(event(&tags).as_bytes(), &Correction::Label(Tlp::Amber)).unwrap();
        assert_eq!(corrected.at_the_source, format!("replace the label `{tag}` by `tlp:amber`{kept}"));
    }
}

#[test]
fn a_colour_does_not_answer_for_an_iep_policy() {
    let tags = r#""Tag":[{"name":"tlp:gren"},{"name":"iep2-policy:attribution=\"MUST NOT\""}],"#;
    let corrected = correct(event(tags).as_bytes(), &Correction::Label(Tlp::Green)).unwrap();
    assert!(String::from_utf8(corrected.native).unwrap().contains("iep2-policy:attribution"));
}

#[test]
fn what_is_stated_is_never_overruled() {
    let label = |tags: &str| correct(event(tags).as_bytes(), &Correction::Label(Tlp::Clear)).unwrap_err();
    assert_eq!(label(r#""Tag":[{"name":"tlp:red"}],"#), CorrectionError::Labelled);
    let two = label(r#""Tag":[{"name":"tlp:gren"},{"name":"tlp:purple"}],"#);
    assert!(two.to_string().contains("`tlp:gren`, `tlp:purple`"), "{two}");
}

#[test]
fn an_attribute_is_said_to_be_the_attackers() {
    let native = event(r#""Tag":[{"name":"tlp:green"}],"#);
    assert_eq!(markings(native.as_bytes()).1[1].identifier_role, Some(IdentifierRole::Unknown));
    let elements = BTreeSet::from([ObjectUuid::parse_hyphenated(ATTRIBUTE).unwrap()]);
    let say = |role| correct(native.as_bytes(), &Correction::Role { elements: elements.clone(), role });
    let corrected = say(IdentifierRole::Attacker).unwrap();
    assert_eq!(markings(&corrected.native).1[1].identifier_role, Some(IdentifierRole::Attacker));
    assert!(String::from_utf8_lossy(&corrected.native).contains("\"timestamp\":1790000001,"));
    assert_eq!(
        markings(&say(IdentifierRole::Victim).unwrap().native).1[1].identifier_role,
        Some(IdentifierRole::Victim)
    );
    assert_eq!(say(IdentifierRole::Unknown), Err(CorrectionError::NoRole));
    let nobody = Correction::Role { elements: BTreeSet::from([ObjectUuid([1; 16])]), role: IdentifierRole::Attacker };
    assert_eq!(correct(native.as_bytes(), &nobody), Err(CorrectionError::NoElement));
}

/// A role on the event covers its own texts, such as the title.
#[test]
fn the_event_takes_an_answer_too_and_one_new_version() {
    let native = event(r#""Tag":[{"name":"tlp:green"}],"#);
    let uuid = ObjectUuid::parse_hyphenated("5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e").unwrap();
    let answer = Correction::Role { elements: BTreeSet::from([uuid]), role: IdentifierRole::Attacker };
    let corrected = correct(native.as_bytes(), &answer).unwrap();
    assert_eq!(markings(&corrected.native).0, 1_790_000_001);
    assert_eq!(corrected.at_the_source, "add the tag `cresset:identifier=\"attacker\"` to the event");
}

#[test]
fn nothing_follows_an_event_without_version() {
    let native = event("").replace(r#""timestamp":"1790000000","#, "");
    assert_eq!(correct(native.as_bytes(), &Correction::Label(Tlp::Green)), Err(CorrectionError::NoVersion));
}
