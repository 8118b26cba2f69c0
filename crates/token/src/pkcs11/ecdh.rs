//! Wrapping keys for tokens without AES: ECDH with a P-384 token key, combined with a secret that is kept out of backups.
//!
//! With ECDH alone, a quantum attacker who has a backup and the public key could unwrap the post-quantum keys.

use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use aws_lc_rs::agreement::{ECDH_P384, ParsedPublicKey, PrivateKey, UnparsedPublicKey, agree};
use aws_lc_rs::hkdf::{HKDF_SHA384, Salt};
use cresset_protocol::signing::P384PublicKey;
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::elliptic_curve::{EcKdf, Ecdh1DeriveParams};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use zeroize::Zeroizing;

use crate::error::KeyStoreError;
use crate::pin::PinSource;
use crate::pkcs11::fault::AttemptResult;
use crate::pkcs11::keys::read_attribute_bytes;
use crate::pkcs11::profile::DeviceProfile;
use crate::settings::{KeyStoreConfig, Pkcs11Config};
use crate::software::SoftwareKey;

const SECRET_BYTES: usize = 32;
/// Length of a P-384 x coordinate.
const SHARED_BYTES: u64 = 48;
const LABEL: &[u8] = b"cresset token ecdh wrapping key v1";

/// The profile's `wrapping_secret`.
pub(crate) struct WrappingSecret(Zeroizing<[u8; SECRET_BYTES]>);

impl WrappingSecret {
    /// Reads the secret, if the profile has one.
    pub(crate) fn read(config: &Pkcs11Config, profile: &DeviceProfile) -> Result<Option<Self>, KeyStoreError> {
        let Some(source) = &profile.wrapping_secret else { return Ok(None) };
        if let Some(directory) = &config.software_keys {
            check_secret_not_in(config, profile, directory)?;
        }
        let text = source.read("wrapping_secret").map_err(|error| bad_secret_error(config, &error.to_string()))?;
        let malformed = || bad_secret_error(config, "expected 64 hexadecimal digits, as from `openssl rand -hex 32`");
        Self::parse(text.expose()).map(Some).ok_or_else(malformed)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut digits = text.chars().map(|digit| digit.to_digit(16));
        let mut secret = Zeroizing::new([0; SECRET_BYTES]);
        for byte in secret.iter_mut() {
            let high = digits.next()??;
            *byte = u8::try_from(high * 16 + digits.next()??).ok()?;
        }
        digits.next().is_none().then_some(Self(secret))
    }

    /// Returns a fresh public point and the key that the token can derive from it.
    pub(crate) fn generate_point_and_key(
        &self,
        token: &P384PublicKey,
    ) -> Result<(Vec<u8>, SoftwareKey), KeyStoreError> {
        let failed = || KeyStoreError::Library { what: "key agreement" };
        let private = PrivateKey::generate(&ECDH_P384).map_err(|_| failed())?;
        let point = private.compute_public_key().map_err(|_| failed())?.as_ref().to_vec();
        let peer = UnparsedPublicKey::new(&ECDH_P384, token.as_bytes());
        let key = agree(&private, peer, failed(), |shared| self.derive_wrapping_key(shared, &point, token))?;
        Ok((point, key))
    }

    /// Recomputes the AES key under which a secret was encrypted (wrapped), for a hardware token that lacks AES.
    ///
    /// The key comes from ECDH between the token's `private_key` and `point`, a public key that was stored with the
    /// wrapped data. Returns `None` if the point is not on the curve.
    pub(crate) fn recover_key(
        &self,
        session: &Session,
        private_key: ObjectHandle,
        token_public_key: &P384PublicKey,
        point: &[u8],
    ) -> AttemptResult<Option<SoftwareKey>> {
        // Validate the point ourselves: a card that multiplies an invalid point can leak its private key.
        if ParsedPublicKey::try_from(UnparsedPublicKey::new(&ECDH_P384, point)).is_err() {
            return Ok(None);
        }

        // PKCS#11 returns the ECDH result as a key object. We need its bytes, so ask for a readable one that lasts
        // only for this session.
        let template = [
            Attribute::Class(ObjectClass::SECRET_KEY),
            Attribute::KeyType(KeyType::GENERIC_SECRET),
            Attribute::ValueLen(SHARED_BYTES.into()),
            Attribute::Token(false),
            Attribute::Sensitive(false),
            Attribute::Extractable(true),
        ];

        // Let the token compute the shared secret, read it out, and remove it from the token.
        let mechanism = Mechanism::Ecdh1Derive(Ecdh1DeriveParams::new(EcKdf::null(), point));
        let object = session.derive_key(&mechanism, private_key, &template)?;
        let shared_secret = read_attribute_bytes(session, object, AttributeType::Value).map(Zeroizing::new);
        let destruction = session.destroy_object(object);

        // Fail only now, so that a failed read leaves no secret in the session.
        let shared_secret = shared_secret?;
        destruction?;

        // Mix in our own secret (`self`), which is kept out of backups, so that breaking ECDH alone is not enough.
        Ok(Some(self.derive_wrapping_key(&shared_secret, point, token_public_key)?))
    }

    fn derive_wrapping_key(
        &self,
        shared: &[u8],
        point: &[u8],
        token: &P384PublicKey,
    ) -> Result<SoftwareKey, KeyStoreError> {
        let extracted = Salt::new(HKDF_SHA384, self.0.as_slice()).extract(shared);
        let info: [&[u8]; 3] = [LABEL, point, token.as_bytes()];
        let expanded = extracted.expand(&info, &AES_256_GCM);
        let expanded = expanded.map_err(|_| KeyStoreError::Library { what: "key derivation" })?;
        Ok(SoftwareKey::Wrapping(LessSafeKey::new(UnboundKey::from(expanded))))
    }
}

/// Checks that a key store's `wrapping_secret`, if it has one, is not in a directory that is backed up.
///
/// # Errors
/// [`KeyStoreError::BadProfile`] if it is, or an error in the profile.
pub fn check_secret_outside(config: &KeyStoreConfig, backed_up: &Path) -> Result<(), KeyStoreError> {
    let KeyStoreConfig::Pkcs11(token) = config else { return Ok(()) };
    let Some(profile) = &token.profile else { return Ok(()) };
    check_secret_not_in(token, &DeviceProfile::load(profile)?, backed_up)
}

fn check_secret_not_in(config: &Pkcs11Config, profile: &DeviceProfile, backed_up: &Path) -> Result<(), KeyStoreError> {
    if let Some(PinSource::File(file)) = &profile.wrapping_secret
        && let (Ok(secret), Ok(directory)) = (file.path.canonicalize(), backed_up.canonicalize())
        && secret.starts_with(&directory)
    {
        return Err(bad_secret_error(
            config,
            &format!("move the file out of `{}`, which is backed up", directory.display()),
        ));
    }
    Ok(())
}

fn bad_secret_error(config: &Pkcs11Config, reason: &str) -> KeyStoreError {
    let path = config.profile.clone().unwrap_or_default().into();
    KeyStoreError::BadProfile { path, reason: format!("`wrapping_secret`: {reason}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::software::WrappedParts;

    /// The ciphertext was computed from the specification with Python's `cryptography`.
    #[test]
    fn derivation_matches_the_specification() {
        let token = P384PublicKey::try_from([4_u8; 97].as_slice()).unwrap();
        let key =
            WrappingSecret::parse(&"a1".repeat(32)).unwrap().derive_wrapping_key(&[2; 48], &[3; 97], &token).unwrap();
        let wrapped = WrappedParts {
            nonce: [0; 12],
            ciphertext: &[119, 101, 199, 142, 112, 37, 199, 172, 247, 252, 109, 74, 34, 196, 213, 181, 89],
        };
        assert_eq!(key.unwrap(b"context", &wrapped).flatten().unwrap().as_slice(), b"s");
    }
}
