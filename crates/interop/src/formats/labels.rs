//! Reads and writes the handling labels of every format.
//!
//! Neither direction relaxes a restriction. An element gets the strictest of its own and its ancestors' labels, and a suspicious
//! label holds it for review as TLP:RED. What a target format cannot express becomes a stricter label or, failing that, a
//! [`Loss`](crate::Loss).

use super::format::ParseError;
use super::{csaf, intelmq, misp, stix};
pub use crate::values::labelling::{MarkedDocument, MarkedElement, MarkingPart, WrittenLabels, is_stricter_than_green};
use crate::values::{iep, json};

/// Reads the labels of a MISP (one result per event), STIX, CSAF, IntelMQ or IEP document.
///
/// # Errors
/// Fails if the input is not strict JSON, or is in none of these formats.
pub fn read_labels(native: &[u8]) -> Result<Vec<MarkedDocument>, ParseError> {
    if native.trim_ascii_start().starts_with(b"<") {
        return Err(ParseError::NotThisFormat { format: "JSON", reason: "it is XML" });
    }
    if intelmq::has_event_per_line(native) {
        return intelmq::read_ndjson_markings(native).map(|one| vec![one]);
    }
    let document = json::parse(native)?;
    let marked = match &document {
        it if csaf::is_csaf(it) => csaf::read_document_labels(it)?,
        it if stix::is_stix(it) => stix::read_document_markings(it)?,
        it if iep::is_policy(it) => iep::read_document(it)?,
        it if intelmq::is_intelmq(it) => intelmq::read_document_labels(it)?,
        it => return misp::read_labels(it),
    };
    Ok(vec![marked])
}
