//! The key for the digests of erased and withdrawn content.

use std::hash::Hasher;

use aws_lc_rs::hmac;

/// A truncated MAC. Nobody without the key can search for a collision, so 64 bits suffice.
pub(crate) type KeyedDigest = u64;

/// Computes keyed digests, which reveal nothing without access to the HSM token.
#[derive(Clone)]
pub(crate) struct SuppressionKey {
    mac: hmac::Key,
    filter: (u64, u64),
    values: (u64, u64),
}

impl SuppressionKey {
    pub(crate) fn derive(secret: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"cresset/suppression/1\n");
        let key = Self { mac: hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()), filter: (0, 0), values: (0, 0) };
        let subkey = |purpose: &str| (key.digest(purpose, &[0]), key.digest(purpose, &[1]));
        Self { filter: subkey("filter"), values: subkey("values"), ..key }
    }

    /// The keyed digest of `bytes`, with `purpose` as the domain separator.
    pub(crate) fn digest(&self, purpose: &str, bytes: &[u8]) -> KeyedDigest {
        let tag = hmac::sign(&self.mac, &[purpose.as_bytes(), b"\0", bytes].concat());
        tag.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
    }

    /// A digest that is cheap enough for every word of a document, and too short to identify one.
    pub(super) fn short_digest(&self, word: &str) -> u16 {
        siphash(self.filter, word) as u16
    }

    /// A digest that identifies a value, and is cheap enough for every row of a block list.
    pub(crate) fn value_digest(&self, value: &str) -> KeyedDigest {
        siphash(self.values, value)
    }
}

#[expect(deprecated, reason = "`DefaultHasher` takes no key, and its results may change with Rust's version")]
fn siphash(key: (u64, u64), text: &str) -> u64 {
    let mut hasher = std::hash::SipHasher::new_with_keys(key.0, key.1);
    hasher.write(text.as_bytes());
    hasher.finish()
}
