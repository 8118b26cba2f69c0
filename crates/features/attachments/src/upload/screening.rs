//! Checks the content of an upload. An attachment cannot wait for a review, so what would need one is refused.

use cresset_hub::error::ServiceError;
use cresset_interop::attachment::{AttachmentKind, Manifest};
use cresset_interop::extract::ExtractionError;
use cresset_interop::signs::{AttachmentScanner, ScannedFile};
use cresset_policy::detectors::Detectors;
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};

/// How much of an upload is read. A file up to this size can also be shared in a way that allows a review.
pub(super) const SCREENED_BYTES_MAX: usize = 32 << 20;

/// Fails if the `beginning` of an upload states a stricter label, or if the whole file would wait for a review.
pub(super) fn check_content(manifest: &Manifest, beginning: &[u8], detectors: &Detectors) -> Result<(), ServiceError> {
    let ScannedFile { signs, text, unread } = AttachmentScanner::default().scan(beginning);
    if let Some(stated) = signs.tlp.filter(|stated| *stated > manifest.tlp) {
        return Err(ServiceError::usage_error(format!("the file says {stated}, but its label is {}", manifest.tlp))
            .with_hint("add it with the label that it states, or take the restricted part out"));
    }

    // Every capture has something that cannot be read, and a part of a file cannot be reviewed.
    let is_unclear = !signs.has_unread_file && signs.holds(Some(manifest.tlp));
    let is_whole = manifest.size <= beginning.len() as u64;
    if signs.pap == Some(Pap::Red) || (is_whole && (is_unclear || signs.victim)) {
        return Err(review_error("has words that may restrict sharing, or seems to name a victim"));
    }

    // The other kinds are their publisher's statement that a file is no document, and have addresses by nature.
    if manifest.description.kind != AttachmentKind::Other || unread == Some(ExtractionError::Binary) {
        return Ok(());
    }
    if detectors.examine_file(&text).map_err(ServiceError::usage_error)? > IdentifierRole::Attacker {
        return Err(review_error("has a mailbox, a telephone number or an address that may be a victim's"));
    }

    let cause = if is_whole { unread } else { Some(ExtractionError::TooLarge) };
    match cause {
        Some(cause) if unread != Some(ExtractionError::Image) && manifest.tlp < Tlp::Red => Err(
            ServiceError::usage_error(format!("the file may have a stricter label that the hub cannot see: {cause}"))
                .with_hint(
                    "add it unpacked, in parts of up to 32 MiB, or give its kind: imagery, capture, sensor or sample",
                ),
        ),
        _ => Ok(()),
    }
}

fn review_error(finding: &str) -> ServiceError {
    ServiceError::usage_error(format!("the file {finding}"))
        .with_hint("an attachment cannot be reviewed; share it with `cresset publish --format file`")
}
