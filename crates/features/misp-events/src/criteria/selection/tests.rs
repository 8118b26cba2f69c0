use cresset_interop::Format;
use cresset_interop::fields::last_modified;
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::served::{number_of, number_of_name};
use cresset_interop::observable::{of_unit_in, readings};
use cresset_interop::passage::passages;
use cresset_interop::words::NormalisedWords;
use cresset_protocol::object::cti::{CtiObject, UnitKind};
use cresset_protocol::object::schema::MispSchema;
use serde_json::{Value, json};

use super::*;
use crate::criteria::parameters::RestSearchScope;
use crate::index::IndexEntry;
use crate::tests::serve;

const NOW: u64 = 1_796_000_000;
/// The storage time that [`serve`] gives its events.
const STORED: u64 = 1_795_000_000;
const EVENT: &str = "0b1c2d3e-0000-4000-8000-000000000001";
const ATTRIBUTE: &str = "1b1c2d3e-0000-4000-8000-000000000002";

fn long_url() -> String {
    format!("https://long.example/{}", "Ab".repeat(200))
}

fn event() -> Value {
    let plain = |type_name: &str, value: &str| json!({ "type": type_name, "value": value });
    json!({ "Event": {
        "uuid": EVENT, "timestamp": "1790000000", "info": "Selected", "Tag": [{ "name": "TLP: Green" }, { "name": "APT:Bear" }],
        "Attribute": [
            { "uuid": ATTRIBUTE, "type": "ip-dst", "value": "192.0.2[.]1", "timestamp": "1790000500", "Tag": [{ "name": "c2" }] },
            plain("url", "hxxps://Evil.example/Path"), plain("url", &long_url()), plain("filename", "Evil.exe"),
            plain("AS", "64500"), plain("domain|ip", "a.example|2001:DB8:0::7"), plain(" domain", "spaced.example"),
            plain("made-up", "Some Text"), plain("ssdeep", "3:AXGBicFlgVNhBGcL6wCrFQEv:AXGHsNhxLsr2C"),
        ],
        "Object": [{ "name": "file", "Attribute": [plain("md5", "D41D8CD98F00B204E9800998ECF8427E")] }],
    }})
}

fn criteria(filters: &Value, scope: RestSearchScope) -> SearchCriteria {
    SearchCriteria::read(filters.as_object().unwrap(), scope, NOW).unwrap()
}

/// Simulates an index lookup over the units of an event.
fn is_selected(object: &CtiObject, selection: &IndexSelection) -> bool {
    let has = |feature: &IndexFeature| {
        object.units.iter().any(|unit| match feature {
            IndexFeature::Value(text) => readings(text).any(|value| {
                of_unit_in(&MispSchema, &unit).iter().any(|held| held.key().eq_ignore_ascii_case(&value.key()))
            }),
            IndexFeature::Tlp(tlp) => unit.marking.tlp == *tlp,
            IndexFeature::Type(name) => unit.type_name.eq_ignore_ascii_case(name),
            IndexFeature::Element(name) => unit.uuid.is_some_and(|uuid| name.is_of(&uuid)),
            IndexFeature::Tag(name) => {
                let is_it = |token: &str| token.trim_matches('"').eq_ignore_ascii_case(name);
                unit.kind == UnitKind::Tag && unit.attributes.iter().any(|field| is_it(&field.value))
            }
        })
    };
    selection.required.iter().all(|features| features.iter().any(has))
        && selection.stored_from.is_none_or(|from| from.0 <= STORED)
        && selection.stored_to.is_none_or(|to| STORED <= to.0)
        && selection
            .modified_from
            .is_none_or(|from| from.0 <= last_modified(&MispSchema, object.version, &object.units))
}

#[test]
fn every_event_that_a_search_finds_is_selected() {
    let object = MispFormat.parse(event().to_string().as_bytes()).unwrap();
    let served = serve(event());
    let derived = served.attributes().last().unwrap().1["uuid"].clone();
    let uuid = ObjectUuid::parse_hyphenated(EVENT).unwrap();
    let values = [
        "192.0.2.1",
        "192.0.2[.]1",
        "https://evil.example/path",
        &long_url().to_lowercase(),
        "EVIL[.]exe",
        "AS64500",
        "64500",
        "2001:db8::7",
        "a.example|2001:db8::7",
        "some text",
        "3:axgbicflgvnhbgcl6wcrfqev:axghsnhxlsr2c",
        "d41d8cd98f00b204e9800998ecf8427e",
        "%.example",
        "!absent.example",
    ]
    .map(|value| json!({ "value": value }));
    let tags = ["apt:bear", "C2", "tlp:green", "apt:%", &number_of_name("c2").to_string()];
    let types = ["IP-DST", "domain", "made-up", "other"].map(|name| json!({ "type": name }));
    let others = [
        json!({ "value1": "a.example", "value2": "2001:db8::7" }),
        json!({ "value2": " " }),
        json!({ "tags": { "AND": ["c2", "apt:bear"], "NOT": ["absent"] } }),
        json!({ "tags": ["absent", "tlp:green"] }),
        json!({ "object_name": "file" }),
        json!({ "uuid": ATTRIBUTE }),
        json!({ "uuid": EVENT }),
        json!({ "uuid": derived }),
        json!({ "eventid": [EVENT, "nonsense"] }),
        json!({ "eventid": number_of(&uuid) }),
        json!({ "attribute_timestamp": 1_790_000_500 }),
        json!({ "timestamp": [1_790_000_000, 1_790_000_001] }),
        json!({ "publish_timestamp": [STORED, STORED] }),
    ];
    for filters in values.into_iter().chain(tags.map(|tag| json!({ "tags": tag }))).chain(types).chain(others) {
        for scope in [RestSearchScope::Events, RestSearchScope::Attributes] {
            let criteria = criteria(&filters, scope);
            assert!(criteria.may_hold(&IndexEntry::from(&served)) && criteria.accept_event(&served), "{filters}");
            assert!(is_selected(&object, &criteria.selection()), "{filters} {scope:?}");
            assert!(criteria.accept_published(object.version, UnixSeconds(STORED)), "{filters} {scope:?}");
        }
    }
}

#[test]
fn the_usual_searches_rule_events_out_without_opening_them() {
    let object = MispFormat.parse(event().to_string().as_bytes()).unwrap();
    for filters in [
        json!({ "value": "192.0.2.2" }),
        json!({ "value": ["192.0.2.0/24", "absent.example"] }),
        json!({ "value": "192.0.2.1", "type": "sha256", "tags": "absent" }),
        json!({ "tags": { "AND": ["c2", "absent"] } }),
        json!({ "event_tags": "absent" }),
        json!({ "tags": "tlp:clear" }),
        json!({ "uuid": "2b1c2d3e-0000-4000-8000-000000000002" }),
        json!({ "eventid": 7 }),
        json!({ "timestamp": 1_790_000_501 }),
        json!({ "last": "1d" }),
    ] {
        for scope in [RestSearchScope::Events, RestSearchScope::Attributes, RestSearchScope::Objects] {
            assert!(!is_selected(&object, &criteria(&filters, scope).selection()), "{filters} {scope:?}");
        }
    }
}

#[test]
fn times_and_the_published_flag_need_no_event_fields() {
    let poll = criteria(&json!({ "timestamp": [100, 200], "last": 50, "published": 1 }), RestSearchScope::Events);
    assert!(!poll.asks_for_event_fields() && poll.asks_for_times());
    let accepts = |version, stored| poll.accept_published(ObjectVersion(version), UnixSeconds(stored));
    assert_eq!([accepts(100, 50), accepts(201, 50), accepts(100, 49)], [true, false, false]);

    let in_milliseconds = criteria(&json!({ "timestamp": [NOW, NOW + 1] }), RestSearchScope::Events);
    assert!(in_milliseconds.accept_published(ObjectVersion(NOW * 1_000), UnixSeconds(0)));
    assert!(
        !criteria(&json!({ "published": 0 }), RestSearchScope::Events)
            .accept_published(ObjectVersion(1), UnixSeconds(1))
    );
    for filter in ["org", "eventinfo", "tags", "analysis", "from"] {
        assert!(criteria(&json!({ filter: "1" }), RestSearchScope::Events).asks_for_event_fields(), "{filter}");
    }
}

#[test]
fn an_event_is_sorted_by_its_record_as_by_its_fields() {
    let served = serve(event());
    let key = |order: &str| {
        let order = criteria(&json!({ "order": order }), RestSearchScope::Events).order.unwrap();
        let by_record = order.key_of_published(served.uuid(), ObjectVersion(1_790_000_000), UnixSeconds(STORED));
        by_record.map(|key| key == order.key(served.fields(), served.fields()))
    };
    assert_eq!(
        [key("timestamp desc, uuid"), key("publish_timestamp"), key("uuid, info")],
        [Some(true), Some(true), None]
    );
}

const TITLE: &str = "Operation Großer Bär: APT28 and Log4j (part 2)";

fn event_with_words() -> Value {
    json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": TITLE,
        "Tag": [{ "name": "tlp:green" }, { "name": "Cozy Bear" }],
        "Attribute": [
            { "type": "filename", "value": "Your invoice.pdf", "comment": "Second stage" },
            { "type": "url", "value": "https://evil.example/gate" },
            { "type": "text", "value": "Taken back", "deleted": true },
        ],
    }})
}

/// Whether the search finds the event, and whether the index has it as a candidate.
fn outcome(filters: &Value) -> (bool, bool) {
    let criteria = SearchCriteria::read(filters.as_object().unwrap(), RestSearchScope::Events, 0).unwrap();
    let object = MispFormat.parse(event_with_words().to_string().as_bytes()).unwrap();
    let served = serve(event_with_words());
    let mut texts = Vec::new();
    for unit in object.units.iter() {
        texts.extend(passages(&MispSchema, &unit).iter().map(|passage| NormalisedWords::of(&passage.text)));
    }
    let has = |phrase: &Phrase| texts.iter().any(|words: &NormalisedWords| words.contain(phrase));
    let is_found = criteria.may_hold(&IndexEntry::from(&served)) && criteria.accept_event(&served);
    (is_found, criteria.required_words().iter().all(|phrases| phrases.iter().any(has)))
}

#[test]
fn whatever_is_found_is_a_candidate() {
    let ends = Vec::from_iter(TITLE.char_indices().map(|(at, _)| at).chain([TITLE.len()]));
    for (start, end) in ends.iter().flat_map(|start| ends.iter().step_by(3).map(move |end| (*start, *end))) {
        let Some(part) = TITLE.get(start..end).filter(|part| !part.trim().is_empty()) else { continue };
        assert_eq!(outcome(&json!({ "eventinfo": part })), (true, true), "{part}");
    }
    for filters in [
        json!({ "eventinfo": ["absent words", "tion gro"] }),
        json!({ "eventinfo": "%tion%and log%" }),
        json!({ "eventinfo": "!absent words" }),
        json!({ "searchall": "our invo" }),
        json!({ "searchall": "second stage" }),
        json!({ "searchall": "cozy bear" }),
        json!({ "searchall": "evil.example/gate" }),
        json!({ "searchall": "taken back", "deleted": [0, 1] }),
    ] {
        assert_eq!(outcome(&filters), (true, true), "{filters}");
    }
}

#[test]
fn several_words_rule_events_out_unless_a_stand_in_title_has_them() {
    for filter in ["eventinfo", "searchall"] {
        assert_eq!(outcome(&json!({ filter: "Operation Heron" })), (false, false), "{filter}");
    }
    for part in ["ransomware", "not disclosed", "(title with", "indicators (stix)"] {
        assert_eq!(find_required_phrase(part), None, "{part}");
    }
}
