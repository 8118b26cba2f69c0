//! Verifies the signatures of one log's checkpoints. That needs no earlier leaf, so any thread can do it.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use cresset_crypto::Verifier;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::bundle::BundledLog;
use cresset_protocol::log::checkpoint::{NoteError, SignedCheckpoint};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::membership::roster::LogEntry;
use cresset_protocol::signing::LogKeys;
use thiserror::Error;

/// The digests of the notes whose signatures are valid. Every hub's bundle has a copy of them.
#[derive(Default)]
pub(crate) struct VerifiedNotes(Mutex<HashSet<[u8; 32]>>);

pub(crate) struct CheckpointVerifier<'a> {
    pub(crate) listed: &'a BundledLog,
    /// `None` if no roster lists the log, so that only the keys in its own manifest are available.
    pub(crate) entry: Option<&'a LogEntry>,
    pub(crate) first_keys: &'a LogKeys,
    pub(crate) verified: &'a VerifiedNotes,
}

impl CheckpointVerifier<'_> {
    /// Verifies both signatures, and returns the checkpoint with the time that selected its keys. `None` if it is signed
    /// with expired keys, as by a hub that missed a key change: it then proves nothing, but is not a forgery.
    pub(crate) fn verify(
        &self,
        path: &str,
        bytes: &[u8],
    ) -> Result<Option<(SignedCheckpoint, UnixSeconds)>, CheckpointError> {
        let note_error = |source| CheckpointError::Note { path: path.to_owned(), source };
        let note = std::str::from_utf8(bytes).map_err(|_| note_error(NoteError::Checkpoint))?;

        // The time is not verified yet. It only selects the keys, whose signatures then cover it.
        let (_, time) = SignedCheckpoint::claims(note).map_err(note_error)?;
        let keys = self.keys_at(time).ok_or_else(|| CheckpointError::NoKeys { path: path.to_owned(), time })?;

        match self.open_once(note, keys) {
            Ok(signed) => Ok(Some((signed, time))),
            Err(_) if self.is_signed_with_expired_keys(note, time) => Ok(None),
            Err(error) => Err(note_error(error)),
        }
    }

    /// Whether the keys of `time` are not older than those of the `newest` checkpoint. Someone who stole old keys could
    /// backdate checkpoints.
    pub(crate) fn may_extend(&self, newest: &SignedCheckpoint, time: UnixSeconds) -> bool {
        self.entry.is_none_or(|entry| LogKeyPeriod::may_extend(&entry.keys, newest.timestamp, time))
    }

    pub(crate) fn keys_at(&self, time: UnixSeconds) -> Option<&LogKeys> {
        self.entry.map_or(Some(self.first_keys), |entry| entry.keys_at(time))
    }

    fn open_once(&self, note: &str, keys: &LogKeys) -> Result<SignedCheckpoint, NoteError> {
        let signed = SignedCheckpoint::parse(note, &self.listed.origin, keys)?;

        // The log and the note together determine the keys.
        let digest = sha256(&[&self.listed.log.0, note.as_bytes()]);
        let verified = || self.verified.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !verified().contains(&digest) {
            signed.verify(keys, &Verifier)?;
            verified().insert(digest);
        }
        Ok(signed)
    }

    fn is_signed_with_expired_keys(&self, note: &str, time: UnixSeconds) -> bool {
        let periods = self.entry.iter().flat_map(|entry| &entry.keys);
        let mut ended = periods.filter(|period| period.until.is_some_and(|until| until <= time));
        ended.any(|period| SignedCheckpoint::open(note, &self.listed.origin, &period.keys, &Verifier).is_ok())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum CheckpointError {
    #[error("checkpoint `{path}`")]
    Note { path: String, source: NoteError },
    #[error("checkpoint `{path}` is dated {time}, when no key of the log was valid")]
    NoKeys { path: String, time: UnixSeconds },
}
