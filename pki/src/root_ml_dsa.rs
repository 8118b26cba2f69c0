//! The ML-DSA-87 key of a hybrid root, on its holder's token.

use cresset_crypto::Verifier;
use cresset_protocol::membership::root_key::find_ml_dsa_87_key;
use cresset_protocol::signing::{MlDsa87PublicKey, MlDsa87Signature, SignatureVerifier};
use cresset_token::{KeyName, KeyStore, KeyStoreError};

use crate::error::{PkiError, Result};
use crate::keyholder::Keyholder;
use crate::officer::generate_if_missing;

const KEY: &str = "root-ml-dsa";

/// Creates the key unless the store has it. `None`, with a warning, if the store can have none: a configuration from release 0.4.0
/// gave the root no place for it.
pub(crate) fn open_or_create(store: &dyn KeyStore) -> Result<Option<MlDsa87PublicKey>> {
    let name = KeyName::new(KEY)?;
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
pub(crate) fn sign_if_hybrid(
    holder: &Keyholder,
    certificate: &[u8],
    message: &[u8],
) -> Result<Option<MlDsa87Signature>> {
    let Some(key) = find_ml_dsa_87_key(certificate) else { return Ok(None) };

    match holder.get_or_open_key_store()?.sign_ml_dsa_87(&KeyName::new(KEY)?, message) {
        Ok(signature) if Verifier.verify_ml_dsa_87(&key, message, &signature) => Ok(Some(signature)),
        Ok(_) | Err(KeyStoreError::NotFound { .. } | KeyStoreError::Unsupported { .. }) => {
            Err(PkiError::RootMlDsaKeyMissing)
        }
        Err(error) => Err(error.into()),
    }
}
