//! What the fields of a batch and its events mean, and which systems and accounts they identify.

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, MispSchema, Schema, UnitRole, ValueKind, ValueType};

use super::batch::EVENTS;
use super::harmonization::{FieldType, HostRole, TAGS, TYPE, parse_integer};
use crate::values::fields::{parse_posix_seconds, text};
use crate::values::observable::Observable;

pub use crate::formats::format::INTELMQ_MEDIA_TYPE;

/// Unit types for the event fields that stay in the country: `TARGET` with a target's address, `NATIONAL` without.
pub(super) const TARGET: &str = "target-machine";
pub(super) const NATIONAL: &str = "national-fields";
const HASH_TYPES: [&str; 3] = ["md5", "sha1", "sha256"];

pub(super) struct IntelMqSchema;

impl Schema for IntelMqSchema {
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles {
        match (field_key_within_event(field), field.path.first()) {
            (Some(key), _) if is_main_value_key(unit, key) => FieldRoles::VALUE,
            // Redaction must keep `valid_until`, or the indicator would never expire at the recipient.
            (Some("extra.valid_until"), _) if holds_single_timestamp(field) => FieldRoles::PLAIN | FieldRoles::PROSE,
            (Some(key), _) => classify_event_field(key),
            (None, Some(PathStep::Key(key))) => classify_batch_field(key),
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        Some(match unit.type_name.as_str() {
            _ if unit.kind != UnitKind::Attribute => return None,
            "event" => return None,
            "account" => ValueType::of(ValueKind::Account),
            TARGET => ValueType::of(ValueKind::IpAddress),
            name => MispSchema::type_named(name),
        })
    }

    fn is_for_detection(&self, unit: &Unit) -> bool {
        let classification =
            unit.attributes.iter().find(|field| field_key_within_event(field) == Some(TYPE)).and_then(text);
        let source = classification.and_then(|name| HostRole::from_classification(&name));
        // Only an event's own unit has a UUID. Its further names and addresses are context.
        let is_context = unit.uuid.is_none() && !HASH_TYPES.contains(&unit.type_name.as_str());
        self.unit_role(unit) == UnitRole::Indicator
            && !is_context
            && unit.marking.identifier_role.unwrap_or_default() == IdentifierRole::Attacker
            && !matches!(source, Some(HostRole::Victim | HostRole::Informational))
    }

    fn free_keys<'f>(&self, field: &'f Attribute) -> &'f [PathStep] {
        let Some(key) = field_key_within_event(field) else { return &[] };
        match FieldType::from_key(key) {
            None | Some(FieldType::Any) => field.path.get(2..).unwrap_or_default(),
            Some(_) => &[],
        }
    }

    fn field_name(&self, role: FieldRoles) -> Option<&'static str> {
        let names = [(FieldRoles::FIRST_SEEN, "time.source"), (FieldRoles::LAST_SEEN, "time.observation")];
        names.into_iter().find(|(named, _)| role.has(*named)).map(|(_, name)| name)
    }
}

fn field_key_within_event(field: &Attribute) -> Option<&str> {
    match field.path.as_slice() {
        [PathStep::Key(list), _, PathStep::Key(key), ..] if list == EVENTS => Some(key),
        _ => None,
    }
}

/// Whether a field of an event holds one time and nothing else.
fn holds_single_timestamp(field: &Attribute) -> bool {
    field.path.len() == 3 && text(field).is_some_and(|text| parse_posix_seconds(&text).is_some())
}

pub(super) fn parse_hash_type_from_key(key: &str) -> Option<&'static str> {
    let name = key.strip_prefix("malware.hash.")?;
    HASH_TYPES.into_iter().find(|known| *known == name)
}

fn is_main_value_key(unit: &Unit, key: &str) -> bool {
    let has_address = || {
        let is_address = |field: &Attribute| {
            field_key_within_event(field) == Some("source.ip") && field.value.len() > "\"N/A\"".len()
        };
        unit.attributes.iter().any(is_address)
    };
    match (unit.type_name.as_str(), key) {
        ("ip-src" | "ip-dst", "source.ip") => has_address(),
        // If the event has an address, the network is only the route that covers it.
        ("ip-src" | "ip-dst", "source.network") => !has_address(),
        ("url", "source.url") | ("domain", "source.fqdn") | ("account", "source.account") => true,
        (TARGET, "destination.ip") => true,
        (type_name, key) => parse_hash_type_from_key(key) == Some(type_name),
    }
}

fn classify_batch_field(key: &str) -> FieldRoles {
    let structure = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY;
    match key {
        "__type" | "default_tlp" | "notify" => structure,
        "uuid" => structure | FieldRoles::REFERENCE,
        "timestamp" => structure | FieldRoles::MODIFIED,
        "title" => FieldRoles::TITLE | FieldRoles::ATTRIBUTION,
        "feed" => FieldRoles::ATTRIBUTION | FieldRoles::CREATOR_NAME | FieldRoles::CREATOR_ID,
        "tags" => structure | FieldRoles::LABEL | FieldRoles::OBJECT_LABEL,
        _ => FieldRoles::NONE,
    }
}

/// Says what kind of information a field of an IntelMQ event holds, by its key (`source.ip`, or a bare name). These
/// roles let the rest of the hub work without knowing IntelMQ: hiding the source removes each `ATTRIBUTION`,
/// `PROSE` may mention indicators, and `PUBLIC` is not searched for personal data. The first matching arm wins.
fn classify_event_field(key: &str) -> FieldRoles {
    let structure = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY;
    // Fields with arbitrary content are removed whenever policy strips free text, sources or times.
    let anything = FieldRoles::FREE_TEXT | FieldRoles::ATTRIBUTION | FieldRoles::TIME;
    let time = FieldRoles::TIME | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;

    // Split the key into group and name. A bare name gets an empty group.
    match key.split_once('.').unwrap_or(("", key)) {
        _ if key == TAGS => structure | FieldRoles::LABEL,
        ("extra", _) | ("", "output") => anything | FieldRoles::PROSE,

        // A key that IntelMQ does not define has no role, so any redaction removes it.
        _ if FieldType::from_key(key).is_none() => FieldRoles::NONE,
        ("", "raw") => anything | FieldRoles::ATTACHMENT,

        // What kind of event it is.
        ("", "__type" | "tlp") | ("classification", "type" | "taxonomy") | ("protocol", _) => structure,
        ("malware", "name") => FieldRoles::STRUCTURE,
        ("", "comment") | ("event_description", "text") => {
            FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::COMMENT
        }

        // When it was seen, and by whom.
        ("time", "source") => time | FieldRoles::FIRST_SEEN,
        ("time", _) => time | FieldRoles::LAST_SEEN,
        ("feed" | "misp", _) | ("", "rtir_id") => FieldRoles::ATTRIBUTION | FieldRoles::VOCABULARY | FieldRoles::PUBLIC,

        // The hosts, accounts and files involved.
        (
            "source" | "destination",
            "ip" | "fqdn" | "url" | "account" | "reverse_dns" | "local_ip" | "local_hostname",
        )
        | ("malware", "hash.md5" | "hash.sha1" | "hash.sha256") => FieldRoles::PLAIN | FieldRoles::PROSE,
        ("source" | "destination", "urlpath") => FieldRoles::PLAIN,
        // Ports, and what registries and location databases publish about an address.
        ("source" | "destination", _) => FieldRoles::PLAIN | FieldRoles::PUBLIC,
        _ => FieldRoles::PLAIN,
    }
}

/// The fields of `source` and `destination` that say whose system or account it is.
const IDENTIFYING: [&str; 7] = ["ip", "network", "asn", "fqdn", "reverse_dns", "url", "account"];

/// Whether a batch's container marks it as a victim notification.
pub(crate) fn is_notification(container: &Unit) -> bool {
    container.attributes.iter().any(|field| matches!(field.path.as_slice(), [PathStep::Key(key)] if key == "notify"))
}

pub(crate) fn belongs_to_event(unit: &Unit) -> bool {
    unit.attributes.first().is_some_and(|field| field_key_within_event(field).is_some())
}

/// The identifiers of the endpoint that a unit describes. Prefers the source, because an infected system's destination is the
/// attacker's server. The target of an attack has its own unit.
pub(crate) fn read_endpoint_identifiers(unit: &Unit) -> Vec<Observable> {
    let has_source = unit.attributes.iter().any(|field| identifying_field_name(field, "source.").is_some());
    let side = if has_source { "source." } else { "destination." };
    let identifiers = unit.attributes.iter().filter_map(|field| read_identifier(field, side));
    identifiers.flat_map(|value| value.parts().into_iter().chain([value])).collect()
}

/// The value of a field that identifies the endpoint on this `side`, unless it is generalised.
fn read_identifier(field: &Attribute, side: &str) -> Option<Observable> {
    let name = identifying_field_name(field, side)?;
    let value = text(field)?;
    if field.coarser_of().is_some() {
        return None;
    }

    match name {
        "asn" => u32::try_from(parse_integer(&value)?).ok().map(Observable::AutonomousSystem),
        // A user name can look like a domain.
        "account" if !value.contains('@') => None,
        _ => Some(Observable::read(&value)),
    }
}

fn identifying_field_name<'f>(field: &'f Attribute, side: &str) -> Option<&'f str> {
    field_key_within_event(field)?.strip_prefix(side).filter(|name| IDENTIFYING.contains(name))
}
