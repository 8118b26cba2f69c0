//! A ceremony step: a key holder's action, signed with that holder's keys (`protocol-spec/05-membership.md` section 14).

use cresset_crypto::Verifier;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::Officer;
use cresset_protocol::membership::syntax::{is_name, is_role};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::signing::{
    MlDsa87Signature, OfficerKeys, OfficerSignatures, P384PublicKey, P384Signature, SignatureVerifier,
};
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};

use crate::clock;
use crate::error::CeremonyError;

/// Maximum size of a step. The largest holds the certificates and roster version 0, at less than 5 KiB per officer.
pub(super) const STEP_BYTES_MAX: usize = 256 << 10;

const TOOL: &str = concat!("cresset-pki ", env!("CARGO_PKG_VERSION"));

/// Digest of the transcript up to a round.
pub(super) type TranscriptDigest = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(flat)]
pub(super) enum CeremonyAction {
    /// An officer has made keys.
    #[n(0)]
    OfficerKeys(#[n(0)] Officer),
    /// The issuing CA has made its key.
    #[n(1)]
    IssuingKey(#[n(0)] P384PublicKey),
    /// The root has made its key, certified the issuing CA and written version 0 of the roster.
    #[n(2)]
    Draft {
        #[n(0)]
        root: CertificateDer,
        /// The issuing CA's certificate.
        #[n(1)]
        issuing: CertificateDer,
        /// Canonical bytes of the roster's body.
        #[cbor(n(2), with = "minicbor::bytes")]
        body: Vec<u8>,
    },
    /// An officer has signed roster version 0.
    #[n(3)]
    RosterSignature(#[n(0)] OfficerSignatures),
}

/// What the key holder signs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct StepBody {
    /// Transcript digest of all earlier rounds.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) before: TranscriptDigest,
    #[n(1)]
    pub(super) role: String,
    #[n(2)]
    pub(super) at: UnixSeconds,
    /// Program and version.
    #[n(3)]
    pub(super) tool: String,
    #[n(4)]
    pub(super) act: CeremonyAction,
}

/// A signed step, as stored in its file.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct SignedCeremonyStep {
    #[cbor(n(0), with = "minicbor::bytes")]
    body: Vec<u8>,
    #[n(1)]
    p384: P384Signature,
    /// The post-quantum signature. Absent for CAs, which have only P-384 keys.
    #[n(2)]
    ml_dsa_87: Option<MlDsa87Signature>,
}

/// Whose signature a step must bear.
pub(super) enum StepSigner {
    Officer(OfficerKeys),
    Authority(P384PublicKey),
}

impl StepBody {
    pub(super) fn new(before: TranscriptDigest, role: &str, act: CeremonyAction) -> Self {
        Self { before, role: role.to_owned(), at: clock::now(), tool: TOOL.to_owned(), act }
    }

    pub(super) fn signing_bytes(&self) -> Vec<u8> {
        domain::CEREMONY.message(&[&codec::encode(self)])
    }

    pub(super) fn attach_officer_signatures(&self, signatures: OfficerSignatures) -> SignedCeremonyStep {
        SignedCeremonyStep { body: codec::encode(self), p384: signatures.p384, ml_dsa_87: Some(signatures.ml_dsa_87) }
    }

    pub(super) fn attach_authority_signature(&self, signature: P384Signature) -> SignedCeremonyStep {
        SignedCeremonyStep { body: codec::encode(self), p384: signature, ml_dsa_87: None }
    }
}

impl SignedCeremonyStep {
    /// Decodes the body and checks its role and preceding digest. The caller must check the signature.
    pub(super) fn decode_checking_role_and_predecessor(
        &self,
        role: &str,
        before: &TranscriptDigest,
    ) -> Result<StepBody, CeremonyError> {
        let body = self.decode_unverified()?;
        if body.role != role {
            return Err(CeremonyError::Role { expected: role.to_owned(), found: body.role });
        }
        if body.before != *before {
            return Err(CeremonyError::OtherBefore(body.role));
        }
        Ok(body)
    }

    /// Decodes the body without verifying it. Rejects text that is unsafe to print to a terminal.
    pub(super) fn decode_unverified(&self) -> Result<StepBody, CeremonyError> {
        let body: StepBody = codec::decode(&self.body, STEP_BYTES_MAX)?;
        let seat = if let CeremonyAction::OfficerKeys(officer) = &body.act { &officer.role } else { &body.role };
        if is_role(&body.role) && is_role(seat) && is_name(&body.tool) { Ok(body) } else { Err(CeremonyError::Text) }
    }

    pub(super) fn check_signature(&self, role: &str, signer: &StepSigner) -> Result<(), CeremonyError> {
        let message = domain::CEREMONY.message(&[&self.body]);
        let verifies = match (signer, &self.ml_dsa_87) {
            (StepSigner::Officer(keys), Some(ml_dsa_87)) => {
                let signatures = OfficerSignatures { p384: self.p384.clone(), ml_dsa_87: ml_dsa_87.clone() };
                keys.verify(&Verifier, &message, &signatures)
            }
            (StepSigner::Authority(key), None) => Verifier.verify_p384(key, &message, &self.p384),
            _ => false,
        };
        if verifies { Ok(()) } else { Err(CeremonyError::Signature(role.to_owned())) }
    }
}

/// The transcript's digest after one more round.
pub(super) fn digest_after_round(before: &TranscriptDigest, steps: &[&SignedCeremonyStep]) -> TranscriptDigest {
    let files: Vec<u8> = steps.iter().flat_map(|step| codec::encode(*step)).collect();
    domain::TRANSCRIPT.digest(&[before, &files])
}
