//! Handling labels of every language: how a document's labels are read, element by element, and how a marking is written.
//!
//! Reading never widens: an element has the strictest of what it and everything around it state, and a label that cannot
//! be trusted holds the element for review as TLP:RED. Writing never widens either: what a language cannot say becomes a
//! stricter label, or a [`Loss`](crate::Loss) where no label covers it.

use crate::format::ParseError;
use crate::json;
pub use crate::labelling::{MarkedDocument, MarkedElement, Part, Written};
use crate::{csaf, iep, intelmq, misp, stix};

/// Reads the labels of a document in any language: MISP (one answer for each event), STIX, CSAF, IntelMQ, IEP.
///
/// # Errors
/// Not strict JSON, or a document of none of these.
pub fn read_labels(native: &[u8]) -> Result<Vec<MarkedDocument>, ParseError> {
    if native.trim_ascii_start().starts_with(b"<") {
        return Err(ParseError::NotThisFormat { format: "JSON", reason: "it is XML" });
    }
    if intelmq::is_lines(native) {
        return intelmq::read_lines(native).map(|one| vec![one]);
    }
    let document = json::parse(native)?;
    if csaf::is_csaf(&document) {
        csaf::read_document(&document).map(|one| vec![one])
    } else if stix::is_stix(&document) {
        stix::read_document(&document).map(|one| vec![one])
    } else if iep::is_policy(&document) {
        iep::read_document(&document).map(|one| vec![one])
    } else if intelmq::is_intelmq(&document) {
        intelmq::read_document(&document).map(|one| vec![one])
    } else {
        misp::read_labels(&document)
    }
}
