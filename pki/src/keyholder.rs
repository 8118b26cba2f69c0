//! A key holder: an officer or a certification authority, with a key store and a directory of small files.
//!
//! The configuration file names the key store; its own directory holds the rest (an officer's wrapped encryption key and
//! signing journal).

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cresset_token::{KeyStore, KeyStoreConfig, KeyStoreError, Pin, PinSource, Pkcs11KeyStore};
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
