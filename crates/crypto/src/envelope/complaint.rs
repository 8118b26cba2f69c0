//! Complaints: a recipient reveals the key of one envelope, anybody sees what its origin did.

use std::io::{Read, Seek, SeekFrom};

use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::log::leaf::Leaf;

use super::error::OpenError;
use super::keys::ObjectKey;
use super::open::{OpenedEnvelope, Received};

/// What a revealed key shows.
#[derive(Debug)]
#[non_exhaustive]
pub enum Finding<R> {
    /// The key is not the one that the header commits to: no evidence of anything.
    NoEvidence,
    /// The committed key decrypts nothing.
    Undecryptable,
    /// It decrypts to something malformed.
    Malformed,
    /// The record inside is not what the leaf commits to.
    FalseRecord,
    /// All is in order as far as the envelope goes; whether the view fits its object root is for the caller to see.
    InOrder(Box<OpenedEnvelope<R>>),
}

/// Examines a complaint about an envelope. Reads the body twice if it is in order.
///
/// # Errors
/// [`OpenError`] if header, leaf and body do not belong together, so that there is nothing to examine.
pub fn examine<R: Read + Seek>(
    header: &EnvelopeHeader,
    leaf: &Leaf,
    mut body: R,
    revealed: &ObjectKey,
) -> Result<Finding<R>, OpenError> {
    let start = body.stream_position()?;
    let received = Received::check(header, leaf, &mut body)?;
    // What is wrong may stand at the very end.
    match received.open(revealed).and_then(|opened| opened.payload.check()) {
        Ok(()) => {
            body.seek(SeekFrom::Start(start))?;
            Received::check(header, leaf, body)?.open(revealed).map(|opened| Finding::InOrder(Box::new(opened)))
        }
        Err(OpenError::KeyCommitment) => Ok(Finding::NoEvidence),
        Err(OpenError::Decrypt) => Ok(Finding::Undecryptable),
        Err(OpenError::Content(_)) => Ok(Finding::Malformed),
        Err(OpenError::Commitment) => Ok(Finding::FalseRecord),
        Err(other) => Err(other),
    }
}
