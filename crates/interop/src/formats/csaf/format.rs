//! CSAF as a [`Format`], and the meaning of its fields.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use serde_json::json;

use super::labels::applies_to_whole_advisory;
use super::repair::{fill_defaults, repair_redacted_advisory};
use super::units::{self, CSAF_MEDIA_TYPE};
use super::{Advisory, CsafVersion, Violation, is_csaf, validate, write_labels};
use crate::formats::format::{
    Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope, split_json_sequence,
};
use crate::formats::intake::{Amendment, FileSample, IntakeContext, IntakeError, NormalisedDocument};
use crate::values::fields;
use crate::values::json::{self, JsonError, Value, keys};

/// Maximum size of an advisory, which is validated in memory. CSAF 2.0 recommends 15 MB, and 2.1 recommends 50 MB.
pub const DOCUMENT_BYTES_MAX: usize = 64 << 20;
const LISTED_MAX: usize = 12;

/// CSAF 2.0 and 2.1. A document is one advisory, or several one after another.
#[derive(Clone, Copy, Debug, Default)]
pub struct CsafFormat;

impl Format for CsafFormat {
    fn media_type(&self) -> &'static str {
        CSAF_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn schema(&self) -> &dyn Schema {
        self
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        sample.json().is_some_and(is_csaf)
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn waits_for_embargo(&self) -> bool {
        true
    }

    fn speaks_for_document(&self, unit: &Unit) -> bool {
        let member = |key: &str| unit.attributes.iter().find(|field| json::keys(field).eq(["document", "notes", key]));
        applies_to_whole_advisory(|key| fields::text(member(key)?))
    }

    fn normalise(&self, text: Vec<u8>, _: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        let invalid_json = |error: JsonError| {
            IntakeError::new(format!("invalid JSON: {}", error.fault), "export the advisory again")
                .with_position(&text, error.offset)
        };

        let mut count = 0;
        for document in json::parse_sequence(&text).map_err(invalid_json)? {
            let raw = document.map_err(invalid_json)?.raw;
            if raw.len() > DOCUMENT_BYTES_MAX {
                let cause = format!("the advisory has {} bytes, and the limit is {DOCUMENT_BYTES_MAX}", raw.len());
                return Err(IntakeError::new(cause, "split it by product or vulnerability"));
            }
            refuse_violations(&validate(&json::parse(raw.as_bytes()).map_err(invalid_json)?))?;
            count += 1;
        }

        if count == 0 {
            return Err(IntakeError::new("the file is empty", "export the advisory again"));
        }
        Ok(NormalisedDocument { document: text, ..Default::default() })
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        let unreadable = |error: ParseError| IntakeError::new(error.to_string(), "export the advisory again");
        let mut amended = Vec::with_capacity(document.len());
        for (advisory, amendment) in parse_advisories(&document).map_err(unreadable)?.iter().zip(amendments) {
            let head = Advisory::read(advisory).map_err(unreadable)?;
            match amendment.label {
                Some(tlp) => amended.extend(add_tlp_label(advisory, head.standard, tlp)?),
                None => amended.extend(advisory.raw.as_bytes()),
            }
            amended.push(b'\n');
        }
        Ok(amended)
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        json::parse_sequence(native)?.map(|document| units::parse_advisory(&document?)).collect()
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        split_json_sequence(native)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let document = json::rebuild(view.units())?;
        // The notice that an advisory is superseded has no fields.
        let is_advisory = document.contains(&["document", "csaf_version"].map(|key| PathStep::Key(key.into())));
        let text = document.finish_or_empty();
        Ok(if is_advisory && !view.is_full() && text.len() <= DOCUMENT_BYTES_MAX {
            repair_redacted_advisory(text, view)
        } else {
            text
        })
    }

    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        json::rebuild(view.units()).map(drop)
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        json::generalised_losses(view.units())
    }
}

fn parse_advisories(native: &[u8]) -> Result<Vec<Value<'_>>, ParseError> {
    Ok(json::parse_sequence(native)?.collect::<Result<_, _>>()?)
}

/// Turns violations into an error that lists the first violation of each test before any repeats.
fn refuse_violations(violations: &[Violation]) -> Result<(), IntakeError> {
    if violations.is_empty() {
        return Ok(());
    }

    let mut counts = BTreeMap::new();
    let mut ranked = Vec::new();
    for violation in violations {
        let repeats = counts.entry(violation.test).or_insert(0);
        ranked.push((*repeats, violation));
        *repeats += 1;
    }
    ranked.sort_by_key(|(rank, _)| *rank);

    let mut listed: Vec<String> = ranked.iter().take(LISTED_MAX).map(|(_, violation)| violation.to_string()).collect();
    if violations.len() > LISTED_MAX {
        listed.push(format!("and {} more", violations.len() - LISTED_MAX));
    }
    let hint = "correct it at the source; the tests are those of section 6.1 of the CSAF standard";
    Err(IntakeError::new(format!("invalid CSAF: {}", listed.join("; ")), hint))
}

/// Adds a TLP label to an advisory that has none.
fn add_tlp_label(advisory: &Value<'_>, standard: CsafVersion, tlp: Tlp) -> Result<Vec<u8>, IntakeError> {
    let mut document: serde_json::Value = serde_json::from_str(advisory.raw)
        .map_err(|error| IntakeError::new(error.to_string(), "state the label in document.distribution"))?;

    let label = write_labels(&Marking::new(tlp), standard).labels.tlp;
    // CSAF 2.0 has no AMBER+STRICT label, so it is written to `distribution.text`.
    let is_strict = tlp == Tlp::AmberStrict && standard == CsafVersion::V2_0;
    let label = if is_strict { "AMBER" } else { label };
    fill_defaults(&mut document, json!({ "document": { "distribution": { "tlp": { "label": label } } } }));

    let distribution = document.pointer_mut("/document/distribution").and_then(serde_json::Value::as_object_mut);
    if is_strict && let Some(distribution) = distribution {
        let terms = distribution.get("text").and_then(serde_json::Value::as_str).unwrap_or_default();
        distribution.insert("text".to_owned(), format!("{}\n{terms}", tlp.label()).trim_end().into());
    }
    Ok(document.to_string().into_bytes())
}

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
