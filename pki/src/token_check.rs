//! A dated signature that shows that the offline token of an officer or of the root still works
//! (`protocol-spec/05-membership.md` section 20).

use cresset_crypto::Verifier;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::signing::{OfficerSignatures, P384PublicKey, P384Signature, SignatureVerifier};
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};

use crate::authority::ROOT_KEY;
use crate::ceremony::ROOT;
use crate::clock;
use crate::error::Result;
use crate::keyholder::{self, Keyholder};
use crate::report::InspectResult;

#[derive(Encode, Decode)]
#[cbor(array)]
pub(crate) struct TokenCheck {
    /// An officer's role, or `root`.
    #[n(0)]
    pub(crate) role: String,
    #[n(1)]
    pub(crate) time: UnixSeconds,
    #[n(2)]
    signature: HolderSignature,
}

#[derive(Encode, Decode)]
enum HolderSignature {
    #[n(0)]
    Root(#[n(0)] P384Signature),
    #[n(1)]
    Officer(#[n(0)] OfficerSignatures),
}

impl TokenCheck {
    /// Signs the current time with every signing key of `role`.
    pub(crate) fn sign(holder: &Keyholder, role: &str, consortium: &ConsortiumId) -> Result<Self> {
        let time = clock::now();
        let message = signing_bytes(consortium, role, time);
        let signature = if role == ROOT {
            HolderSignature::Root(holder.sign_p384(ROOT_KEY, &message)?)
        } else {
            // Without this key, an officer cannot review a version that changes a sharing group.
            keyholder::load_encryption_key(holder)?;
            HolderSignature::Officer(keyholder::sign_as_officer(holder, &message)?)
        };
        Ok(Self { role: role.to_owned(), time, signature })
    }

    /// Parses a check without verifying it.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        codec::decode(bytes, STATEMENT_BYTES_MAX).ok()
    }

    /// What the signature covers.
    pub(crate) fn signing_bytes(&self, consortium: &ConsortiumId) -> Vec<u8> {
        signing_bytes(consortium, &self.role, self.time)
    }

    /// Whether the present keys of its role made the signature.
    pub(crate) fn is_valid(&self, roster: &VerifiedRoster, root_key: Option<&P384PublicKey>) -> bool {
        let message = self.signing_bytes(&roster.consortium());
        match &self.signature {
            HolderSignature::Root(signature) => {
                self.role == ROOT && root_key.is_some_and(|key| Verifier.verify_p384(key, &message, signature))
            }
            HolderSignature::Officer(signatures) => {
                let officer = roster.body().officer(&self.role);
                officer.is_some_and(|officer| officer.keys.verify(&Verifier, &message, signatures))
            }
        }
    }
}

fn signing_bytes(consortium: &ConsortiumId, role: &str, time: UnixSeconds) -> Vec<u8> {
    domain::TOKEN_CHECK.message(&[consortium.as_bytes(), &time.0.to_be_bytes(), role.as_bytes()])
}

/// Describes a check for `cresset-pki inspect`.
pub(crate) fn inspect(bytes: &[u8]) -> InspectResult {
    let Some(check) = TokenCheck::parse(bytes) else { return Ok(None) };
    let line = format!("Token check of `{}`, made {}", check.role, clock::format_time(check.time));
    Ok(Some(("token-check", vec![line])))
}
