//! What the sync engine needs to know of the roster: which logs exist, whose they are, which keys sign them.

use std::collections::BTreeMap;

use thiserror::Error;

use crate::ids::{ConsortiumId, HubId, LogId, UnixSeconds};
use crate::log::checkpoint::{Checkpoint, NoteError, Origin, SignedCheckpoint};
use crate::log::evidence::{EvidenceError, EvidenceShare, ProvenFork};
use crate::log::key_period::LogKeyPeriod;
use crate::membership::roster::{HubStatus, RosterBody};
use crate::signing::{LogKeys, SignatureVerifier};

/// The logs of a consortium under one roster version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirectory {
    consortium: ConsortiumId,
    logs: BTreeMap<LogId, KnownLog>,
}

/// One log of the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownLog {
    /// Whose log it is.
    pub hub: HubId,
    /// Its origin line.
    pub origin: String,
    /// Whether it may still grow: the last generation of an active hub.
    pub live: bool,
    keys: Vec<LogKeyPeriod>,
}

impl LogDirectory {
    /// Reads the logs out of a verified roster. Removed hubs' logs stay known, so that they stay verifiable.
    pub fn from_roster(consortium: ConsortiumId, roster: &RosterBody) -> Self {
        let mut logs = BTreeMap::new();
        for hub in &roster.hubs {
            let last = hub.logs.len().saturating_sub(1);
            for (generation, log) in hub.logs.iter().enumerate() {
                let live = generation == last && hub.status == HubStatus::Active;
                let known = KnownLog { hub: hub.id, origin: log.origin.clone(), live, keys: log.keys.clone() };
                logs.insert(log.id, known);
            }
        }
        Self { consortium, logs }
    }

    pub fn consortium(&self) -> &ConsortiumId {
        &self.consortium
    }

    /// Looks a log up.
    pub fn log(&self, id: &LogId) -> Option<&KnownLog> {
        self.logs.get(id)
    }

    /// Every log in ascending id.
    pub fn logs(&self) -> impl Iterator<Item = (&LogId, &KnownLog)> {
        self.logs.iter()
    }
}

impl KnownLog {
    /// The keys whose period covers a checkpoint's time stamp.
    pub fn keys_at(&self, time: UnixSeconds) -> Option<&LogKeys> {
        LogKeyPeriod::keys_at(&self.keys, time)
    }

    /// All key periods, ascending.
    pub fn key_periods(&self) -> &[LogKeyPeriod] {
        &self.keys
    }

    /// Parses a note of this log under the key period that its time stamp falls into. Verifies no signature.
    ///
    /// # Errors
    /// [`NoteVerifyError`] says whether the note is malformed or signed by keys that the roster does not name.
    pub fn parse_note(&self, note: &str) -> Result<UnverifiedNote, NoteVerifyError> {
        let origin = Origin::parse(&self.origin).map_err(|_| NoteVerifyError::UnknownKeys)?;

        let mut malformed = None;
        for period in self.keys.iter().rev() {
            match SignedCheckpoint::parse(note, &origin, &period.keys) {
                Ok(signed) if period.covers(signed.timestamp) => {
                    let checkpoint = signed.checkpoint.clone();
                    return Ok(UnverifiedNote { checkpoint, signed, keys: period.keys.clone() });
                }
                // Signed by keys of another period, or of one that this roster does not name yet.
                Ok(_) | Err(NoteError::MissingLine) => {}
                Err(error) => malformed = Some(error),
            }
        }

        Err(malformed.map_or(NoteVerifyError::UnknownKeys, NoteVerifyError::Malformed))
    }

    /// Verifies both signatures of a parsed note.
    ///
    /// # Errors
    /// [`NoteVerifyError::Signature`] if either signature is invalid.
    pub fn verify_note(
        &self,
        note: UnverifiedNote,
        verifier: &dyn SignatureVerifier,
    ) -> Result<SignedCheckpoint, NoteVerifyError> {
        note.signed.verify(&note.keys, verifier).map_err(|_| NoteVerifyError::Signature)?;
        Ok(note.signed)
    }

    /// Verifies fork evidence against this log, and returns the key period that signed both notes. Hubs and auditors must use this
    /// method, because only a verified signature line gives a trustworthy signing time.
    ///
    /// # Errors
    /// An [`EvidenceError`]; among others if no one key period covers both notes.
    pub fn verify_evidence(
        &self,
        share: &EvidenceShare,
        verifier: &dyn SignatureVerifier,
    ) -> Result<(ProvenFork, &LogKeyPeriod), EvidenceError> {
        let origin = Origin::parse(&self.origin).map_err(|_| EvidenceError::Keys)?;

        let mut last_error = EvidenceError::Keys;
        for period in &self.keys {
            match share.verify(&origin, &period.keys, verifier) {
                Ok(fork) if [&fork.older, &fork.newer].iter().all(|note| period.covers(note.timestamp)) => {
                    return Ok((fork, period));
                }
                // Signed by the keys of another period.
                Ok(_) | Err(EvidenceError::Note(NoteError::MissingLine)) => {}
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }
}

/// A parsed checkpoint note with known keys, whose signatures are not yet verified.
#[derive(Clone, Debug)]
pub struct UnverifiedNote {
    /// The claimed checkpoint.
    pub checkpoint: Checkpoint,
    signed: SignedCheckpoint,
    keys: LogKeys,
}

/// Why a signed checkpoint is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NoteVerifyError {
    /// Not a checkpoint note of this log.
    #[error(transparent)]
    Malformed(NoteError),
    /// No key period of the roster covers it.
    #[error("checkpoint is not signed by the keys that the roster lists for its time stamp")]
    UnknownKeys,
    /// A signature fails.
    #[error("a checkpoint signature does not verify")]
    Signature,
}
