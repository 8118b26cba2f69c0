//! Why an envelope could not be encrypted or opened.

use std::io;
use std::sync::Arc;

use cresset_protocol::codec::CodecError;
use cresset_protocol::envelope::{ContentError, EnvelopeKind, HeaderError, LayoutError};
use cresset_protocol::ids::AudienceId;
use cresset_protocol::log::leaf::LeafKind;
use thiserror::Error;

use super::keys::KeyDerivationError;
use crate::kem::HpkeError;
use crate::random::RandomnessError;

/// An error from encrypting an envelope.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EncryptError {
    /// No recipient, or too many.
    #[error("invalid number of envelope recipients: {0}")]
    Recipients(usize),
    /// Recipients not in strictly ascending hub id.
    #[error("recipients are not sorted by hub id")]
    Order,
    /// The key grant's log record does not match its header or recipients.
    #[error("the key grant's record does not match its header or recipients")]
    GrantShare,
    /// The key grant's log record cannot be decoded.
    #[error("cannot decode the key grant's record")]
    Codec(#[from] CodecError),
    /// A grant carries nothing but its record.
    #[error("a key grant must not have a payload")]
    GrantPayload,
    /// The payload's length differs from the declared one, or its bytes changed between the two passes.
    #[error("payload changed while it was encrypted")]
    Payload,
    #[error("content is too large for an envelope")]
    Content(#[from] ContentError),
    /// The resulting header is invalid.
    #[error("invalid envelope header")]
    Header(#[from] HeaderError),
    /// Body and header do not agree.
    #[error("envelope body does not match its header")]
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
    /// The random generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// The payload cannot be read, or the body not written.
    #[error("cannot read the payload or write the envelope body")]
    Stream(#[source] StreamError),
}

/// Recovers an `EncryptError` that passed through a [`Payload`](super::encrypt::Payload) wrapped in an [`io::Error`].
impl From<io::Error> for EncryptError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::Stream(error.into()))
    }
}

/// An error from decrypting an envelope.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OpenError {
    /// The cipher suite is unknown, or the header's digest differs from the one in the log leaf.
    #[error("invalid envelope header")]
    Header(#[from] HeaderError),
    #[error("envelope body does not match its header")]
    Layout(#[from] LayoutError),
    /// The called function does not handle this kind of envelope.
    #[error("unexpected envelope kind {0:?}")]
    Kind(EnvelopeKind),
    /// The leaf of a key grant is not a KEYGRANT leaf.
    #[error("unexpected key grant in a {0} leaf")]
    LeafKind(LeafKind),
    /// The envelope and the key belong to different audiences.
    #[error("envelope is for audience `{0}`")]
    OtherAudience(AudienceId),
    /// This hub is not among the recipients.
    #[error("not addressed to this hub")]
    NotAddressed,
    /// The number of stanzas (per-recipient encrypted keys) differs from the number of active hubs.
    #[error("expected one encrypted key for each of {hubs} active hubs, found {found}")]
    StanzaCount {
        /// Stanzas in the envelope.
        found: u16,
        /// Active hubs in the roster version.
        hubs: usize,
    },
    /// This hub's private key does not decrypt its stanza (its copy of the envelope key).
    #[error("cannot decrypt the recipient's copy of the envelope key with this private key")]
    Stanza,
    /// The granted key does not have the audience id of the header.
    #[error("granted key does not match the audience id")]
    GrantedKey,
    /// The key grant's log record contradicts its envelope header.
    #[error("the key grant's record contradicts its envelope header")]
    GrantShare,
    /// A grant that carries more than its record.
    #[error("a key grant must not have a payload")]
    GrantPayload,
    /// The key is not the one that the header commits to.
    #[error("key does not match the key commitment")]
    KeyCommitment,
    /// A segment does not decrypt.
    #[error("cannot decrypt a segment")]
    Decrypt,
    #[error("malformed envelope plaintext")]
    Content(#[from] ContentError),
    /// The record inside is not what the leaf commits to.
    #[error("record does not match the leaf's commitment")]
    Commitment,
    /// Key derivation failed.
    #[error("cannot derive keys")]
    Keys(#[from] KeyDerivationError),
    #[error("cannot read the envelope body")]
    Read(#[source] StreamError),
}

/// Recovers an `OpenError` that a [`PayloadReader`](super::open::PayloadReader) wrapped in an [`io::Error`].
impl From<io::Error> for OpenError {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| Self::Read(error.into()))
    }
}

/// An I/O error from the caller's reader, writer or payload.
#[derive(Debug, Clone, Error)]
#[error(transparent)]
pub struct StreamError(Arc<io::Error>);

impl From<io::Error> for StreamError {
    fn from(error: io::Error) -> Self {
        Self(Arc::new(error))
    }
}

/// Compares only the error kinds, because `io::Error` has no equality.
impl PartialEq for StreamError {
    fn eq(&self, other: &Self) -> bool {
        self.0.kind() == other.0.kind()
    }
}

impl Eq for StreamError {}
