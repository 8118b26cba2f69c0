//! The verified checkpoints of an incoming transfer file, one for each log.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{LogId, RosterVersion};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::signing::SignatureVerifier;

use crate::contents::FileProofs;
use crate::error::{DamagedFileError, FileError};
use crate::inclusion::{PartnerCheckpoint, ProofError};

pub(crate) struct FileCheckpoints<'r>(BTreeMap<LogId, (PartnerCheckpoint<'r>, Arc<str>)>);

impl<'r> FileCheckpoints<'r> {
    pub(crate) fn verify(
        proofs: &FileProofs,
        roster: &'r VerifiedRoster,
        missing_roster: Option<RosterVersion>,
        verifier: &dyn SignatureVerifier,
    ) -> Result<Self, FileError> {
        let mut logs = BTreeMap::new();
        for proof in &proofs.logs {
            let signed = PartnerCheckpoint::verify(&proof.log, &proof.note, roster, verifier);
            let signed = signed.map_err(|error| match missing_roster {
                Some(version) if error.needs_newer_roster() => FileError::MissingRoster(version),
                _ => DamagedFileError::Proof(error).into(),
            })?;

            let note = Arc::from(signed.to_signed_note());
            if logs.insert(proof.log, (signed, note)).is_some() {
                return Err(DamagedFileError::Consistency(proof.log).into());
            }
        }
        Ok(Self(logs))
    }

    pub(crate) fn get(&self, log: &LogId) -> Result<&(PartnerCheckpoint<'r>, Arc<str>), DamagedFileError> {
        self.0.get(log).ok_or(DamagedFileError::Proof(ProofError::OtherLog(*log)))
    }
}
