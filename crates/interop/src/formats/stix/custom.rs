//! Finds unknown properties, which must stay at this hub (`protocol-spec/04-object.md`, 4.11).
//!
//! Platforms export ticket numbers, customers and analysts' names in custom properties that their users never see beside the label. A
//! property travels if its meaning is public, or if its producer has declared it or marked it.

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;

use super::document::OBJECTS;
use super::schema::property_roles;
use super::units::{CREATOR_PROPERTY, PROPERTY, REFERENCE};
use super::validate::{is_domain_object, is_observable};
use crate::values::json::{is_derived, keys};

const CUSTOM_PREFIX: &str = "x_";
const EXTENSIONS: &str = "extensions";
const TOP_LEVEL_EXTENSION: &str = "\"toplevel-property-extension\"";

/// ATT&CK, CAPEC, MISP, OpenCTI, Unit 42, the Cyber Threat Alliance, and our own.
const KNOWN_PREFIXES: [&str; 7] = ["x_mitre_", "x_capec_", "x_misp_", "x_opencti_", "x_panw_", "x_cta_", "x_cresset_"];

/// Properties of domain objects that have no role in the schema: STIX's, and those that OpenCTI writes without a prefix.
#[rustfmt::skip] // A table.
const OF_DOMAIN_OBJECTS: &[&str] = &[
    "action", "analysis_definition_version", "analysis_ended", "analysis_engine_version", "analysis_started", "configuration_version",
    "incident_type", "labels", "likelihood", "modules", "object_modified", "result_name", "severity", "source", "submitted",
];

/// The known properties of observables.
#[rustfmt::skip] // A table.
const OF_OBSERVABLES: &[&str] = &[
    "account_created", "account_expires", "account_first_login", "account_last_login", "account_login", "account_type",
    "additional_header_fields", "aliases", "atime", "body", "body_multipart", "can_escalate_privs", "command_line", "confidence",
    "content_type", "cpe", "created", "created_time", "credential", "credential_last_changed", "ctime", "cwd", "date",
    "decryption_key", "defanged", "description", "display_name", "dst_byte_count", "dst_packets", "dst_port",
    "encryption_algorithm", "end", "environment_variables", "external_references", "granular_markings", "hashes", "id", "ipfix",
    "is_active", "is_disabled", "is_hidden", "is_multipart", "is_privileged", "is_self_signed", "is_service_account", "issuer",
    "key", "labels", "lang", "languages", "magic_number_hex", "message_id", "mime_type", "modified", "modified_time", "mtime",
    "name", "name_enc", "number", "number_of_subkeys", "path", "path_enc", "payload_bin", "pid", "protocols", "received_lines",
    "revoked", "rir", "serial_number", "signature_algorithm", "size", "spec_version", "src_byte_count", "src_packets", "src_port",
    "start", "subject", "subject_public_key_algorithm", "subject_public_key_exponent", "subject_public_key_modulus", "swid", "type",
    "url", "user_id", "validity_not_after", "validity_not_before", "value", "values", "vendor", "version", "x509_v3_extensions",
];

/// Returns the positions of a unit's unknown fields. They stay at this hub, because platforms export private data
/// in them.
pub(super) fn unknown_field_positions(unit: &Unit) -> Vec<usize> {
    let type_name = unit.type_name.as_str();
    let is_standard = is_standard_type(type_name);

    // A custom type has only custom properties, so its label covers them. The same applies to definitions.
    let is_custom_type = !is_standard && (unit.kind == UnitKind::Object || type_name.ends_with("-definition"));
    let declares_properties =
        || unit.attributes.iter().any(|field| field.value == TOP_LEVEL_EXTENSION && is_extension(field));
    if unit.marking.tlp == Tlp::Clear || is_custom_type || type_name == REFERENCE || declares_properties() {
        return Vec::new();
    }

    let fields = unit.attributes.iter().enumerate();
    fields.filter(|(_, field)| is_unknown_field(unit, field, is_standard)).map(|(position, _)| position).collect()
}

fn is_standard_type(type_name: &str) -> bool {
    is_domain_object(type_name) || is_observable(type_name)
}

fn is_unknown_field(unit: &Unit, field: &Attribute, has_standard_type: bool) -> bool {
    if is_derived(field) {
        return false;
    }

    match (keys(field).next(), keys(field).nth(1)) {
        (Some(OBJECTS), Some(property)) => {
            let is_marked_apart = matches!(unit.type_name.as_str(), PROPERTY | CREATOR_PROPERTY);
            (!is_marked_apart && has_unknown_custom_key(field))
                || (has_standard_type && !is_known_property(unit, property, field))
        }
        // Members of the bundle.
        (Some("object_marking_refs" | "granular_markings"), _) => false,
        (Some(key), _) => unit.kind != UnitKind::Container && !has_known_prefix(key),
        (None, _) => false,
    }
}

fn is_extension(field: &Attribute) -> bool {
    keys(field).nth(1) == Some(EXTENSIONS)
}

/// Whether the path has an unknown `x_` key at any depth, outside extensions and well-known properties.
fn has_unknown_custom_key(field: &Attribute) -> bool {
    let first = keys(field).find(|key| *key == EXTENSIONS || key.starts_with(CUSTOM_PREFIX));
    first.is_some_and(|key| key != EXTENSIONS && !has_known_prefix(key))
}

fn has_known_prefix(key: &str) -> bool {
    KNOWN_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether a property of a standard STIX type is known.
fn is_known_property(unit: &Unit, property: &str, field: &Attribute) -> bool {
    if property == EXTENSIONS || has_known_prefix(property) {
        true
    } else if is_observable(&unit.type_name) {
        OF_OBSERVABLES.contains(&property) || property.ends_with("_ref") || property.ends_with("_refs")
    } else {
        OF_DOMAIN_OBJECTS.contains(&property) || !property_roles(unit, property, field).is_empty()
    }
}
