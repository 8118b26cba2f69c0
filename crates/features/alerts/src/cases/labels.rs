//! Writes an inherited marking as the labels of a MISP event. The publisher checks the result against each input's marking.

use std::collections::BTreeSet;

use cresset_hub::text::format_utc_time;
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Marking;
use serde_json::{Map, Value, json};

/// The beginning of the tag that names the only hubs which may have an event.
pub const HUBS_TAG_PREFIX: &str = "cresset:releasable-to-hubs=";

/// The tag that keeps an event among `hubs`. Unlike a list of recipients, it also binds their connectors and later releases.
pub fn format_hubs_tag(hubs: &BTreeSet<HubId>) -> String {
    format!("{HUBS_TAG_PREFIX}\"{}\"", join_with_commas(hubs))
}

/// The fields that give an event `marking`, and keep it among `hubs` whatever recipients are chosen later.
pub(super) fn build_tag_and_distribution_fields(marking: &Marking, hubs: &BTreeSet<HubId>) -> Map<String, Value> {
    let mut tags = vec![marking.tlp.label().to_lowercase(), marking.pap.label().to_owned(), format_hubs_tag(hubs)];
    if marking.strip_attribution {
        tags.push("tlp:ex:chr".to_owned());
    }
    if marking.exercise {
        tags.push("exercise:cresset".to_owned());
    }
    tags.extend(format_condition_tags(marking));

    let mut fields = Map::new();
    fields.insert("Tag".into(), tags.iter().map(|name| json!({ "name": name })).collect());

    // In MISP, distribution 4 is one sharing group, and 0 is the own organisation only.
    if let Some(groups) = &marking.groups {
        if let Some(group) = groups.first() {
            fields.insert("distribution".into(), "4".into());
            fields.insert("SharingGroup".into(), json!({ "uuid": ObjectUuid(group.0).hyphenated() }));
        } else {
            fields.insert("distribution".into(), "0".into());
        }
    }
    fields
}

/// Writes the marking's limits on recipients, time and use as `cresset:` tags.
fn format_condition_tags(marking: &Marking) -> Vec<String> {
    let mut conditions = vec![
        ("releasable-to", marking.releasable_to.as_ref().map(join_with_commas).unwrap_or_default()),
        ("not-releasable-to", join_with_commas(&marking.not_releasable_to)),
        ("not-releasable-to-hubs", join_with_commas(&marking.not_releasable_to_hubs)),
        ("not-before", marking.not_before.map(|end| format_utc_time(end.0)).unwrap_or_default()),
        ("destroy-by", marking.destroy_by.map(|limit| format_utc_time(limit.0)).unwrap_or_default()),
    ];

    // Consent to private matching and a copyright notice concern only the object's own content.
    let purposes = marking.purposes.iter().filter(|purpose| *purpose != MATCHABLE_PURPOSE);
    let licences = marking.licences.iter().filter(|licence| !licence.contains(char::is_whitespace));
    conditions.extend(purposes.map(|term| ("purpose", term.clone())));
    conditions.extend(licences.map(|term| ("licence", term.clone())));
    conditions.extend(marking.lawful_bases.iter().map(|term| ("lawful-basis", term.clone())));

    conditions.retain(|(_, value)| !value.is_empty());
    conditions.iter().map(|(predicate, value)| format!("cresset:{predicate}=\"{value}\"")).collect()
}

fn join_with_commas<T: ToString>(items: &BTreeSet<T>) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(",")
}

#[cfg(test)]
mod tests {
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_protocol::ids::{Country, GroupId, UnixSeconds};
    use cresset_protocol::object::marking::{HandlingRules, Pap, Tlp};

    use super::*;

    #[test]
    fn every_restriction_is_read_back() {
        let hub = |byte: &str| HubId::from_hex(&byte.repeat(HubId::LEN)).unwrap();
        let country = |code| BTreeSet::from([Country::parse(code).unwrap()]);
        let hubs = BTreeSet::from([hub("ab"), hub("cd")]);
        let marking = Marking::stated(HandlingRules {
            pap: Pap::Red,
            releasable_to: Some(country("EE")),
            not_releasable_to: country("LU"),
            releasable_to_hubs: Some(hubs.clone()),
            not_releasable_to_hubs: [hub("ef")].into(),
            groups: Some([GroupId([0x11; 16])].into()),
            purposes: ["defence".to_owned()].into(),
            lawful_bases: ["gdpr-6-1-e".to_owned()].into(),
            licences: ["internal-use".to_owned()].into(),
            exercise: true,
            strip_attribution: true,
            not_before: Some(UnixSeconds(1_800_000_000)),
            destroy_by: Some(UnixSeconds(1_900_000_000)),
            ..HandlingRules::new(Tlp::AmberStrict)
        })
        .unwrap();
        let mut event = build_tag_and_distribution_fields(&marking, &hubs);
        event.insert("uuid".into(), ObjectUuid([1; 16]).hyphenated().into());
        event.insert("info".into(), "Note".into());
        assert_eq!(MispFormat.parse(json!({ "Event": event }).to_string().as_bytes()).unwrap().marking, marking);
    }
}
