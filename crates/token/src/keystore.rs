//! The one interface to private signing keys, wherever they live, and the check of every signature against its public
//! key before a store returns it.

use cresset_crypto::{Verifier, normalise_p384};
use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::signing::{
    MlDsa65PublicKey, MlDsa65Signature, MlDsa87PublicKey, MlDsa87Signature, P384PublicKey, P384Signature,
    SignatureVerifier,
};
use minicbor::{CborLen, Decode, Encode};
use zeroize::Zeroizing;

use crate::error::{KeyStoreError, Result};

/// Private keys by name. Blocking: a token round trip is 1-50 ms, so async callers go through a bounded pool.
///
/// Every signature is verified with the stored public key before it is returned: a faulty token must not publish.
/// P-384 signatures are ECDSA over SHA-384(message), normalised to low s; ML-DSA uses the empty context.
pub trait KeyStore: Send + Sync {
    /// Where ML-DSA keys of this store live.
    fn pq_custody(&self) -> PqCustody;
    /// A description of the store's current problem, or `None` if it is healthy. Never waits for a token.
    fn trouble(&self) -> Option<&'static str> {
        None
    }
    /// Has the token wrap a dummy secret, which shows whether it works and brings [`KeyStore::trouble`] up to date.
    fn probe(&self, wrapping_key: &KeyName) -> Result<()> {
        // Some tokens wrap only secrets of a key's size.
        self.wrap(wrapping_key, b"cresset health probe", &[0; 32]).map(drop)
    }

    /// Creates a key and returns its public half, which is empty for a wrapping key. Fails if the name exists.
    fn generate(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>>;
    fn public_key(&self, name: &KeyName, kind: KeyKind) -> Result<Vec<u8>>;
    /// Returns a signature that has been verified.
    fn sign(&self, name: &KeyName, kind: KeyKind, message: &[u8]) -> Result<Vec<u8>>;

    /// Encrypts a secret under the named wrapping key (AES-256-GCM, random nonce, `context` as AAD).
    fn wrap(&self, name: &KeyName, context: &[u8], secret: &[u8]) -> Result<Vec<u8>>;
    /// Undoes [`KeyStore::wrap`].
    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>>;

    /// Destroys a key of any kind. Succeeds if there is none.
    fn destroy(&self, name: &KeyName) -> Result<()>;

    fn generate_p384(&self, name: &KeyName) -> Result<P384PublicKey> {
        parse(name, "public key", &self.generate(name, KeyKind::P384)?)
    }

    fn generate_ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey> {
        parse(name, "public key", &self.generate(name, KeyKind::MlDsa65)?)
    }

    fn generate_ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey> {
        parse(name, "public key", &self.generate(name, KeyKind::MlDsa87)?)
    }

    /// Creates a key that never leaves the store and only wraps other keys: AES-256, or P-384 on a token without AES.
    fn generate_wrapping(&self, name: &KeyName) -> Result<()> {
        self.generate(name, KeyKind::Wrapping).map(drop)
    }

    fn p384(&self, name: &KeyName) -> Result<P384PublicKey> {
        parse(name, "public key", &self.public_key(name, KeyKind::P384)?)
    }

    fn ml_dsa_65(&self, name: &KeyName) -> Result<MlDsa65PublicKey> {
        parse(name, "public key", &self.public_key(name, KeyKind::MlDsa65)?)
    }

    fn ml_dsa_87(&self, name: &KeyName) -> Result<MlDsa87PublicKey> {
        parse(name, "public key", &self.public_key(name, KeyKind::MlDsa87)?)
    }

    fn sign_p384(&self, name: &KeyName, message: &[u8]) -> Result<P384Signature> {
        parse(name, "signature", &self.sign(name, KeyKind::P384, message)?)
    }

    fn sign_ml_dsa_65(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa65Signature> {
        parse(name, "signature", &self.sign(name, KeyKind::MlDsa65, message)?)
    }

    fn sign_ml_dsa_87(&self, name: &KeyName, message: &[u8]) -> Result<MlDsa87Signature> {
        parse(name, "signature", &self.sign(name, KeyKind::MlDsa87, message)?)
    }
}

fn parse<'b, T: TryFrom<&'b [u8]>>(name: &KeyName, what: &'static str, bytes: &'b [u8]) -> Result<T> {
    T::try_from(bytes).map_err(|_| KeyStoreError::Faulty { name: name.as_str().to_owned(), what })
}

/// Name of a key within a store: lower-case ASCII letters, digits and hyphens, at most 32 (`log-p384`, `officer-ml-dsa`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyName(String);

impl KeyName {
    /// Checks the name.
    ///
    /// # Errors
    /// [`KeyStoreError::BadName`] for an invalid length or character.
    pub fn new(name: impl Into<String>) -> Result<Self> {
        let name = name.into();
        let allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
        if name.is_empty() || name.len() > 32 || !name.bytes().all(allowed) {
            return Err(KeyStoreError::BadName { name });
        }
        Ok(Self(name))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// What a key is for. A name holds one key of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, CborLen)]
#[cbor(index_only)]
pub enum KeyKind {
    #[n(0)]
    P384,
    #[n(1)]
    MlDsa65,
    #[n(2)]
    MlDsa87,
    #[n(3)]
    Wrapping,
}

impl KeyKind {
    pub(crate) const ALL: [Self; 4] = [Self::P384, Self::MlDsa65, Self::MlDsa87, Self::Wrapping];

    /// Name used in file names, wrap contexts and messages.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::P384 => "p384",
            Self::MlDsa65 => "ml-dsa-65",
            Self::MlDsa87 => "ml-dsa-87",
            Self::Wrapping => "aes-256",
        }
    }
}

/// Returns the signature if it is valid. A P-384 signature is normalised to low s.
pub(crate) fn verify_signature(
    name: &KeyName,
    kind: KeyKind,
    key: &[u8],
    message: &[u8],
    raw: &[u8],
) -> Result<Vec<u8>> {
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
