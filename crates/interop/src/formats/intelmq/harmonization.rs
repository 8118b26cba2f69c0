//! The fields of IntelMQ 3 and their types.

use std::net::IpAddr;

use ipnet::IpNet;

pub(super) use crate::values::classification::HostRole;
use crate::values::fields::parse_posix_seconds;
use crate::values::json::{Kind, Value};
use crate::values::observable::DomainName;

/// Machine tags of an event, as MISP has them: `PAP:GREEN`, `cresset:identifier="victim"`.
pub(super) const TAGS: &str = "extra.cresset_tags";
/// In a served event: the object that it comes from.
pub(super) const OBJECT: &str = "extra.cresset_object";
/// In a served event: the hub that published it.
pub(super) const HUB: &str = "extra.cresset_hub";
pub(super) const TYPE: &str = "classification.type";
pub(super) const FEED: &str = "feed.name";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldType {
    Text,
    Address,
    Network,
    Domain,
    Url,
    Country,
    Time,
    Integer,
    Number,
    Boolean,
    /// `extra.*`, and `tlp`, whose invalid values hold the event for review.
    Any,
}

impl FieldType {
    /// `None` for a key that IntelMQ does not have.
    pub(super) fn from_key(key: &str) -> Option<Self> {
        let (group, name) = key.split_once('.').unwrap_or(("", key));
        Some(match (group, name) {
            ("source" | "destination", name) => return Self::from_endpoint_key(name),
            ("extra", _) | ("", "tlp" | "output") => Self::Any,
            ("time", "source" | "observation") => Self::Time,
            ("feed" | "event_description", "url") | ("", "screenshot_url") => Self::Url,
            ("feed", "accuracy") => Self::Number,
            ("", "rtir_id") => Self::Integer,
            ("", "__type" | "comment" | "event_hash" | "raw" | "status")
            | ("classification", "identifier" | "taxonomy" | "type")
            | ("event_description", "target" | "text")
            | ("feed", "code" | "documentation" | "name" | "provider")
            | ("malware", "hash.md5" | "hash.sha1" | "hash.sha256" | "name" | "version")
            | ("misp", "attribute_uuid" | "event_uuid")
            | ("protocol", "application" | "transport") => Self::Text,
            _ => return None,
        })
    }

    fn from_endpoint_key(name: &str) -> Option<Self> {
        Some(match name {
            "ip" | "local_ip" => Self::Address,
            "network" => Self::Network,
            "fqdn" | "reverse_dns" => Self::Domain,
            "url" => Self::Url,
            "allocated" => Self::Time,
            "asn" | "port" => Self::Integer,
            "tor_node" => Self::Boolean,
            "geolocation.cc" | "geolocation.cymru_cc" | "geolocation.geoip_cc" => Self::Country,
            "geolocation.latitude" | "geolocation.longitude" => Self::Number,
            "abuse_contact" | "account" | "as_name" | "domain_suffix" | "local_hostname" | "registry" | "urlpath" => {
                Self::Text
            }
            "geolocation.city" | "geolocation.country" | "geolocation.region" | "geolocation.state" => Self::Text,
            _ => return None,
        })
    }

    /// Checks a value, returning the expected type on error. Like IntelMQ, accepts quoted numbers and ignores empty values.
    pub(super) fn validate_value(self, value: &Value<'_>) -> Result<(), &'static str> {
        if self == Self::Any || is_empty_or_placeholder(value) {
            return Ok(());
        }

        let text = value.text_or_number();
        let is = |accepts: fn(&str) -> bool| text.as_deref().is_some_and(accepts);
        let (is_valid, expected) = match self {
            Self::Any | Self::Text => (text.is_some(), "a string"),
            Self::Address => (is(|text| text.parse::<IpAddr>().is_ok()), "an IP address"),
            Self::Network => (is(|text| text.parse::<IpNet>().is_ok() || text.parse::<IpAddr>().is_ok()), "a network"),
            Self::Domain => (is(is_valid_intelmq_host_name), "a domain name"),
            Self::Url => (is(|text| text.split_once("://").is_some_and(|(_, rest)| !rest.is_empty())), "a URL"),
            Self::Country => (is(|text| text.len() == 2 && text.is_ascii()), "a country code of two letters"),
            Self::Time => (is(|text| parse_posix_seconds(text).is_some()), "a time in ISO 8601"),
            Self::Integer => (is(|text| parse_integer(text).is_some()), "an integer"),
            Self::Number => (is(|text| text.parse::<f64>().is_ok()), "a number"),
            Self::Boolean => (matches!(value.raw, "true" | "false" | "0" | "1"), "true or false"),
        };
        if is_valid { Ok(()) } else { Err(expected) }
    }
}

/// Whether a name is that of a field in a group, such as `feed.name`, which also looks like a domain.
pub(crate) fn is_dotted_field(name: &str) -> bool {
    name.contains('.') && FieldType::from_key(name).is_some()
}

/// Parses an integer. Accepts `1.0`, which pandas writes for columns with missing values.
pub(super) fn parse_integer(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let is_whole = fraction.bytes().all(|digit| digit == b'0');
    if is_whole { whole.parse().ok() } else { None }
}

/// IntelMQ also accepts single-label names such as `localhost`.
pub(super) fn is_valid_intelmq_host_name(text: &str) -> bool {
    let is_plain = |label: &str| (1..64).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_graphic());
    let is_plain = text.trim_matches('.').split('.').all(is_plain) && !text.contains([':', '/', '?', '#']);
    if text.is_ascii() { is_plain && text.parse::<IpAddr>().is_err() } else { DomainName::read(text).is_some() }
}

pub(super) fn is_empty_or_placeholder(value: &Value<'_>) -> bool {
    value.kind == Kind::Scalar && matches!(value.raw, "null" | "\"\"" | "\"-\"" | "\"N/A\"")
}

impl HostRole {
    pub(super) fn from_event(event: &Value<'_>) -> Self {
        event.text_at(TYPE).and_then(|name| Self::from_classification(&name)).unwrap_or(Self::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_harmonised_field_is_known() {
        let Some(file) = cresset_test_support::find_test_data("corpus/intelmq/etc/harmonization.conf") else { return };
        let harmonization: serde_json::Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let keys = harmonization["event"].as_object().unwrap().keys();
        assert_eq!(Vec::from_iter(keys.filter(|key| FieldType::from_key(key).is_none())), ["extra"]);
    }
}
