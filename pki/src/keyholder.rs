//! A key holder (officer, associate or certification authority), with a key store and a directory of small files.
//!
//! The configuration file names the key store; its own directory holds the rest.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::signing::P384Signature;
use cresset_protocol::{codec, domain};
use cresset_token::{KeyName, KeyStore, KeyStoreConfig, KeyStoreError, Pin, PinSource, Pkcs11KeyStore};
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
