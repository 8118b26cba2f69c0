//! The values in patterns and cyber-observable objects, under the names of MISP's attribute types.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use super::validate::{Comparison, Pattern, is_observable, read_stix_pattern};
use crate::formats::format::ParseError;
use crate::formats::indicator::RULE_TYPES;
use crate::values::json::Value;
use crate::values::observable::CveId;

/// The attribute type for a pattern that its extracted values do not fully represent.
pub(super) const PATTERN: &str = "stix2-pattern";

/// Maximum number of values in a document's patterns and observables. More single indicators would exceed the field limit.
pub(super) const VALUES_MAX: usize = 1 << 18;

pub(super) const TOO_MANY_VALUES: ParseError =
    ParseError::TooMany { what: "values in patterns and observables", max: VALUES_MAX };

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StixValue {
    pub(super) type_name: &'static str,
    pub(super) value: String,
    /// Whether a match on this value alone should raise an alert.
    pub(super) to_detect: bool,
    /// The property of the object that holds it.
    pub(super) property: String,
}

pub(super) fn extract_values(object: &Value<'_>, type_name: &str) -> Vec<StixValue> {
    let mut found = match type_name {
        "indicator" => extract_indicator_values(object),
        "vulnerability" => {
            let name = object.text_at("name").filter(|name| CveId::read(name).is_some());
            Vec::from_iter(name.map(|name| new_observed_value("vulnerability", name.into_owned(), "name")))
        }
        // STIX 2.0 embeds observables in `observed-data`.
        "observed-data" => {
            let inside = iter_properties(object.get("objects"))
                .flat_map(|(_, observable)| extract_observable_values(observable));
            inside.map(|found| StixValue { property: "objects".to_owned(), ..found }).collect()
        }
        _ if is_observable(type_name) || CUSTOM_OBSERVABLES.contains(&strip_vendor_prefix(type_name)) => {
            extract_observable_values(object)
        }
        _ => Vec::new(),
    };

    let mut seen = BTreeSet::new();
    found.retain(|found| !found.value.is_empty() && seen.insert((found.type_name, found.value.clone())));
    found
}

/// Extracts the values of an indicator's pattern. A value is for detection only if matching it alone satisfies the
/// pattern.
fn extract_indicator_values(indicator: &Value<'_>) -> Vec<StixValue> {
    let mut values = match read_stix_pattern(indicator) {
        Some(source) => extract_pattern_values(source),
        None => Vec::from_iter(extract_non_stix_detection_rule(indicator)),
    };

    let mut types = ["indicator_types", "labels"].into_iter().filter_map(|key| indicator.get(key));
    let is_benign = types.any(|types| types.members().any(|name| name.raw == "\"benign\""));
    for value in &mut values {
        value.to_detect &= !is_benign;
    }
    values
}

fn new_detection_value(type_name: &'static str, value: String) -> StixValue {
    StixValue { to_detect: true, ..new_observed_value(type_name, value, "pattern") }
}

/// Reads a rule in another language, such as YARA, as one value.
fn extract_non_stix_detection_rule(indicator: &Value<'_>) -> Option<StixValue> {
    let language = indicator.text_at("pattern_type").unwrap_or_default();
    let rule_type = RULE_TYPES.into_iter().find(|known| *known == language)?;
    Some(new_detection_value(rule_type, indicator.text_at("pattern")?.into_owned()))
}

/// Extracts the values, such as addresses and hashes, that a STIX pattern looks for, each with its MISP type. A
/// value is marked for detection only if it satisfies the pattern alone: in `a OR b` both do, but in `a AND b` (a
/// conjunction), blocking `a` would match too much. An unparsable pattern gives no values.
fn extract_pattern_values(source: Cow<'_, str>) -> Vec<StixValue> {
    let Ok(pattern) = Pattern::parse(&source) else { return Vec::new() };

    // MISP can express "this host AND this port" as a single value.
    if let Some((type_name, value)) = match_host_and_port(&pattern) {
        return vec![new_detection_value(type_name, value)];
    }

    // A hash identifies a file, regardless of other conditions on that file.
    let is_one_file = describes_one_file(&pattern, &source);

    let mut values = Vec::new();
    let mut is_complete = !pattern.is_conjunction && !pattern.has_other_terms;
    for Comparison { type_name, property, value } in pattern.comparisons {
        let matches_alone = !pattern.is_conjunction || (is_one_file && property.starts_with("hashes."));
        if let Some(misp_type) = to_misp_attribute_type(&type_name, &property, &value) {
            values.push(StixValue { to_detect: matches_alone, ..new_detection_value(misp_type, value) });
            continue;
        }

        // No attribute type describes this value exactly, so it is at most searchable.
        is_complete = false;
        if let Some(misp_type) = to_search_only_type(&type_name, &property) {
            values.push(StixValue { to_detect: false, ..new_detection_value(misp_type, value) });
        }
    }

    // If the values do not say all that the pattern says, keep the pattern itself too.
    if !is_complete {
        values.push(new_detection_value(PATTERN, source.into_owned()));
    }
    values
}

/// Whether a pattern, parsed from `source`, only compares the properties of a single file.
fn describes_one_file(pattern: &Pattern, source: &str) -> bool {
    !pattern.has_other_terms
        && pattern.comparisons.iter().all(|comparison| comparison.type_name == "file")
        && source.matches("[file").count() <= 1
}

/// A pattern for one port of one host, as MISP writes `ip-dst|port`.
fn match_host_and_port(pattern: &Pattern) -> Option<(&'static str, String)> {
    let [host, port] = pattern.comparisons.as_slice() else { return None };
    let is_plain = pattern.is_conjunction && !pattern.is_disjunction && !pattern.has_other_terms;
    let type_name = match (host.property.as_str(), port.property.as_str(), is_ip_address_or_network(&host.value)) {
        ("dst_ref.value", "dst_port", true) => "ip-dst|port",
        ("src_ref.value", "src_port", true) => "ip-src|port",
        ("dst_ref.value", "dst_port", false) => "hostname|port",
        _ => return None,
    };
    is_plain.then(|| (type_name, format!("{}|{}", host.value, port.value)))
}

fn extract_observable_values(observable: &Value<'_>) -> Vec<StixValue> {
    let type_name = observable.text_at("type").unwrap_or_default();
    let type_name = strip_vendor_prefix(&type_name);
    let own = observable.fields().map(|(key, value)| (key, key.to_owned(), value));
    let hashes =
        iter_properties(observable.get("hashes")).map(|(key, value)| ("hashes", format!("hashes.{key}"), value));

    let mut values = Vec::new();
    for (property, path, value) in own.chain(hashes) {
        let Some(value) = value.text_or_number() else { continue };
        let mut misp_type = to_misp_attribute_type(type_name, &path, &value);
        // Extracted values are attributed to the attacker, but an observed account could belong to anybody.
        if misp_type.is_none() && type_name != "user-account" {
            misp_type = to_search_only_type(type_name, &path);
        }
        if let Some(misp_type) = misp_type {
            values.push(new_observed_value(misp_type, value.into_owned(), property));
        }
    }
    values
}

fn new_observed_value(type_name: &'static str, value: String, property: &str) -> StixValue {
    StixValue { type_name, value, to_detect: false, property: property.to_owned() }
}

pub(super) fn iter_properties<'v, 'a>(object: Option<&'v Value<'a>>) -> impl Iterator<Item = (&'v str, &'v Value<'a>)> {
    object.into_iter().flat_map(Value::fields)
}

/// Returns the MISP attribute type that means exactly the same as a property of a STIX observable, or `None` if
/// there is none. For example, the `name` of a `file` is a `filename`.
fn to_misp_attribute_type(type_name: &str, property: &str, value: &str) -> Option<&'static str> {
    // A hash is typed by its algorithm, which STIX spells `SHA-256` and MISP `sha256`.
    if let Some(algorithm) = property.strip_prefix("hashes.") {
        return find_misp_hash_type(type_name, &algorithm.to_ascii_lowercase().replace('-', ""));
    }

    Some(match (type_name, property) {
        // MISP's address types have a direction. An address without one is taken as a destination.
        ("ipv4-addr" | "ipv6-addr", "value") => "ip-dst",

        // A reference can lead to an address or to a name, so the value decides.
        ("network-traffic", "src_ref.value") if is_ip_address_or_network(value) => "ip-src",
        ("network-traffic", "dst_ref.value") | ("domain-name", "resolves_to_refs.value")
            if is_ip_address_or_network(value) =>
        {
            "ip-dst"
        }
        ("network-traffic", "src_ref.value" | "dst_ref.value") | ("hostname", "value") => "hostname",
        ("domain-name", "value" | "resolves_to_refs.value") => "domain",
        ("url", "value") => "url",

        ("email-addr", "value") => "email",
        ("email-message", "from_ref.value" | "sender_ref.value") => "email-src",
        ("email-message", "to_refs.value" | "cc_refs.value" | "bcc_refs.value") => "email-dst",
        ("email-message", "subject") => "email-subject",

        ("file", "name") => "filename",
        ("mac-addr", "value") => "mac-address",
        ("autonomous-system", "number") => "AS",
        ("mutex", "name") => "mutex",
        ("windows-registry-key", "key") => "regkey",
        _ => return None,
    })
}

/// Observables that STIX does not define and OpenCTI exports.
const CUSTOM_OBSERVABLES: [&str; 3] = ["cryptocurrency-wallet", "hostname", "user-agent"];

fn strip_vendor_prefix(type_name: &str) -> &str {
    type_name.strip_prefix("x-opencti-").unwrap_or(type_name)
}

/// The type of a value that analysts search for, but that no attribute type describes exactly, so that it is not for detection.
fn to_search_only_type(type_name: &str, property: &str) -> Option<&'static str> {
    let last = property.rsplit('.').next().unwrap_or(property);
    Some(match (type_name, last) {
        // These names are too common to be useful.
        ("software" | "autonomous-system" | "windows-registry-key", "name") => return None,
        ("process" | "file" | "email-message", "name") | ("file" | "directory", "path") => "filename",
        ("app", "id") => "mobile-application-id",
        ("user-agent", "value") | (_, "User-Agent") => "user-agent",
        ("software", "cpe") => "cpe",
        ("artifact", "url") => "url",
        ("configuration-profile", "id")
        | ("x509-certificate", "serial_number" | "subject")
        | ("user-account", "account_login" | "user_id")
        | (_, "name" | "path" | "value" | "command_line" | "service_name" | "request_value" | "Host") => "text",
        _ if property.contains("hashes.") || property.starts_with("cert.") => "text",
        _ => return None,
    })
}

fn find_misp_hash_type(type_name: &str, algorithm: &str) -> Option<&'static str> {
    const OF_FILES: [&str; 10] =
        ["md5", "sha1", "sha224", "sha256", "sha384", "sha512", "sha3-256", "sha3-512", "ssdeep", "tlsh"];
    match (type_name, algorithm) {
        ("x509-certificate", "md5") => Some("x509-fingerprint-md5"),
        ("x509-certificate", "sha1") => Some("x509-fingerprint-sha1"),
        ("x509-certificate", "sha256") => Some("x509-fingerprint-sha256"),
        ("file" | "artifact", _) => OF_FILES.into_iter().find(|known| known.replace('-', "") == algorithm),
        _ => None,
    }
}

fn is_ip_address_or_network(value: &str) -> bool {
    value.split('/').next().is_some_and(|address| address.parse::<IpAddr>().is_ok())
}
