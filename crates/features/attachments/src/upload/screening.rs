//! Checks the content of an upload. An attachment cannot wait for a review, so what would need one is refused.

use cresset_hub::error::ServiceError;
use cresset_interop::attachment::{AttachmentKind, Manifest};
use cresset_interop::extract::ExtractionError;
use cresset_interop::signs::{AttachmentScanner, ScannedFile, in_text};
use cresset_policy::detectors::Detectors;
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};

/// How much of an upload is read. A file up to this size can also be shared in a way that allows a review.
pub(super) const SCREENED_BYTES_MAX: usize = 32 << 20;
/// A file of an unknown format is a document if over a third of it is text, as in RTF.
const TEXT_SHARE_DIVISOR: usize = 3;
/// The signature of `.doc`, `.xls` and `.msg` files.
const OLD_OFFICE: &[u8] = b"\xd0\xcf\x11\xe0";

/// Fails if the `beginning` of an upload states a stricter label, or if the whole file would wait for a review.
pub(super) fn check_content(manifest: &Manifest, beginning: &[u8], detectors: &Detectors) -> Result<(), ServiceError> {
    let ScannedFile { signs, text, unread } = AttachmentScanner::default().scan(beginning);
    if let Some(stated) = signs.tlp.filter(|stated| *stated > manifest.tlp) {
        return Err(ServiceError::usage_error(format!("the file says {stated}, but its label is {}", manifest.tlp))
            .with_hint("add it with the label that it states, or take the restricted part out"));
    }

    let role = detectors.examine_file(&text).map_err(ServiceError::usage_error)?;

    // Every capture has something that cannot be read, and a part of a file cannot be reviewed.
    let words = if unread == Some(ExtractionError::Encoding) { in_text(&text) } else { signs };
    let is_unclear = !words.has_unread_file && words.holds(Some(manifest.tlp));
    let is_whole = manifest.size <= beginning.len() as u64;
    if signs.pap == Some(Pap::Red) || (is_whole && (is_unclear || signs.victim)) {
        return Err(review_error("has words that may restrict sharing, or seems to name a victim"));
    }

    // The other kinds are their publisher's statement that a file is not a document, and have addresses by nature.
    let has_much_text = text.len() > beginning.len() / TEXT_SHARE_DIVISOR;
    let is_document = unread != Some(ExtractionError::Binary) || has_much_text || beginning.starts_with(OLD_OFFICE);
    if manifest.description.kind != AttachmentKind::Other || !is_document {
        return Ok(());
    }
    if role > IdentifierRole::Attacker {
        return Err(review_error("has a mailbox, a telephone number or an address that may be a victim's"));
    }

    let cause = if is_whole { unread } else { Some(ExtractionError::TooLarge) };
    match cause {
        Some(cause) if unread != Some(ExtractionError::Image) && manifest.tlp < Tlp::Red => Err(
            ServiceError::usage_error(format!("the file may have a stricter label that the hub cannot see: {cause}"))
                .with_hint(
                    "add it unpacked, as UTF-8 or PDF and in parts of up to 32 MiB, or give its kind: imagery, capture, sensor or sample",
                ),
        ),
        _ => Ok(()),
    }
}

fn review_error(finding: &str) -> ServiceError {
    ServiceError::usage_error(format!("the file {finding}"))
        .with_hint("an attachment cannot be reviewed; share it with `cresset publish --format file`")
}
