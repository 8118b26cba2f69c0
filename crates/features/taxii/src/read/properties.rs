//! The additional match fields of the TAXII 2.1 Interoperability Test Document (appendix B).
//!
//! Filters see only the visible parts of an object, so hidden content never affects a match.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::HttpError;
use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use serde_json::Value;

use super::document::ServedStixObject;

/// Properties of the object itself, with one value (tier 1) or a list (tier 2).
const TOP_LEVEL: [&str; 32] = [
    "account_type",
    "context",
    "encryption_algorithm",
    "identity_class",
    "name",
    "opinion",
    "pattern",
    "pattern_type",
    "primary_motivation",
    "region",
    "relationship_type",
    "resource_level",
    "result",
    "sophistication",
    "subject",
    "value",
    "aliases",
    "architecture_execution_envs",
    "capabilities",
    "extension_types",
    "implementation_languages",
    "indicator_types",
    "infrastructure_types",
    "labels",
    "malware_types",
    "personal_motivations",
    "report_types",
    "roles",
    "secondary_motivations",
    "sectors",
    "threat_actor_types",
    "tool_types",
];
/// Properties at any depth (tier 3, and `data_type`, which is inside a registry key's `values`).
const NESTED: [&str; 19] = [
    "address_family",
    "data_type",
    "external_id",
    "integrity_level",
    "pe_type",
    "phase_name",
    "service_status",
    "service_type",
    "socket_type",
    "source_name",
    "start_type",
    "MD5",
    "SHA-1",
    "SHA-256",
    "SHA-512",
    "SHA3-256",
    "SHA3-512",
    "SSDEEP",
    "TLSH",
];
/// Properties that are compared for equality, and with `-gte` and `-lte`.
const INTEGERS: [&str; 4] = ["confidence", "number", "src_port", "dst_port"];
const TIMES: [&str; 3] = ["modified", "valid_from", "valid_until"];
const QUOTE_CHARS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MatchProperty {
    TopLevel(&'static str),
    Nested(&'static str),
    /// Every `_ref` and `_refs`, at any depth.
    References,
    Integer(&'static str),
    Time(&'static str),
    Revoked,
    Tlp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Comparison {
    Equal,
    AtLeast,
    AtMost,
}

/// A value from a query or an object. All operands of one property have the same variant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Operand {
    /// In lower case.
    Text(String),
    Integer(i64),
    Time(Timestamp),
    Flag(bool),
    Tlp(Tlp),
}

/// Property filters. An object must satisfy every condition, by matching any of the condition's values.
#[derive(Clone, Debug, Default)]
pub(crate) struct PropertyFilters {
    conditions: BTreeMap<(MatchProperty, Comparison), BTreeSet<Operand>>,
    /// How many values the query has.
    pub(super) values: usize,
}

impl PropertyFilters {
    /// Adds `match[field]=list`. An unknown field is ignored, as the specification allows and clients of 0.2.0 expect.
    pub(super) fn parse_and_add_condition(&mut self, field: &str, list: &str) -> Result<(), HttpError> {
        let name = format!("match[{}]", field.chars().take(QUOTE_CHARS_MAX).collect::<String>());
        let Some((property, comparison)) = parse_condition(field) else { return Ok(()) };
        let wanted = self.conditions.entry((property, comparison)).or_default();
        for text in list.split(',').map(str::trim).filter(|text| !text.is_empty()) {
            wanted.insert(property.parse_operand(&name, text)?);
            self.values += 1;
        }

        // Also match the unsplit text: a name or pattern may contain a comma, which clients encode like a separator.
        if matches!(property, MatchProperty::TopLevel(_) | MatchProperty::Nested(_)) {
            wanted.insert(Operand::Text(list.to_lowercase()));
        }
        Ok(())
    }

    /// Whether `match[tlp]` admits a label.
    pub(super) fn matches_tlp(&self, tlp: Tlp) -> bool {
        let wanted = self.conditions.get(&(MatchProperty::Tlp, Comparison::Equal));
        wanted.is_none_or(|wanted| wanted.contains(&Operand::Tlp(tlp)))
    }

    pub(super) fn matches(&self, object: &ServedStixObject) -> bool {
        let mut json = None;
        self.conditions.iter().all(|((property, comparison), wanted)| {
            let meets = |found: &Operand| match comparison {
                Comparison::Equal => wanted.contains(found),
                Comparison::AtLeast => wanted.first().is_some_and(|least| found >= least),
                Comparison::AtMost => wanted.last().is_some_and(|most| found <= most),
            };
            if *property == MatchProperty::Tlp {
                // The label that the hub applies: the strictest of the object's markings, inherited ones included.
                return !object.type_name().ends_with("-definition") && meets(&Operand::Tlp(object.marking.tlp));
            }
            let json = json.get_or_insert_with(|| serde_json::from_str::<Value>(&object.json).unwrap_or_default());
            property.extract_operands(json).iter().any(meets)
        })
    }
}

fn parse_condition(field: &str) -> Option<(MatchProperty, Comparison)> {
    let (name, comparison) = match field.rsplit_once('-') {
        Some((name, "gte")) => (name, Comparison::AtLeast),
        Some((name, "lte")) => (name, Comparison::AtMost),
        _ => (field, Comparison::Equal),
    };

    let find = |names: &[&'static str]| names.iter().copied().find(|known| known.eq_ignore_ascii_case(name));
    let ordered = find(&INTEGERS).map(MatchProperty::Integer).or(find(&TIMES).map(MatchProperty::Time));
    let property = match name {
        _ if ordered.is_some() || comparison != Comparison::Equal => ordered,
        "relationships-all" => Some(MatchProperty::References),
        "revoked" => Some(MatchProperty::Revoked),
        "tlp" => Some(MatchProperty::Tlp),
        _ => find(&TOP_LEVEL).map(MatchProperty::TopLevel).or(find(&NESTED).map(MatchProperty::Nested)),
    };
    Some((property?, comparison))
}

impl MatchProperty {
    fn parse_operand(self, name: &str, text: &str) -> Result<Operand, HttpError> {
        let invalid = |expected: &str| HttpError::bad_request(format!("Invalid `{name}`: expected {expected}."));
        let lower = text.to_lowercase();
        match self {
            Self::TopLevel(_) | Self::Nested(_) | Self::References => Ok(Operand::Text(lower)),
            Self::Integer(_) => text.parse().map(Operand::Integer).map_err(|_| invalid("an integer")),
            Self::Time(_) => parse_timestamp(name, text).map(Operand::Time),
            Self::Revoked => lower.parse().map(Operand::Flag).map_err(|_| invalid("true or false")),
            Self::Tlp => {
                let tlp = Tlp::from_user_input(&lower);
                tlp.map(Operand::Tlp).ok_or_else(|| invalid("white, clear, green, amber, amber+strict or red"))
            }
        }
    }

    fn extract_operands(self, object: &Value) -> Vec<Operand> {
        match self {
            Self::TopLevel(name) => object.get(name).into_iter().flat_map(to_text_operands).collect(),
            Self::Nested(name) => collect_nested_texts(object, |key| key.eq_ignore_ascii_case(name)),
            Self::References => collect_nested_texts(object, |key| key.ends_with("_ref") || key.ends_with("_refs")),
            Self::Integer(name) => Vec::from_iter(object.get(name).and_then(Value::as_i64).map(Operand::Integer)),
            Self::Time(name) => {
                let time = object.get(name).and_then(Value::as_str).and_then(|time| time.parse::<Timestamp>().ok());
                // An indicator without an end stays valid.
                let is_open = name == "valid_until" && object.get("type").and_then(Value::as_str) == Some("indicator");
                Vec::from_iter(time.or(is_open.then_some(Timestamp::MAX)).map(Operand::Time))
            }
            Self::Revoked => vec![Operand::Flag(object.get("revoked").and_then(Value::as_bool) == Some(true))],
            Self::Tlp => Vec::new(),
        }
    }
}

/// A string, or the strings of a list.
fn to_text_operands(value: &Value) -> Vec<Operand> {
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    values.iter().filter_map(Value::as_str).map(|text| Operand::Text(text.to_lowercase())).collect()
}

/// The strings of the wanted properties at any depth.
fn collect_nested_texts(object: &Value, is_wanted: impl Fn(&str) -> bool) -> Vec<Operand> {
    let mut found = Vec::new();
    let mut unread = vec![object];
    while let Some(value) = unread.pop() {
        unread.extend(value.as_array().into_iter().flatten());
        for (key, member) in value.as_object().into_iter().flatten() {
            if is_wanted(key) {
                found.extend(to_text_operands(member));
            }
            unread.push(member);
        }
    }
    found
}

pub(super) fn parse_timestamp(name: &str, text: &str) -> Result<Timestamp, HttpError> {
    // The `+` of an offset arrives as a space if the client did not encode it.
    text.replace(' ', "+").parse().map_err(|_| {
        HttpError::bad_request(format!("Invalid `{name}`: expected a timestamp such as 2026-03-01T12:00:00.000Z."))
    })
}
