//! Rebuilds an envelope's body from its plaintext, so that a recipient need not store both.

use std::io::{self, Read};

use cresset_protocol::envelope::{EnvelopeHeader, PlaintextPrefix, SEGMENT_TAG_BYTES};
use cresset_protocol::limits::SEGMENT_BYTES;
use cresset_protocol::log::record::Opening;
use zeroize::Zeroizing;

use super::cipher::SegmentCipher;
use super::keys::ObjectKey;

/// Rebuilds the body of an audience envelope. Returns `None` unless the result matches the header, because different content
/// encrypted under the same key and nonces would reveal both plaintexts.
pub fn reencrypt(header: &EnvelopeHeader, key: &ObjectKey, opening: &Opening, payload: &[u8]) -> Option<Vec<u8>> {
    let layout = header.terms().layout();
    let prefix = PlaintextPrefix::new(opening, payload.len() as u64).ok()?;
    if prefix.padded_bytes != header.terms().padded_bytes {
        return None;
    }

    let mut cipher = SegmentCipher::new(&key.derive_envelope_keys().ok()?.key, header.prefix(), layout.segments())?;
    let mut plaintext = prefix.length.as_slice().chain(prefix.content.as_slice()).chain(payload).chain(io::repeat(0));
    let mut body = Zeroizing::new(vec![0; usize::try_from(layout.body_bytes()).ok()?]);
    for segment in body.chunks_mut(SEGMENT_BYTES as usize + SEGMENT_TAG_BYTES) {
        let (text, _) = segment.split_last_chunk_mut::<SEGMENT_TAG_BYTES>()?;
        plaintext.read_exact(text).ok()?;
        cipher.encrypt(segment)?;
    }

    header.check_body(&body).ok()?;
    Some(std::mem::take(&mut *body))
}
