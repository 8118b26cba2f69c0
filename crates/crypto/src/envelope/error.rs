//! Why an envelope could not be encrypted or opened.

use std::io;

use cresset_protocol::codec::CodecError;
use cresset_protocol::envelope::{ContentError, EnvelopeKind, HeaderError, LayoutError};
use cresset_protocol::ids::AudienceId;
use cresset_protocol::log::leaf::LeafKind;
use thiserror::Error;

use super::keys::KeyDerivationError;
use super::stream::StreamError;
use crate::kem::HpkeError;
use crate::random::RandomnessError;

/// Why an envelope could not be made.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EncryptError {
    /// No recipient, or too many.
    #[error("{0} recipients for one envelope")]
    Recipients(usize),
    /// Recipients not in strictly ascending hub id.
    #[error("recipients are not in ascending hub id")]
    Order,
    /// The share of a grant does not describe it.
    #[error("share of the grant does not describe it")]
    GrantShare,
    /// The share of a grant is not one.
    #[error("share of the grant cannot be decoded")]
    Codec(#[from] CodecError),
    /// A grant carries nothing but its record.
    #[error("a grant has no payload")]
    GrantPayload,
    /// Another length than announced, or other octets the second time.
    #[error("payload changed while it was encrypted")]
    Payload,
    /// Too large.
    #[error("content does not fit an envelope")]
    Content(#[from] ContentError),
    /// The header would be refused.
    #[error("header would be refused")]
    Header(#[from] HeaderError),
    /// Body and header do not agree.
    #[error("body does not fit its header")]
    Layout(#[from] LayoutError),
    /// A recipient's key is invalid, or encryption to it failed.
    #[error("cannot encrypt to a recipient")]
    Stanza(#[from] HpkeError),
    /// Key derivation failed.
    #[error("cannot derive keys")]
    Keys(#[from] KeyDerivationError),
    /// The cipher failed inside the library.
    #[error("encryption failed")]
    Cipher,
    /// No randomness.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// The payload cannot be read, or the body not written.
    #[error("cannot read the payload or write the envelope body")]
    Stream(#[source] StreamError),
}

/// Gives back what was put into an [`io::Error`] on its way through a [`Payload`](super::payload::Payload).
impl From<io::Error> for EncryptError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::Stream(error.into()))
    }
}

/// Why an envelope does not open.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// Unknown suite, or a header that the leaf does not bind.
    #[error("header refused")]
    Header(#[from] HeaderError),
    /// Not the body that the header names.
    #[error("body refused")]
    Layout(#[from] LayoutError),
    /// Another kind of envelope than this call opens.
    #[error("envelope is of kind {0:?}")]
    Kind(EnvelopeKind),
    /// A grant in a leaf that is no KEYGRANT.
    #[error("grant in a {0} leaf")]
    LeafKind(LeafKind),
    /// For another audience than the key's.
    #[error("envelope is for audience `{0}`")]
    OtherAudience(AudienceId),
    /// This hub is not among the recipients.
    #[error("not addressed to this hub")]
    NotAddressed,
    /// The number of stanzas is not the number of active hubs.
    #[error("{found} stanzas for {hubs} active hubs")]
    StanzaCount {
        /// Stanzas in the envelope.
        found: u16,
        /// Active hubs in the roster version.
        hubs: usize,
    },
    /// The stanza does not open with this key.
    #[error("stanza does not open with this key")]
    Stanza,
    /// The granted key does not have the audience id of the header.
    #[error("granted key is not the audience's")]
    GrantedKey,
    /// The share of the grant contradicts its header.
    #[error("share of the grant contradicts its header")]
    GrantShare,
    /// A grant that carries more than its record.
    #[error("grant carries a payload")]
    GrantPayload,
    /// The key is not the one that the header commits to.
    #[error("key does not fit the key commitment")]
    KeyCommitment,
    /// A segment does not decrypt.
    #[error("segments do not decrypt")]
    Decrypt,
    /// The plaintext is malformed.
    #[error("plaintext refused")]
    Content(#[from] ContentError),
    /// The record inside is not what the leaf commits to.
    #[error("record does not fit the leaf's commitment")]
    Commitment,
    /// Key derivation failed.
    #[error("cannot derive keys")]
    Keys(#[from] KeyDerivationError),
    /// The body cannot be read.
    #[error("cannot read the envelope body")]
    Read(#[source] StreamError),
}

/// Gives back what a [`PayloadReader`](super::reader::PayloadReader) put into an [`io::Error`].
impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::Read(error.into()))
    }
}
