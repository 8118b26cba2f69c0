//! Keys in files: for hubs without a token, for tests and for exercises.

pub(crate) mod keys;

use std::path::Path;

use cresset_protocol::membership::roster::PqCustody;
use zeroize::Zeroizing;

use crate::error::KeyStoreError;
use crate::file::keys::{KeyFiles, wrong_kind_error};
use crate::keystore::{KeyKind, KeyName, KeyStore};
use crate::signature_check;
use crate::software::{WrappedParts, check_wrap_lengths};

/// A directory of key files. Keys once used stay in memory, so a key that another process destroys works until restart.
///
/// Losing the directory loses the keys. Whoever can read it holds them: nothing but file permissions protects it.
pub struct FileKeyStore {
    files: KeyFiles,
}

impl FileKeyStore {
    /// Opens a directory, creating it with mode 0700 when absent.
    ///
    /// # Errors
    /// [`KeyStoreError::Permissions`] when others may enter it, [`KeyStoreError::File`] when it cannot be used.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, KeyStoreError> {
        Ok(Self { files: KeyFiles::open(directory.as_ref())? })
    }
}

impl KeyStore for FileKeyStore {
    fn pq_custody(&self) -> PqCustody {
        PqCustody::Software
    }

    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        self.files.generate_and_store_key(name, kind, Ok)?;
        if kind == KeyKind::Wrapping { Ok(Vec::new()) } else { self.public_key(name, kind) }
    }

    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        self.files.load_key(name, kind, Ok)?.public_key().ok_or_else(|| wrong_kind_error(name, kind))
    }

    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        let raw = self.files.load_key(name, kind, Ok)?.sign(message).ok_or_else(|| wrong_kind_error(name, kind))??;
        signature_check::verify(name, kind, &self.public_key(name, kind)?, message, &raw)
    }

    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        check_wrap_lengths(context, secret)?;
        let key = self.files.load_key(name, KeyKind::Wrapping, Ok)?;
        key.wrap(context, secret).ok_or_else(|| wrong_kind_error(name, KeyKind::Wrapping))?
    }

    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
        let parts = WrappedParts::parse(wrapped)?;
        let key = self.files.load_key(name, KeyKind::Wrapping, Ok)?;
        key.unwrap(context, &parts)
            .ok_or_else(|| wrong_kind_error(name, KeyKind::Wrapping))?
            .ok_or_else(|| KeyStoreError::NotAuthentic { name: name.as_str().to_owned() })
    }

    fn destroy(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        self.files.destroy(name)
    }
}
