//! Envelope encryption (`protocol-spec/03-envelope.md`).
//!
//! A sender passes an [`EnvelopeDraft`] to [`encrypt_for_audience`], [`encrypt_grant`] or [`encrypt_direct`], and stores the digest of the
//! returned header in the leaf as its binding (X). A recipient passes header, leaf and body to [`open_for_audience`],
//! [`open_grant`] or [`open_direct`]. Callers must open only envelopes whose leaf is covered by a verified checkpoint.
//!
//! Checks run in a fixed order before decryption: suite, binding, body length, digests, key, key commitment. The decrypted record
//! is checked against the leaf's commitment (C) before anything is returned.
//!
//! Bodies and payloads are streamed, so only one segment of each is in memory.

mod encrypt;
mod error;
mod keys;
mod open;

pub use self::encrypt::{
    DirectRecipients, EnvelopeDraft, Payload, Recipient, RosterKeyContext, encrypt_direct, encrypt_for_audience,
    encrypt_grant,
};
pub use self::error::{EncryptError, OpenError, StreamError};
pub use self::open::{
    ComplaintFinding, OpenedEnvelope, OpenedGrant, PayloadReader, StanzaChoice, direct_object_key, examine,
    open_direct, open_for_audience, open_grant,
};
pub use keys::{AudienceKey, KeyDerivationError, ObjectKey, reencrypt};

#[cfg(test)]
mod tests;
