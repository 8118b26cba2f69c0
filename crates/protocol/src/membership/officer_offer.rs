//! An officer's offer: a new officer's public keys, generated and self-signed on the officer's own machine.
//!
//! An offer grants nothing until a signed roster lists the officer.

use minicbor::{Decode, Encode};
use thiserror::Error;

use super::enrolment::check_age;
use super::roster::Officer;
use super::syntax::is_role;
use crate::codec::{self, CodecError};
use crate::domain;
use crate::ids::{ConsortiumId, UnixSeconds};
use crate::limits::STATEMENT_BYTES_MAX;
use crate::signing::{OfficerSignatures, SignatureVerifier};

/// The signed content of a new officer's key offer.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OfferBody {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// Role and keys.
    #[n(1)]
    pub officer: Officer,
    /// The creation time. The offer is valid for 14 days.
    #[n(2)]
    pub created: UnixSeconds,
}

/// The offer file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct OfficerOffer {
    /// Canonical bytes of an [`OfferBody`].
    #[cbor(n(0), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// Signatures over the body by both offered signing keys.
    #[n(1)]
    pub signatures: OfficerSignatures,
}

impl OfferBody {
    /// What the offered keys sign: label, canonical body.
    pub fn signing_bytes(&self) -> Vec<u8> {
        domain::OFFICER.message(&[&codec::encode(self)])
    }

    /// Attaches the signatures.
    pub fn sign_with(self, signatures: OfficerSignatures) -> OfficerOffer {
        OfficerOffer { body: codec::encode(&self), signatures }
    }
}

impl OfficerOffer {
    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses an offer file without verifying it. Also decodes the body, because an approval has the same outer structure.
    ///
    /// # Errors
    /// The input is not canonical, too large, or not an offer.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, OfferError> {
        let offer: Self = codec::decode(bytes, STATEMENT_BYTES_MAX)?;
        codec::decode::<OfferBody>(&offer.body, STATEMENT_BYTES_MAX)?;
        Ok(offer)
    }

    /// Verifies the consortium, role id, age and signatures.
    pub fn check(
        &self,
        consortium: &ConsortiumId,
        now: UnixSeconds,
        verifier: &dyn SignatureVerifier,
    ) -> Result<OfferBody, OfferError> {
        let body: OfferBody = codec::decode(&self.body, STATEMENT_BYTES_MAX)?;
        if body.consortium != *consortium {
            return Err(OfferError::Consortium { expected: *consortium, found: body.consortium });
        }
        if !is_role(&body.officer.role) {
            return Err(OfferError::Role(body.officer.role));
        }
        check_age(body.created, now).map_err(|_| OfferError::Age)?;

        let message = domain::OFFICER.message(&[&self.body]);
        if body.officer.keys.verify(verifier, &message, &self.signatures) {
            Ok(body)
        } else {
            Err(OfferError::Possession(body.officer.role))
        }
    }
}

/// Why an offer is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum OfferError {
    /// Not canonical.
    #[error("officer's offer: {0}")]
    Codec(#[from] CodecError),
    /// For another consortium.
    #[error("offer to consortium {found}, not {expected}")]
    Consortium {
        /// The local consortium.
        expected: ConsortiumId,
        found: ConsortiumId,
    },
    /// Not a role id.
    #[error("invalid role `{0}`")]
    Role(String),
    #[error("the offer is older than 14 days or dated in the future")]
    Age,
    /// A signature fails.
    #[error("possession of the keys of `{0}` is not proven")]
    Possession(String),
}
