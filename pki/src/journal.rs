//! An officer's signing journal, which prevents signing two different rosters with the same version.
//!
//! If it is lost, restore it from backup or note the highest signed version by hand. If it is tampered with, the officer may sign a
//! conflicting roster, which every hub then reports as evidence.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use minicbor::{Decode, Encode};

use crate::error::{PkiError, Result};
use crate::files;

const FILE: &str = "signing-journal.cbor";
/// A separate lock file, because each write replaces the journal file.
const LOCK_FILE: &str = "signing-journal.lock";
const JOURNAL_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default, Encode, Decode)]
#[cbor(map)]
struct JournalFile {
    #[n(0)]
    signed: Vec<SignedRosterRecord>,
}

#[derive(Debug, Encode, Decode)]
#[cbor(array)]
struct SignedRosterRecord {
    #[n(0)]
    version: RosterVersion,
    #[n(1)]
    digest: RosterDigest,
}

/// Parses a journal for display; `None` if the bytes are not a journal.
pub(crate) fn parse_entries(bytes: &[u8]) -> Option<Vec<(RosterVersion, RosterDigest)>> {
    let file: JournalFile = codec::decode(bytes, JOURNAL_BYTES_MAX).ok()?;
    Some(file.signed.iter().map(|entry| (entry.version, entry.digest)).collect())
}

#[derive(Debug)]
pub(crate) struct SigningJournal {
    _lock: File,
    path: PathBuf,
    signed: BTreeMap<RosterVersion, RosterDigest>,
}

impl SigningJournal {
    /// Opens the journal, waiting for any other process that has it open. The file does not exist before the first signature.
    pub(crate) fn open(directory: &Path) -> Result<Self> {
        let lock = lock(directory.join(LOCK_FILE))?;
        let path = directory.join(FILE);
        let mut signed = BTreeMap::new();
        if let Some(bytes) = files::read_if_present(&path, JOURNAL_BYTES_MAX)? {
            let file: JournalFile = codec::decode(&bytes, JOURNAL_BYTES_MAX)?;
            signed.extend(file.signed.iter().map(|entry| (entry.version, entry.digest)));
        }
        Ok(Self { _lock: lock, path, signed })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.signed.is_empty()
    }

    pub(crate) fn find_signed_digest(&self, version: RosterVersion) -> Option<RosterDigest> {
        self.signed.get(&version).copied()
    }

    /// Durably records the digest before it is signed. Signing the same digest again is allowed.
    pub(crate) fn record_before_signing(&mut self, version: RosterVersion, digest: RosterDigest) -> Result<()> {
        match self.signed.get(&version) {
            Some(signed) if *signed == digest => return Ok(()),
            Some(signed) => return Err(PkiError::SecondDigest { version, signed: *signed }),
            None => {}
        }
        self.signed.insert(version, digest);
        let signed = self.signed.iter().map(|(&version, &digest)| SignedRosterRecord { version, digest }).collect();
        files::write_secret(&self.path, &codec::encode(&JournalFile { signed }))
    }
}

/// The lock is released when the file is closed, even if the process crashes.
fn lock(path: PathBuf) -> Result<File> {
    let opened = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
    let locked = opened.and_then(|file| file.lock().map(|()| file));
    locked.map_err(|source| PkiError::Write { path, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_journal_is_locked_until_it_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let journal = SigningJournal::open(directory.path()).unwrap();
        let other = File::open(directory.path().join(LOCK_FILE)).unwrap();
        assert!(other.try_lock().is_err());
        drop(journal);
        other.try_lock().unwrap();
    }

    #[test]
    fn a_journal_that_is_there_and_cannot_be_read_is_not_an_empty_one() {
        let directory = tempfile::tempdir().unwrap();
        // A symlink loop exists but cannot be opened.
        std::os::unix::fs::symlink(FILE, directory.path().join(FILE)).unwrap();
        assert!(matches!(SigningJournal::open(directory.path()), Err(PkiError::Read { .. })));
    }

    #[test]
    fn a_second_digest_of_one_version_is_refused_after_reopening() {
        let directory = tempfile::tempdir().unwrap();
        let version = RosterVersion(4);
        SigningJournal::open(directory.path()).unwrap().record_before_signing(version, RosterDigest([1; 32])).unwrap();
        let mut journal = SigningJournal::open(directory.path()).unwrap();
        journal.record_before_signing(version, RosterDigest([1; 32])).unwrap();
        let refused = journal.record_before_signing(version, RosterDigest([2; 32]));
        assert!(matches!(refused, Err(PkiError::SecondDigest { .. })));
        journal.record_before_signing(RosterVersion(5), RosterDigest([2; 32])).unwrap();
    }
}
