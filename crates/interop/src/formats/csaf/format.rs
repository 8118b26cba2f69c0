//! CSAF as a [`Format`].

use std::collections::BTreeMap;

use cresset_protocol::domain::NATIVE;
use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use serde_json::json;

use super::labels::applies_to_whole_advisory;
use super::repair::{fill_defaults, repair_redacted_advisory};
use super::units::{self, CSAF_MEDIA_TYPE};
use super::{Advisory, CsafVersion, Violation, is_csaf, validate, write_labels};
use crate::formats::format::{Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope};
use crate::formats::intake::{Amendment, FileSample, IntakeContext, IntakeError, NormalisedDocument};
use crate::values::fields;
use crate::values::json::{self, JsonError, Value};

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
        Ok(NormalisedDocument { document: text, lacks_timestamp: false })
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        let unreadable = |error: ParseError| IntakeError::new(error.to_string(), "export the advisory again");
        let mut amended = Vec::with_capacity(document.len());
        for (advisory, amendment) in parse_advisories(&document).map_err(unreadable)?.iter().zip(amendments) {
            let head = Advisory::read(advisory).map_err(unreadable)?;
            if amendment.timestamp.is_some_and(|version| version != head.version.0) {
                let cause = "this revision of the advisory is already published with another label";
                return Err(IntakeError::new(cause, "add a revision to its history, and publish that"));
            }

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
        let texts = parse_advisories(native)?.into_iter().map(|advisory| advisory.raw.as_bytes());
        Ok(texts.map(|text| (NATIVE.digest(&[text]), text)).collect())
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let document = json::rebuild(view.units())?;
        // The notice that an advisory is superseded has no fields.
        let is_advisory = document.contains(&["document", "csaf_version"].map(|key| PathStep::Key(key.into())));
        let text = document.finish().unwrap_or_else(|| b"{}".to_vec());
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
