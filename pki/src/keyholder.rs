//! A key holder (officer, associate or certification authority), with a key store and a directory of small files. An
//! officer has hybrid signing keys, an encryption key wrapped by the store and a signing journal, and a hybrid root has
//! an ML-DSA-87 key.
//!
//! The configuration file names the key store; its own directory holds the rest.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_protocol::ids::{ConsortiumId, RosterDigest, RosterVersion};
use cresset_protocol::membership::digest::roster_signing_bytes;
use cresset_protocol::membership::root_key::find_ml_dsa_87_key;
use cresset_protocol::membership::roster::{Officer, RosterSignature};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::signing::{
    MlDsa87PublicKey, MlDsa87Signature, OfficerKeys, OfficerSignatures, P384Signature, SignatureVerifier,
};
use cresset_protocol::{codec, domain};
use cresset_token::{KeyName, KeyStore, KeyStoreConfig, KeyStoreError, Pin, PinSource, Pkcs11KeyStore};
use minicbor::{Decode, Encode};
use serde::Deserialize;

use crate::error::{PkiError, Result};
use crate::files;

const CONFIG_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyholderConfig {
    /// Role id of an officer; absent for a certification authority.
    role: Option<String>,
    keystore: KeyStoreConfig,
}

/// A key store with its directory. The store is opened when a key is first needed, so that nobody types a PIN for a command that a
/// cheaper check refuses.
#[derive(Clone)]
pub(crate) struct Keyholder {
    pub(crate) directory: PathBuf,
    role: Option<String>,
    config: PathBuf,
    keystore: KeyStoreConfig,
    /// A PIN that the user has already entered.
    pin: Option<Pin>,
    /// `None` after a failed attempt: a refused PIN is never sent again.
    store: OnceLock<Option<Arc<dyn KeyStore>>>,
}

impl Keyholder {
    pub(crate) fn open(config_path: &Path) -> Result<Self> {
        let bytes = files::read(config_path, CONFIG_BYTES_MAX)?;
        let parsed = toml::from_str::<KeyholderConfig>(&String::from_utf8_lossy(&bytes));
        let KeyholderConfig { role, mut keystore } =
            parsed.map_err(|source| PkiError::Config { path: config_path.to_owned(), source: Box::new(source) })?;
        let directory = files::parent_or_current_directory(config_path).to_owned();
        resolve_relative_paths(&mut keystore, &directory);
        Ok(Self { directory, role, config: config_path.to_owned(), keystore, pin: None, store: OnceLock::new() })
    }

    /// Uses this PIN instead of asking for it again.
    pub(crate) fn with_pin(self, pin: Option<Pin>) -> Self {
        Self { pin, ..self }
    }

    /// The key store. The first call reads the PIN and logs in.
    pub(crate) fn get_or_open_key_store(&self) -> Result<&dyn KeyStore> {
        let mut failure = None;
        let store = self.store.get_or_init(|| self.open_key_store().map_err(|error| failure = Some(error)).ok());
        let earlier = || KeyStoreError::Token { code: "an earlier login failure".to_owned() };
        store.as_deref().ok_or_else(|| failure.unwrap_or_else(earlier).into())
    }

    pub(crate) fn sign_p384(&self, key: &str, message: &[u8]) -> Result<P384Signature> {
        Ok(self.get_or_open_key_store()?.sign_p384(&KeyName::new(key)?, message)?)
    }

    pub(crate) fn role(&self) -> Result<&str> {
        self.role.as_deref().ok_or_else(|| PkiError::NoRole { path: self.config.clone() })
    }

    fn open_key_store(&self) -> Result<Arc<dyn KeyStore>, KeyStoreError> {
        cresset_token::check_secret_outside(&self.keystore, &self.config.with_file_name("."))?;
        match (&self.keystore, &self.pin) {
            (KeyStoreConfig::Pkcs11(config), Some(pin)) => Ok(Arc::new(Pkcs11KeyStore::open(config, pin.clone())?)),
            (config, _) => cresset_token::open(config),
        }
    }
}

/// Paths in the file are relative to the file, so that a key holder's directory can be moved.
fn resolve_relative_paths(keystore: &mut KeyStoreConfig, directory: &Path) {
    match keystore {
        KeyStoreConfig::File(file) => file.directory = directory.join(&file.directory),
        KeyStoreConfig::Pkcs11(pkcs11) => {
            if let PinSource::File(pin) = &mut pkcs11.pin {
                pin.path = directory.join(&pin.path);
            }
            if let Some(keys) = &mut pkcs11.software_keys {
                *keys = directory.join(&*keys);
            }
        }
    }
}

const WRAP: &str = "wrap";
const ENCRYPTION_KEY_FILE: &str = "encryption.key";
const WRAPPED_BYTES_MAX: usize = 4 << 10;

/// Officers decrypt sharing group documents with this key, and associates data from hubs. It is stored next to the
/// configuration, wrapped by a key in the key store.
pub(crate) fn open_or_create_encryption_key(holder: &Keyholder) -> Result<EncryptionKeyPair> {
    if !holder.directory.join(ENCRYPTION_KEY_FILE).exists() {
        let wrap = KeyName::new(WRAP)?;
        match holder.get_or_open_key_store()?.generate_wrapping(&wrap) {
            Ok(()) | Err(KeyStoreError::AlreadyExists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let pair = EncryptionKeyPair::generate()?;
        let wrapped = holder.get_or_open_key_store()?.wrap(
            &wrap,
            &key_wrap_associated_data(holder.role()?),
            pair.to_secret_bytes().as_slice(),
        )?;
        files::write_secret(&holder.directory.join(ENCRYPTION_KEY_FILE), &wrapped)?;
    }
    load_encryption_key(holder)
}

pub(crate) fn load_encryption_key(holder: &Keyholder) -> Result<EncryptionKeyPair> {
    let wrapped = files::read(&holder.directory.join(ENCRYPTION_KEY_FILE), WRAPPED_BYTES_MAX)?;
    let secret = holder.get_or_open_key_store()?.unwrap(
        &KeyName::new(WRAP)?,
        &key_wrap_associated_data(holder.role()?),
        &wrapped,
    )?;
    Ok(EncryptionKeyPair::from_secret_bytes(&secret)?)
}

fn key_wrap_associated_data(role: &str) -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"holder ", role.as_bytes()])
}

const NEWEST_ROSTER_FILE: &str = "newest-roster.cbor";
const NEWEST_ROSTER_BYTES_MAX: usize = 64;

/// Rejects a chain that lacks the newest roster that the holder has used, and records a newer one. An older chain could
/// otherwise get a removed hub certified, or a version signed by former officers.
///
/// If the record is lost, protection restarts with the next chain. If it is edited, valid chains may be rejected or old
/// ones accepted.
pub(crate) fn reject_rollback_and_record_version(holder: &Keyholder, chain: &RosterChain) -> Result<()> {
    let path = holder.directory.join(NEWEST_ROSTER_FILE);
    let current = chain.current();
    if let Some(bytes) = files::read_if_present(&path, NEWEST_ROSTER_BYTES_MAX)? {
        let (version, digest): (RosterVersion, RosterDigest) = codec::decode(&bytes, NEWEST_ROSTER_BYTES_MAX)?;
        let offered =
            chain.version(version).ok_or(PkiError::OldChain { known: version, offered: current.version() })?;
        if chain.by_digest(&digest).is_none() {
            return Err(PkiError::OtherHistory { version, known: digest, offered: offered.digest(), note: path });
        }
        if version == current.version() {
            return Ok(());
        }
    }

    files::write_secret(&path, &codec::encode(&(current.version(), current.digest())))
}

const P384: &str = "officer-p384";
const ML_DSA: &str = "officer-ml-dsa";

/// Creates an officer's keys, or reuses those of an interrupted ceremony. Fails if they have already signed a roster.
pub(crate) fn ensure_officer_keys(holder: &Keyholder) -> Result<Officer> {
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
    Ok(Officer { role, keys, encryption: open_or_create_encryption_key(holder)?.public().clone() })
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
    let signatures = sign_as_officer(holder, &roster_signing_bytes(consortium, version, &digest))?;
    // Hold the journal lock until signing is done, to exclude concurrent signers.
    drop(journal);
    Ok(RosterSignature { role, signatures })
}

/// Signs with both P-384 and ML-DSA-87. The message must start with a domain separator.
pub(crate) fn sign_as_officer(holder: &Keyholder, message: &[u8]) -> Result<OfficerSignatures> {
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
    if officer.keys == load_officer_public_keys(holder)? { Ok(()) } else { Err(not_an_officer()) }
}

pub(crate) fn load_officer_public_keys(holder: &Keyholder) -> Result<OfficerKeys> {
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

const ROOT_ML_DSA_KEY: &str = "root-ml-dsa";

/// Creates the key unless the store has it. `None`, with a warning, if the store can have none: a configuration from release 0.4.0
/// gave the root no place for it.
pub(crate) fn open_or_create_root_ml_dsa_key(store: &dyn KeyStore) -> Result<Option<MlDsa87PublicKey>> {
    let name = KeyName::new(ROOT_ML_DSA_KEY)?;
    match generate_if_missing(store.ml_dsa_87(&name), || store.generate_ml_dsa_87(&name)) {
        Ok(key) => Ok(Some(key)),
        Err(error @ KeyStoreError::Unsupported { .. }) => {
            eprintln!("warning: the root is classical, and not safe against a quantum computer: {error}");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Signs with the key that the root's `certificate` names. `None` for a classical root.
pub(crate) fn sign_if_root_is_hybrid(
    holder: &Keyholder,
    certificate: &[u8],
    message: &[u8],
) -> Result<Option<MlDsa87Signature>> {
    let Some(key) = find_ml_dsa_87_key(certificate) else { return Ok(None) };

    match holder.get_or_open_key_store()?.sign_ml_dsa_87(&KeyName::new(ROOT_ML_DSA_KEY)?, message) {
        Ok(signature) if Verifier.verify_ml_dsa_87(&key, message, &signature) => Ok(Some(signature)),
        Ok(_) | Err(KeyStoreError::NotFound { .. } | KeyStoreError::Unsupported { .. }) => {
            Err(PkiError::RootMlDsaKeyMissing)
        }
        Err(error) => Err(error.into()),
    }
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
