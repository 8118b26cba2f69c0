//! Converts a marking to tags, so that data derived from rows can be published under the union of the rows' tags.

use std::collections::BTreeSet;

use cresset_hub::text::time;
use cresset_protocol::object::marking::{IdentifierRole, Marking};

/// Returns a JSON array of tags. Hubs do not parse the tags for sharing groups and classifications, and hold an object with such a
/// tag for review.
pub(super) fn tags(marking: &Marking) -> String {
    let mut tags = vec![marking.tlp.label().to_lowercase(), marking.pap.label().to_owned()];
    tags.extend(marking.strip_attribution.then(|| "tlp:ex:chr".to_owned()));
    tags.extend(marking.exercise.then(|| "exercise:cresset".to_owned()));
    let role = marking.identifier_role.filter(|role| *role != IdentifierRole::Attacker);
    tags.extend(role.and_then(IdentifierRole::tag).map(str::to_owned));
    let mut add = |predicate: &str, value: &str| tags.push(format!("cresset:{predicate}=\"{value}\""));
    for (predicate, value) in [
        ("releasable-to", marking.releasable_to.as_ref().map(list)),
        ("not-releasable-to", Some(list(&marking.not_releasable_to)).filter(|list| !list.is_empty())),
        ("releasable-to-hubs", marking.releasable_to_hubs.as_ref().map(list)),
        ("not-releasable-to-hubs", Some(list(&marking.not_releasable_to_hubs)).filter(|list| !list.is_empty())),
        ("sharing-groups", marking.groups.as_ref().map(list)),
        ("not-before", marking.not_before.map(|at| time(at.0))),
        ("destroy-by", marking.destroy_by.map(|at| time(at.0))),
    ] {
        value.inspect(|value| add(predicate, value));
    }
    for (predicate, terms) in [
        ("purpose", &marking.purposes),
        ("lawful-basis", &marking.lawful_bases),
        ("licence", &marking.licences),
        ("classification", &marking.classifications),
    ] {
        terms.iter().for_each(|term| add(predicate, term));
    }
    serde_json::Value::from(tags).to_string()
}

fn list(items: &BTreeSet<impl ToString>) -> String {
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
        let tags: Vec<String> = serde_json::from_str(&tags(&Marking::stated(handling).unwrap())).unwrap();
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
