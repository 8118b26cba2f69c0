//! The start of a stored view: a CBOR map with the publication metadata (the share), up to the header of the payload.

use std::io::{self, Write};

use cresset_protocol::codec;
use cresset_protocol::limits::SHARE_BYTES_MAX;
use minicbor::{Decoder, Encoder};

const SHARE: u8 = 0;
const PAYLOAD: u8 = 1;
/// Maximum bytes before the payload: the publication metadata and three CBOR headers.
pub const FRONT_BYTES_MAX: usize = SHARE_BYTES_MAX + 32;

/// Writes what precedes a payload of `payload_bytes` in a stored view.
pub fn write_front(share: &[u8], payload_bytes: u64, out: &mut dyn Write) -> io::Result<()> {
    let mut front = Vec::with_capacity(share.len() + 32);
    let mut encoder = Encoder::new(&mut front);
    let written = encoder.map(2).and_then(|e| e.u8(SHARE)?.bytes(share)?.u8(PAYLOAD)?.bytes_len(payload_bytes)?.ok());
    written.expect("writing to a Vec cannot fail");
    out.write_all(&front)
}

/// Parses the start of a stored view into its publication metadata, the payload's offset and the payload's length.
pub fn parse_front(front: &[u8]) -> Option<(&[u8], usize, u64)> {
    let mut decoder = Decoder::new(front);
    if decoder.map().ok()? != Some(2) || decoder.u8().ok()? != SHARE {
        return None;
    }
    let share = decoder.bytes().ok()?;

    if decoder.u8().ok()? != PAYLOAD {
        return None;
    }
    let (length, head) = codec::bytes_head(front.get(decoder.position()..)?)?;
    Some((share, decoder.position() + head, length))
}
