//! API keys: 40 letters and digits, the form that common clients expect. The hub stores digests only.

use std::hash::{Hash, Hasher};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use cresset_crypto::{RandomnessError, random_secret};
use cresset_hub::activity::KeyId;
use cresset_protocol::domain;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

/// Key length. It gives 238 bits of entropy, so storing a plain digest is safe.
const KEY_CHARS: usize = 40;
const ALPHABET: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// A new key, shown once.
pub(crate) struct ApiKey(Zeroizing<String>);

impl ApiKey {
    pub(crate) fn generate() -> Result<Self, RandomnessError> {
        let mut text = Zeroizing::new(String::with_capacity(KEY_CHARS));
        while text.len() < KEY_CHARS {
            let random = random_secret::<64>()?;
            // Rejection sampling: bytes beyond the last whole multiple of the alphabet would bias the result.
            let unbiased = random.iter().filter(|byte| usize::from(**byte) < 256 / ALPHABET.len() * ALPHABET.len());
            let letters = unbiased.filter_map(|byte| ALPHABET.get(usize::from(*byte) % ALPHABET.len()));
            let missing = KEY_CHARS - text.len();
            text.extend(letters.take(missing).map(|letter| char::from(*letter)));
        }
        Ok(Self(text))
    }

    /// The plaintext key, to be shown to its owner.
    pub(crate) fn expose_plaintext(&self) -> &str {
        &self.0
    }

    pub(crate) fn digest(&self) -> KeyDigest {
        KeyDigest::digest(&self.0)
    }
}

/// Digest of a key, compared in constant time.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(transparent)]
pub struct KeyDigest(#[cbor(n(0), with = "minicbor::bytes")] [u8; 32]);

impl PartialEq for KeyDigest {
    fn eq(&self, other: &Self) -> bool {
        verify_slices_are_equal(&self.0, &other.0).is_ok()
    }
}

impl Eq for KeyDigest {}

impl Hash for KeyDigest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.0);
    }
}

impl KeyDigest {
    /// Digest of a presented key; `None` if the key is malformed.
    pub(crate) fn from_presented_key(text: &str) -> Option<Self> {
        let is_key = text.len() == KEY_CHARS && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_key.then(|| Self::digest(text))
    }

    /// What the activity record calls the key.
    pub(crate) fn id(&self) -> KeyId {
        KeyId(self.0.first_chunk().map_or(0, |first| u64::from_be_bytes(*first)))
    }

    fn digest(key: &str) -> Self {
        Self(domain::AT_REST.digest(&[b"api key", key.as_bytes()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_40_characters_and_is_found_by_its_digest() {
        let one = ApiKey::generate().unwrap();
        let other = ApiKey::generate().unwrap();
        assert_eq!(one.expose_plaintext().len(), 40);
        assert_eq!(KeyDigest::from_presented_key(one.expose_plaintext()), Some(one.digest()));
        assert_ne!(one.digest(), other.digest());
    }

    #[test]
    fn a_malformed_key_has_no_digest() {
        let short = "a".repeat(39);
        let spaced = format!("{short} ");
        for text in ["", short.as_str(), spaced.as_str(), &"ü".repeat(20), &"a".repeat(41)] {
            assert_eq!(KeyDigest::from_presented_key(text), None, "{text}");
        }
    }
}
