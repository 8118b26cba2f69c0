//! Complaints: a recipient reveals the key of one envelope, so that anyone can check whether the origin built it correctly.

use std::io::{Read, Seek, SeekFrom};

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::log::leaf::Leaf;

use super::error::OpenError;
use super::keys::ObjectKey;
use super::open::{CheckedEnvelope, OpenedEnvelope};

/// The result of examining an envelope with a revealed key.
#[derive(Debug)]
#[non_exhaustive]
pub enum ComplaintFinding<R> {
    /// The revealed key does not match the header's key commitment, so the complaint proves nothing.
    NoEvidence,
    /// The key matches the commitment, but decryption fails.
    Undecryptable,
    /// The plaintext is malformed.
    Malformed,
    /// The record inside is not what the leaf commits to.
    FalseRecord,
    /// The envelope is valid. The caller must still check the view against its object root.
    InOrder(Box<OpenedEnvelope<R>>),
}

/// Examines a complaint about an envelope. Reads the body twice if the envelope is valid.
///
/// # Errors
/// [`OpenError`] if header, leaf and body do not belong together, so that there is nothing to examine.
pub fn examine<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    mut body: R,
    revealed: &ObjectKey,
) -> Result<ComplaintFinding<R>, OpenError> {
    let start = body.stream_position()?;
    let received = CheckedEnvelope::read_and_check(header, leaf, &mut body)?;

    // Read the whole payload, because the defect may be in the last segment.
    match received.open(revealed).and_then(|opened| opened.payload.verify_remaining()) {
        Ok(()) => {
            // The check consumed the payload, so open the envelope again for the caller.
            body.seek(SeekFrom::Start(start))?;
            let opened = CheckedEnvelope::read_and_check(header, leaf, body)?.open(revealed)?;
            Ok(ComplaintFinding::InOrder(Box::new(opened)))
        }
        Err(OpenError::KeyCommitment) => Ok(ComplaintFinding::NoEvidence),
        Err(OpenError::Decrypt) => Ok(ComplaintFinding::Undecryptable),
        Err(OpenError::Content(_)) => Ok(ComplaintFinding::Malformed),
        Err(OpenError::Commitment) => Ok(ComplaintFinding::FalseRecord),
        Err(other) => Err(other),
    }
}
