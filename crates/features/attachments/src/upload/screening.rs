//! Compares what an upload says of itself with the label that its publisher has given it.

use cresset_hub::error::ServiceError;
use cresset_interop::attachment::Manifest;
use cresset_interop::signs::AttachmentScanner;
use cresset_protocol::object::marking::Pap;

/// How much of an upload is read. A file up to this size can also be shared in a way that allows a review.
pub(super) const SCREENED_BYTES_MAX: usize = 32 << 20;

/// Fails if the `beginning` of an upload states a stricter label, or if the whole file would wait for a review.
pub(super) fn check_content_allows_label(manifest: &Manifest, beginning: &[u8]) -> Result<(), ServiceError> {
    let signs = AttachmentScanner::default().find_signs(beginning);
    if let Some(stated) = signs.tlp.filter(|stated| *stated > manifest.tlp) {
        return Err(ServiceError::usage_error(format!("the file says {stated}, but its label is {}", manifest.tlp))
            .with_hint("add it with the label that it states, or take the restricted part out"));
    }

    // Every capture has something that cannot be read, and a part of a file cannot be reviewed.
    let is_unclear = !signs.has_unread_file && signs.holds(Some(manifest.tlp));
    let is_whole = manifest.size <= beginning.len() as u64;
    if signs.pap == Some(Pap::Red) || (is_whole && (is_unclear || signs.victim)) {
        return Err(ServiceError::usage_error(
            "the file has words that may restrict sharing, or seems to name a victim",
        )
        .with_hint("an attachment cannot be reviewed; share it with `cresset publish --format file`"));
    }
    Ok(())
}
