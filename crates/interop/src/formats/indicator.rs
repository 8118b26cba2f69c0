//! The indicators of an object in any format, read by the roles of its fields.

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::{FieldRoles, MispSchema, Schema, UnitRole, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use serde_json::Value;

use super::format::INTELMQ_MEDIA_TYPE;
use super::misp::served::{Fields, is_true};
use super::misp::{MISP_MEDIA_TYPE, default_category};
use crate::values::feature::{event_in_batch, find_enclosing_member};
use crate::values::fields::{parse_posix_seconds, text};
use crate::values::observable::{DomainName, Host, Observable, parse_typed_value};
use crate::values::timestamps::{in_seconds, parse_event_time};
use crate::values::uuids::derive_name_based_uuid;

/// Types of unit that hold a detection rule, named as in MISP and in STIX's `pattern_type`.
pub const RULE_TYPES: [&str; 4] = ["yara", "sigma", "snort", "suricata"];

const FIRST_SEEN: [&str; 2] = ["first_seen", "time.source"];
const VALID_UNTIL: [&str; 2] = ["valid_until", "extra.valid_until"];
/// `time.observation` comes last: it is when a collector fetched the feed, however old the event is.
const LAST_SEEN: [&str; 4] = ["last_seen", "extra.last_seen", "time.source", "time.observation"];

/// One value, or one detection rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Indicator {
    /// The unit's UUID, or else one derived from the object, type and value.
    pub uuid: ObjectUuid,
    /// The MISP attribute type, taken from the unit or inferred from the value.
    pub type_name: String,
    /// The value as its author wrote it.
    pub value: String,
    /// The canonical observables in the value: both halves of `domain|ip`, but not a URL's host. Empty for rules and text.
    pub observables: Vec<Observable>,
    /// The marking of the indicator's unit.
    pub marking: Marking,
    /// Whether detection systems should act on it. Never on a victim or bystander.
    pub to_detect: bool,
    /// When it was last changed, in POSIX seconds; by default the version of the object.
    pub modified: u64,
    /// When it was first seen, or becomes valid.
    pub first_seen: Option<u64>,
    /// When it was last seen.
    pub last_seen: Option<u64>,
    /// When it stops being valid: a field with the key `valid_until`, or IntelMQ's `extra.valid_until`.
    pub valid_until: Option<u64>,
    /// The author's comment.
    pub comment: Option<String>,
}

/// The indicators of a view, in the order of its units. Deleted ones and those shown only in a generalised form are skipped.
pub fn indicators<'v>(schema: &'v dyn Schema, view: &'v VerifiedView) -> impl Iterator<Item = Indicator> + 'v {
    located_indicators(schema, view).map(|(_, _, indicator)| indicator)
}

/// Lists a document's [`indicators`], with where each was found among its units (its separately shareable parts).
/// Each item is the index of the indicator's unit, the index of the enclosing unit whose times it inherits, if any,
/// and the indicator. For example, a hash without a "first seen" time takes that of the MISP object around it.
pub fn located_indicators<'v>(
    schema: &'v dyn Schema,
    view: &'v VerifiedView,
) -> impl Iterator<Item = (usize, Option<usize>, Indicator)> + 'v {
    located_indicators_with_default_time(schema, view, in_seconds(view.share().version.0))
}

/// Like [`located_indicators`], but an indicator that states no time of change gets `default_time`, not the version's.
pub fn located_indicators_with_default_time<'v>(
    schema: &'v dyn Schema,
    view: &'v VerifiedView,
    default_time: u64,
) -> impl Iterator<Item = (usize, Option<usize>, Indicator)> + 'v {
    // The MISP objects or IntelMQ events seen so far. The unit of each comes before those of its values.
    let mut enclosing = HashMap::new();
    let media_type = view.share().media_type.as_str();

    view.units().iter().enumerate().filter_map(move |(number, unit)| {
        // A unit without an indicator may still supply times to later ones.
        let (element, is_enclosing) = match media_type {
            MISP_MEDIA_TYPE => (find_enclosing_member(&unit, "Object"), unit.kind == UnitKind::Object),
            INTELMQ_MEDIA_TYPE => (event_in_batch(&unit), unit.uuid.is_some()),
            _ => (None, false),
        };
        let parent = match element {
            Some(element) if is_enclosing => {
                enclosing.insert(element.clone(), (number, IndicatorTimes::from_unit(&unit)));
                None
            }
            element => element.and_then(|element| enclosing.get(element).copied()),
        };
        let indicator = read_indicator_with_default_time(schema, view, &unit, default_time)?;

        Some(match parent {
            Some((parent, times)) => (number, Some(parent), times.fill_missing_times(indicator)),
            None => (number, None, indicator),
        })
    })
}

/// The times that a unit states under the keys of MISP and IntelMQ.
#[derive(Clone, Copy, Default)]
struct IndicatorTimes {
    first_seen: Option<u64>,
    last_seen: Option<u64>,
    valid_until: Option<u64>,
}

impl IndicatorTimes {
    fn from_unit(unit: &Unit) -> Self {
        let last_seen = find_time_by_keys(unit, &LAST_SEEN);
        // Some feeds give the time of their export as `time.source`.
        let first_seen =
            find_time_by_keys(unit, &FIRST_SEEN).map(|first| last_seen.map_or(first, |last| first.min(last)));
        Self { first_seen, last_seen, valid_until: find_time_by_keys(unit, &VALID_UNTIL) }
    }

    /// Fills in what an indicator does not state itself.
    fn fill_missing_times(self, indicator: Indicator) -> Indicator {
        Indicator {
            first_seen: indicator.first_seen.or(self.first_seen),
            last_seen: indicator.last_seen.or(self.last_seen),
            valid_until: indicator.valid_until.or(self.valid_until),
            ..indicator
        }
    }
}

/// The time under the first of these keys that has one.
pub(crate) fn find_time_by_keys(unit: &Unit, names: &[&str]) -> Option<u64> {
    names.iter().find_map(|name| parse_posix_seconds(&text(unit.find_field(name)?)?))
}

impl Indicator {
    /// The domain of a wildcard such as `*.evil.example`, which is not among the observables.
    pub fn wildcard_domain(&self) -> Option<DomainName> {
        parse_wildcard_domain(&self.type_name, &self.value)
    }

    /// Reads an attribute of a served MISP event. The result has the default marking, not the attribute's.
    pub fn of_misp_attribute(object: Option<&Fields>, attribute: &Fields) -> Option<Self> {
        let text = |key: &str| attribute.get(key).and_then(Value::as_str);
        let time =
            |key: &str| attribute.get(key).and_then(parse_event_time).or_else(|| parse_event_time(object?.get(key)?));
        let type_name = text("type")?;
        let value = text("value")?;
        Some(Self {
            uuid: ObjectUuid::parse_hyphenated(text("uuid")?).ok()?,
            type_name: type_name.to_owned(),
            value: value.to_owned(),
            observables: extract_observables(type_name, MispSchema::type_named(type_name), value),
            marking: Marking::unlabelled(),
            to_detect: is_true(attribute.get("to_ids")),
            modified: time("timestamp").unwrap_or_default(),
            first_seen: time("first_seen"),
            last_seen: time("last_seen"),
            valid_until: time("valid_until"),
            comment: text("comment").filter(|comment| !comment.is_empty()).map(str::to_owned),
        })
    }
}

/// The domain of a value of a MISP type, if that value is a wildcard for host names.
pub(crate) fn parse_wildcard_domain(type_name: &str, value: &str) -> Option<DomainName> {
    if !type_name.starts_with("domain") && !type_name.starts_with("hostname") {
        return None;
    }
    DomainName::from_wildcard(value.split('|').next()?)
}

pub fn extract_observables(type_name: &str, value_type: ValueType, value: &str) -> Vec<Observable> {
    let mut observables =
        if RULE_TYPES.contains(&type_name) { Vec::new() } else { parse_typed_value(value_type, value) };
    observables.retain(|observable| match observable {
        Observable::Text(_) => false,
        Observable::Domain(_) | Observable::Service(Host::Domain(_), _) => {
            type_can_hold_domain(type_name, value_type.kind)
        }
        _ => true,
    });
    observables
}

/// Whether a value of this type can be a domain. The attachment `invoice.zip` and the app `com.example.app` only look like one.
fn type_can_hold_domain(type_name: &str, kind: ValueKind) -> bool {
    use ValueKind::{HostName, IpAddress, Link, Mailbox, TargetMailbox, Text};
    matches!(kind, HostName | IpAddress | Link | Mailbox | TargetMailbox | Text)
        || matches!(type_name, "domain" | "domain|ip" | "url" | "uri" | "pattern-in-traffic" | "target-external")
        // An unknown type says nothing about its values.
        || default_category(type_name).is_none()
}

/// Reads a unit, one separately shareable piece of the document `view`, as an indicator or detection rule. This
/// works for every format, because `schema` says which role each field plays, such as value or comment. Returns
/// `None` if the unit is neither, is deleted, or its value is withheld from this reader.
pub(crate) fn read_unit_indicator(schema: &dyn Schema, view: &VerifiedView, unit: &Unit) -> Option<Indicator> {
    read_indicator_with_default_time(schema, view, unit, in_seconds(view.share().version.0))
}

fn read_indicator_with_default_time(
    schema: &dyn Schema,
    view: &VerifiedView,
    unit: &Unit,
    default_time: u64,
) -> Option<Indicator> {
    let is_rule = RULE_TYPES.contains(&unit.type_name.as_str());
    let has_indicator_role = schema.unit_role(unit) == UnitRole::Indicator;
    if !(is_rule || has_indicator_role) || schema.is_deleted(unit) {
        return None;
    }

    // A detection rule may have only a body, which then is its value.
    let fields = FieldsByRole::new(schema, unit);
    let value = match schema.value(unit).filter(|field| field.coarser_of().is_none()).and_then(text) {
        Some(value) => value.into_owned(),
        None if is_rule => fields.find_text(FieldRoles::BODY)?.into_owned(),
        None => return None,
    };

    // `share` describes the whole document. It supplies a UUID where the unit has none.
    let share = view.share();
    let (type_name, observables) = classify_value(schema, unit, &value);
    let IndicatorTimes { first_seen, last_seen, valid_until } = fields.read_times(unit, &share.media_type);

    // Detection systems must never act on a victim or bystander.
    let is_protected = matches!(unit.marking.identifier_role, Some(IdentifierRole::Victim | IdentifierRole::Bystander));
    Some(Indicator {
        uuid: unit.uuid.unwrap_or_else(|| derive_name_based_uuid(&share.uuid, &format!("{type_name} {value}"))),
        type_name: type_name.to_owned(),
        value,
        observables,
        marking: unit.marking.clone(),
        to_detect: (!has_indicator_role || schema.is_for_detection(unit)) && !is_protected,
        modified: fields.find_time(FieldRoles::MODIFIED).unwrap_or(default_time),
        first_seen,
        last_seen,
        valid_until,
        comment: fields.find_text(FieldRoles::COMMENT).filter(|comment| !comment.is_empty()).map(Cow::into_owned),
    })
}

/// Returns the MISP type of a unit's value, and the observables in it. A type that MISP lacks is inferred from those.
fn classify_value<'u>(schema: &dyn Schema, unit: &'u Unit, value: &str) -> (&'u str, Vec<Observable>) {
    let type_name = unit.type_name.as_str();
    if default_category(type_name).is_some() {
        return (type_name, extract_observables(type_name, MispSchema::type_named(type_name), value));
    }

    let value_type = schema.value_type(unit).unwrap_or(ValueType::of(ValueKind::Other));
    let observables = extract_observables(type_name, value_type, value);
    (observables.first().map_or("text", misp_type), observables)
}

/// A unit's exact fields with their roles, which are looked up only once: an export handles millions of units.
struct FieldsByRole<'u>(Vec<(FieldRoles, &'u Attribute)>);

impl<'u> FieldsByRole<'u> {
    fn new(schema: &dyn Schema, unit: &'u Unit) -> Self {
        let exact = unit.attributes.iter().filter(|field| field.coarser_of().is_none());
        Self(exact.map(|field| (schema.roles(unit, field), field)).collect())
    }

    fn find_text(&self, role: FieldRoles) -> Option<Cow<'u, str>> {
        self.0.iter().filter(|(roles, _)| roles.has(role)).find_map(|(_, field)| text(field))
    }

    fn find_time(&self, role: FieldRoles) -> Option<u64> {
        parse_posix_seconds(&self.find_text(role)?)
    }

    fn read_times(&self, unit: &Unit, media_type: &str) -> IndicatorTimes {
        if media_type == INTELMQ_MEDIA_TYPE {
            return IndicatorTimes::from_unit(unit);
        }
        IndicatorTimes {
            first_seen: self.find_time(FieldRoles::FIRST_SEEN),
            last_seen: self.find_time(FieldRoles::LAST_SEEN),
            valid_until: find_time_by_keys(unit, &VALID_UNTIL),
        }
    }
}

/// The MISP attribute type for an observable about which nothing else is known.
pub fn misp_type(observable: &Observable) -> &'static str {
    match observable {
        Observable::Address(_) | Observable::Network(_) => "ip-dst",
        Observable::Service(Host::Address(_), _) => "ip-dst|port",
        Observable::Service(..) => "hostname|port",
        Observable::Domain(_) => "domain",
        Observable::Url(_) => "url",
        Observable::Digest(digest) => digest.misp_type(),
        Observable::FuzzyHash(_) => "ssdeep",
        Observable::Mailbox(_) => "email",
        Observable::FileName(_) => "filename",
        Observable::AutonomousSystem(_) => "AS",
        Observable::Vulnerability(_) => "vulnerability",
        Observable::Text(_) => "text",
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::attribute_tree::AttributeSeed;
    use cresset_protocol::object::marking::Tlp;
    use cresset_protocol::suite::Suite;
    use serde_json::json;

    use super::*;
    use crate::Format;
    use crate::formats::misp::MispFormat;

    #[test]
    fn indicators_have_their_type_marking_and_time() {
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "x", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [
                { "type": "domain|ip", "value": "Evil[.]example|192.0.2.1", "timestamp": "1780000000" },
                { "type": "own-type", "value": "https://evil.example/a", "to_ids": false, "Tag": [{ "name": "tlp:red" }] },
                { "type": "target-machine", "value": "192.0.2.2", "to_ids": true },
                { "type": "ip-dst", "value": "192.0.2.3", "deleted": true },
            ],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
        let found: Vec<_> = indicators(&MispSchema, &view).collect();
        let facts = found.iter().map(|it| (it.type_name.as_str(), it.marking.tlp, it.to_detect, it.modified));
        let expected = [
            ("domain|ip", Tlp::Green, true, 1_780_000_000),
            ("url", Tlp::Red, false, 1_790_000_000),
            ("target-machine", Tlp::Green, false, 1_790_000_000),
        ];
        assert_eq!(Vec::from_iter(facts), expected);
        let observables = |at: usize| Vec::from_iter(found[at].observables.iter().map(Observable::to_string));
        assert_eq!(observables(0), ["evil.example", "192.0.2.1"]);
        assert_eq!(observables(1), ["https://evil.example/a"]);
    }

    fn times(format: &dyn Format, document: &Value) -> Vec<[Option<u64>; 2]> {
        let object = format.parse(document.to_string().as_bytes()).unwrap();
        let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
        indicators(format.schema(), &view).map(|it| [it.last_seen, it.valid_until]).collect()
    }

    #[test]
    fn attributes_have_the_times_of_their_object() {
        let attributes = json!([
            { "type": "ip-dst", "value": "192.0.2.1" },
            { "type": "ip-dst", "value": "192.0.2.2", "last_seen": "1970-01-03T00:00:00Z", "valid_until": "1970-01-04T00:00:00Z" },
        ]);
        let event = json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "x",
            "Object": [{ "name": "ip-port", "Attribute": attributes, "last_seen": "1970-01-02T00:00:00Z" }],
        }});
        assert_eq!(times(&MispFormat, &event), [[Some(86_400), None], [Some(172_800), Some(259_200)]]);
    }
}
