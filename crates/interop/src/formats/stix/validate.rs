//! Validates a STIX object: its type, id, timestamps, required properties and pattern syntax.

use std::borrow::Cow;

use cresset_protocol::ids::ObjectUuid;
use jiff::Timestamp;
use thiserror::Error;

use super::pattern::{Pattern, PatternLimit, PatternParseError};
use crate::values::json::Value;
use crate::values::labelling::escape_for_display;

/// Longest type name (STIX 2.1 section 11.2.1).
const TYPE_BYTES_MAX: usize = 250;
pub(super) const UUID_CHARS: usize = 36;

/// Domain and relationship objects, with what they require beside `created` and `modified`.
const DOMAIN_TYPES: [(&str, &[&str]); 22] = [
    ("attack-pattern", &["name"]),
    ("campaign", &["name"]),
    ("course-of-action", &["name"]),
    ("grouping", &["context", "object_refs"]),
    ("identity", &["name"]),
    ("incident", &["name"]),
    ("indicator", &["pattern", "valid_from"]),
    ("infrastructure", &["name"]),
    ("intrusion-set", &["name"]),
    ("language-content", &["object_ref", "contents"]),
    ("location", &[]),
    ("malware", &[]),
    ("malware-analysis", &["product"]),
    ("note", &["content", "object_refs"]),
    ("observed-data", &["first_observed", "last_observed", "number_observed"]),
    ("opinion", &["opinion", "object_refs"]),
    ("relationship", &["relationship_type", "source_ref", "target_ref"]),
    ("report", &["name", "published", "object_refs"]),
    ("sighting", &["sighting_of_ref"]),
    ("threat-actor", &["name"]),
    ("tool", &["name"]),
    ("vulnerability", &["name"]),
];

/// Cyber-observable objects, with what they require.
const OBSERVABLE_TYPES: [(&str, &[&str]); 18] = [
    ("artifact", &[]),
    ("autonomous-system", &["number"]),
    ("directory", &["path"]),
    ("domain-name", &["value"]),
    ("email-addr", &["value"]),
    ("email-message", &["is_multipart"]),
    ("file", &[]),
    ("ipv4-addr", &["value"]),
    ("ipv6-addr", &["value"]),
    ("mac-addr", &["value"]),
    ("mutex", &["name"]),
    ("network-traffic", &["protocols"]),
    ("process", &[]),
    ("software", &["name"]),
    ("url", &["value"]),
    ("user-account", &[]),
    ("windows-registry-key", &[]),
    ("x509-certificate", &[]),
];

/// Types that need at least one of some properties.
const ALTERNATIVES: [(&str, &[&str]); 7] = [
    ("artifact", &["payload_bin", "url"]),
    ("file", &["hashes", "name"]),
    ("location", &["region", "country", "latitude"]),
    ("malware-analysis", &["result", "analysis_sco_refs"]),
    ("marking-definition", &["definition", "extensions"]),
    ("network-traffic", &["src_ref", "dst_ref"]),
    ("observed-data", &["object_refs", "objects"]),
];

/// What STIX 2.1 requires and 2.0 does not have.
const SINCE_2_1: [(&str, &str); 2] = [("indicator", "pattern_type"), ("malware", "is_family")];

/// The times of domain objects that are checked beside `created` and `modified`.
pub(super) const TIMES: [&str; 5] = ["valid_from", "valid_until", "published", "first_observed", "last_observed"];

/// Why a value is not a valid STIX object.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidStixObject {
    /// The value is not a JSON object.
    #[error("not a JSON object")]
    NotAnObject,
    #[error("required property `{0}` is missing")]
    Missing(&'static str),
    /// None of several alternative properties is present.
    #[error("one of `{}` is required", .0.join("`, `"))]
    MissingAll(&'static [&'static str]),
    /// The type name is invalid.
    #[error(
        "invalid `type`: expected 3 to {TYPE_BYTES_MAX} lower-case letters, digits and hyphens, other than `bundle`"
    )]
    Type,
    /// The id is malformed or does not match the type.
    #[error("invalid `id`: expected `{0}--UUID`")]
    Id(String),
    /// A reference that is not an id.
    #[error("invalid `{0}`: expected `TYPE--UUID`")]
    Reference(&'static str),
    /// The STIX version is not supported.
    #[error("unsupported `spec_version`: expected 2.0 or 2.1")]
    Version,
    /// A timestamp is not in STIX format.
    #[error("invalid `{0}`: expected a time in UTC, such as 2026-01-31T12:00:00.000Z")]
    Timestamp(&'static str),
    /// `modified` is earlier than `created`.
    #[error("`modified` is earlier than `created`")]
    ModifiedBeforeCreated,
    #[error("invalid `pattern`: syntax error at character {0}")]
    Pattern(usize),
    /// A pattern beyond a limit.
    #[error("`pattern` has {0}: divide it among several indicators")]
    PatternTooLarge(PatternLimit),
}

/// Checks one STIX 2.0 or 2.1 object. Custom types, properties and extensions pass.
pub fn validate(object: &Value<'_>) -> Result<(), InvalidStixObject> {
    validate_and_count_values(object).map(drop)
}

/// Checks that a JSON value is a valid STIX object, with a type, a matching id, the required properties and valid
/// times. For an indicator, it also parses the pattern and returns how many values that looks for, so that the
/// caller can limit their total. Any other object gives 0.
pub(super) fn validate_and_count_values(object: &Value<'_>) -> Result<usize, InvalidStixObject> {
    if !object.is_object() {
        return Err(InvalidStixObject::NotAnObject);
    }

    let type_name = object.text_at("type").ok_or(InvalidStixObject::Missing("type"))?;
    if !is_valid_type_name(&type_name) {
        return Err(InvalidStixObject::Type);
    }

    // An id has the form `TYPE--UUID`, with the object's own type.
    let id = object.text_at("id").ok_or(InvalidStixObject::Missing("id"))?;
    if split_id(&id).is_none_or(|(id_type, _)| id_type != type_name) {
        return Err(InvalidStixObject::Id(escape_for_display(&type_name)));
    }

    // The required properties depend on the STIX version. An object that states none is 2.0.
    let is_2_1 = match object.get("spec_version").map(|version| version.raw) {
        None | Some("\"2.0\"") => false,
        Some("\"2.1\"") => true,
        Some(_) => return Err(InvalidStixObject::Version),
    };
    check_required_properties(object, &type_name, is_2_1)?;
    check_times(object, &type_name)?;

    if type_name != "indicator" {
        return Ok(0);
    }

    // Patterns in other languages, such as YARA, are not parsed.
    let Some(source) = read_stix_pattern(object) else { return Ok(0) };
    match Pattern::parse(&source) {
        Ok(pattern) => Ok(pattern.comparisons.len()),
        Err(PatternParseError::Syntax(position)) => Err(InvalidStixObject::Pattern(position)),
        Err(PatternParseError::TooLarge(limit)) => Err(InvalidStixObject::PatternTooLarge(limit)),
    }
}

/// Checks that an object has the properties that its type requires. `null` and an empty list count as missing.
fn check_required_properties(object: &Value<'_>, type_name: &str, is_2_1: bool) -> Result<(), InvalidStixObject> {
    let has = |key: &str| object.get(key).is_some_and(|value| !matches!(value.raw, "null" | "[]"));

    let added_in_2_1 = SINCE_2_1.into_iter().filter(|(name, _)| is_2_1 && *name == type_name).map(|(_, key)| key);
    for key in required_properties(type_name).chain(added_in_2_1) {
        if !has(key) {
            return Err(InvalidStixObject::Missing(key));
        }
        if key.ends_with("_ref") && object.text_at(key).is_none_or(|id| split_id(&id).is_none()) {
            return Err(InvalidStixObject::Reference(key));
        }
    }

    // OpenCTI writes definitions that have nothing but a name.
    if type_name == "marking-definition" && has("name") {
        return Ok(());
    }
    match find_keys_for_type(&ALTERNATIVES, type_name) {
        Some(keys) if !keys.iter().any(|key| has(key)) => Err(InvalidStixObject::MissingAll(keys)),
        _ => Ok(()),
    }
}

fn check_times(object: &Value<'_>, type_name: &str) -> Result<(), InvalidStixObject> {
    let checked =
        |key| object.get(key).map(|_| read_timestamp(object, key).ok_or(InvalidStixObject::Timestamp(key))).transpose();

    // Custom types may use these names for something else.
    if is_domain_object(type_name) {
        for key in TIMES {
            checked(key)?;
        }
    }

    match checked("created")?.zip(checked("modified")?) {
        Some((created, modified)) if modified < created => Err(InvalidStixObject::ModifiedBeforeCreated),
        _ => Ok(()),
    }
}

/// The properties that a type requires in both versions, beside `type` and `id`.
fn required_properties(type_name: &str) -> impl Iterator<Item = &'static str> + use<> {
    let domain = find_keys_for_type(&DOMAIN_TYPES, type_name);
    let times: &[&str] = if domain.is_some() { &["created", "modified"] } else { &[] };
    times.iter().chain(domain.or_else(|| find_keys_for_type(&OBSERVABLE_TYPES, type_name)).unwrap_or_default()).copied()
}

/// Whether an object may be invalid, or mean something else, without a property.
pub(super) fn is_essential_property(type_name: &str, key: &str) -> bool {
    matches!(key, "type" | "id" | "spec_version" | "revoked" | "object_marking_refs" | "granular_markings")
        || required_properties(type_name).any(|required| required == key)
        || SINCE_2_1.contains(&(type_name, key))
}

pub(crate) fn is_observable(type_name: &str) -> bool {
    find_keys_for_type(&OBSERVABLE_TYPES, type_name).is_some()
}

pub(super) fn is_domain_object(type_name: &str) -> bool {
    find_keys_for_type(&DOMAIN_TYPES, type_name).is_some()
}

fn find_keys_for_type(table: &[(&str, &'static [&'static str])], type_name: &str) -> Option<&'static [&'static str]> {
    table.iter().find(|(known, _)| *known == type_name).map(|(_, keys)| *keys)
}

fn is_valid_type_name(name: &str) -> bool {
    let is_allowed = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
    (3..=TYPE_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) && name != "bundle"
}

pub(super) fn split_id(id: &str) -> Option<(&str, ObjectUuid)> {
    let (start, uuid) = id.split_at_checked(id.len().checked_sub(UUID_CHARS)?)?;
    Some((start.strip_suffix("--")?, ObjectUuid::parse_hyphenated(uuid).ok()?))
}

pub(super) fn read_timestamp(object: &Value<'_>, key: &str) -> Option<Timestamp> {
    object.text_at(key).filter(|time| time.ends_with('Z') && time.get(10..11) == Some("T"))?.parse().ok()
}

/// The pattern of an indicator, if it is in STIX's own language.
pub(super) fn read_stix_pattern<'a>(indicator: &Value<'a>) -> Option<Cow<'a, str>> {
    let is_stix = indicator.text_at("pattern_type").is_none_or(|language| language == "stix");
    if !is_stix {
        return None;
    }
    Some(indicator.get("pattern")?.text().unwrap_or_default())
}
