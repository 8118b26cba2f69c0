//! Detectors on whole objects: which fields are split off, and which roles they get.

use cresset_policy::detectors::{
    AssetIndex, ClassificationAuthority, DetectorError, Detectors, Holder, NationalSources, NetworkTable, Victims,
    findings_in,
};
use cresset_policy::input::{PersonalData, Sector};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::MispSchema;
use proptest::prelude::*;

const ATTACKER: IdentifierRole = IdentifierRole::Attacker;
const VICTIM: IdentifierRole = IdentifierRole::Victim;

fn path(steps: &[&str]) -> Vec<PathStep> {
    steps.iter().map(|step| PathStep::Key((*step).into())).collect()
}

fn attribute(steps: &[&str], text: &str) -> Attribute {
    Attribute { path: path(steps), value: serde_json::Value::from(text).to_string() }
}

fn event(info: &str) -> Unit {
    Unit {
        kind: UnitKind::Container,
        type_name: "event".into(),
        uuid: None,
        marking: Marking::new(Tlp::Green),
        attributes: vec![attribute(&["Event", "info"], info), attribute(&["Event", "date"], "2026-09-21")],
    }
}

/// An indicator; `number` keeps the paths apart.
fn indicator(number: u8, role: IdentifierRole, type_name: &str, value: &str, comment: &str) -> Unit {
    let at = |field: &str| [path(&["Event", "Attribute"]), vec![PathStep::Uuid([number; 16])], path(&[field])].concat();
    let text = |text: &str| serde_json::Value::from(text).to_string();
    let fields = [("type", type_name), ("value", value), ("comment", comment), ("first_seen", "2026-09-21T10:11:12Z")];
    Unit {
        kind: UnitKind::Attribute,
        type_name: type_name.into(),
        uuid: Some(ObjectUuid([number; 16])),
        marking: Marking::stated(HandlingRules { identifier_role: Some(role), ..HandlingRules::new(Tlp::Green) })
            .unwrap(),
        attributes: fields.map(|(field, value)| Attribute { path: at(field), value: text(value) }).to_vec(),
    }
}

fn object(units: Vec<Unit>) -> CtiObject {
    CtiObject {
        uuid: ObjectUuid([7; 16]),
        version: ObjectVersion(1),
        media_type: "application/vnd.misp.event+json".into(),
        kind: Default::default(),
        source: None,
        marking: Marking::new(Tlp::Green),
        units: units.into(),
        native_digest: [9; 32],
    }
}

fn detectors() -> Detectors {
    let mut assets =
        AssetIndex::new(&["193.0.2.0/24".into(), "fd00::/64".into()], &["ministry.example".into()]).unwrap();
    assets.add_domain("grid.example", Holder::constituent([Sector::Energy]));
    assets.add_network("193.0.8.0/22".parse().unwrap(), Holder::constituent([Sector::Health]));
    Detectors {
        assets: assets.into(),
        networks: NetworkTable::parse("192.0.2.0/24,AS64500,AT").unwrap(),
        ..Detectors::default()
    }
}

fn examined(units: Vec<Unit>) -> Vec<Unit> {
    let mut object = object(units);
    detectors().examine_in(&MispSchema, &mut object).unwrap();
    object.units.into_iter().collect()
}

fn roles(units: &[Unit]) -> Vec<(&str, IdentifierRole)> {
    units.iter().map(|unit| (unit.type_name.as_str(), unit.marking.identifier_role.unwrap_or_default())).collect()
}

#[test]
fn a_victim_in_a_title_keeps_back_the_title_and_not_the_event() {
    let units = examined(vec![
        event("Mails to jane.doe@agency.example"),
        indicator(1, VICTIM, "target-email", "Jane.Doe@agency.example", ""),
        indicator(2, ATTACKER, "url", "https://evil.example/?u=jane.doe@agency.example", ""),
        indicator(3, ATTACKER, "ip-dst", "198.51.100.7", "used against jane.doe[@]agency.example"),
        indicator(4, ATTACKER, "ip-dst", "198.51.100.8", "second stage"),
    ]);
    let expected = [
        ("event", ATTACKER),
        ("info", VICTIM),
        ("target-email", VICTIM),
        ("url", VICTIM),
        ("ip-dst", ATTACKER),
        ("comment", VICTIM),
        ("ip-dst", ATTACKER),
    ];
    assert_eq!(roles(&units), expected);
    assert_eq!(units[0].attributes.len(), 1);
    assert!(units[4].attributes.iter().all(|attribute| !attribute.value.contains("agency")));
}

#[test]
fn the_role_decides_and_not_that_something_looks_personal() {
    let comment = |text: &str, attacker: &str| {
        let units = vec![event("x y z"), indicator(1, ATTACKER, "email-src", attacker, text)];
        examined(units).get(2).map(|unit| unit.marking.identifier_role.unwrap())
    };
    assert_eq!(comment("from boss@evil.example", "boss@evil.example"), None);
    assert_eq!(comment("from boss@evil.example", "boss@evil.example "), None);
    assert_eq!(comment("questions to cert@cert.example", "boss@evil.example"), None);
    assert_eq!(comment("sent to joe@firm.example", "boss@evil.example"), Some(IdentifierRole::Unknown));
    assert_eq!(comment("paid to AT61 1904 3002 3457 3201", "boss@evil.example"), Some(IdentifierRole::Unknown));
    assert_eq!(comment("seen on mail.ministry.example", "boss@evil.example"), Some(VICTIM));
    assert_eq!(comment("seen on 10.1.2.3", "boss@evil.example"), Some(IdentifierRole::Unknown));
    assert_eq!(comment("seen on 193.0.2.9", "boss@evil.example"), Some(VICTIM));
    assert_eq!(comment("resolves to 198.51.100.9", "boss@evil.example"), None);
}

#[test]
fn a_constituents_asset_is_a_victim_unless_it_is_marked_for_detection() {
    let check = |units: Vec<Unit>, expected: &[(&str, IdentifierRole)], sectors: &[&str]| {
        let units = examined(units);
        assert_eq!(roles(&units), expected);
        assert_eq!(Vec::from_iter(detectors().assets.find_sectors(&MispSchema, &units.into()).iter()), sectors);
    };
    let with_field = |mut unit: Unit, key: &str, value: &str| {
        let mut field = Attribute { value: value.to_owned(), ..unit.attributes[0].clone() };
        *field.path.last_mut().unwrap() = PathStep::Key(key.into());
        unit.attributes.push(field);
        unit
    };
    let for_detection = |type_name, value, comment| indicator(1, ATTACKER, type_name, value, comment);
    let (container, unknown) = (("event", ATTACKER), IdentifierRole::Unknown);

    let context = with_field(for_detection("domain", "vpn.grid.example", ""), "to_ids", "false");
    check(vec![event("x y z"), context], &[container, ("domain", VICTIM)], &["energy"]);

    let commented = for_detection("ip-dst", "198.51.100.7", "seen from 193.0.9.1");
    check(vec![event("x y z"), commented], &[container, ("ip-dst", ATTACKER), ("comment", VICTIM)], &["health"]);

    let hosted = for_detection("url", "https://193.0.9.1/a.exe", "");
    check(vec![event("C2 at 193.0.9.1"), hosted], &[container, ("info", unknown), ("url", unknown)], &["health"]);

    let internal = for_detection("domain", "www.ministry.example", "");
    check(vec![event("x y z"), internal], &[container, ("domain", VICTIM)], &[]);

    let look_alike = for_detection("domain", "grid.example.evil.example", "");
    check(vec![event("x y z"), look_alike], &[container, ("domain", ATTACKER)], &[]);
}

#[test]
fn published_text_and_role_addresses_are_not_personal_data() {
    let role = |marking: &Marking, text: &str| {
        let report = Unit {
            kind: UnitKind::Other,
            type_name: "EventReport".into(),
            uuid: None,
            marking: marking.clone(),
            attributes: vec![attribute(&["Event", "EventReport", "content"], text)],
        };
        let container = Unit { marking: marking.clone(), ..event("x y z") };
        let listed = Unit { marking: marking.clone(), ..indicator(1, ATTACKER, "ip-dst", "198.51.100.7", text) };
        let mut object = CtiObject { marking: marking.clone(), ..object(vec![container, report, listed]) };
        detectors().examine_in(&MispSchema, &mut object).unwrap();
        let units = Vec::from_iter(object.units);
        let of = |name| roles(&units).into_iter().find(|(known, _)| *known == name).map_or(ATTACKER, |(_, role)| role);
        [of("EventReport"), of("comment")]
    };
    let clear = Marking::new(Tlp::Clear);
    let green = Marking::new(Tlp::Green);
    let unknown = IdentifierRole::Unknown;
    for harmless in
        ["Disable chacha20-poly1305@openssh.com.", "Ask techsupport@vendor.example.", "Hotline: +43 1 234 56 78"]
    {
        assert_eq!(role(&green, harmless), [ATTACKER; 2], "{harmless}");
    }
    let licences = ["Copyright 2026, The MITRE Corporation.".to_owned()].into();
    let catalogue = Marking::stated(HandlingRules { licences, ..HandlingRules::new(Tlp::Green) }).unwrap();
    for guessed in ["Found by joe@firm.example", "The converter at 10.0.0.1", "Call +43 1 234 56 78"] {
        assert_eq!(role(&green, guessed), [unknown; 2], "{guessed}");
        assert_eq!(role(&clear, guessed), [ATTACKER, unknown], "{guessed}");
        assert_eq!(role(&catalogue, guessed), [ATTACKER; 2], "{guessed}");
    }
    // No label overrules the operator's configuration, or releases payment data.
    assert_eq!(role(&clear, "seen on 193.0.2.9"), [VICTIM; 2]);
    assert_eq!(role(&catalogue, "ask support@ministry.example"), [VICTIM; 2]);
    assert_eq!(role(&clear, "paid to AT61 1904 3002 3457 3201"), [unknown; 2]);
}

/// Without a role tag, the unit could never leave the review queue.
#[test]
fn a_person_says_whose_the_identifiers_in_a_text_are() {
    let answered = |tag: &str, comment: &str| {
        let steps = [path(&["Event", "Attribute"]), vec![PathStep::Uuid([1; 16])], path(&["Tag"])].concat();
        let path = [steps, vec![PathStep::Tag(tag.into())], path(&["name"])].concat();
        let tag = Unit {
            kind: UnitKind::Tag,
            type_name: "tag".into(),
            uuid: None,
            marking: Marking::new(Tlp::Green),
            attributes: vec![Attribute { path, value: serde_json::Value::from(tag).to_string() }],
        };
        let units = examined(vec![event("x y z"), indicator(1, ATTACKER, "ip-dst", "198.51.100.7", comment), tag]);
        roles(&units).into_iter().find(|(name, _)| *name == "comment").map(|(_, role)| role)
    };
    assert_eq!(answered("x", "sent to joe@firm.example"), Some(IdentifierRole::Unknown));
    assert_eq!(answered("cresset:identifier=\"attacker\"", "sent to joe@firm.example"), None);
    assert_eq!(
        answered("cresset:identifier=\"bystander\"", "sent to joe@firm.example"),
        Some(IdentifierRole::Bystander)
    );
    assert_eq!(answered("cresset:identifier=\"attacker\"", "seen on 10.1.2.3"), None);
    // A tag resolves only unknown roles; it does not override the operator's configuration.
    assert_eq!(answered("cresset:identifier=\"attacker\"", "seen on 193.0.2.9"), Some(VICTIM));
}

/// Ways of writing an identifier that a search for its letters misses.
#[test]
fn no_spelling_gets_past() {
    let check = |victim: (&str, &str), text: &str| {
        let units = examined(vec![event(text), indicator(1, VICTIM, victim.0, victim.1, "")]);
        assert_eq!(roles(&units).get(1), Some(&("info", VICTIM)), "{text}");
    };
    let jane = ("target-email", "jane@agency.example");
    check(jane, "https://evil.example/?u=jane%40agency.example");
    check(jane, "https://evil.example/?next=%2Flogin%3Fu%3Djane%2540agency.example");
    check(jane, "to JANE (at) agency.example: jane(at)agency(dot)example");
    check(("target-email", "jane@bücher.example"), "to jane@xn--bcher-kva.example");
    check(("target-email", "jane@xn--bcher-kva.example"), "to jane@bücher.example");
    for inside in [
        "src:fd00::7",
        "http://[fd00::7]:8080/",
        "add:fd00::7",
        "seen at MINISTRY\u{ff0e}example",
        "http%3A%2F%2Fministry%2Eexample",
        "193.0.2.9:443",
    ] {
        check(jane, inside);
    }
    let harmless = examined(vec![event("nobody was hit"), indicator(1, VICTIM, jane.0, jane.1, "")]);
    assert_eq!(roles(&harmless), [("event", ATTACKER), ("target-email", VICTIM)]);
}

/// A hijacked domain is an attacker's indicator, but its mailboxes still belong to the victims.
#[test]
fn whose_the_domain_is_says_nothing_about_its_mailboxes() {
    let comment = |domain: &str, text: &str| {
        let units = examined(vec![event("x y z"), indicator(1, ATTACKER, "domain", domain, text)]);
        roles(&units).into_iter().find(|(name, _)| *name == "comment").map(|(_, role)| role)
    };
    assert_eq!(comment("firm.example", "joe@firm.example was told"), Some(IdentifierRole::Unknown));
    assert_eq!(comment("evil.example", "see evil.example"), None);
    // An internal domain identifies a victim even when the document lists it as an attacker's.
    let units = examined(vec![event("x y z"), indicator(1, ATTACKER, "domain", "mail.ministry.example", "")]);
    assert_eq!(roles(&units), [("event", ATTACKER), ("domain", VICTIM)]);
}

#[test]
fn an_internal_address_is_a_victims_and_so_is_all_inside_its_attribute() {
    let mut tag = indicator(1, ATTACKER, "tag", "", "");
    tag.kind = UnitKind::Tag;
    tag.attributes.truncate(1);
    tag.attributes[0].path.extend(path(&["name"]));
    let units =
        examined(vec![event("x y z"), indicator(1, ATTACKER, "ip-src", "193.0.2.9", ""), tag.clone(), event("other")]);
    assert_eq!(roles(&units), [("event", ATTACKER), ("ip-src", VICTIM), ("tag", VICTIM), ("event", ATTACKER)]);
}

/// A proposal to an attribute that waits for a person names a victim; the tag after it still belongs to the attribute.
#[test]
fn an_element_inside_another_does_not_end_it() {
    let inside = |kind, type_name: &str, text: &str| {
        let mut unit = indicator(1, ATTACKER, type_name, "", "");
        unit.kind = kind;
        unit.attributes.truncate(1);
        unit.attributes[0].path.extend(path(&[type_name, "text"]));
        unit.attributes[0].value = serde_json::Value::from(text).to_string();
        unit
    };
    let mut outer = indicator(1, ATTACKER, "text", "sent to joe@firm.example", "");
    outer.attributes.truncate(2);
    let proposal = inside(UnitKind::Other, "proposal", "seen on 193.0.2.9");
    let units = examined(vec![event("x y z"), outer, proposal, inside(UnitKind::Tag, "tag", "a tag"), event("other")]);
    let unknown = IdentifierRole::Unknown;
    let expected =
        [("event", ATTACKER), ("text", unknown), ("proposal", VICTIM), ("tag", unknown), ("event", ATTACKER)];
    assert_eq!(roles(&units), expected);
}

/// A field of the event that is a unit of its own says nothing about the event's attributes.
#[test]
fn a_field_that_tells_of_somebody_has_nothing_inside() {
    let mut creator = event("joe@firm.example");
    (creator.kind, creator.type_name) = (UnitKind::Other, "event_creator_email".into());
    creator.attributes.truncate(1);
    let units = examined(vec![event("x y z"), creator, indicator(1, ATTACKER, "ip-dst", "198.51.100.7", "")]);
    let expected = [("event", ATTACKER), ("event_creator_email", IdentifierRole::Unknown), ("ip-dst", ATTACKER)];
    assert_eq!(roles(&units), expected);
}

#[test]
fn whoever_is_no_attacker_gets_coarser_forms() {
    let units = examined(vec![
        event("x y z"),
        indicator(1, VICTIM, "ip-src|port", "192.0.2.9|4711", ""),
        indicator(2, ATTACKER, "ip-src", "192.0.2.10", ""),
    ]);
    let forms = |unit: &Unit| -> Vec<(CoarserForm, String)> {
        let form = |attribute: &Attribute| attribute.coarser_of().map(|(_, form)| (form, attribute.value.clone()));
        unit.attributes.iter().filter_map(form).collect()
    };
    let expected = [
        (CoarserForm::Network, "\"192.0.2.0/24\""),
        (CoarserForm::AutonomousSystem, "\"AS64500\""),
        (CoarserForm::Country, "\"AT\""),
        (CoarserForm::Hour, "\"2026-09-21T10:00:00Z\""),
        (CoarserForm::Day, "\"2026-09-21T00:00:00Z\""),
    ];
    assert_eq!(forms(&units[1]), expected.map(|(form, value)| (form, value.to_owned())));
    assert_eq!(forms(&units[2]), []);
    let victims = Victims::of_in(&MispSchema, &units.clone().into());
    assert_eq!(victims.countries.iter().map(|country| country.as_str()).collect::<Vec<_>>(), ["AT"]);
    let found = findings_in(&MispSchema, &units[1], VICTIM, &victims);
    assert_eq!(found.personal_data, [PersonalData::IpAddress].into());
    assert_eq!(found.coarser, [CoarserForm::Network, CoarserForm::AutonomousSystem, CoarserForm::Country].into());
    assert!(findings_in(&MispSchema, &units[2], ATTACKER, &Victims::default()).is_empty());
}

#[test]
fn a_classification_mark_refuses_the_object_and_is_not_repeated() {
    let mut object = object(vec![event("x y z"), indicator(1, ATTACKER, "text", "VS-NfD: Lage am Montag", "")]);
    let error = detectors().examine_in(&MispSchema, &mut object).unwrap_err();
    assert!(matches!(error, DetectorError::Classified { authority: ClassificationAuthority::Germany, .. }));
    assert!(!error.to_string().contains("Lage") && error.to_string().contains("`value`"), "{error}");
}

#[test]
fn a_label_of_classified_content_refuses_the_object_whatever_its_code() {
    let handling = HandlingRules { classifications: ["nato".to_owned()].into(), ..HandlingRules::new(Tlp::Green) };
    let labelled =
        Unit { marking: Marking::stated(handling).unwrap(), ..indicator(1, ATTACKER, "ip-src", "192.0.2.1", "") };
    let error = detectors().examine_in(&MispSchema, &mut object(vec![event("x"), labelled])).unwrap_err();
    assert!(matches!(error, DetectorError::Classified { authority: ClassificationAuthority::Nato, .. }));
}

#[test]
fn telemetry_and_notifications_are_known_by_tag_and_by_source() {
    let tag = |name: &str| Unit {
        kind: UnitKind::Tag,
        type_name: "tag".into(),
        attributes: vec![attribute(&["Event", "Tag", "name"], name)],
        ..event("x y z")
    };
    let sources = NationalSources { telemetry: ["sensor".into()].into(), notifications: ["desk".into()].into() };
    let check = |source: &str, tags: &[&str], expected| {
        let units = [vec![event("x y z")], tags.iter().map(|name| tag(name)).collect()].concat();
        let mut object = CtiObject { source: Some(source.into()), ..object(units) };
        Detectors { sources: sources.clone(), ..Detectors::default() }.examine_in(&MispSchema, &mut object).unwrap();
        assert_eq!(object.kind, expected, "{source} {tags:?}");
    };
    check("somebody", &["tlp:green"], ObjectKind::Intelligence);
    check("sensor", &[], ObjectKind::Telemetry);
    check("desk", &["cresset:information=\"telemetry\""], ObjectKind::VictimNotification);
    check("somebody", &["cresset:information=\"victim-notification\""], ObjectKind::VictimNotification);
}

#[test]
fn a_member_of_an_array_takes_the_whole_array_along() {
    let mut container = event("x y z");
    let member = |ordinal, text: &str| Attribute {
        path: [path(&["Event", "notes"]), vec![PathStep::Ordinal(ordinal)]].concat(),
        value: serde_json::Value::from(text).to_string(),
    };
    container.attributes.extend([member(0, "first"), member(1, "at 193.0.2.9"), member(2, "last")]);
    let units = examined(vec![container]);
    assert_eq!(roles(&units), [("event", ATTACKER), ("notes", VICTIM)]);
    assert_eq!((units[0].attributes.len(), units[1].attributes.len()), (2, 3));
}

proptest! {
    /// Whatever the text, no attribute is lost, and none that mentions the victim is left in a unit that may travel.
    #[test]
    fn nothing_is_lost_and_no_mention_stays(
        info in ".{0,60}", comment in "[ -~]{0,40}", victim in "[a-z]{4,12}@agency\\.example", place in 0usize..3
    ) {
        let with = |at: usize, text: &str| if at == place { format!("{text} {victim} {text}") } else { text.to_owned() };
        let before = vec![
            event(&with(0, &info)),
            indicator(1, VICTIM, "target-email", &victim, ""),
            indicator(2, ATTACKER, "ip-dst", "198.51.100.7", &with(1, &comment)),
            indicator(3, ATTACKER, "text", &with(2, "x y z"), ""),
        ];
        let mut expected: Vec<Attribute> = before.iter().flat_map(|unit| unit.attributes.clone()).collect();
        let mut object = object(before);
        // A random text may carry a mark by chance.
        let Ok(_) = detectors().examine_in(&MispSchema, &mut object) else { return Ok(()) };
        for unit in object.units.iter().filter(|unit| unit.marking.identifier_role.unwrap_or_default() < VICTIM) {
            prop_assert!(unit.attributes.iter().all(|attribute| !attribute.value.contains(&victim)));
        }
        let mut found: Vec<Attribute> = object.units.into_iter().flat_map(|unit| unit.attributes).collect();
        found.retain(|attribute| attribute.coarser_of().is_none());
        expected.sort_by(|a, b| a.path.cmp(&b.path));
        found.sort_by(|a, b| a.path.cmp(&b.path));
        prop_assert_eq!(found, expected);
    }
}

mod slow {
    use super::*;

    /// Regression inputs for repeated scanning, large enough that quadratic work would take minutes.
    #[test]
    fn the_work_grows_with_the_text_alone() {
        const BYTES: usize = 4 << 20;
        let nested: Vec<Unit> = (4..=253usize)
            .zip(1u8..)
            .map(|(length, number)| indicator(number, IdentifierRole::Unknown, "target-user", &"a".repeat(length), ""))
            .collect();
        for pattern in [
            "a@b.cc,",
            "a",
            "a@",
            "fd00:",
            "::1",
            "%25",
            "https://a",
            "1.1.1.1.",
            "AT61 1904 ",
            "[.]",
            "GEHEIMNIS:",
            "a.b.",
        ] {
            cresset_test_support::growth::assert_linear(pattern, BYTES, |bytes| {
                examined([vec![event(&pattern.repeat(bytes / pattern.len()))], nested.clone()].concat());
            });
        }
    }
}
