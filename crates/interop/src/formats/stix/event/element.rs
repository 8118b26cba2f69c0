//! Converts the fields of MISP elements to STIX values, references, patterns and cyber-observable objects.

use std::collections::BTreeMap;
use std::net::IpAddr;

use cresset_protocol::ids::ObjectUuid;
use ipnet::IpNet;
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use serde_json::{Value, json};
use uuid::{Uuid, Variant};

use self::ObservableProperty::{Hash, Own, Path};
use crate::formats::misp::served::{Fields, is_unexported, to_fields};
use crate::formats::stix::marking_definitions::merge_marking_refs;
use crate::formats::stix::object_markings::SELECTORS_MAX;
use crate::values::labelling::Label;
use crate::values::observable::{Digest, Observable, of_value};

/// A scalar field as text. Lists and objects give an empty string, because they may have their own markings.
pub(super) fn field_as_text(fields: &Fields, key: &str) -> String {
    match fields.get(key) {
        Some(Value::String(text)) => text.clone(),
        Some(scalar @ (Value::Number(_) | Value::Bool(_))) => scalar.to_string(),
        _ => String::new(),
    }
}

/// A STIX id from the element's UUID. Unless that has version 1 to 5, as STIX requires, a derived UUID is used.
pub(super) fn format_stix_id(type_name: &str, uuid: &ObjectUuid) -> String {
    let own = Uuid::from_bytes(uuid.0);
    let is_known = own.get_variant() == Variant::RFC4122 && (1..=5).contains(&own.get_version_num());
    format!("{type_name}--{}", if is_known { own } else { derive_element_uuid(uuid) })
}

/// Derives a version 5 UUID for a STIX object created from an element.
pub(super) fn derive_element_uuid(uuid: &ObjectUuid) -> Uuid {
    Uuid::new_v5(&ELEMENTS, uuid.as_bytes())
}

/// Namespace of such UUIDs: UUIDv5 of `cresset/stix-element` in the namespace for URLs.
const ELEMENTS: Uuid = Uuid::from_u128(0x360d_d218_6dc8_568c_ab00_5d58_e906_2eaf);

/// Reads a time given in seconds or as text. Times before 1970 are rejected.
pub(super) fn read_time_field(element: &Fields, key: &str) -> Option<Timestamp> {
    let text = field_as_text(element, key);
    let moment = match text.parse() {
        Ok(seconds) => Timestamp::from_second(seconds).ok(),
        Err(_) => text.parse().ok(),
    };
    moment.filter(|moment| *moment >= Timestamp::UNIX_EPOCH)
}

/// Formats a time with the millisecond precision that STIX requires.
pub(super) fn format_stix_time(moment: Timestamp) -> Value {
    const MILLISECONDS: DateTimePrinter = DateTimePrinter::new().precision(Some(3));
    MILLISECONDS.timestamp_to_string(&moment).into()
}

/// An element's tags, except handling labels, which become markings, and local tags.
pub(super) fn non_local_descriptive_tags(element: &Fields) -> impl Iterator<Item = String> {
    let tags = element.get("Tag").and_then(Value::as_array).into_iter().flatten().filter(|tag| !is_unexported(tag));
    let names = tags.filter_map(|tag| tag.get("name")?.as_str());
    names.filter(|name| Label::from_tag(name) == Label::Other).map(str::to_owned)
}

pub(super) fn read_marking_refs(object: &Fields) -> impl Iterator<Item = &str> {
    object.get("object_marking_refs").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// The `object_refs` of a report or grouping.
#[derive(Debug, Default)]
pub(super) struct References {
    ids: Vec<Value>,
    /// For each marking definition that the container lacks, the indices in `ids` of the objects that have it.
    stricter: BTreeMap<String, Vec<usize>>,
}

impl References {
    /// Adds references to `objects`. `own` lists the container's marking definitions.
    pub(super) fn add(&mut self, objects: &[Value], own: &[String]) {
        for object in objects.iter().filter_map(Value::as_object) {
            for definition in read_marking_refs(object).filter(|definition| !own.iter().any(|own| own == definition)) {
                self.stricter.entry(definition.to_owned()).or_default().push(self.ids.len());
            }
            self.ids.push(field_as_text(object, "id").into());
        }
    }

    /// Writes the references into `holder`. Without any, refers to the creator, because STIX forbids empty lists.
    pub(super) fn write_references_or_creator(self, holder: &mut Fields, creator: &str) {
        let Self { ids, stricter } = self;
        holder.insert("object_refs".into(), if ids.is_empty() { json!([creator]) } else { ids.into() });
        if stricter.values().map(Vec::len).sum::<usize>() > SELECTORS_MAX {
            // Too many selectors for readers, so apply the strictest marking to the whole object.
            let all = merge_marking_refs(read_marking_refs(holder).chain(stricter.keys().map(String::as_str)));
            holder.insert("object_marking_refs".into(), all.into());
        } else if !stricter.is_empty() {
            let marking = |(definition, places): (String, Vec<usize>)| {
                let selectors: Vec<String> = places.iter().map(|place| format!("object_refs.[{place}]")).collect();
                json!({ "marking_ref": definition, "selectors": selectors })
            };
            holder.insert("granular_markings".into(), stricter.into_iter().map(marking).collect());
        }
    }
}

/// A cyber-observable, described by its identifying properties.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CyberObservable {
    type_name: &'static str,
    properties: Vec<(ObservableProperty, Value)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ObservableProperty {
    /// A direct property.
    Own(&'static str),
    /// An entry in `hashes`, by algorithm.
    Hash(&'static str),
    /// A path for patterns only. An object would need data that the attribute lacks, such as the protocol.
    Path(&'static str),
}

/// Attribute types whose observable can be recognised from the value alone.
const PLAIN: [&str; 18] = [
    "ip-src",
    "ip-dst",
    "ip-src|port",
    "ip-dst|port",
    "hostname|port",
    "domain",
    "hostname",
    "url",
    "uri",
    "email",
    "email-src",
    "email-dst",
    "email-reply-to",
    "md5",
    "sha1",
    "sha256",
    "sha512",
    "ssdeep",
];

impl CyberObservable {
    /// Converts the value of a MISP attribute to a STIX observable, which is a type with properties. For example,
    /// the `filename` `a.exe` becomes a `file` whose `name` is `a.exe`. Returns `None` if STIX has no observable
    /// for the attribute's type, or cannot express the value.
    pub(super) fn from_attribute(type_name: &str, value: &str) -> Option<Self> {
        // Pattern parsers fail on a line break in a string, and then reject the whole bundle.
        if value.contains(char::is_control) {
            return None;
        }

        let with_property =
            |type_name, property, value: &str| Some(Self::new(type_name, [(Own(property), value.into())]));
        match type_name {
            "AS" => Self::from_as_number(value),
            "filename" => with_property("file", "name", value),
            "mutex" => with_property("mutex", "name", value),
            // STIX requires the full hive name.
            "regkey" if value.starts_with("HKEY_") => with_property("windows-registry-key", "key", value),

            // A composite value becomes one observable with two properties.
            "domain|ip" => Self::from_domain_and_address(value),
            "filename|md5" | "filename|sha1" | "filename|sha256" | "filename|sha512" | "malware-sample" => {
                Self::from_name_and_digest(value)
            }

            // For addresses, domains, hashes and the like, the form of the value decides the STIX type.
            _ if PLAIN.contains(&type_name) => {
                Self::from_observable(Observable::read(value), type_name.starts_with("ip-src"))
            }
            _ => None,
        }
    }

    fn from_as_number(value: &str) -> Option<Self> {
        of_value("AS", value).into_iter().find_map(|observable| match observable {
            Observable::AutonomousSystem(number) => {
                Some(Self::new("autonomous-system", [(Own("number"), number.into())]))
            }
            _ => None,
        })
    }

    /// Reads `domain|address` as a name that resolves to the address.
    fn from_domain_and_address(value: &str) -> Option<Self> {
        let (domain, address) = value.split_once('|')?;
        let Observable::Domain(domain) = Observable::read(domain) else { return None };
        let Observable::Address(address) = Observable::read(address) else { return None };
        let resolves = (Path("resolves_to_refs[*].value"), address.to_string().into());
        Some(Self::new("domain-name", [(Own("value"), domain.to_string().into()), resolves]))
    }

    /// Reads `name|digest` as a file.
    fn from_name_and_digest(value: &str) -> Option<Self> {
        let (name, digest) = value.rsplit_once('|')?;
        let digest = Digest::read(digest)?;
        let hash = Hash(stix_algorithm_name(&digest)?);
        Some(Self::new("file", [(Own("name"), name.into()), (hash, digest.to_string().into())]))
    }

    /// Maps a parsed value to the STIX type and property that describe it: a domain, for example, becomes the
    /// `value` of a `domain-name`. `is_source` says which end of the traffic a host with a port is. Returns `None`
    /// for a kind of value or a hash algorithm that has no mapping.
    fn from_observable(observable: Observable, is_source: bool) -> Option<Self> {
        let with_property = |type_name, property, value: String| Some(Self::new(type_name, [(property, value.into())]));
        let value = Own("value");

        match observable {
            Observable::Address(IpAddr::V4(address)) => with_property("ipv4-addr", value, address.to_string()),
            Observable::Address(IpAddr::V6(address)) => with_property("ipv6-addr", value, address.to_string()),
            Observable::Network(IpNet::V4(network)) => with_property("ipv4-addr", value, network.to_string()),
            Observable::Network(IpNet::V6(network)) => with_property("ipv6-addr", value, network.to_string()),
            Observable::Domain(name) => with_property("domain-name", value, name.to_string()),
            Observable::Url(url) => with_property("url", value, url.to_string()),
            Observable::Mailbox(mailbox) => with_property("email-addr", value, mailbox.to_string()),

            // A hash describes a file, and is listed under the name of its algorithm.
            Observable::Digest(digest) => {
                with_property("file", Hash(stix_algorithm_name(&digest)?), digest.to_string())
            }
            Observable::FuzzyHash(hash) => with_property("file", Hash("SSDEEP"), hash),

            // STIX has no type for a host with a port, so describe traffic from or to it.
            Observable::Service(host, port) => {
                let (host_path, port_path) =
                    if is_source { ("src_ref.value", "src_port") } else { ("dst_ref.value", "dst_port") };
                let properties = [(Path(host_path), host.to_string().into()), (Path(port_path), port.into())];
                Some(Self::new("network-traffic", properties))
            }
            _ => None,
        }
    }

    fn new<const N: usize>(type_name: &'static str, properties: [(ObservableProperty, Value); N]) -> Self {
        Self { type_name, properties: properties.into() }
    }

    /// The pattern that matches this observable (STIX 2.1 section 9).
    pub(super) fn to_pattern(&self) -> String {
        let comparison = |(property, value): &(ObservableProperty, Value)| {
            let path = match property {
                Own(name) | Path(name) => (*name).to_owned(),
                Hash(algorithm) => format!("hashes.'{algorithm}'"),
            };
            format!("{}:{path} = {}", self.type_name, format_literal(value))
        };
        format!("[{}]", self.properties.iter().map(comparison).collect::<Vec<_>>().join(" AND "))
    }

    /// The observable object, without an id; `None` if several objects would be needed.
    pub(super) fn into_object(self) -> Option<Fields> {
        let mut fields = to_fields([("type", self.type_name.into())]);
        for (property, value) in self.properties {
            match property {
                Own(name) => fields.insert(name.into(), value),
                Hash(algorithm) => fields.insert("hashes".into(), to_fields([(algorithm, value)]).into()),
                Path(_) => return None,
            };
        }
        Some(fields)
    }
}

/// The STIX name of a digest's algorithm, if it has one.
fn stix_algorithm_name(digest: &Digest) -> Option<&'static str> {
    Some(match digest.algorithm() {
        "MD5 digest" => "MD5",
        "SHA-1 digest" => "SHA-1",
        "SHA-256 digest" => "SHA-256",
        "SHA-512 digest" => "SHA-512",
        _ => return None,
    })
}

/// Formats a pattern constant, escaping quotes and backslashes.
fn format_literal(value: &Value) -> String {
    match value {
        Value::String(text) => format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'")),
        number => number.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::formats::misp::served::to_fields;

    #[test]
    fn the_namespace_is_what_its_comment_says() {
        assert_eq!(ELEMENTS, Uuid::new_v5(&Uuid::NAMESPACE_URL, b"cresset/stix-element"));
    }

    #[test]
    fn what_stands_in_the_place_of_a_text_is_none() {
        let red = json!({ "text": "hidden", "Tag": [{ "name": "tlp:red" }] });
        for (value, expected) in
            [(json!("a"), "a"), (json!(443), "443"), (red, ""), (json!(["a"]), ""), (json!(null), "")]
        {
            assert_eq!(field_as_text(&to_fields([("comment", value)]), "comment"), expected);
        }
    }

    #[test]
    fn moments_are_read_and_written_with_milliseconds() {
        let check = |value: Value, expected: Option<&str>| {
            let fields = to_fields([("at", value)]);
            assert_eq!(read_time_field(&fields, "at").map(format_stix_time), expected.map(Value::from), "{fields:?}");
        };
        check(json!("1795302750"), Some("2026-11-21T23:12:30.000Z"));
        check(json!(1_795_302_750), Some("2026-11-21T23:12:30.000Z"));
        check(json!("2026-11-21T23:12:30.123456+01:00"), Some("2026-11-21T22:12:30.123Z"));
        for none in [json!(null), json!("soon"), json!("-1"), json!("9999999999999999"), json!("0001-01-01T00:00:00Z")]
        {
            check(none, None);
        }
    }

    #[test]
    fn values_become_patterns_and_objects() {
        let check = |type_name, value: &str, pattern: &str, object: Value| {
            let observed = CyberObservable::from_attribute(type_name, value).unwrap();
            assert_eq!(observed.to_pattern(), pattern, "{type_name} {value}");
            assert_eq!(observed.into_object().map_or(Value::Null, Value::from), object, "{type_name} {value}");
        };
        let plain = |type_name: &str, value: &str| json!({ "type": type_name, "value": value });
        check("ip-dst", "198.51.100.7", "[ipv4-addr:value = '198.51.100.7']", plain("ipv4-addr", "198.51.100.7"));
        check("ip-src", "2001:DB8::/32", "[ipv6-addr:value = '2001:db8::/32']", plain("ipv6-addr", "2001:db8::/32"));
        check(
            "domain",
            "Evil[.]example.",
            "[domain-name:value = 'evil.example']",
            plain("domain-name", "evil.example"),
        );
        let url = "http://evil.example/a'b";
        check("url", &format!("{url}#c"), "[url:value = 'http://evil.example/a\\'b']", plain("url", url));
        check(
            "email-src",
            "A@evil.example",
            "[email-addr:value = 'a@evil.example']",
            plain("email-addr", "a@evil.example"),
        );
        let as_object = json!({ "type": "autonomous-system", "number": 64500 });
        check("AS", "AS64500", "[autonomous-system:number = 64500]", as_object);
        let digest = "AA".repeat(32);
        let small = digest.to_lowercase();
        let hashes = "file:hashes.'SHA-256'";
        let file = json!({ "type": "file", "hashes": { "SHA-256": small } });
        check("sha256", &digest, &format!("[{hashes} = '{small}']"), file);
        let named = json!({ "type": "file", "name": "A\\b.exe", "hashes": { "SHA-256": small } });
        let pattern = format!("[file:name = 'A\\\\b.exe' AND {hashes} = '{small}']");
        check("filename|sha256", &format!("A\\b.exe|{digest}"), &pattern, named);
        let pattern = "[domain-name:value = 'a.example' AND domain-name:resolves_to_refs[*].value = '192.0.2.1']";
        check("domain|ip", "a.example|192.0.2.1", pattern, Value::Null);
        let pattern = "[network-traffic:src_ref.value = '192.0.2.1' AND network-traffic:src_port = 443]";
        check("ip-src|port", "192.0.2.1|443", pattern, Value::Null);
    }

    #[test]
    fn what_is_not_of_its_type_is_no_observable() {
        for (type_name, value) in [
            ("text", "evil.example"),
            ("link", "https://report.example/"),
            ("ip-dst", "none"),
            ("domain|ip", "evil.example"),
            ("domain|ip", "192.0.2.1|evil.example"),
            ("filename|md5", "a.exe|none"),
            ("filename|sha256", "a.exe"),
            ("AS", "none"),
            ("regkey", "HKLM\\x"),
            ("sha384", &"a".repeat(96)),
            ("filename", "a\nb.exe"),
            ("", ""),
        ] {
            assert_eq!(CyberObservable::from_attribute(type_name, value), None, "{type_name} {value}");
        }
    }

    #[test]
    fn no_value_ends_its_pattern() {
        let hostile = "x' OR file:name = 'y\\";
        let pattern = CyberObservable::from_attribute("filename", hostile).unwrap().to_pattern();
        assert_eq!(pattern, "[file:name = 'x\\' OR file:name = \\'y\\\\']");
    }
}
