//! Why a timestamp was refused.

use thiserror::Error;

/// An error from verifying a time-stamp response.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TimestampError {
    /// The response is not DER with the expected structure.
    #[error("not an RFC 3161 response")]
    Malformed,
    /// The authority issued no token.
    #[error("the authority refused with status {status}: {reason}")]
    Refused {
        /// `PKIStatus`.
        status: u8,
        /// The authority's status text.
        reason: String,
    },
    /// Altered, or signed with an algorithm that is not accepted.
    #[error("its signature does not verify (RSA or ECDSA with SHA-256, SHA-384 or SHA-512) under a certificate in it")]
    Signature,
    #[error("its message imprint does not match this checkpoint")]
    OtherData,
    /// No certificate chain leads from the signer to a trusted authority.
    #[error("its signer is not certified for time stamps by the given authority ({0})")]
    Untrusted(String),
}

impl From<der::Error> for TimestampError {
    fn from(_: der::Error) -> Self {
        Self::Malformed
    }
}
