//! The roles of MISP's fields.
//!
//! This table is normative (`protocol-spec/06-policy.md`, sections 6 and 11) and is policy's default for documents without a
//! specific media type. `cresset-interop` parses and rebuilds MISP documents.

use super::{FieldRoles, Schema, UnitRole, ValueKind, ValueType};
use crate::object::unit::{Attribute, PathStep, Unit, UnitKind, path_keys};

/// The schema of MISP events.
///
/// Every field has a role, because the parser has already restricted unknown fields to the local organisation.
#[derive(Clone, Copy, Debug, Default)]
pub struct MispSchema;

const WRAPPER: &str = "Event";
const PROPOSAL: &str = "ShadowAttribute";

impl Schema for MispSchema {
    /// Classifies one field of a MISP document, for example as free text or as public.
    ///
    /// The sharing policy speaks of such roles instead of field names, so that a rule like "remove free text" works
    /// for every format. Roles are flags. Each step below adds some, from the JSON keys on the field's path or the
    /// type of the record (`unit`) that holds it.
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles {
        // A generalised value, such as the network of an IP address, has the roles of its original.
        let path = match field.coarser_of() {
            Some((original_path, _)) => original_path,
            None => field.path.as_slice(),
        };

        // A field inherits the roles of every key above it.
        let inherited_roles = path_keys(path).map(roles_of_subtree).fold(FieldRoles::PLAIN, |all, roles| all | roles);
        let last_key = path_keys(path).next_back().unwrap_or_default();
        let is_under_meta = path_keys(path).any(|key| key == "meta");

        // The remaining rules look at the field itself. `when` gives the flag only if its condition holds.
        let ends_with_key = matches!(path.last(), Some(PathStep::Key(_)));
        let is_text_type = matches!(unit.type_name.as_str(), "comment" | "text" | "other" | "email-body");
        inherited_roles
            | roles_of_plain_tag(unit, path)
            | roles_of_last_key(unit, last_key)
            | roles_of_event_field(path, last_key)
            | FieldRoles::STRUCTURE.when(ends_with_key && is_structural_key(last_key))
            // Neither free-form `meta` data nor text that a person types comes from a fixed vocabulary.
            | FieldRoles::VOCABULARY.when(!is_under_meta && !is_entered_by_hand(unit, last_key))
            | FieldRoles::FREE_TEXT.when(is_text_type)
            // Galaxies are MISP's reference catalogues, for example of threat actors.
            | FieldRoles::PUBLIC.when(unit.type_name.starts_with("Galaxy"))
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        let type_name = match (unit.kind, unit.type_name.as_str()) {
            (UnitKind::Attribute, type_name) => type_name,
            (UnitKind::Other, PROPOSAL | "Attribute") => find_field_value(unit, "type").unwrap_or_default(),
            // A MISP object such as `email` gets its value type from its name.
            (_, type_name) => {
                return Some(Self::type_named(type_name)).filter(|named_type| named_type.kind != ValueKind::Other);
            }
        };

        // An attribute's relation to its MISP object can say more about the value than its type does.
        let relation = find_field_value(unit, "object_relation").unwrap_or_default().to_ascii_lowercase();
        let mut value_type = Self::type_named(type_name);
        value_type.is_name |= matches!(relation.as_str(), "name" | "alias" | "entity-name");
        if value_type.single() == Some(ValueKind::Text) && unit.kind == UnitKind::Attribute {
            let comment = find_field_value(unit, "comment").unwrap_or_default();
            value_type.is_version = relation.contains("version") || comment.to_ascii_lowercase().contains("version");
        }
        if type_name == "text" && VOCABULARY_RELATIONS.contains(&relation.as_str()) {
            value_type.kind = ValueKind::Term;
        }

        Some(value_type)
    }

    fn unit_role(&self, unit: &Unit) -> UnitRole {
        match (unit.kind, unit.type_name.as_str()) {
            (UnitKind::Attribute, _) => UnitRole::Indicator,
            (UnitKind::Other, PROPOSAL) => UnitRole::Proposal,
            // A stand-alone attribute, as in MISP's ZeroMQ messages, or the copy embedded in a reference.
            (UnitKind::Other, "Attribute") => UnitRole::Quotation,
            // A cluster that ships with MISP is public, wherever it is attached.
            (UnitKind::Other, "GalaxyCluster") if find_field_value(unit, "default") == Some("true") => {
                UnitRole::Derived
            }
            (UnitKind::Other, "GalaxyCluster" | "EventReport" | "Note" | "Opinion") | (UnitKind::Object, _) => {
                UnitRole::Content
            }
            _ => UnitRole::Derived,
        }
    }

    fn value<'u>(&self, unit: &'u Unit) -> Option<&'u Attribute> {
        if holds_value(unit) { unit.find_field("value") } else { None }
    }

    fn is_deleted(&self, unit: &Unit) -> bool {
        matches!(find_top_level_value(unit, "deleted"), Some("true" | "1"))
    }

    fn is_for_detection(&self, unit: &Unit) -> bool {
        unit.kind == UnitKind::Attribute
            && !matches!(find_top_level_value(unit, "to_ids"), Some("false" | "0"))
            && !self.is_deleted(unit)
    }

    fn free_keys<'f>(&self, field: &'f Attribute) -> &'f [PathStep] {
        let meta = field.path.iter().position(|step| matches!(step, PathStep::Key(key) if key == "meta"));
        meta.and_then(|meta| field.path.get(meta + 1..)).unwrap_or_default()
    }

    fn field_name(&self, role: FieldRoles) -> Option<&'static str> {
        match role {
            FieldRoles::TITLE => Some("info"),
            FieldRoles::FIRST_SEEN => Some("first_seen"),
            FieldRoles::LAST_SEEN => Some("last_seen"),
            _ => None,
        }
    }
}

impl MispSchema {
    /// The type of the values of an attribute type such as `ip-dst` or `filename|md5`.
    pub fn type_named(type_name: &str) -> ValueType {
        match type_name.split_once('|') {
            Some((first, second)) => ValueType::pair(classify_attribute_type(first), classify_attribute_type(second)),
            None if type_name == "malware-sample" => ValueType::pair(ValueKind::FileName, ValueKind::Other),
            None => {
                ValueType { is_name: type_name == "target-org", ..ValueType::of(classify_attribute_type(type_name)) }
            }
        }
    }
}

/// The roles of a tag that is a plain string in its list, instead of an object with a name.
fn roles_of_plain_tag(unit: &Unit, path: &[PathStep]) -> FieldRoles {
    let [holder @ .., PathStep::Key(list), PathStep::Ordinal(_)] = path else { return FieldRoles::NONE };
    if unit.kind != UnitKind::Tag || list != "Tag" {
        return FieldRoles::NONE;
    }

    let is_event_tag = holder.iter().all(|step| matches!(step, PathStep::Key(key) if key == WRAPPER));
    FieldRoles::LABEL | FieldRoles::OBJECT_LABEL.when(is_event_tag)
}

/// The roles that all fields nested under this JSON key inherit.
fn roles_of_subtree(key: &str) -> FieldRoles {
    match key {
        "Orgc" | "Org" => FieldRoles::ATTRIBUTION | FieldRoles::PUBLIC,
        // Organisations, authors and users of events, notes, proposals, clusters and sharing groups, and the keys that sign for them.
        "Organisation" | "orgc" | "org" | "orgc_id" | "org_id" | "orgc_uuid" | "org_uuid" | "organisation_uuid" => {
            FieldRoles::ATTRIBUTION
        }
        "event_org_id" | "event_creator_email" | "authors" | "source" | "user_id" => FieldRoles::ATTRIBUTION,
        "SharingGroupServer" | "CryptographicKey" | "extends_uuid" => FieldRoles::ATTRIBUTION,
        "comment" | "info" | "description" | "content" | "note" | "explanation" => FieldRoles::FREE_TEXT,
        "first_seen" | "last_seen" | "date_sighting" => FieldRoles::TIME,
        _ => FieldRoles::NONE,
    }
}

/// The roles that a field has because of its own JSON key.
fn roles_of_last_key(unit: &Unit, key: &str) -> FieldRoles {
    let is_other = |type_name: &str| unit.kind == UnitKind::Other && unit.type_name == type_name;
    let roles = match key {
        "value" => FieldRoles::VALUE.when(holds_value(unit)) | FieldRoles::NAME.when(is_other("GalaxyCluster")),
        "name" => {
            FieldRoles::LABEL.when(unit.kind == UnitKind::Tag) | FieldRoles::PROSE.when(unit.kind == UnitKind::Other)
        }
        "info" => FieldRoles::TITLE.when(unit.kind == UnitKind::Container || is_other("info")),
        // An opinion's comment is its content, so it cannot be split off.
        "comment" => FieldRoles::PROSE | FieldRoles::COMMENT.when(unit.type_name != "Opinion"),
        "content" | "note" => FieldRoles::PROSE | FieldRoles::BODY,
        "description" => FieldRoles::NONE,
        "data" => return FieldRoles::ATTACHMENT,
        "first_seen" => return FieldRoles::FIRST_SEEN,
        "last_seen" => return FieldRoles::LAST_SEEN,
        "timestamp" => return FieldRoles::MODIFIED,
        "attribute_count" => return FieldRoles::COUNT,
        _ => return FieldRoles::REFERENCE.when(key.ends_with("uuid")),
    };

    // The fields that did not return early are those that a reviewer is shown.
    roles | FieldRoles::DESCRIPTION
}

/// Roles of event-level fields, regardless of the unit that contains them.
fn roles_of_event_field(path: &[PathStep], last: &str) -> FieldRoles {
    let inside = match path.split_first() {
        Some((PathStep::Key(first), inside)) if first == WRAPPER => inside,
        _ => path,
    };
    match (inside, last) {
        ([_], "date") => FieldRoles::DATE,
        ([_], "publish_timestamp") => FieldRoles::PUBLISHED,
        ([PathStep::Key(owner), _], "name") if owner == "Orgc" => FieldRoles::CREATOR_NAME,
        ([PathStep::Key(owner), _], "uuid") if owner == "Orgc" => FieldRoles::CREATOR_ID,
        ([PathStep::Key(list), _, PathStep::Key(_)], "name") if list == "Tag" => FieldRoles::OBJECT_LABEL,
        _ => FieldRoles::NONE,
    }
}

/// Whether a field survives generalisation. Any other field could identify the same person.
fn is_structural_key(key: &str) -> bool {
    matches!(key, "uuid" | "type" | "category" | "object_relation" | "timestamp" | "deleted" | "distribution")
        || matches!(key, "to_ids" | "disable_correlation")
}

/// Whether a field is entered by hand. An object's `name` and `description` come from its template.
fn is_entered_by_hand(unit: &Unit, key: &str) -> bool {
    let is_text = matches!(key, "value" | "value1" | "value2" | "data" | "malware_filename" | "name" | "tag_name")
        || matches!(key, "info" | "description" | "content" | "note" | "releasability")
        || matches!(key, "authors" | "org" | "orgc" | "source");
    key == "comment" || is_text && unit.kind != UnitKind::Object
}

fn holds_value(unit: &Unit) -> bool {
    unit.kind == UnitKind::Attribute
        || unit.kind == UnitKind::Other && matches!(unit.type_name.as_str(), PROPOSAL | "Attribute")
}

/// Maps a MISP attribute type to the kind of value that it holds.
///
/// Many types hold the same thing: `ip-src` and `ip-dst` are both IP addresses. The kind lets callers treat them
/// alike, whatever the document's format.
fn classify_attribute_type(type_name: &str) -> ValueKind {
    match type_name {
        "ip-src" | "ip-dst" => ValueKind::IpAddress,
        "hostname" | "target-machine" => ValueKind::HostName,
        "link" => ValueKind::Link,
        "email" | "email-src" | "email-dst" | "email-reply-to" | "whois-registrant-email" | "dns-soa-email" => {
            ValueKind::Mailbox
        }

        // MISP's `target-` types describe the victim of an attack.
        "target-email" => ValueKind::TargetMailbox,
        "target-location" => ValueKind::TargetCountry,
        "phone-number" => ValueKind::Telephone,

        // Bank details, card numbers, premium-rate telephone numbers (`prtn`) and cryptocurrency addresses.
        "iban" | "bic" | "cc-number" | "bank-account-nr" | "aba-rtn" | "prtn" | "btc" | "xmr" | "dash" => {
            ValueKind::Payment
        }
        "target-user" | "jabber-id" | "github-username" | "twitter-id" | "frequent-flyer-number" => ValueKind::Account,
        "first-name" | "middle-name" | "last-name" | "full-name" | "whois-registrant-name" => ValueKind::PersonName,
        "identity-card-number" | "passport-number" | "visa-number" | "redress-number" => ValueKind::IdentityDocument,
        "filename" | "filename-pattern" => ValueKind::FileName,
        "AS" => ValueKind::AutonomousSystem,
        "country-of-residence" | "date-of-birth" | "nationality" | "passport-country" | "user-agent" => {
            ValueKind::Demographic
        }
        "boolean" | "counter" | "datetime" | "float" | "gender" | "http-method" | "integer" | "mime-type" | "port"
        | "size-in-bytes" => ValueKind::Generic,
        "comment" | "text" | "other" => ValueKind::Text,
        _ => ValueKind::Other,
    }
}

/// Relations in MISP's object templates whose text is picked from a list.
#[rustfmt::skip] // A table.
const VOCABULARY_RELATIONS: [&str; 27] = [
    "classification", "country", "countries", "format", "identity_class", "language", "layer3-protocol", "layer4-protocol",
    "layer7-protocol", "legal-form", "method", "origin", "os", "perspective", "protocol", "regions", "role", "roles", "rrtype",
    "scheme", "sector", "sectors", "state", "status", "title", "type", "type-of-organization",
];

/// The value of field `key` without quotes. It is not unescaped, because it is only compared with plain keywords.
fn find_field_value<'u>(unit: &'u Unit, key: &str) -> Option<&'u str> {
    unit.find_field(key).map(|field| field.value.trim_matches('"'))
}

/// Like [`find_field_value`], but ignores nested fields.
fn find_top_level_value<'u>(unit: &'u Unit, key: &str) -> Option<&'u str> {
    let depth = unit.attributes.iter().map(|field| field.path.len()).min()?;
    let mut own = unit.attributes.iter().filter(|field| field.path.len() == depth);
    let field = own.find(|field| matches!(field.path.last(), Some(PathStep::Key(last)) if last == key))?;
    Some(field.value.trim_matches('"'))
}
