//! A key holder's encryption key. Officers decrypt sharing group documents with it, and associates data from hubs. It is stored
//! next to the configuration, wrapped by a key in the key store.

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::domain;
use cresset_token::{KeyName, KeyStoreError};

use crate::error::Result;
use crate::files;
use crate::keyholder::Keyholder;

const WRAP: &str = "wrap";
const FILE: &str = "encryption.key";
const WRAPPED_BYTES_MAX: usize = 4 << 10;

pub(crate) fn open_or_create(holder: &Keyholder) -> Result<EncryptionKeyPair> {
    if !holder.directory.join(FILE).exists() {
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
        files::write_secret(&holder.directory.join(FILE), &wrapped)?;
    }
    load_key_pair(holder)
}

pub(crate) fn load_key_pair(holder: &Keyholder) -> Result<EncryptionKeyPair> {
    let wrapped = files::read(&holder.directory.join(FILE), WRAPPED_BYTES_MAX)?;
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
