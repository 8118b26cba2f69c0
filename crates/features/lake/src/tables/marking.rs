//! Converts a marking to tags, so that data derived from rows can be published under the union of the rows' tags.

use std::collections::BTreeSet;

use cresset_hub::text::format_utc_time;
use cresset_protocol::object::marking::{IdentifierRole, Marking};

/// Returns a JSON array of tags. Hubs do not parse the tags for sharing groups and classifications, and hold an object with such a
/// tag for review.
pub(super) fn encode_as_tags(marking: &Marking) -> String {
    let mut tags = vec![marking.tlp.label().to_lowercase(), marking.pap.label().to_owned()];
    if marking.strip_attribution {
        tags.push("tlp:ex:chr".to_owned());
    }
    if marking.exercise {
        tags.push("exercise:cresset".to_owned());
    }
    let role = marking.identifier_role.filter(|role| *role != IdentifierRole::Attacker);
    if let Some(tag) = role.and_then(IdentifierRole::tag) {
        tags.push(tag.to_owned());
    }

    push_restriction_tags(marking, &mut tags);
    push_usage_tags(marking, &mut tags);
    serde_json::Value::from(tags).to_string()
}

/// Adds the tags that say who may have the data, and when.
fn push_restriction_tags(marking: &Marking, tags: &mut Vec<String>) {
    // An empty list of recipients allows nobody and gets a tag. An empty list of exclusions means nothing.
    let restrictions = [
        ("releasable-to", marking.releasable_to.as_ref().map(join_with_commas)),
        ("not-releasable-to", Some(join_with_commas(&marking.not_releasable_to)).filter(|text| !text.is_empty())),
        ("releasable-to-hubs", marking.releasable_to_hubs.as_ref().map(join_with_commas)),
        (
            "not-releasable-to-hubs",
            Some(join_with_commas(&marking.not_releasable_to_hubs)).filter(|text| !text.is_empty()),
        ),
        ("sharing-groups", marking.groups.as_ref().map(join_with_commas)),
        ("not-before", marking.not_before.map(|at| format_utc_time(at.0))),
        ("destroy-by", marking.destroy_by.map(|at| format_utc_time(at.0))),
    ];
    for (predicate, value) in restrictions {
        if let Some(value) = value {
            tags.push(format_tag(predicate, &value));
        }
    }
}

/// Adds one tag for each purpose, lawful basis, licence and classification.
fn push_usage_tags(marking: &Marking, tags: &mut Vec<String>) {
    for (predicate, values) in [
        ("purpose", &marking.purposes),
        ("lawful-basis", &marking.lawful_bases),
        ("licence", &marking.licences),
        ("classification", &marking.classifications),
    ] {
        tags.extend(values.iter().map(|value| format_tag(predicate, value)));
    }
}

fn format_tag(predicate: &str, value: &str) -> String {
    format!("cresset:{predicate}=\"{value}\"")
}

fn join_with_commas(items: &BTreeSet<impl ToString>) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
    use cresset_protocol::object::marking::{HandlingRules, Pap, Tlp};
    use serde_json::{Value, json};

    use super::*;

    /// Converts a marking to tags, and parses them back from an event.
    fn read_back(handling: HandlingRules) -> Marking {
        let tags: Vec<String> = serde_json::from_str(&encode_as_tags(&Marking::stated(handling).unwrap())).unwrap();
        let tags: Value = tags.iter().map(|name| json!({ "name": name })).collect();
        let uuid = "0b1c2d3e-0000-4000-8000-000000000001";
        let event = json!({ "Event": { "uuid": uuid, "timestamp": "1790000000", "info": "x", "Tag": tags } });
        MispFormat.parse(event.to_string().as_bytes()).unwrap().marking
    }

    #[test]
    fn the_tags_of_a_marking_state_it_again() {
        let countries = |codes: &[&str]| codes.iter().map(|code| Country::parse(code).unwrap()).collect();
        let handling = || HandlingRules {
            pap: Pap::Red,
            releasable_to: Some(countries(&["AT", "LU"])),
            not_releasable_to: countries(&["CH"]),
            releasable_to_hubs: Some([HubId([1; HubId::LEN])].into()),
            not_releasable_to_hubs: [HubId([2; HubId::LEN])].into(),
            purposes: ["defence".to_owned()].into(),
            lawful_bases: ["gdpr-6-1-e".to_owned()].into(),
            licences: ["internal-use".to_owned()].into(),
            not_before: Some(UnixSeconds(1_799_971_201)),
            destroy_by: Some(UnixSeconds(1_799_974_802)),
            exercise: true,
            strip_attribution: true,
            ..HandlingRules::new(Tlp::AmberStrict)
        };
        assert_eq!(*read_back(handling()), handling());
    }

    #[test]
    fn a_sharing_group_is_not_lost_silently() {
        let groups = Some([GroupId([3; GroupId::LEN])].into());
        assert!(read_back(HandlingRules { groups, ..HandlingRules::new(Tlp::Green) }).held.is_some());
    }
}
