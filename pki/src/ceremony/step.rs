//! The documents of a ceremony: the plan, which is agreed before any key is made, and the steps, each a key holder's
//! action signed with that holder's keys (`protocol-spec/05-membership.md` section 14).
//!
//! The plan is a short TOML file.

use cresset_crypto::Verifier;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::{OFFICERS_MAX, ROSTER_LIFETIME_SECONDS_MAX};
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::roster::{Officer, WIRE_VERSION, WIRE_VERSIONS};
use cresset_protocol::membership::syntax::{is_name, is_role};
use cresset_protocol::membership::welcome::CertificateDer;
use cresset_protocol::signing::{
    MlDsa87Signature, OfficerKeys, OfficerSignatures, P384PublicKey, P384Signature, SignatureVerifier,
};
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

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
    before: TranscriptDigest,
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

pub(crate) const ROOT: &str = "root";
pub(crate) const ISSUING: &str = "issuing";
pub(crate) const NO_RENEWAL_WARNING: &str = "no issuing service is named, so hubs stop after 90 days unless somebody renews \
    their certificates; the officers choose with `cresset-pki roster next --desk HOST:PORT` or `--desk manual`";

/// The contents of `plan.toml`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CeremonyPlanFile {
    pub(super) name: String,
    /// Roles of the officers.
    pub(super) officers: Vec<String>,
    /// The number of officers who must sign a roster; a majority by default.
    pub(super) quorum: Option<u32>,
    /// Validity of roster version 0 in days.
    #[serde(default = "default_validity_days")]
    pub(super) days: u64,
    /// The address of the issuing service, or `manual`.
    pub(super) desk: Option<String>,
    /// The wire version that every hub must speak. Only earlier releases founded at a version below 3.
    pub(super) wire_version: Option<u16>,
}

/// A validated plan with its original text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CeremonyPlan {
    text: String,
    pub(super) name: String,
    pub(super) officers: Vec<String>,
    pub(super) quorum: u32,
    pub(super) days: u64,
    pub(super) renewal: Option<CertificateRenewal>,
    pub(super) wire_version: Option<u16>,
}

impl CeremonyPlan {
    /// Parses `plan.toml`, in which the founders of a consortium agree on its name, its officers and its first
    /// settings. Checks the values now, because a mistake found after the keys are made would mean repeating the
    /// founding ceremony.
    pub(super) fn parse(text: &str) -> Result<Self, CeremonyError> {
        let file: CeremonyPlanFile = toml::from_str(text).map_err(|source| CeremonyError::Plan(Box::new(source)))?;
        if !is_name(&file.name) {
            return Err(invalid_value_error("name", &file.name));
        }

        // Who signs the member list, and how many of them must agree.
        let mut officers = file.officers;
        officers.sort_unstable();
        check_officers(&officers)?;
        let quorum = resolve_quorum(file.quorum, &officers)?;

        // How long the first member list is valid.
        if file.days == 0 || file.days.saturating_mul(SECONDS_PER_DAY) > ROSTER_LIFETIME_SECONDS_MAX {
            return Err(invalid_value_error("validity in days", file.days));
        }

        // How hubs renew their certificates: at the issuing service, or by hand. This may be left open.
        let renewal = match &file.desk {
            Some(desk) => Some(desk.parse().map_err(|_| invalid_value_error("desk (HOST:PORT or `manual`)", desk))?),
            None => None,
        };

        // Stored transcripts have plans with older versions, so those are refused only when a founding begins.
        let wire_version = file.wire_version;
        if let Some(version) = wire_version
            && !(WIRE_VERSIONS.min..=WIRE_VERSIONS.max).contains(&version)
        {
            return Err(invalid_value_error("wire version (this program does not support it)", version));
        }

        // Keep the exact text too: the ceremony's signed steps build on its hash.
        Ok(Self { text: text.to_owned(), name: file.name, officers, quorum, days: file.days, renewal, wire_version })
    }

    /// Fails if the plan asks for a wire version under which no hub would release anything.
    pub(super) fn check_wire_version(&self) -> Result<(), CeremonyError> {
        match self.wire_version {
            Some(version) if version < WIRE_VERSION => {
                Err(invalid_value_error("wire version (a new consortium starts at 3)", version))
            }
            _ => Ok(()),
        }
    }

    /// The plan with a `desk` line added. Fails if it already names another.
    pub(super) fn with_renewal(&self, renewal: Option<&CertificateRenewal>) -> Result<Self, CeremonyError> {
        match (&self.renewal, renewal) {
            (None, Some(chosen)) => {
                Self::parse(&format!("{}\ndesk = {}\n", self.text.trim_end(), toml::Value::from(chosen.to_string())))
            }
            (Some(planned), Some(chosen)) if planned != chosen => {
                Err(invalid_value_error("desk (--desk names another)", planned))
            }
            _ => Ok(self.clone()),
        }
    }

    pub(super) fn new(file: &CeremonyPlanFile) -> Result<Self, CeremonyError> {
        Self::parse(&toml::to_string(file).map_err(|_| invalid_value_error("name", &file.name))?)
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn initial_digest(&self) -> TranscriptDigest {
        domain::TRANSCRIPT.digest(&[&TranscriptDigest::default(), self.text.as_bytes()])
    }
}

/// Checks the number of officers, and that their sorted roles are valid and distinct.
fn check_officers(officers: &[String]) -> Result<(), CeremonyError> {
    if officers.is_empty() || officers.len() > OFFICERS_MAX {
        return Err(invalid_value_error("number of officers", officers.len()));
    }
    if let Some(role) = officers.iter().find(|role| !is_role(role) || [ROOT, ISSUING].contains(&role.as_str())) {
        return Err(invalid_value_error("officer's role", role));
    }
    if let Some((role, _)) = officers.iter().zip(officers.iter().skip(1)).find(|(role, next)| role == next) {
        return Err(invalid_value_error("officer's role (duplicate)", role));
    }
    Ok(())
}

/// Returns the quorum, which must be a majority: otherwise two groups of officers could sign conflicting rosters.
fn resolve_quorum(planned: Option<u32>, officers: &[String]) -> Result<u32, CeremonyError> {
    let officer_count = u32::try_from(officers.len()).unwrap_or(u32::MAX);
    let quorum = planned.unwrap_or(officer_count / 2 + 1);
    if quorum > officer_count || quorum.saturating_mul(2) <= officer_count {
        return Err(invalid_value_error("quorum (must be a majority of the officers)", quorum));
    }
    Ok(quorum)
}

/// Builds the error for an invalid value in the plan.
fn invalid_value_error(what: &'static str, value: impl ToString) -> CeremonyError {
    CeremonyError::Term { what, value: value.to_string() }
}

fn default_validity_days() -> u64 {
    365
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_needs_a_name_and_a_majority() {
        let plan =
            CeremonyPlan::parse("name = \"Test\"\nofficers = [\"officer-2\", \"officer-1\", \"officer-3\"]").unwrap();
        assert_eq!((plan.quorum, plan.days, plan.officers[0].as_str()), (2, 365, "officer-1"));
        assert!(plan.check_wire_version().is_ok());
        let old = CeremonyPlan::parse("name = \"Test\"\nofficers = [\"a\"]\nwire_version = 2").unwrap();
        assert!(old.check_wire_version().unwrap_err().to_string().contains("starts at 3"));
        for (text, reason) in [
            ("name = \"Test\"\nofficers = [\"a\"]\nwire_version = 99", "wire version"),
            ("name = \"Test\"\nofficers = []", "number of officers"),
            ("name = \" Test\"\nofficers = [\"a\"]", "name"),
            ("name = \"Test\"\nofficers = [\"a\", \"a\"]", "duplicate"),
            ("name = \"Test\"\nofficers = [\"root\"]", "role"),
            ("name = \"Test\"\nofficers = [\"A\"]", "role"),
            ("name = \"Test\"\nofficers = [\"a\", \"b\"]\nquorum = 1", "quorum"),
            ("name = \"Test\"\nofficers = [\"a\", \"b\"]\nquorum = 3", "quorum"),
            ("name = \"Test\"\nofficers = [\"a\"]\ndays = 401", "validity"),
            ("name = \"Test\"\nofficers = [\"a\"]\ndesk = \"later\"", "desk"),
            ("name = \"Test\"\nofficers = [\"a\"]\npin = \"1\"", "plan"),
        ] {
            let error = CeremonyPlan::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
