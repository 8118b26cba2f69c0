//! Envelopes: the encrypted containers in which hubs send objects to each other (`protocol-spec/03-envelope.md`).
//!
//! Defines the header, body layout, plaintext framing and key derivation contexts. Encryption is in `cresset-crypto`.

mod content;
mod header;
mod segments;

pub use self::content::{ContentError, KeyGrantShare, PlaintextPrefix, parse_front, plaintext_bytes};
pub use self::header::{
    Addressing, EnvelopeHeader, EnvelopeKind, HeaderError, HeaderParams, RelayScope, StanzaParams,
    header_digest_of_wire,
};
pub use self::segments::{
    BodyDigester, BodyLayout, LayoutError, SEGMENT_TAG_BYTES, STANZA_BYTES, STANZA_KEY_BYTES, SegmentDigests, padme,
    segment_nonce,
};
pub use header::{Stanza, audience_context, direct_context, encryption_key_id, grant_context, stanza_position};
