//! The secrets of publishing. They derive from a key that every backup has, so a restored hub arrives at the same ones.

use aws_lc_rs::hmac;
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;

/// Derives secrets from the pseudonym key.
pub(crate) struct PublishSecrets(hmac::Key);

impl PublishSecrets {
    pub(crate) fn new(pseudonym_key: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, pseudonym_key), b"cresset/publish-secrets/1\n");
        Self(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    /// The secret behind the UUIDs that this hub assigns, such as those of feeds.
    pub(super) fn derive_uuid_secret(&self) -> [u8; 32] {
        self.derive_hmac_secret(b"uuids\0")
    }

    /// The root of a version's seed tree. If a restore has lost the version, the same document gets the root that its
    /// recipients know. It covers the digest of the whole document, so the key alone opens nothing that was withheld
    /// or destroyed.
    pub(super) fn derive_tree_seed(&self, object: &CtiObject) -> AttributeSeed {
        let version = object.version.0.to_be_bytes();
        let input = [b"tree\0".as_slice(), &object.uuid.0, &version, &object.native_digest].concat();
        AttributeSeed::tree(self.derive_hmac_secret(&input))
    }

    fn derive_hmac_secret(&self, input: &[u8]) -> [u8; 32] {
        let mut secret = [0; 32];
        secret.copy_from_slice(hmac::sign(&self.0, input).as_ref());
        secret
    }
}
