//! The secrets in the data directory, each wrapped by the HSM token: encryption keys, the pseudonym key and group
//! documents.

use cresset_crypto::EncryptionKeyPair;
use cresset_crypto::at_rest::DataKey;
use cresset_protocol::ids::KeyPeriod;
use cresset_protocol::limits::GROUPS_MAX;
use cresset_protocol::membership::group::PLAINTEXT_BYTES;
use cresset_protocol::membership::roster::GroupDocument;
use cresset_protocol::{codec, domain};
use cresset_token::{KeyStore, KeyStoreError};
use minicbor::{Decode, Encode};

use super::folder::{DataDirError, StateDirectory};
use crate::state::data_dir::{DataDir, wrapping_key_name};

/// Room for the maximum number of group documents, plus encryption overhead.
const GROUPS_BYTES_MAX: usize = GROUPS_MAX * PLAINTEXT_BYTES + (4 << 10);
const WRAPPED_BYTES_MAX: usize = 4 << 10;
const PSEUDONYMS: &str = "pseudonyms.wrapped";
const GROUPS: &str = "groups.wrapped";

/// A secret as the token has wrapped it.
pub(super) struct WrappedSecret {
    /// What the secret is for; the token authenticates this with it.
    pub(super) context: Vec<u8>,
    pub(super) wrapped: Vec<u8>,
}

impl WrappedSecret {
    /// Whether `keys` can unwrap it. A token that fails gives an error, not `false`.
    pub(super) fn is_wrapped_by(&self, keys: &dyn KeyStore) -> Result<bool, KeyStoreError> {
        match keys.unwrap(&wrapping_key_name()?, &self.context, &self.wrapped) {
            Ok(_) => Ok(true),
            // Another kind of token does not even know the format.
            Err(
                KeyStoreError::NotFound { .. } | KeyStoreError::NotAuthentic { .. } | KeyStoreError::BadLength { .. },
            ) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Lists every secret that the token wraps: those in `folder`, and the store's key-encryption key.
pub(super) fn list_wrapped_secrets(
    folder: &StateDirectory,
    wrapped_kek: Option<&[u8]>,
) -> Result<Vec<WrappedSecret>, DataDirError> {
    let mut secrets = Vec::new();
    if let Some(wrapped) = wrapped_kek {
        secrets.push(WrappedSecret { context: domain::AT_REST.as_bytes().to_vec(), wrapped: wrapped.to_vec() });
    }
    if let Some(wrapped) = folder.read_optional(PSEUDONYMS, WRAPPED_BYTES_MAX)? {
        secrets.push(WrappedSecret { context: pseudonym_key_wrap_context(), wrapped });
    }
    if let Some(stored) = folder.read_and_decode::<StoredGroupDocuments>(GROUPS, GROUPS_BYTES_MAX)? {
        secrets.push(WrappedSecret { context: group_documents_wrap_context(), wrapped: stored.key });
    }
    for (period, name) in list_encryption_key_files(folder)? {
        let wrapped = folder.read(&name, WRAPPED_BYTES_MAX)?;
        secrets.push(WrappedSecret { context: encryption_key_wrap_context(period), wrapped });
    }
    Ok(secrets)
}

/// The period and file name of each encryption key, oldest first.
pub(super) fn list_encryption_key_files(folder: &StateDirectory) -> Result<Vec<(KeyPeriod, String)>, DataDirError> {
    let mut files = Vec::new();
    for name in folder.list_file_names()? {
        // The files are named like `encryption-7.wrapped`, for period 7. Skip all others.
        let Some(number) = name.strip_prefix("encryption-").and_then(|rest| rest.strip_suffix(".wrapped")) else {
            continue;
        };
        let period =
            number.parse().map_err(|_| DataDirError::Damaged { path: folder.path(&name), what: "a key period" })?;
        files.push((KeyPeriod(period), name));
    }

    files.sort();
    Ok(files)
}

impl DataDir {
    /// Whether the data directory has wrapped secrets, and `keys` can unwrap none of them.
    pub fn belongs_to_other_token(&self, keys: &dyn KeyStore) -> Result<bool, DataDirError> {
        let secrets = list_wrapped_secrets(&self.keys, None)?;
        for secret in &secrets {
            if secret.is_wrapped_by(keys)? {
                return Ok(false);
            }
        }
        Ok(!secrets.is_empty())
    }

    /// Wraps an encryption key under the HSM token's wrapping key and keeps it.
    pub fn add_encryption_key(
        &self,
        keys: &dyn KeyStore,
        period: KeyPeriod,
        pair: &EncryptionKeyPair,
    ) -> Result<(), DataDirError> {
        let wrapped =
            keys.wrap(&wrapping_key_name()?, &encryption_key_wrap_context(period), &*pair.to_secret_bytes())?;
        self.keys.write(&encryption_key_file_name(period), &wrapped)
    }

    /// Loads this hub's private encryption keys, one for each key period, oldest first. On disk each is wrapped:
    /// encrypted under a key in the key store, such as a hardware security module.
    pub fn unwrap_encryption_keys(
        &self,
        keys: &dyn KeyStore,
    ) -> Result<Vec<(KeyPeriod, EncryptionKeyPair)>, DataDirError> {
        let mut out = Vec::new();
        for (period, name) in list_encryption_key_files(&self.keys)? {
            // The period is part of the decryption context, so a file renamed to another period does not decrypt.
            let secret = keys.unwrap(
                &wrapping_key_name()?,
                &encryption_key_wrap_context(period),
                &self.keys.read(&name, WRAPPED_BYTES_MAX)?,
            )?;
            out.push((period, EncryptionKeyPair::from_secret_bytes(&secret)?));
        }
        Ok(out)
    }

    /// Rewraps every wrapped file, after which the former token is no longer needed.
    pub(crate) fn rewrap_all_files(&self, keys: &dyn KeyStore) -> Result<(), DataDirError> {
        for (period, pair) in self.unwrap_encryption_keys(keys)? {
            self.add_encryption_key(keys, period, &pair)?;
        }
        if let Some(key) = self.load_pseudonym_key(keys)? {
            self.store_pseudonym_key(keys, &key)?;
        }
        // Even an empty list has a wrapped key.
        if self.keys.has_file(GROUPS)? {
            self.set_group_documents(keys, &self.load_group_documents(keys)?)?;
        }
        Ok(())
    }

    /// Destroys the key of a period. Copies in backups stay until those are deleted.
    pub(crate) fn remove_encryption_key(&self, period: KeyPeriod) -> Result<(), DataDirError> {
        self.keys.remove(&encryption_key_file_name(period))
    }

    pub(crate) fn remove_group_documents(&self) -> Result<(), DataDirError> {
        self.keys.remove(GROUPS)
    }

    /// The key for pseudonyms, generated on first use. If it is lost, pseudonyms change and the suppression list matches nothing.
    pub(crate) fn load_or_create_pseudonym_key(&self, keys: &dyn KeyStore) -> Result<DataKey, DataDirError> {
        if let Some(key) = self.load_pseudonym_key(keys)? {
            return Ok(key);
        }
        let key = DataKey::generate()?;
        self.store_pseudonym_key(keys, &key)?;
        Ok(key)
    }

    fn load_pseudonym_key(&self, keys: &dyn KeyStore) -> Result<Option<DataKey>, DataDirError> {
        let Some(wrapped) = self.keys.read_optional(PSEUDONYMS, WRAPPED_BYTES_MAX)? else { return Ok(None) };
        let secret = keys.unwrap(&wrapping_key_name()?, &pseudonym_key_wrap_context(), &wrapped)?;
        Ok(Some(DataKey::from_secret_bytes(&secret)?))
    }

    fn store_pseudonym_key(&self, keys: &dyn KeyStore, key: &DataKey) -> Result<(), DataDirError> {
        self.keys
            .write(PSEUDONYMS, &keys.wrap(&wrapping_key_name()?, &pseudonym_key_wrap_context(), key.secret_bytes())?)
    }

    /// The saved group documents, which stay readable after their encryption keys are destroyed.
    pub(crate) fn load_group_documents(&self, keys: &dyn KeyStore) -> Result<Vec<GroupDocument>, DataDirError> {
        let path = self.keys.path(GROUPS);
        let Some(stored) = self.keys.read_and_decode::<StoredGroupDocuments>(GROUPS, GROUPS_BYTES_MAX)? else {
            return Ok(Vec::new());
        };

        let key = keys.unwrap(&wrapping_key_name()?, &group_documents_wrap_context(), &stored.key)?;
        let damaged = |_| DataDirError::Damaged { path, what: "group documents" };
        let documents = DataKey::from_secret_bytes(&key)
            .and_then(|key| key.decrypt(&group_documents_wrap_context(), &stored.documents));
        Ok(codec::decode(&documents.map_err(damaged)?, GROUPS_BYTES_MAX)?)
    }

    /// Keeps the group documents that this hub can read, under a key that the HSM token wraps.
    pub(crate) fn set_group_documents(
        &self,
        keys: &dyn KeyStore,
        documents: &[GroupDocument],
    ) -> Result<(), DataDirError> {
        let key = DataKey::generate()?;
        let stored = StoredGroupDocuments {
            key: keys.wrap(&wrapping_key_name()?, &group_documents_wrap_context(), key.secret_bytes())?,
            documents: key.encrypt(&group_documents_wrap_context(), &codec::encode(&documents.to_vec()))?,
        };
        self.keys.write(GROUPS, &codec::encode(&stored))
    }
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct StoredGroupDocuments {
    /// Data key, wrapped by the HSM token.
    #[cbor(n(0), with = "minicbor::bytes")]
    key: Vec<u8>,
    /// The documents, encrypted with the data key.
    #[cbor(n(1), with = "minicbor::bytes")]
    documents: Vec<u8>,
}

fn encryption_key_file_name(period: KeyPeriod) -> String {
    format!("encryption-{period}.wrapped")
}

fn pseudonym_key_wrap_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"pseudonyms"])
}

fn group_documents_wrap_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"group documents"])
}

fn encryption_key_wrap_context(period: KeyPeriod) -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"hub encryption ", &period.0.to_be_bytes()])
}
