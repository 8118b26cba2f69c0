//! Records as documents of the Elastic Common Schema, in its `threat.indicator` field set.

use std::net::IpAddr;

use cresset_hub::text::format_utc_time;
use cresset_interop::observable::{Host, Observable};
use serde_json::{Map, Value, json};

use crate::record::{DeliveryStamp, SiemIndicator, SiemRecord};

/// The first version with `threat.indicator.name`.
const ECS_VERSION: &str = "8.9.0";
/// Elastic's indicator-match rules read only documents whose module is `threatintel` or begins with `ti_`.
const MODULE: &str = "ti_cresset";
/// Fields that are dropped, in this order, from an overlong document. The value remains in `threat.indicator.name`.
const DISPENSABLE: [(&str, &str); 5] = [
    ("/threat/indicator/url", "original"),
    ("/threat/indicator", "description"),
    ("/threat/indicator", "url"),
    ("/threat/indicator", "file"),
    ("/threat/indicator", "email"),
];

/// Serialises the document in at most `bytes_max`, or returns `None` if the value does not fit.
pub(crate) fn serialise_within_limit(record: &SiemRecord, stamp: DeliveryStamp, bytes_max: usize) -> Option<String> {
    let mut document = build_document(record, stamp);
    let mut dispensable = DISPENSABLE.into_iter();
    loop {
        let text = document.to_string();
        if text.len() <= bytes_max {
            return Some(text);
        }
        let (parent, field) = dispensable.next()?;
        if let Some(Value::Object(fields)) = document.pointer_mut(parent) {
            fields.remove(field);
        }
    }
}

/// Builds the JSON document under which Elasticsearch and similar systems store one indicator, in the Elastic
/// Common Schema (ECS). A record without content is a withdrawal: it has no `threat` fields, so that no detection
/// rule matches it.
pub(crate) fn build_document(record: &SiemRecord, stamp: DeliveryStamp) -> Value {
    // Every record has these. Of two with the same id, the one with the higher sequence number wins.
    let mut fields = vec![
        ("@timestamp", json!(format_utc_time(stamp.time))),
        ("ecs.version", json!(ECS_VERSION)),
        ("event.id", json!(record.id())),
        ("event.sequence", json!(stamp.revision)),
        ("event.action", json!(record.action())),
        ("event.module", json!(MODULE)),
        ("event.dataset", json!("cresset.indicator")),
        ("cresset.object", json!(record.object.hyphenated())),
    ];

    // Classify the document as threat intelligence, and describe the indicator.
    if let Some(content) = &record.content {
        fields.extend([
            ("event.kind", json!("enrichment")),
            ("event.category", json!(["threat"])),
            ("event.type", json!(["indicator"])),
            ("threat.feed.name", json!("Cresset")),
            ("threat.indicator", build_indicator_fields(content)),
            ("cresset.type", json!(content.type_name)),
            ("cresset.valid_until", json!(content.valid_until.map(format_utc_time))),
        ]);

        // ECS has no field for an address range, so use our own. `trunc` clears the host bits.
        if let Observable::Network(network) = &content.value {
            fields.push(("cresset.network", json!(network.trunc().to_string())));
        }
    }

    // Turn dotted names such as `event.id` into nested JSON objects.
    build_nested_object(fields)
}

/// Builds the `threat.indicator` object of the Elastic Common Schema. Fields without a value are left out.
fn build_indicator_fields(content: &SiemIndicator) -> Value {
    let text = content.value.to_string();
    let mut fields = vec![
        ("name", json!(text)),
        ("type", json!(stix_type(content))),
        ("marking.tlp", json!(content.tlp.label().trim_start_matches("TLP:"))),
        ("marking.tlp_version", json!("2.0")),
        ("provider", json!(content.provider.as_deref())),
        ("description", json!(content.comment)),
        ("modified_at", json!(content.modified.map(format_utc_time))),
        ("first_seen", json!(content.first_seen.map(format_utc_time))),
        ("last_seen", json!(content.last_seen.map(format_utc_time))),
    ];

    // Detection rules look for the value in the field for its type.
    let hash_field = content.file_hash_algorithm().map(|algorithm| format!("file.hash.{algorithm}"));
    push_value_fields(content, &text, hash_field.as_deref(), &mut fields);
    build_nested_object(fields)
}

/// Adds an indicator's value to `fields`, under the names where detection rules look for it in the Elastic Common
/// Schema (ECS): an address under `ip`, a domain under `url.domain`, and so on. `text` is the value as a string.
/// For a file hash, `hash_field` is the field for its algorithm, if there is one.
fn push_value_fields<'f>(
    content: &SiemIndicator,
    text: &str,
    hash_field: Option<&'f str>,
    fields: &mut Vec<(&'f str, Value)>,
) {
    match &content.value {
        Observable::Address(_) => fields.push(("ip", json!(text))),
        Observable::Service(host, port) => {
            let field = if matches!(host, Host::Address(_)) { "ip" } else { "url.domain" };
            fields.extend([(field, json!(host.to_string())), ("port", json!(port))]);
        }
        Observable::Domain(_) => fields.push(("url.domain", json!(text))),
        // No `url.domain`: rules would match everything on a shared host.
        Observable::Url(_) => fields.extend([("url.full", json!(text)), ("url.original", json!(text))]),

        // An imphash covers a Windows program's imports, not the whole file, and has its own field.
        Observable::Digest(_) if content.type_name.ends_with("imphash") => {
            fields.push(("file.pe.imphash", json!(text)))
        }
        Observable::Digest(_) | Observable::FuzzyHash(_) => {
            if let Some(field) = hash_field {
                fields.push((field, json!(text)));
            }
        }
        Observable::Mailbox(_) => fields.push(("email.address", json!(text))),
        Observable::FileName(_) => fields.push(("file.name", json!(text))),
        Observable::AutonomousSystem(number) => fields.push(("as.number", json!(number))),

        _ => {}
    }
}

/// ECS uses the type names of STIX observables.
fn stix_type(content: &SiemIndicator) -> Option<&'static str> {
    let of_address = |address: IpAddr| if address.is_ipv4() { "ipv4-addr" } else { "ipv6-addr" };
    Some(match &content.value {
        Observable::Address(address) | Observable::Service(Host::Address(address), _) => of_address(*address),
        Observable::Network(network) => of_address(network.addr()),
        Observable::Domain(_) | Observable::Service(..) => "domain-name",
        Observable::Url(_) => "url",
        Observable::Mailbox(_) => "email-addr",
        Observable::AutonomousSystem(_) => "autonomous-system",
        Observable::FileName(_) => "file",
        _ if content.file_hash_algorithm().is_some() => "file",
        _ if content.type_name.starts_with("x509-") => "x509-certificate",
        _ => return None,
    })
}

/// Builds a JSON object from dotted paths and their values.
fn build_nested_object(fields: Vec<(&str, Value)>) -> Value {
    let mut object = Value::Null;
    for (path, value) in fields {
        insert_at_path(&mut object, path, value);
    }
    object
}

/// Sets a dotted path, unless the value is null.
fn insert_at_path(document: &mut Value, path: &str, value: Value) {
    if value.is_null() {
        return;
    }
    if document.is_null() {
        *document = Value::Object(Map::new());
    }
    let Value::Object(fields) = document else { return };
    match path.split_once('.') {
        Some((first, rest)) => insert_at_path(fields.entry(first).or_insert(Value::Null), rest, value),
        None => drop(fields.insert(path.to_owned(), value)),
    }
}
