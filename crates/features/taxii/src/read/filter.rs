//! The query parameters of TAXII's lists, with the match fields of the TAXII 2.1 Interoperability Test Document
//! (appendix B).
//!
//! Filters see only the visible parts of an object, so hidden content never affects a match.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::HttpError;
use cresset_hub::access::SearchTerm;
use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use serde_json::Value;

use super::document::ServedStixObject;
use super::upgrade::upgrade_object;
use crate::time::UnixMicros;

/// Objects in a page, unless the client asks for another number.
const LIMIT_DEFAULT: usize = 1_000;
const LIMIT_MAX: usize = 10_000;
/// Maximum total number of values in `match` parameters.
const VALUES_MAX: usize = 1_000;

/// The standard observables that have a `value`.
const VALUE_TYPES: [&str; 6] = ["domain-name", "email-addr", "ipv4-addr", "ipv6-addr", "mac-addr", "url"];
/// Every type that [`to_stix`](cresset_interop::convert::to_stix) makes from another format.
const CONVERTED_TYPES: [&str; 18] = [
    "autonomous-system",
    "domain-name",
    "email-addr",
    "extension-definition",
    "file",
    "grouping",
    "identity",
    "indicator",
    "ipv4-addr",
    "ipv6-addr",
    "marking-definition",
    "mutex",
    "note",
    "observed-data",
    "report",
    "url",
    "windows-registry-key",
    "x-misp-attribute",
];

/// `match[version]`
#[derive(Clone, Debug, Default)]
pub(crate) struct VersionFilter {
    pub(crate) all: bool,
    pub(crate) first: bool,
    pub(crate) last: bool,
    pub(crate) exact: BTreeSet<Timestamp>,
}

impl VersionFilter {
    pub(crate) fn all() -> Self {
        Self { all: true, ..Self::default() }
    }

    pub(crate) fn last() -> Self {
        Self { last: true, ..Self::default() }
    }

    /// Whether a version is asked for, given what other versions there are.
    pub(crate) fn matches(&self, version: Timestamp, has_older: bool, has_newer: bool) -> bool {
        self.all || self.exact.contains(&version) || (self.first && !has_older) || (self.last && !has_newer)
    }

    fn parse(values: &BTreeSet<String>) -> Result<Self, HttpError> {
        let mut versions = Self::default();
        for value in values {
            match value.as_str() {
                "all" => versions.all = true,
                "first" => versions.first = true,
                "last" => versions.last = true,
                time => drop(versions.exact.insert(parse_timestamp("match[version]", time)?)),
            }
        }
        Ok(versions)
    }
}

/// The filters of a request. An empty set matches everything.
#[derive(Clone, Debug)]
pub(crate) struct TaxiiFilter {
    /// From `added_after` and `next`.
    pub(crate) after: UnixMicros,
    /// Whether the request has `next`.
    pub(crate) is_next_page: bool,
    /// The endings and returns after this time are served; `None` on the first page of a full read.
    pub(crate) notices_after: Option<UnixMicros>,
    /// Whether the account gets STIX 2.0 objects as 2.1. Filters then apply to that form.
    pub(crate) upgrades_to_2_1: bool,
    pub(crate) limit: usize,
    pub(crate) ids: BTreeSet<String>,
    pub(crate) types: BTreeSet<String>,
    pub(crate) spec_versions: BTreeSet<String>,
    pub(crate) versions: VersionFilter,
    pub(crate) properties: PropertyFilters,
}

impl TaxiiFilter {
    /// Reads a query string. `versions` applies unless it has `match[version]`.
    pub(crate) fn parse(query: Option<&str>, versions: VersionFilter) -> Result<Self, HttpError> {
        let mut filter = Self::with_versions(versions);
        let mut version_names = BTreeSet::new();
        for (name, value) in url::form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            filter.apply_parameter(&name, &value, &mut version_names)?;
        }

        let Self { ids, types, spec_versions, properties, .. } = &filter;
        let value_count = ids.len() + types.len() + spec_versions.len() + version_names.len() + properties.values;
        if value_count > VALUES_MAX {
            return Err(HttpError::bad_request(format!("The filters have more than {VALUES_MAX} values.")));
        }

        if !version_names.is_empty() {
            filter.versions = VersionFilter::parse(&version_names)?;
        }

        // A client that polls the manifest then asks for the versions that it lists.
        if !filter.versions.exact.is_empty() {
            filter.notices_after.get_or_insert_default();
        }
        Ok(filter)
    }

    /// Returns the filter of a request without parameters.
    pub(super) fn with_versions(versions: VersionFilter) -> Self {
        Self {
            after: UnixMicros::default(),
            is_next_page: false,
            notices_after: None,
            upgrades_to_2_1: false,
            limit: LIMIT_DEFAULT,
            ids: BTreeSet::new(),
            types: BTreeSet::new(),
            spec_versions: BTreeSet::new(),
            versions,
            properties: PropertyFilters::default(),
        }
    }

    /// Applies one query parameter. The values of `match[version]` are only collected in `versions`.
    fn apply_parameter(&mut self, name: &str, value: &str, versions: &mut BTreeSet<String>) -> Result<(), HttpError> {
        let values = value.split(',').map(str::trim).filter(|value| !value.is_empty()).map(str::to_owned);
        match name {
            // Clients send empty parameters for what they do not use.
            _ if value.is_empty() => {}
            "added_after" => {
                self.after = self.after.max(parse_timestamp("added_after", value)?.into());
                self.notices_after.get_or_insert_default();
            }
            "next" => {
                self.is_next_page = true;
                let mut times = value.splitn(2, '-').map(parse_next_page_token);
                self.after = self.after.max(times.next().transpose()?.unwrap_or_default());
                self.notices_after = Some(times.next().transpose()?.unwrap_or_default());
            }
            "limit" => match value.parse() {
                Ok(limit @ 1..) => self.limit = LIMIT_MAX.min(limit),
                _ => return Err(HttpError::bad_request("Invalid `limit`: expected a number above zero.")),
            },
            "match[id]" => self.ids.extend(values),
            "match[type]" => self.types.extend(values),
            "match[spec_version]" => self.spec_versions.extend(values),
            "match[version]" => versions.extend(values),
            other => {
                if let Some(field) = other.strip_prefix("match[").and_then(|rest| rest.strip_suffix(']')) {
                    self.properties.parse_and_add_condition(field, value)?;
                }
            }
        }
        Ok(())
    }

    /// Checks the conditions that do not depend on other versions of the object.
    pub(crate) fn accepts(&self, object: &ServedStixObject) -> bool {
        if !self.accepts_identity(object) {
            return false;
        }

        let upgraded = if self.upgrades_to_2_1 && self.properties.values > 0 { upgrade_object(object) } else { None };
        self.properties.matches(upgraded.as_ref().unwrap_or(object))
    }

    /// Groups of index terms. A document has a matching object only if it has a term of each group. `None` if no such
    /// document can match.
    pub(super) fn to_index_terms(&self, is_stix: bool) -> Option<Vec<Vec<SearchTerm>>> {
        let is_wanted = |name: &&str| self.types.is_empty() || self.types.contains(*name);
        if !is_stix && !CONVERTED_TYPES.iter().any(is_wanted) {
            return None;
        }

        // Marking definitions may be added when a document is served, so the index cannot rule them out.
        let mut terms = Vec::new();
        if is_stix && !is_wanted(&"marking-definition") {
            terms.push(self.types.iter().cloned().map(SearchTerm::Type).collect());
        }

        // The index lacks the `value` of custom objects, which only STIX documents have.
        let are_standard = !self.types.is_empty() && self.types.iter().all(|name| VALUE_TYPES.contains(&name.as_str()));
        let values = self.properties.conditions.get(&(MatchProperty::TopLevel("value"), Comparison::Equal));
        if let Some(values) = values.filter(|_| !is_stix || are_standard) {
            let to_term = |value: &Operand| match value {
                Operand::Text(text) => Some(SearchTerm::Exact(text.clone())),
                _ => None,
            };
            terms.push(values.iter().filter_map(to_term).collect());
        }
        Some(terms)
    }

    /// Like [`Self::accepts`] for an ending, which lacks the properties by which the client has selected the object.
    pub(super) fn accepts_ending(&self, ending: &ServedStixObject) -> bool {
        let labels = self.properties.conditions.get(&(MatchProperty::Tlp, Comparison::Equal));
        self.accepts_identity(ending) && labels.is_none_or(|labels| labels.contains(&Operand::Tlp(ending.marking.tlp)))
    }

    fn accepts_identity(&self, object: &ServedStixObject) -> bool {
        let has = |values: &BTreeSet<String>, value: &str| values.is_empty() || values.contains(value);
        let spec_version = if self.upgrades_to_2_1 { "2.1" } else { object.spec_version };
        has(&self.ids, &object.id) && has(&self.types, object.type_name()) && has(&self.spec_versions, spec_version)
    }
}

fn parse_next_page_token(text: &str) -> Result<UnixMicros, HttpError> {
    UnixMicros::from_key(text)
        .ok_or_else(|| HttpError::bad_request("Invalid `next`: pass the value of the previous page."))
}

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
    values: usize,
}

impl PropertyFilters {
    /// Adds `match[field]=list`. An unknown field is ignored, as the specification allows and clients of 0.2.0 expect.
    fn parse_and_add_condition(&mut self, field: &str, list: &str) -> Result<(), HttpError> {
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

    fn matches(&self, object: &ServedStixObject) -> bool {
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

fn parse_timestamp(name: &str, text: &str) -> Result<Timestamp, HttpError> {
    // The `+` of an offset arrives as a space if the client did not encode it.
    text.replace(' ', "+").parse().map_err(|_| {
        HttpError::bad_request(format!("Invalid `{name}`: expected a timestamp such as 2026-03-01T12:00:00.000Z."))
    })
}
