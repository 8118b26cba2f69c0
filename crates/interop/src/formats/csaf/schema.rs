//! What the fields of an advisory mean to policy, detectors and search.

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind, ValueType};

use super::CsafFormat;
use crate::values::json::keys;

impl Schema for CsafFormat {
    /// Says what kind of information a field of a CSAF advisory holds, judging by its JSON path. These roles let
    /// the rest of the hub work without knowing CSAF: search indexes a `VALUE`, hiding the source removes each
    /// `ATTRIBUTION`, and the detectors of personal data skip what is `PUBLIC`. The first matching arm wins.
    fn roles(&self, unit: &Unit, field: &Attribute) -> FieldRoles {
        let path: Vec<&str> = keys(field).collect();

        // Identifiers and versions can look like addresses and telephone numbers, so detectors must skip them.
        let fixed = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;
        let name = FieldRoles::PLAIN | FieldRoles::PUBLIC;
        let prose = FieldRoles::FREE_TEXT | FieldRoles::PROSE;
        let source = FieldRoles::ATTRIBUTION | FieldRoles::PUBLIC;

        match path.as_slice() {
            // An extension can contain anything, so it is removed whenever policy strips free text, sources or times.
            _ if path.contains(&"x_extensions") => FieldRoles::FREE_TEXT | FieldRoles::ATTRIBUTION | FieldRoles::TIME,
            _ if path.iter().any(|key| key.starts_with("x_") && *key != "x_generic_uris") => FieldRoles::NONE,

            // The advisory's metadata.
            ["document", "title"] => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            ["document", "publisher", "name"] => source | FieldRoles::CREATOR_NAME,
            ["document", "publisher", "namespace"] => source | FieldRoles::CREATOR_ID,
            ["document", "publisher", ..] | ["document", "tracking", "generator" | "aliases", ..] => source,
            ["document", "tracking", "id"] => source | FieldRoles::VALUE,
            ["document", "tracking", "current_release_date"] => fixed | FieldRoles::MODIFIED,
            ["document", "distribution", ..] => fixed,
            [.., "acknowledgments", _] => FieldRoles::ATTRIBUTION | FieldRoles::DESCRIPTION,

            // Vulnerabilities and products.
            ["vulnerabilities", "cve"] => FieldRoles::VALUE | FieldRoles::PUBLIC,
            ["vulnerabilities", "discovery_date"] | [.., "exploitation_date"] => FieldRoles::TIME | FieldRoles::PUBLIC,
            ["product_tree", .., "name"] if unit.type_name == "host" => FieldRoles::PLAIN | FieldRoles::DESCRIPTION,
            ["product_tree", .., "name" | "cpe" | "purl" | "purls"] => {
                name | FieldRoles::VALUE.when(unit.kind == UnitKind::Attribute)
            }
            [.., "cwe" | "cwes" | "cvss_v2" | "cvss_v3" | "cvss_v4" | "epss" | "aggregate_severity", _] => fixed,
            [.., "ssvc_v2", _] | [.., "ssvc_v2", _, _] | [.., "ssvc_v2", _, _, _] => name,
            [.., "product_status" | "ids" | "file_hashes" | "hashes" | "x_generic_uris", _] => name,

            // Keys that mean the same wherever they occur.
            [.., "text" | "details"] => prose | FieldRoles::BODY,
            [.., "title" | "summary" | "audience" | "entitlements" | "contact"] => prose,
            [.., "url" | "source"] => FieldRoles::PLAIN | FieldRoles::DESCRIPTION,
            [.., last] if PRODUCT_KEYS.contains(last) => name,
            [.., last] if FIXED_KEYS.contains(last) => fixed,

            // An unknown field could contain anything, so it stays within the hub's own organisation.
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        (unit.kind == UnitKind::Attribute).then_some(ValueType::of(ValueKind::Other))
    }

    /// Always false: an advisory lists vulnerable products, not indicators to block.
    fn is_for_detection(&self, _: &Unit) -> bool {
        false
    }
}

#[rustfmt::skip] // A table.
const PRODUCT_KEYS: [&str; 13] = [
    "beginning_product_reference", "group_id", "group_ids", "model_numbers", "next_product_reference", "product_id",
    "product_ids", "product_reference", "products", "relates_to_product_reference", "sbom_urls", "serial_numbers", "skus",
];

#[rustfmt::skip] // A table.
const FIXED_KEYS: [&str; 17] = [
    "$schema", "category", "csaf_version", "date", "disclosure_date", "initial_release_date", "label", "lang",
    "legacy_version", "license_expression", "number", "party", "qualitative_severity_rating", "release_date",
    "source_lang", "status", "version",
];
