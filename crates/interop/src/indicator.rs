//! The indicators of an object in any format, read by the roles of its fields.

use std::borrow::Cow;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::{FieldRoles, MispSchema, Schema, UnitRole, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use uuid::Uuid;

use crate::fields::{seconds, text};
use crate::json::keys;
use crate::misp::default_category;
use crate::misp::server::moment::in_seconds;
use crate::observable::{Host, Observable, stated};

/// Types of unit that hold a detection rule, named as in MISP and in STIX's `pattern_type`.
pub const RULE_TYPES: [&str; 4] = ["yara", "sigma", "snort", "suricata"];

/// One value, or one detection rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Indicator {
    /// Its unit's, else derived from the object, the type and the value.
    pub uuid: ObjectUuid,
    /// A MISP attribute type: its unit's if that is one, else inferred from the value.
    pub type_name: String,
    /// As it was written.
    pub value: String,
    /// What the value states, in canonical form: both halves of `domain|ip`, but not the host of a URL. None for rules and texts.
    pub observables: Vec<Observable>,
    /// Its unit's.
    pub marking: Marking,
    /// Whether detection systems should act on it. Never on a victim or bystander.
    pub to_detect: bool,
    /// When it was last changed, in POSIX seconds; by default the version of the object.
    pub modified: u64,
    /// When it was first seen.
    pub first_seen: Option<u64>,
    /// When it was last seen.
    pub last_seen: Option<u64>,
    /// When it stops being valid: a field with the key `valid_until`.
    pub valid_until: Option<u64>,
    /// A remark on it.
    pub comment: Option<String>,
}

/// The indicators of a view, in the order of its units. Deleted ones and those shown only in a generalised form are skipped.
pub fn indicators<'v>(schema: &'v dyn Schema, view: &'v VerifiedView) -> impl Iterator<Item = Indicator> + 'v {
    view.units().iter().filter_map(move |unit| of_unit(schema, view, &unit))
}

/// The indicator that a unit of a view is.
pub(crate) fn of_unit(schema: &dyn Schema, view: &VerifiedView, unit: &Unit) -> Option<Indicator> {
    let is_rule = RULE_TYPES.contains(&unit.type_name.as_str());
    let is_listed = schema.unit_role(unit) == UnitRole::Indicator;
    if !(is_rule || is_listed) || schema.is_deleted(unit) {
        return None;
    }
    // Once for each field: an export asks this of millions of units.
    let fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none());
    let fields: Vec<_> = fields.map(|field| (schema.roles(unit, field), field)).collect();
    let first = |role| fields.iter().filter(|(roles, _)| roles.has(role)).find_map(|(_, field)| text(field));
    let value = schema.value(unit).filter(|value| value.coarser_of().is_none()).and_then(text);
    let value = value.or_else(|| first(FieldRoles::BODY).filter(|_| is_rule))?.into_owned();
    let is_misp_type = default_category(&unit.type_name).is_some();
    let value_type = match is_misp_type {
        true => MispSchema::type_named(&unit.type_name),
        false => schema.value_type(unit).unwrap_or(ValueType::of(ValueKind::Other)),
    };
    let mut observables = if is_rule { Vec::new() } else { stated(value_type, &value) };
    observables.retain(|observable| !matches!(observable, Observable::Text(_)));
    let type_name = if is_misp_type { unit.type_name.as_str() } else { observables.first().map_or("text", misp_type) };
    let time = |role| first(role).and_then(|text| seconds(&text));
    let share = view.share();
    let expiry = unit.attributes.iter().find(|field| keys(field).next_back() == Some("valid_until"));
    let is_protected = matches!(unit.marking.identifier_role, Some(IdentifierRole::Victim | IdentifierRole::Bystander));
    Some(Indicator {
        uuid: unit.uuid.unwrap_or_else(|| derived_uuid(&share.uuid, &format!("{type_name} {value}"))),
        type_name: type_name.to_owned(),
        value,
        observables,
        marking: unit.marking.clone(),
        to_detect: (!is_listed || schema.is_for_detection(unit)) && !is_protected,
        modified: time(FieldRoles::MODIFIED).unwrap_or_else(|| in_seconds(share.version.0)),
        first_seen: time(FieldRoles::FIRST_SEEN),
        last_seen: time(FieldRoles::LAST_SEEN),
        valid_until: expiry.and_then(text).and_then(|text| seconds(&text)),
        comment: first(FieldRoles::COMMENT).filter(|comment| !comment.is_empty()).map(Cow::into_owned),
    })
}

/// The UUID of something inside an object or element that has none of its own. It confirms a guess of `name`, so it must be shown
/// only together with that.
pub(crate) fn derived_uuid(around: &ObjectUuid, name: &str) -> ObjectUuid {
    ObjectUuid(Uuid::new_v5(&Uuid::from_bytes(around.0), name.as_bytes()).into_bytes())
}

/// The MISP attribute type for an observable about which nothing else is known.
fn misp_type(observable: &Observable) -> &'static str {
    match observable {
        Observable::Address(_) | Observable::Network(_) => "ip-dst",
        Observable::Service(Host::Address(_), _) => "ip-dst|port",
        Observable::Service(..) => "hostname|port",
        Observable::Domain(_) => "domain",
        Observable::Url(_) => "url",
        Observable::Digest(digest) => match digest.to_string().len() {
            32 => "md5",
            40 => "sha1",
            56 => "sha224",
            64 => "sha256",
            96 => "sha384",
            128 => "sha512",
            _ => "hex",
        },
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
    use crate::misp::MispFormat;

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
}
