//! AES-256-GCM under a key that never leaves the token.
//!
//! The first byte of a wrapped secret names its format, so a secret still unwraps after the profile or the firmware changes.
//!
//! | first byte | then | made by |
//! |---|---|---|
//! | `0x01` | 12-byte nonce, ciphertext, tag | AES-GCM on the token |
//! | `0x10` | 16-byte nonce, ciphertext, tag | AES-GCM on a token that appends its own nonce |
//! | `0x20` | 32-byte salt, a secret in format `0x01` | AES-GCM in software, under a key that the token derives from the salt |
//! | `0x30` | 97-byte point, a secret in format `0x01` | AES-GCM in software, under a key from ECDH and a separate secret |
//!
//! A token without AES uses ECDH with a P-384 token key, combined with a secret that is kept out of backups.
//!
//! With ECDH alone, a quantum attacker who has a backup and the public key could unwrap the post-quantum keys.

use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, NONCE_LEN, UnboundKey};
use aws_lc_rs::agreement::{ECDH_P384, ParsedPublicKey, PrivateKey, UnparsedPublicKey, agree};
use aws_lc_rs::hkdf::{HKDF_SHA384, Salt};
use aws_lc_rs::rand::fill;
use cresset_protocol::signing::P384PublicKey;
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::elliptic_curve::{EcKdf, Ecdh1DeriveParams};
use cryptoki::object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle};
use cryptoki::session::Session;
use zeroize::Zeroizing;

use crate::error::{KeyStoreError, Result};
use crate::keystore::{KeyKind, KeyName};
use crate::pin::PinSource;
use crate::pkcs11::fault::{AttemptError, AttemptResult};
use crate::pkcs11::keys::{TokenCall, TokenKey, TokenPublicKey, read_attribute_bytes};
use crate::pkcs11::profile::{DeviceProfile, GcmNonce};
use crate::settings::{KeyStoreConfig, Pkcs11Config};
use crate::software::{SECRET_BYTES_MAX, SoftwareKey, WrappedParts, random_nonce};

const TAG_BITS: u64 = 128;
const TAG_BYTES: usize = 16;
const LONG_NONCE_FORMAT: u8 = 0x10;
const LONG_NONCE_BYTES: usize = 16;
const DERIVED_KEY_FORMAT: u8 = 0x20;
const ECDH_FORMAT: u8 = 0x30;
const BLOCK_BYTES: usize = 16;
/// Length of the key derivation salt: two AES blocks.
const SALT_BYTES: usize = 32;
const DERIVED_KEY_LABEL: &[u8] = b"cresset token wrapping key v1";
/// What the buffer holds before the token writes its nonce into it.
const UNWRITTEN: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// Describes, for an operator, how a token wrapped a secret.
pub fn wrapping_method(wrapped: &[u8]) -> &'static str {
    match wrapped.first() {
        Some(&DERIVED_KEY_FORMAT) => "keys that the token derives with AES-CBC or AES-ECB",
        Some(&ECDH_FORMAT) => "ECDH on the token and a separate secret",
        _ => "AES-GCM",
    }
}

/// How an AES key wraps new secrets.
#[derive(Clone, Copy)]
pub(crate) enum WrapMethod {
    /// With its own AES-GCM.
    Gcm(GcmNonce),
    /// For tokens without AES-GCM: the token encrypts a random salt with AES-CBC, and HKDF derives a per-secret key from that.
    DerivedKey,
}

/// A wrapped secret in any format.
pub(crate) enum WrappedSecret<'a> {
    Gcm { nonce: Vec<u8>, ciphertext: &'a [u8] },
    DerivedKey { salt: &'a [u8; SALT_BYTES], inner: WrappedParts<'a> },
    Ecdh { point: &'a [u8], inner: WrappedParts<'a> },
}

impl<'a> WrappedSecret<'a> {
    /// Splits a wrapped secret into the parts of the format that its first byte names, and checks their lengths.
    pub(crate) fn parse(wrapped: &'a [u8]) -> Result<Self> {
        let length_error = || KeyStoreError::BadLength { len: wrapped.len() };

        match wrapped.split_first() {
            Some((&LONG_NONCE_FORMAT, rest)) => {
                let (nonce, ciphertext) = rest.split_at_checked(LONG_NONCE_BYTES).ok_or_else(length_error)?;
                let is_valid = (TAG_BYTES + 1..=TAG_BYTES + SECRET_BYTES_MAX).contains(&ciphertext.len());
                if is_valid { Ok(Self::Gcm { nonce: nonce.to_vec(), ciphertext }) } else { Err(length_error()) }
            }
            Some((&DERIVED_KEY_FORMAT, rest)) => {
                let (salt, inner) = rest.split_first_chunk().ok_or_else(length_error)?;
                Ok(Self::DerivedKey { salt, inner: WrappedParts::parse(inner).map_err(|_| length_error())? })
            }
            Some((&ECDH_FORMAT, rest)) => {
                let (point, inner) = rest.split_at_checked(P384PublicKey::LEN).ok_or_else(length_error)?;
                Ok(Self::Ecdh { point, inner: WrappedParts::parse(inner).map_err(|_| length_error())? })
            }
            _ => {
                let parts = WrappedParts::parse(wrapped)?;
                Ok(Self::Gcm { nonce: parts.nonce.to_vec(), ciphertext: parts.ciphertext })
            }
        }
    }
}

/// A wrapping key, for the duration of one token call.
pub(crate) struct WrappingKey<'a> {
    session: &'a Session,
    name: &'a KeyName,
    key: TokenKey,
    ecdh_secret: Option<&'a WrappingSecret>,
}

impl<'a> WrappingKey<'a> {
    pub(crate) fn find(
        call: &TokenCall<'a>,
        name: &'a KeyName,
        ecdh_secret: Option<&'a WrappingSecret>,
    ) -> AttemptResult<Self> {
        Ok(Self { session: call.session, name, key: call.get_or_load_key(name, KeyKind::Wrapping)?, ecdh_secret })
    }

    /// Wraps a secret and verifies that it unwraps, because the caller often destroys the plaintext next.
    pub(crate) fn wrap_and_verify(&self, method: WrapMethod, context: &[u8], secret: &[u8]) -> AttemptResult<Vec<u8>> {
        let wrapped = self.encrypt(method, context, secret)?;
        let parsed = WrappedSecret::parse(&wrapped).map_err(|_| faulty_token_error(self.name, "ciphertext"))?;
        match self.decrypt(context, &parsed)? {
            Some(unwrapped) if unwrapped.as_slice() == secret => Ok(wrapped),
            _ => Err(faulty_token_error(self.name, "ciphertext")),
        }
    }

    /// Returns `None` if the secret may be corrupt or from another key. Tokens report that with all kinds of errors, which
    /// must not start a recovery: a bad ciphertext could then make us re-initialise the module.
    pub(crate) fn try_unwrap_secret(
        &self,
        context: &[u8],
        wrapped: &WrappedSecret<'_>,
    ) -> AttemptResult<Option<Zeroizing<Vec<u8>>>> {
        match self.decrypt(context, wrapped) {
            Err(AttemptError::Token(Error::Pkcs11(code, _))) if may_mean_bad_tag(code) => Ok(None),
            result => result,
        }
    }

    fn ecdh_secret(&self) -> Result<&WrappingSecret> {
        self.ecdh_secret
            .ok_or(KeyStoreError::Unsupported { what: "`wrapping_secret` in its profile, which its ECDH key needs" })
    }

    /// Encrypts a secret. An ECDH key has only one method, and ignores `method`.
    fn encrypt(&self, method: WrapMethod, context: &[u8], secret: &[u8]) -> AttemptResult<Vec<u8>> {
        if let TokenPublicKey::Ecdh(public) = &self.key.public {
            let (point, derived_key) = self.ecdh_secret()?.generate_point_and_key(public)?;
            let inner = wrap_in_software(&derived_key, context, secret)?;
            return Ok([&[ECDH_FORMAT], point.as_slice(), &inner].concat());
        }

        match method {
            WrapMethod::Gcm(nonce_mode) => self.encrypt_on_token(nonce_mode, context, secret),
            WrapMethod::DerivedKey => {
                let mut salt = [0; SALT_BYTES];
                fill(&mut salt).map_err(|_| KeyStoreError::Library { what: "random bytes" })?;
                let inner = wrap_in_software(&self.derive_key(&salt)?, context, secret)?;
                Ok([&[DERIVED_KEY_FORMAT], salt.as_slice(), &inner].concat())
            }
        }
    }

    /// Encrypts with the token's AES-GCM, and refuses the result if the token should have chosen a nonce and did not.
    fn encrypt_on_token(&self, nonce_mode: GcmNonce, context: &[u8], secret: &[u8]) -> AttemptResult<Vec<u8>> {
        if nonce_mode == GcmNonce::Appended {
            return self.encrypt_with_appended_nonce(context, secret);
        }

        // Zeros, because tokens that choose the nonce refuse a buffer with anything else in it.
        let mut nonce = if nonce_mode == GcmNonce::Token { UNWRITTEN } else { random_nonce()? };
        let ciphertext = self.encrypt_gcm(&mut nonce, context, secret)?;

        // A token that leaves the buffer alone would encrypt everything under one nonce, which gives the key away.
        if nonce == UNWRITTEN {
            return Err(faulty_token_error(self.name, "nonce"));
        }
        Ok(WrappedParts { nonce, ciphertext: &ciphertext }.to_bytes())
    }

    /// Encrypts on a token that chooses the nonce and appends it to the ciphertext.
    fn encrypt_with_appended_nonce(&self, context: &[u8], secret: &[u8]) -> AttemptResult<Vec<u8>> {
        let output = self.encrypt_gcm(&mut [], context, secret)?;

        // A token that appends nothing has encrypted with an empty nonce, the same for every secret.
        match output.split_at_checked(secret.len() + TAG_BYTES) {
            Some((ciphertext, nonce)) if nonce.len() == LONG_NONCE_BYTES && nonce != [0; LONG_NONCE_BYTES] => {
                Ok([&[LONG_NONCE_FORMAT], nonce, ciphertext].concat())
            }
            _ => Err(faulty_token_error(self.name, "nonce")),
        }
    }

    fn encrypt_gcm(&self, nonce: &mut [u8], context: &[u8], secret: &[u8]) -> Result<Vec<u8>, Error> {
        let mechanism = Mechanism::AesGcm(GcmParams::new(nonce, context, TAG_BITS.into())?);
        self.session.encrypt(&mechanism, self.key.handle, secret)
    }

    /// Decrypts a wrapped secret. A wrong tag gives `None` if software checks it, and an error if the token does.
    fn decrypt(&self, context: &[u8], wrapped: &WrappedSecret<'_>) -> AttemptResult<Option<Zeroizing<Vec<u8>>>> {
        let key = self.key.handle;
        match (wrapped, &self.key.public) {
            (WrappedSecret::Gcm { nonce, ciphertext }, TokenPublicKey::Wrapping) => {
                let mut nonce = nonce.clone();
                let params = GcmParams::new(&mut nonce, context, TAG_BITS.into())?;
                Ok(Some(Zeroizing::new(self.session.decrypt(&Mechanism::AesGcm(params), key, ciphertext)?)))
            }
            (WrappedSecret::DerivedKey { salt, inner }, TokenPublicKey::Wrapping) => {
                Ok(self.derive_key(salt)?.unwrap(context, inner).flatten())
            }
            (WrappedSecret::Ecdh { point, inner }, TokenPublicKey::Ecdh(public)) => {
                let derived = self.ecdh_secret()?.recover_key(self.session, key, public, point)?;
                Ok(derived.and_then(|derived| derived.unwrap(context, inner)).flatten())
            }
            // Another kind of key wrapped it, for example on the former token.
            _ => Ok(None),
        }
    }

    /// Encrypts the salt with AES-CBC and a zero IV. Without that mechanism, chains AES-ECB to the same result.
    fn encrypt_salt(&self, salt: &[u8; SALT_BYTES]) -> AttemptResult<Zeroizing<Vec<u8>>> {
        match self.session.encrypt(&Mechanism::AesCbc([0; BLOCK_BYTES]), self.key.handle, salt) {
            Err(Error::Pkcs11(RvError::MechanismInvalid, _)) => {}
            result => return Ok(Zeroizing::new(result?)),
        }

        let mut output = Zeroizing::new(Vec::with_capacity(SALT_BYTES));
        let mut previous = Zeroizing::new(vec![0_u8; BLOCK_BYTES]);
        for block in salt.chunks(BLOCK_BYTES) {
            let input = Zeroizing::new(block.iter().zip(previous.iter()).map(|(a, b)| a ^ b).collect::<Vec<u8>>());
            previous = Zeroizing::new(self.session.encrypt(&Mechanism::AesEcb, self.key.handle, &input)?);
            if previous == input {
                return Err(faulty_token_error(self.name, "ciphertext"));
            }
            output.extend_from_slice(previous.as_slice());
        }
        Ok(output)
    }

    /// Derives the key for one secret. The token only encrypts, without padding, so there is no padding oracle.
    fn derive_key(&self, salt: &[u8; SALT_BYTES]) -> AttemptResult<SoftwareKey> {
        let material = self.encrypt_salt(salt)?;
        // The salt is public: a token that returns it, or an untouched buffer, would protect nothing.
        if material.len() != SALT_BYTES || material.as_slice() == salt || material.as_slice() == [0; SALT_BYTES] {
            return Err(faulty_token_error(self.name, "ciphertext"));
        }
        Ok(expand_wrapping_key(salt, &material, &[DERIVED_KEY_LABEL])?)
    }
}

/// Derives an AES-256-GCM key with HKDF-SHA-384.
fn expand_wrapping_key(salt: &[u8], secret: &[u8], info: &[&[u8]]) -> Result<SoftwareKey> {
    let extracted = Salt::new(HKDF_SHA384, salt).extract(secret);
    let expanded =
        extracted.expand(info, &AES_256_GCM).map_err(|_| KeyStoreError::Library { what: "key derivation" })?;
    Ok(SoftwareKey::Wrapping(LessSafeKey::new(UnboundKey::from(expanded))))
}

fn wrap_in_software(key: &SoftwareKey, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
    key.wrap(context, secret).ok_or(KeyStoreError::Library { what: "wrapping" })?
}

fn faulty_token_error(name: &KeyName, what: &'static str) -> AttemptError {
    AttemptError::Final(KeyStoreError::Faulty { name: name.as_str().to_owned(), what })
}

/// Whether the code may mean a wrong tag: it does not point at session, login or module.
fn may_mean_bad_tag(code: RvError) -> bool {
    let generic = matches!(
        code,
        RvError::GeneralError
            | RvError::FunctionFailed
            | RvError::DeviceError
            | RvError::VendorDefined(_)
            | RvError::UnknownErrorCode(_)
    );
    generic || super::fault::mildest_recovery_step(code).is_none()
}

const SECRET_BYTES: usize = 32;
/// Length of a P-384 x coordinate.
const SHARED_BYTES: u64 = 48;
const LABEL: &[u8] = b"cresset token ecdh wrapping key v1";

/// The profile's `wrapping_secret`.
pub(crate) struct WrappingSecret(Zeroizing<[u8; SECRET_BYTES]>);

impl WrappingSecret {
    /// Reads the secret, if the profile has one.
    pub(crate) fn read(config: &Pkcs11Config, profile: &DeviceProfile) -> Result<Option<Self>> {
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
    fn generate_point_and_key(&self, token: &P384PublicKey) -> Result<(Vec<u8>, SoftwareKey)> {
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
    fn recover_key(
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

    fn derive_wrapping_key(&self, shared: &[u8], point: &[u8], token: &P384PublicKey) -> Result<SoftwareKey> {
        expand_wrapping_key(self.0.as_slice(), shared, &[LABEL, point, token.as_bytes()])
    }
}

/// Checks that a key store's `wrapping_secret`, if it has one, is not in a directory that is backed up.
///
/// # Errors
/// [`KeyStoreError::BadProfile`] if it is, or an error in the profile.
pub fn check_secret_outside(config: &KeyStoreConfig, backed_up: &Path) -> Result<()> {
    let KeyStoreConfig::Pkcs11(token) = config else { return Ok(()) };
    let Some(profile) = &token.profile else { return Ok(()) };
    check_secret_not_in(token, &DeviceProfile::load(profile)?, backed_up)
}

fn check_secret_not_in(config: &Pkcs11Config, profile: &DeviceProfile, backed_up: &Path) -> Result<()> {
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
