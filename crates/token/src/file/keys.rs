//! Loads and caches the keys of a [`KeyDirectory`]. Key files are plaintext in a file store, and wrapped in a token store.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use zeroize::Zeroizing;

use crate::error::KeyStoreError;
use crate::file::directory::KeyDirectory;
use crate::keystore::KeyName;
use crate::kind::KeyKind;
use crate::software::{SoftwareKey, generate_secret};

pub(crate) struct KeyFiles {
    directory: KeyDirectory,
    loaded: Mutex<BTreeMap<KeyName, (KeyKind, Arc<SoftwareKey>)>>,
}

/// Key material, which is wiped from memory when dropped.
pub(crate) type KeyBytesResult = Result<Zeroizing<Vec<u8>>, KeyStoreError>;

impl KeyFiles {
    pub(crate) fn open(directory: &Path) -> Result<Self, KeyStoreError> {
        Ok(Self { directory: KeyDirectory::open_or_create(directory)?, loaded: Mutex::default() })
    }

    /// Whether the directory exists and holds a key file. Creates nothing.
    pub(crate) fn has_keys_in(directory: &Path) -> Result<bool, KeyStoreError> {
        match std::fs::read_dir(directory) {
            Ok(entries) => Ok(entries.flatten().any(|entry| entry.path().extension().is_some_and(|end| end == "key"))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(source) => Err(KeyStoreError::File { path: directory.to_owned(), source }),
        }
    }

    /// Generates a key, passes it through `seal` and stores the result.
    pub(crate) fn generate_and_store_key(
        &self,
        name: &KeyName,
        kind: KeyKind,
        seal: impl FnOnce(Zeroizing<Vec<u8>>) -> KeyBytesResult,
    ) -> Result<(), KeyStoreError> {
        let content = seal(generate_secret(kind)?)?;
        let lock = self.directory.lock()?;
        self.directory.create_key_file(&lock, name, kind, &content)
    }

    /// The key, read through `unseal` on first use.
    pub(crate) fn load_key(
        &self,
        name: &KeyName,
        kind: KeyKind,
        unseal: impl FnOnce(Zeroizing<Vec<u8>>) -> KeyBytesResult,
    ) -> Result<Arc<SoftwareKey>, KeyStoreError> {
        if let Some((found, key)) = self.loaded.lock().unwrap_or_else(PoisonError::into_inner).get(name) {
            return if *found == kind { Ok(Arc::clone(key)) } else { Err(wrong_kind_error(name, kind)) };
        }
        if self.directory.find_key_kind(name)?.is_some_and(|found| found != kind) {
            return Err(wrong_kind_error(name, kind));
        }

        let secret = unseal(self.directory.read(name, kind)?)?;
        let key = SoftwareKey::from_secret(kind, &secret)
            .ok_or_else(|| KeyStoreError::BadKeyFile { path: self.directory.key_path(name, kind) })?;
        let key = Arc::new(key);
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone(), (kind, Arc::clone(&key)));
        Ok(key)
    }

    /// Whether there is a key of that name, of any kind.
    pub(crate) fn contains(&self, name: &KeyName) -> Result<bool, KeyStoreError> {
        Ok(self.directory.find_key_kind(name)?.is_some())
    }

    /// Removes the key of that name, if there is one.
    pub(crate) fn destroy(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        let lock = self.directory.lock()?;
        self.loaded.lock().unwrap_or_else(PoisonError::into_inner).remove(name);
        self.directory.overwrite_and_remove_key(&lock, name)
    }
}

pub(crate) fn wrong_kind_error(name: &KeyName, kind: KeyKind) -> KeyStoreError {
    KeyStoreError::WrongKind { name: name.as_str().to_owned(), expected: kind.as_str() }
}
