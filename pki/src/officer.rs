//! An officer: hybrid signing keys in the key store, an encryption key wrapped by it, a signing journal.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, RosterDigest, RosterVersion};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::roster_signing_bytes;
use cresset_protocol::membership::roster::{Officer, RosterSignature};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_token::{KeyName, KeyStoreError};
use minicbor::{Decode, Encode};

use crate::error::{PkiError, Result};
use crate::files;
use crate::keyholder::{self, Keyholder};

const P384: &str = "officer-p384";
const ML_DSA: &str = "officer-ml-dsa";

/// Creates an officer's keys, or reuses those of an interrupted ceremony. Fails if they have already signed a roster.
pub(crate) fn ensure_keys(holder: &Keyholder) -> Result<Officer> {
    let role = holder.role()?.to_owned();
    if !SigningJournal::open(&holder.directory)?.is_empty() {
        return Err(PkiError::InOffice { role });
    }
    let store = holder.get_or_open_key_store()?;
    let p384 = KeyName::new(P384)?;
    let ml_dsa = KeyName::new(ML_DSA)?;
    let keys = OfficerKeys {
        p384: generate_if_missing(store.p384(&p384), || store.generate_p384(&p384))?,
        ml_dsa_87: generate_if_missing(store.ml_dsa_87(&ml_dsa), || store.generate_ml_dsa_87(&ml_dsa))?,
    };
    Ok(Officer { role, keys, encryption: keyholder::open_or_create_encryption_key(holder)?.public().clone() })
}

pub(crate) fn generate_if_missing<K>(
    found: Result<K, KeyStoreError>,
    generate: impl FnOnce() -> Result<K, KeyStoreError>,
) -> Result<K, KeyStoreError> {
    match found {
        Err(KeyStoreError::NotFound { .. }) => generate(),
        found => found,
    }
}

/// Records a roster version in the signing journal, then signs it.
pub(crate) fn record_and_sign_roster(
    holder: &Keyholder,
    consortium: &ConsortiumId,
    version: RosterVersion,
    digest: RosterDigest,
) -> Result<RosterSignature> {
    let role = holder.role()?.to_owned();
    // Log in before writing the journal: a mistyped PIN must not commit the officer to a digest.
    holder.get_or_open_key_store()?;
    let mut journal = SigningJournal::open(&holder.directory)?;
    journal.record_before_signing(version, digest)?;
    let signatures = sign(holder, &roster_signing_bytes(consortium, version, &digest))?;
    // Hold the journal lock until signing is done, to exclude concurrent signers.
    drop(journal);
    Ok(RosterSignature { role, signatures })
}

/// Signs with both P-384 and ML-DSA-87. The message must start with a domain separator.
pub(crate) fn sign(holder: &Keyholder, message: &[u8]) -> Result<OfficerSignatures> {
    Ok(OfficerSignatures {
        p384: holder.sign_p384(P384, message)?,
        ml_dsa_87: holder.get_or_open_key_store()?.sign_ml_dsa_87(&KeyName::new(ML_DSA)?, message)?,
    })
}

/// Checks that the roster lists this officer with the keys in this key store.
pub(crate) fn check_is_officer(holder: &Keyholder, roster: &VerifiedRoster) -> Result<()> {
    check_is_among_officers(holder, &roster.body().officers)
}

/// Checks that `officers` lists this officer with the keys in this key store.
pub(crate) fn check_is_among_officers(holder: &Keyholder, officers: &[Officer]) -> Result<()> {
    let role = holder.role()?;
    let not_an_officer = || PkiError::NotAnOfficer { role: role.to_owned() };
    let officer = officers.iter().find(|officer| officer.role == role).ok_or_else(not_an_officer)?;
    if officer.keys == load_public_keys(holder)? { Ok(()) } else { Err(not_an_officer()) }
}

pub(crate) fn load_public_keys(holder: &Keyholder) -> Result<OfficerKeys> {
    let p384 = holder.get_or_open_key_store()?.p384(&KeyName::new(P384)?)?;
    let ml_dsa_87 = holder.get_or_open_key_store()?.ml_dsa_87(&KeyName::new(ML_DSA)?)?;
    Ok(OfficerKeys { p384, ml_dsa_87 })
}

const JOURNAL_FILE: &str = "signing-journal.cbor";
/// A separate lock file, because each write replaces the journal file.
const LOCK_FILE: &str = "signing-journal.lock";
const JOURNAL_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default, Encode, Decode)]
#[cbor(map)]
struct JournalFile {
    #[n(0)]
    signed: Vec<(RosterVersion, RosterDigest)>,
}

/// Parses a journal for display; `None` if the bytes are not a journal.
pub(crate) fn parse_journal_entries(bytes: &[u8]) -> Option<Vec<(RosterVersion, RosterDigest)>> {
    let file: JournalFile = codec::decode(bytes, JOURNAL_BYTES_MAX).ok()?;
    Some(file.signed)
}

/// Prevents signing two different rosters with the same version.
///
/// If it is lost, restore it from backup or note the highest signed version by hand. If it is tampered with, the
/// officer may sign a conflicting roster, which every hub then reports as evidence.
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
        let path = directory.join(JOURNAL_FILE);
        let mut signed = BTreeMap::new();
        if let Some(bytes) = files::read_if_present(&path, JOURNAL_BYTES_MAX)? {
            let file: JournalFile = codec::decode(&bytes, JOURNAL_BYTES_MAX)?;
            signed.extend(file.signed);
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
        let signed = self.signed.clone().into_iter().collect();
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
        std::os::unix::fs::symlink(JOURNAL_FILE, directory.path().join(JOURNAL_FILE)).unwrap();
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
