//! AES-256-GCM under a key that never leaves the token.
//!
//! The first byte of a wrapped secret names its format, so a secret still unwraps after the profile or the firmware changes.
//!
//! | first byte | then | made by |
//! |---|---|---|
//! | `0x01` | 12-byte nonce, ciphertext, tag | AES-GCM on the token |
//! | `0x10` | 16-byte nonce, ciphertext, tag | AES-GCM on a token that appends its own nonce |
//! | `0x20` | 32-byte salt, a secret in format `0x01` | AES-GCM in software, under a key that the token derives from the salt |

use aws_lc_rs::aead::{AES_256_GCM, LessSafeKey, NONCE_LEN, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA384, Salt};
use aws_lc_rs::rand::fill;
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::ObjectHandle;
use zeroize::Zeroizing;

use crate::error::KeyStoreError;
use crate::keystore::KeyName;
use crate::kind::KeyKind;
use crate::pkcs11::fault::{AttemptError, AttemptResult};
use crate::pkcs11::keys::TokenCall;
use crate::pkcs11::profile::GcmNonce;
use crate::software::{SECRET_BYTES_MAX, SoftwareKey, WrappedParts, random_nonce};

const TAG_BITS: u64 = 128;
const TAG_BYTES: usize = 16;
const LONG_NONCE_FORMAT: u8 = 0x10;
const LONG_NONCE_BYTES: usize = 16;
const DERIVED_KEY_FORMAT: u8 = 0x20;
/// Length of the key derivation salt: two AES blocks.
const SALT_BYTES: usize = 32;
const DERIVED_KEY_LABEL: &[u8] = b"cresset token wrapping key v1";
/// What the buffer holds before the token writes its nonce into it.
const UNWRITTEN: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// How a token wraps new secrets.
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
}

impl<'a> WrappedSecret<'a> {
    /// Checks format and length.
    pub(crate) fn parse(wrapped: &'a [u8]) -> Result<Self, KeyStoreError> {
        let bad = || KeyStoreError::BadLength { len: wrapped.len() };
        match wrapped.split_first() {
            Some((&LONG_NONCE_FORMAT, rest)) => {
                let (nonce, ciphertext) = rest.split_at_checked(LONG_NONCE_BYTES).ok_or_else(bad)?;
                let is_valid = (TAG_BYTES + 1..=TAG_BYTES + SECRET_BYTES_MAX).contains(&ciphertext.len());
                if is_valid { Ok(Self::Gcm { nonce: nonce.to_vec(), ciphertext }) } else { Err(bad()) }
            }
            Some((&DERIVED_KEY_FORMAT, rest)) => {
                let (salt, inner) = rest.split_first_chunk().ok_or_else(bad)?;
                Ok(Self::DerivedKey { salt, inner: WrappedParts::parse(inner).map_err(|_| bad())? })
            }
            _ => {
                let parts = WrappedParts::parse(wrapped)?;
                Ok(Self::Gcm { nonce: parts.nonce.to_vec(), ciphertext: parts.ciphertext })
            }
        }
    }
}

impl TokenCall<'_> {
    /// Wraps a secret and verifies that it unwraps, because the caller often destroys the plaintext next.
    pub(crate) fn wrap(&self, name: &KeyName, by: WrapMethod, context: &[u8], secret: &[u8]) -> AttemptResult<Vec<u8>> {
        let key = self.key(name, KeyKind::Wrapping)?.handle;
        let wrapped = self.encrypt(name, key, by, context, secret)?;
        let parsed = WrappedSecret::parse(&wrapped).map_err(|_| faulty(name, "ciphertext"))?;
        match self.decrypt(name, key, context, &parsed)? {
            Some(again) if again.as_slice() == secret => Ok(wrapped),
            _ => Err(faulty(name, "ciphertext")),
        }
    }

    pub(crate) fn unwrap(
        &self,
        name: &KeyName,
        by: WrapMethod,
        context: &[u8],
        wrapped: &WrappedSecret<'_>,
    ) -> AttemptResult<Zeroizing<Vec<u8>>> {
        let key = self.key(name, KeyKind::Wrapping)?.handle;
        let not_authentic = || AttemptError::Final(KeyStoreError::NotAuthentic { name: name.as_str().to_owned() });
        match self.decrypt(name, key, context, wrapped) {
            Err(AttemptError::Token(Error::Pkcs11(code, _)))
                if may_mean_bad_tag(code) && matches!(wrapped, WrappedSecret::Gcm { .. }) =>
            {
                // Tokens report a wrong tag with all kinds of errors. If the key still works, the ciphertext is bad;
                // otherwise a bad ciphertext could make us re-initialise the module.
                self.encrypt(name, key, by, context, b"canary")?;
                Err(not_authentic())
            }
            result => result?.ok_or_else(not_authentic),
        }
    }

    fn encrypt(
        &self,
        name: &KeyName,
        key: ObjectHandle,
        by: WrapMethod,
        context: &[u8],
        secret: &[u8],
    ) -> AttemptResult<Vec<u8>> {
        let gcm = |nonce: &mut [u8]| {
            self.session.encrypt(&Mechanism::AesGcm(GcmParams::new(nonce, context, TAG_BITS.into())?), key, secret)
        };
        match by {
            WrapMethod::Gcm(GcmNonce::Appended) => {
                let output = gcm(&mut [])?;
                // A token that appends nothing has encrypted with an empty nonce, the same for every secret.
                match output.split_at_checked(secret.len() + TAG_BYTES) {
                    Some((ciphertext, nonce)) if nonce.len() == LONG_NONCE_BYTES && nonce != [0; LONG_NONCE_BYTES] => {
                        Ok([&[LONG_NONCE_FORMAT], nonce, ciphertext].concat())
                    }
                    _ => Err(faulty(name, "nonce")),
                }
            }
            WrapMethod::Gcm(chosen_by) => {
                // Zeros, because tokens that choose the nonce refuse a buffer with anything else in it.
                let mut nonce = if chosen_by == GcmNonce::Token { UNWRITTEN } else { random_nonce()? };
                let ciphertext = gcm(&mut nonce)?;
                // A token that leaves the buffer alone would encrypt everything under one nonce, which gives the key away.
                if nonce == UNWRITTEN {
                    return Err(faulty(name, "nonce"));
                }
                Ok(WrappedParts { nonce, ciphertext: &ciphertext }.to_bytes())
            }
            WrapMethod::DerivedKey => {
                let mut salt = [0; SALT_BYTES];
                fill(&mut salt).map_err(|_| KeyStoreError::Library { what: "random bytes" })?;
                let inner = self.derive(name, key, &salt)?.wrap(context, secret);
                let inner = inner.ok_or(KeyStoreError::Library { what: "wrapping" })??;
                Ok([&[DERIVED_KEY_FORMAT], salt.as_slice(), &inner].concat())
            }
        }
    }

    /// Decrypts a wrapped secret. A wrong tag gives `None` if software checks it, and an error if the token does.
    fn decrypt(
        &self,
        name: &KeyName,
        key: ObjectHandle,
        context: &[u8],
        wrapped: &WrappedSecret<'_>,
    ) -> AttemptResult<Option<Zeroizing<Vec<u8>>>> {
        match wrapped {
            WrappedSecret::Gcm { nonce, ciphertext } => {
                let mut nonce = nonce.clone();
                let params = GcmParams::new(&mut nonce, context, TAG_BITS.into())?;
                Ok(Some(Zeroizing::new(self.session.decrypt(&Mechanism::AesGcm(params), key, ciphertext)?)))
            }
            WrappedSecret::DerivedKey { salt, inner } => {
                Ok(self.derive(name, key, salt)?.unwrap(context, inner).flatten())
            }
        }
    }

    /// Derives the key for one secret. The token only encrypts, without padding, so there is no padding oracle.
    fn derive(&self, name: &KeyName, key: ObjectHandle, salt: &[u8; SALT_BYTES]) -> AttemptResult<SoftwareKey> {
        let material = Zeroizing::new(self.session.encrypt(&Mechanism::AesCbc([0; 16]), key, salt)?);
        // The salt is public: a token that returns it, or an untouched buffer, would protect nothing.
        if material.len() != SALT_BYTES || material.as_slice() == salt || material.as_slice() == [0; SALT_BYTES] {
            return Err(faulty(name, "ciphertext"));
        }
        let extracted = Salt::new(HKDF_SHA384, salt).extract(&material);
        let expanded = extracted.expand(&[DERIVED_KEY_LABEL], &AES_256_GCM);
        let expanded = expanded.map_err(|_| KeyStoreError::Library { what: "key derivation" })?;
        Ok(SoftwareKey::Wrapping(LessSafeKey::new(UnboundKey::from(expanded))))
    }
}

fn faulty(name: &KeyName, what: &'static str) -> AttemptError {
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
    generic || super::fault::wanted(code).is_none()
}
