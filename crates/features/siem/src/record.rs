//! The records sent to a target, in the Elastic Common Schema: one per indicator value or entry of the activity record.

use std::net::IpAddr;
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::activity::{AccessAction, AccessRecord, Activity, ActivityRecord, ObjectRead};
use cresset_hub::text::format_utc_time;
use cresset_interop::indicator::Indicator;
use cresset_interop::observable::{Host, Observable};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::{Map, Value, json};

/// Longer values are no use for matching, and would exceed the limits of index terms and syslog messages.
const VALUE_BYTES_MAX: usize = 8 << 10;
const COMMENT_CHARS_MAX: usize = 500;
/// The end of the year 9999: later times have no RFC 3339 form.
const TIME_MAX: u64 = 253_402_000_000;

/// An update that sets or withdraws one record id at a target.
pub(crate) struct SiemRecord {
    pub(crate) object: ObjectUuid,
    /// The record's number within its object. It is stable while the record is unchanged.
    pub(crate) slot: u64,
    /// `None` withdraws the record.
    pub(crate) content: Option<SiemIndicator>,
}

pub(crate) struct SiemIndicator {
    value: Observable,
    type_name: String,
    pub(crate) tlp: Tlp,
    /// The publishing hub, unless it must stay anonymous.
    provider: Option<Arc<str>>,
    comment: Option<String>,
    modified: Option<u64>,
    first_seen: Option<u64>,
    last_seen: Option<u64>,
    valid_until: Option<u64>,
}

/// The fields that determine record equality. Excludes the modification time, which defaults to that of the whole object.
pub(crate) type RecordIdentity<'a> = (&'a Observable, &'a str, Tlp, Option<&'a str>, Option<&'a str>, [Option<u64>; 3]);

#[derive(Clone, Copy, Debug)]
pub(crate) struct DeliveryStamp {
    /// POSIX seconds.
    pub(crate) time: u64,
    /// Increases with every attempt. For records with the same id, the higher revision wins.
    pub(crate) revision: u64,
}

impl SiemRecord {
    /// The record's id, built from its slot number. An id derived from the value would survive erasure and could confirm a guess.
    pub(crate) fn id(&self) -> String {
        format!("{}_{}", self.object.hyphenated(), self.slot)
    }

    pub(crate) const fn to_withdrawal(&self) -> Self {
        Self { object: self.object, slot: self.slot, content: None }
    }

    pub(crate) const fn action(&self) -> &'static str {
        if self.content.is_some() { "indicator" } else { "withdrawal" }
    }
}

impl SiemIndicator {
    /// Returns one entry for each value of an indicator that a SIEM can match.
    pub(crate) fn from_indicator(
        indicator: &Indicator,
        tlp: Tlp,
        provider: Option<&Arc<str>>,
    ) -> impl Iterator<Item = Self> {
        let has_port = indicator.observables.iter().any(|value| matches!(value, Observable::Service(..)));
        let values = indicator.observables.iter().filter(move |value| is_matchable(value, indicator, has_port));

        // Times after the year 9999 have no RFC 3339 form, and are left out.
        let valid_time = |time: Option<u64>| time.filter(|time| *time <= TIME_MAX);
        values.map(move |value| Self {
            value: value.clone(),
            type_name: indicator.type_name.clone(),
            tlp,
            provider: provider.cloned(),
            comment: indicator.comment.as_ref().map(|comment| comment.chars().take(COMMENT_CHARS_MAX).collect()),
            modified: valid_time(Some(indicator.modified)),
            first_seen: valid_time(indicator.first_seen),
            last_seen: valid_time(indicator.last_seen),
            valid_until: valid_time(indicator.valid_until),
        })
    }

    pub(crate) fn identity(&self) -> RecordIdentity<'_> {
        let times = [self.first_seen, self.last_seen, self.valid_until];
        (&self.value, self.type_name.as_str(), self.tlp, self.provider.as_deref(), self.comment.as_deref(), times)
    }

    /// Returns the algorithm if the value is a file hash. JA3 and certificate fingerprints only look like file hashes.
    fn file_hash_algorithm(&self) -> Option<&str> {
        match self.type_name.trim_start_matches("filename|") {
            "malware-sample" => Some("md5"),
            name @ ("md5" | "sha1" | "sha256" | "sha384" | "sha512" | "ssdeep") => Some(name),
            _ => None,
        }
    }
}

/// Whether a SIEM should match on this value of an indicator. `has_port` is whether any of its values is a host with a port.
fn is_matchable(value: &Observable, indicator: &Indicator, has_port: bool) -> bool {
    match value {
        // Skip the bare host, because the service's record contains both host and port.
        Observable::Address(_) | Observable::Domain(_) if has_port => false,
        // In `filename|sha256` the name is often that of a harmless program.
        Observable::FileName(_) if indicator.observables.len() > 1 => false,
        Observable::Vulnerability(_) | Observable::Text(_) => false,
        _ => value.to_string().len() <= VALUE_BYTES_MAX,
    }
}

/// The first version with `threat.indicator.name`.
const ECS_VERSION: &str = "8.9.0";
/// Elastic's indicator-match rules read only documents whose module is `threatintel` or begins with `ti_`.
const MODULE: &str = "ti_cresset";
/// Fields that are dropped, in this order, from an overlong document. The value remains in `threat.indicator.name`.
const DISPENSABLE_ECS_FIELDS: [(&str, &str); 5] = [
    ("/threat/indicator/url", "original"),
    ("/threat/indicator", "description"),
    ("/threat/indicator", "url"),
    ("/threat/indicator", "file"),
    ("/threat/indicator", "email"),
];

/// Serialises the document in at most `bytes_max`, or returns `None` if the value does not fit.
pub(crate) fn serialise_ecs_within_limit(
    record: &SiemRecord,
    stamp: DeliveryStamp,
    bytes_max: usize,
) -> Option<String> {
    let mut document = build_ecs_document(record, stamp);
    let mut dispensable = DISPENSABLE_ECS_FIELDS.into_iter();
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
pub(crate) fn build_ecs_document(record: &SiemRecord, stamp: DeliveryStamp) -> Value {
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
            if let Some(field) = hash_field.as_deref() {
                fields.push((field, json!(text)));
            }
        }
        Observable::Mailbox(_) => fields.push(("email.address", json!(text))),
        Observable::FileName(_) => fields.push(("file.name", json!(text))),
        Observable::AutonomousSystem(number) => fields.push(("as.number", json!(number))),

        _ => {}
    }

    build_nested_object(fields)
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

/// Keys that are dropped, in this order, from an overlong line. The value remains in `cs2`.
const DISPENSABLE_CEF_FIELDS: [&str; 4] = ["msg=", "request=", "fname=", "suser="];

/// Formats an indicator, or its withdrawal, for a security monitoring system (SIEM), as one line of Common Event
/// Format (CEF). The line has a header without untrusted text, and then the extension: `key=value` pairs. Returns
/// `None` if even the required pairs exceed `bytes_max`.
pub(crate) fn format_cef_line(record: &SiemRecord, stamp: DeliveryStamp, bytes_max: usize) -> Option<String> {
    // A record without content is a withdrawal. CEF's severity runs from 0 to 10.
    let (name, severity) = match record.content {
        Some(_) => ("Threat indicator", 5),
        None => ("Indicator withdrawn", 1),
    };

    // `rt` is CEF's key for the receipt time, and `act` for the action.
    let mut extension = CefExtension::default();
    extension.append_escaped_field("rt", to_milliseconds(stamp.time));
    extension.append_escaped_field("act", record.action());
    // `cs1` and `cn1` are a custom string and number, which we label. The id is too long for the standard
    // `externalId`. Of two records with the same id, the higher revision wins.
    extension.add_labelled_field("cs1", "id", record.id());
    extension.add_labelled_field("cn1", "revision", stamp.revision);
    if let Some(content) = &record.content {
        extension.add_indicator_fields(content);
    }

    // Drop optional keys, one at a time, until the line fits.
    let version = env!("CARGO_PKG_VERSION");
    let action = record.action();
    let mut dispensable = DISPENSABLE_CEF_FIELDS.into_iter();
    loop {
        let line = format!("CEF:0|Cresset|Hub|{version}|{action}|{name}|{severity}|{}", extension.0.join(" "));
        if line.len() <= bytes_max {
            return Some(line);
        }
        let key = dispensable.next()?;
        extension.0.retain(|pair| !pair.starts_with(key));
    }
}

#[derive(Default)]
struct CefExtension(Vec<String>);

impl CefExtension {
    /// Adds the `key=value` pairs that describe an indicator, such as a malicious address, to a line of Common
    /// Event Format (CEF): its value, type, sharing label (TLP) and source, when it was seen, and its comment.
    fn add_indicator_fields(&mut self, content: &SiemIndicator) {
        // CEF has no keys for these, so use its custom strings `cs2` to `cs5`, each with a label that names it.
        self.add_labelled_field("cs2", "value", &content.value);
        self.add_labelled_field("cs3", "type", &content.type_name);
        self.add_labelled_field("cs4", "tlp", content.tlp);
        if let Some(provider) = &content.provider {
            self.add_labelled_field("cs5", "provider", provider);
        }

        // Also put the value under the standard key for its type.
        match &content.value {
            Observable::Address(address) => self.add_host(&Host::Address(*address)),
            Observable::Service(host, port) => {
                self.add_host(host);
                self.append_escaped_field("dpt", port);
            }
            Observable::Domain(name) => self.append_escaped_field("dhost", name),
            Observable::Url(url) => self.append_escaped_field("request", url),
            Observable::Mailbox(mailbox) => self.append_escaped_field("suser", mailbox),
            Observable::FileName(name) => self.append_escaped_field("fname", name),
            value if content.file_hash_algorithm().is_some() => self.append_escaped_field("fileHash", value),
            _ => {}
        }

        // The rest is optional. CEF counts time in milliseconds.
        if let Some(time) = content.first_seen {
            self.append_escaped_field("start", to_milliseconds(time));
        }
        if let Some(time) = content.last_seen {
            self.append_escaped_field("end", to_milliseconds(time));
        }
        if let Some(comment) = &content.comment {
            self.append_escaped_field("msg", comment);
        }
    }

    fn add_host(&mut self, host: &Host) {
        match host {
            Host::Address(IpAddr::V4(address)) => self.append_escaped_field("dst", address),
            Host::Address(IpAddr::V6(address)) => self.add_labelled_field("c6a3", "Destination IPv6 Address", address),
            Host::Domain(name) => self.append_escaped_field("dhost", name),
        }
    }

    fn add_labelled_field(&mut self, key: &str, label: &str, value: impl ToString) {
        self.append_escaped_field(&format!("{key}Label"), label);
        self.append_escaped_field(key, value);
    }

    /// In an extension, `\`, `=` and line ends are escaped, and `|` is not. Other control characters have no escape.
    fn append_escaped_field(&mut self, key: &str, value: impl ToString) {
        let mut pair = format!("{key}=");
        for character in value.to_string().chars() {
            match character {
                '\\' | '=' => pair.extend(['\\', character]),
                '\n' => pair.push_str("\\n"),
                '\r' => pair.push_str("\\r"),
                _ if character.is_control() => pair.push(' '),
                _ => pair.push(character),
            }
        }
        self.0.push(pair);
    }
}

const fn to_milliseconds(seconds: u64) -> u64 {
    seconds.saturating_mul(1_000)
}

/// Longer texts are cut, so that an event always fits into one syslog message.
const TEXT_CHARS_MAX: usize = 500;
/// Keeps a request below 1 MB.
pub(crate) const EVENTS_PER_REQUEST: usize = 125;

pub(crate) struct ActivityEvent {
    /// The same if the event is sent again.
    pub(crate) id: String,
    pub(crate) time: u64,
    pub(crate) document: Value,
}

/// The events of a record: one, or one for each object that was read.
pub(crate) fn build_events(hub: &HubInfo, number: u64, record: &ActivityRecord) -> Vec<ActivityEvent> {
    let actor = record.actor;
    let observer = hub.domain();

    let mut events = Vec::new();
    for (position, (action, details)) in describe_activity(hub, &record.activity).into_iter().enumerate() {
        let id = format!("{}-{number}-{position}", hub.id());
        let document = json!({
            "@timestamp": format_utc_time(record.first.0),
            "event": { "id": id, "dataset": "cresset.activity", "action": action, "end": format_utc_time(record.last.0) },
            "observer": { "name": observer },
            "user": { "id": actor.subject.to_string() },
            "source": { "ip": actor.address },
            "cresset": {
                "credential": actor.credential.map(|credential| credential.to_string()),
                "times": record.times,
                "details": details,
            },
        });
        events.push(ActivityEvent { id, time: record.first.0, document });
    }
    events
}

/// The action and the details of each event.
fn describe_activity(hub: &HubInfo, activity: &Activity) -> Vec<(&'static str, Value)> {
    let only = match activity {
        Activity::Reads(objects) => return objects.iter().map(|object| ("read", describe_read(hub, object))).collect(),
        Activity::Use { is_refused: false } => ("use", json!({})),
        Activity::Use { is_refused: true } => ("refused", json!({})),
        Activity::BulkRead { route, rights, feed_end, count } => {
            ("bulk-read", json!({ "route": route, "rights": shorten(rights), "feed_end": feed_end, "count": count }))
        }
        Activity::Access { action: AccessAction::Read, object } => ("red-read", name_by_digest(object)),
        Activity::Access { action: AccessAction::Downloaded, object } => ("downloaded", name_by_digest(object)),
        Activity::Access { action: AccessAction::Published, object } => ("contributed", name_by_digest(object)),
        Activity::Write { action, object } => (action.name(), json!({ "object": object.hyphenated() })),
        Activity::Request { route } => ("request", json!({ "route": route })),
        Activity::Order { text, reason, .. } => ("order", json!({ "order": shorten(text), "reason": shorten(reason) })),
        Activity::Gap(cause) => ("gap", json!({ "cause": cause.name() })),
    };
    vec![only]
}

/// A SIEM does not learn which hub has sent TLP:RED, or which object it is.
fn describe_read(hub: &HubInfo, object: &ObjectRead) -> Value {
    if object.tlp == Tlp::Red {
        return name_by_digest(&object.uuid);
    }
    json!({
        "object": object.uuid.hyphenated(),
        "version": object.version.to_string(),
        "origin": hub.hub_display_name(&object.origin),
        "tlp": object.tlp.to_string(),
    })
}

fn name_by_digest(object: &ObjectUuid) -> Value {
    json!({ "object_digest": AccessRecord::digest_object(&object.hyphenated()) })
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}
