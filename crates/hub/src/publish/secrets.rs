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

    /// The root of a version's seed tree.
    pub(super) fn derive_tree_seed(&self, object: &CtiObject) -> AttributeSeed {
        AttributeSeed::tree(self.derive_seed(b"tree\0", object))
    }

    /// The seed of a version's flat salts.
    pub(super) fn derive_flat_seed(&self, object: &CtiObject) -> AttributeSeed {
        AttributeSeed::new(self.derive_seed(b"flat\0", object))
    }

    /// Covers the digest of the whole document, so the key alone opens nothing that was withheld or destroyed.
    fn derive_seed(&self, scheme: &[u8], object: &CtiObject) -> [u8; 32] {
        self.derive_hmac_secret(
            &[scheme, &object.uuid.0, &object.version.0.to_be_bytes(), &object.native_digest].concat(),
        )
    }

    fn derive_hmac_secret(&self, input: &[u8]) -> [u8; 32] {
        let mut secret = [0; 32];
        secret.copy_from_slice(hmac::sign(&self.0, input).as_ref());
        secret
    }
}
