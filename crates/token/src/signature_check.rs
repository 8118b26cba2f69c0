//! Verifies every signature against its public key before the store returns it.

use cresset_crypto::{Verifier, normalise_p384};
use cresset_protocol::signing::SignatureVerifier;

use crate::error::KeyStoreError;
use crate::keystore::{KeyKind, KeyName};

/// Returns the signature if it is valid. A P-384 signature is normalised to low s.
pub(crate) fn verify(
    name: &KeyName,
    kind: KeyKind,
    key: &[u8],
    message: &[u8],
    raw: &[u8],
) -> Result<Vec<u8>, KeyStoreError> {
    normalise_if_valid(kind, key, message, raw).ok_or_else(|| {
        tracing::error!(
            key = name.as_str(),
            "the key store returned a signature that does not verify; it was withheld"
        );
        KeyStoreError::Faulty { name: name.as_str().to_owned(), what: "signature" }
    })
}

fn normalise_if_valid(kind: KeyKind, key: &[u8], message: &[u8], raw: &[u8]) -> Option<Vec<u8>> {
    let is_valid = match kind {
        KeyKind::P384 => {
            let signature = normalise_p384(raw.try_into().ok()?);
            let is_valid = Verifier.verify_p384(&key.try_into().ok()?, message, &signature);
            return is_valid.then(|| signature.as_bytes().to_vec());
        }
        KeyKind::MlDsa65 => Verifier.verify_ml_dsa_65(&key.try_into().ok()?, message, &raw.try_into().ok()?),
        KeyKind::MlDsa87 => Verifier.verify_ml_dsa_87(&key.try_into().ok()?, message, &raw.try_into().ok()?),
        KeyKind::Wrapping => false,
    };
    is_valid.then(|| raw.to_vec())
}
