//! Conditions of use that TLP and PAP cannot express, stated as machine tags of the `cresset` namespace: purpose, lawful basis,
//! licence, embargo, retention and releasability. Policy rules read them as facts of the marking.

use std::collections::BTreeSet;

use cresset_protocol::ids::{Country, HubId, UnixSeconds};
use cresset_protocol::limits::MARKING_TEXT_BYTES_MAX;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::label::lowercase_and_remove_whitespace;

const NAMESPACE: &str = "cresset";
/// Plain tags that analysts use without a namespace, and the machine tag that each stands for.
const ALIASES: [(&str, &str, &str); 2] =
    [("coordinated-disclosure", "purpose", "coordinated-disclosure"), ("internal-use", "licence", "internal-use")];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum UsageCondition {
    /// The tag is not a condition.
    None,
    /// A marking that has this condition and no other limit, to be merged into the element's.
    Stated(Marking),
    /// The tag is in the namespace, but its predicate or value is invalid. A mistyped embargo must not cause an early release.
    Invalid,
}

impl UsageCondition {
    /// Reads a tag such as `cresset:not-before="2027-01-15"`. Letter case, quotes and surrounding spaces do not matter.
    pub(super) fn from_tag(tag: &str) -> Self {
        if let Some((_, predicate, value)) = ALIASES.iter().find(|(alias, ..)| alias.eq_ignore_ascii_case(tag.trim())) {
            return Self::from_predicate(predicate, value);
        }
        let Some((_, rest)) = tag.split_once(':').filter(|(name, _)| name.trim().eq_ignore_ascii_case(NAMESPACE))
        else {
            return Self::None;
        };
        if IdentifierRole::of_tag(&lowercase_and_remove_whitespace(tag)).is_some() {
            return Self::None;
        }
        let (predicate, value) = rest.split_once('=').unwrap_or((rest, ""));
        Self::from_predicate(
            &predicate.trim().to_ascii_lowercase(),
            &value.trim().trim_matches('"').trim().to_lowercase(),
        )
    }

    fn from_predicate(predicate: &str, value: &str) -> Self {
        // These tags apply to the whole object, and are handled by the detectors.
        if predicate == "information" && matches!(value, "telemetry" | "victim-notification") {
            return Self::None;
        }
        // The publishing hub turns a retention class into a destroy-by time, and refuses one that it does not know.
        if predicate == "retention" && parse_usage_term(value).is_some() {
            return Self::None;
        }
        parse_condition(predicate, value)
            .and_then(|handling| Marking::stated(handling).ok())
            .map_or(Self::Invalid, Self::Stated)
    }
}

/// The tags that state a marking's purposes, lawful bases, licences and dates. Limits of recipients are written as a stricter TLP.
pub(crate) fn format_condition_tags(marking: &Marking) -> Vec<String> {
    let mut tags = Vec::new();
    for (predicate, time) in [("not-before", marking.not_before), ("destroy-by", marking.destroy_by)] {
        let Some(time) = time else { continue };
        let time = i64::try_from(time.0).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
        tags.push(format!("{NAMESPACE}:{predicate}=\"{}\"", time.unwrap_or(Timestamp::MAX)));
    }
    for (predicate, terms) in
        [("purpose", &marking.purposes), ("lawful-basis", &marking.lawful_bases), ("licence", &marking.licences)]
    {
        tags.extend(terms.iter().map(|term| format!("{NAMESPACE}:{predicate}=\"{term}\"")));
    }
    tags
}

fn parse_condition(predicate: &str, value: &str) -> Option<HandlingRules> {
    let mut handling = HandlingRules { pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) };
    match predicate {
        "purpose" => handling.purposes = parse_usage_term(value)?,
        "lawful-basis" => handling.lawful_bases = parse_usage_term(value)?,
        "licence" | "license" => handling.licences = parse_usage_term(value)?,
        "not-before" => handling.not_before = Some(parse_time(value)?),
        "destroy-by" => handling.destroy_by = Some(parse_time(value)?),
        "releasable-to" => handling.releasable_to = Some(parse_list(value, parse_country)?),
        "not-releasable-to" => handling.not_releasable_to = parse_list(value, parse_country)?,
        "releasable-to-hubs" => handling.releasable_to_hubs = Some(parse_list(value, parse_hub_id)?),
        "not-releasable-to-hubs" => handling.not_releasable_to_hubs = parse_list(value, parse_hub_id)?,
        _ => return None,
    }
    Some(handling)
}

fn parse_usage_term(value: &str) -> Option<BTreeSet<String>> {
    let is_valid = (1..=MARKING_TEXT_BYTES_MAX).contains(&value.len()) && !value.contains(char::is_control);
    is_valid.then(|| [value.to_owned()].into())
}

/// An RFC 3339 time, or a date, which means its start in UTC. A time without an offset is ambiguous.
fn parse_time(value: &str) -> Option<UnixSeconds> {
    let time = match value.parse::<Timestamp>() {
        Ok(time) => time,
        Err(_) if value.len() == "2027-01-15".len() => {
            let date = Date::strptime("%Y-%m-%d", value).ok()?;
            date.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp()
        }
        Err(_) => return None,
    };
    time.as_second().try_into().ok().map(UnixSeconds)
}

fn parse_list<T: Ord>(value: &str, item: fn(&str) -> Option<T>) -> Option<BTreeSet<T>> {
    value.split(',').map(str::trim).map(item).collect()
}

fn parse_country(code: &str) -> Option<Country> {
    Country::parse(&code.to_ascii_uppercase()).ok()
}

fn parse_hub_id(id: &str) -> Option<HubId> {
    HubId::from_hex(id).ok()
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::HeldReason;
    use serde_json::json;

    use super::*;
    use crate::Format;
    use crate::formats::misp::MispFormat;

    /// Markings of a TLP:GREEN event and of its attribute.
    fn markings(on_event: &[&str], on_attribute: &[&str]) -> (Marking, Marking) {
        let tags = |names: &[&str]| names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
        let event = json!({ "Event": {
            "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Advisory", "timestamp": "1790000000",
            "Tag": tags(&[on_event, &["tlp:green"]].concat()),
            "Attribute": [{
                "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000002", "type": "domain", "category": "Network activity",
                "value": "c2.example.org", "Tag": tags(on_attribute),
            }],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let attribute = object.units.iter().find(|unit| unit.type_name == "domain").unwrap().marking.clone();
        (object.marking, attribute)
    }

    #[test]
    fn tags_supply_every_condition_of_a_marking() {
        let id = "ab".repeat(HubId::LEN);
        let (event, attribute) = markings(
            &[
                r#"cresset:purpose="Coordinated-Disclosure""#,
                r#"cresset:lawful-basis="gdpr-6-1-e""#,
                r#"Cresset: License = internal-use"#,
                r#"cresset:not-before="2027-01-15""#,
                r#"cresset:destroy-by="2027-01-15T02:00:00+01:00""#,
                r#"cresset:releasable-to="AT, lu""#,
                r#"cresset:not-releasable-to="CH""#,
                &format!(r#"cresset:releasable-to-hubs="{id}""#),
                &format!(r#"cresset:not-releasable-to-hubs="{id}""#),
            ],
            &[],
        );
        let hubs = BTreeSet::from([HubId([0xab; HubId::LEN])]);
        let expected = HandlingRules {
            purposes: ["coordinated-disclosure".to_owned()].into(),
            lawful_bases: ["gdpr-6-1-e".to_owned()].into(),
            licences: ["internal-use".to_owned()].into(),
            not_before: Some(UnixSeconds(1_799_971_200)),
            destroy_by: Some(UnixSeconds(1_799_974_800)),
            releasable_to: Some([parse_country("AT").unwrap(), parse_country("LU").unwrap()].into()),
            not_releasable_to: [parse_country("CH").unwrap()].into(),
            releasable_to_hubs: Some(hubs.clone()),
            not_releasable_to_hubs: hubs,
            ..HandlingRules::new(Tlp::Green)
        };
        assert_eq!(*event, expected);
        assert!(attribute.at_least_as_strict_as(&event));

        let written = format_condition_tags(&event);
        let (again, _) = markings(&written.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        assert_eq!((written.len(), format_condition_tags(&again)), (5, written));
    }

    #[test]
    fn an_inner_tag_only_tightens() {
        let outer = [r#"cresset:not-before="2027-01-15""#, r#"cresset:releasable-to="AT,LU""#];
        let (event, attribute) =
            markings(&outer, &[r#"cresset:not-before="2020-01-01""#, r#"cresset:releasable-to="LU,EE""#]);
        assert_eq!(attribute.not_before, event.not_before);
        assert_eq!(attribute.releasable_to, Some([parse_country("LU").unwrap()].into()));
    }

    #[test]
    fn plain_tags_stand_for_their_machine_tags() {
        let (event, _) = markings(&["Internal-Use", "coordinated-disclosure", "internal"], &[]);
        assert_eq!(Vec::from_iter(&event.licences), ["internal-use"]);
        assert_eq!(Vec::from_iter(&event.purposes), ["coordinated-disclosure"]);
    }

    #[test]
    fn an_invalid_condition_holds_its_element() {
        for tag in [
            r#"cresset:not-before="15.01.2027""#,
            r#"cresset:not-before="27-01-15""#,
            r#"cresset:not-before="2027-01-15 12:00""#,
            r#"cresset:not-befor="2027-01-15""#,
            r#"cresset:releasable-to="Austria""#,
            r#"cresset:information="telemetri""#,
            "cresset:purpose",
        ] {
            let (event, attribute) = markings(&[], &[tag]);
            assert_eq!((event.held, attribute.held), (None, Some(HeldReason::UnknownLabel)), "{tag}");
        }
        for tag in [r#"cresset:information="telemetry""#, r#"cresset:identifier="attacker""#, "cressets:x"] {
            assert_eq!(markings(&[], &[tag]).1.held, None, "{tag}");
        }
    }
}
