//! Envelopes: the encrypted containers in which hubs send objects to each other (`protocol-spec/03-envelope.md`).
//!
//! Defines the header, body layout, plaintext framing and key derivation contexts. Encryption is in `cresset-crypto`.

mod content;
mod grant;
mod header;
mod padding;
mod segments;
mod stanza;
mod wire;

pub use content::{ContentError, PlaintextPrefix, parse_front, plaintext_bytes};
pub use grant::KeyGrantShare;
pub use header::{
    Addressing, EnvelopeHeader, EnvelopeKind, HeaderParams, RelayScope, StanzaParams, header_digest_of_wire,
};
pub use padding::padme;
pub use segments::{
    BodyDigester, BodyLayout, LayoutError, SEGMENT_TAG_BYTES, STANZA_BYTES, STANZA_KEY_BYTES, SegmentDigests,
    segment_nonce,
};
pub use stanza::{Stanza, audience_context, direct_context, encryption_key_id, grant_context, stanza_position};
pub use wire::HeaderError;
