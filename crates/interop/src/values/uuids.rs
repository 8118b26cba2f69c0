//! Derived UUIDs for objects and elements that have none.

use cresset_protocol::ids::ObjectUuid;
use sha2::{Digest, Sha256};
use uuid::{Builder, Uuid};

/// Derives a UUID for an item that has none. It can confirm a guess of `name`, so never show it without `name`.
pub(crate) fn derive_name_based_uuid(around: &ObjectUuid, name: &str) -> ObjectUuid {
    ObjectUuid(Uuid::new_v5(&Uuid::from_bytes(around.0), name.as_bytes()).into_bytes())
}

/// A version 4 UUID from the first 16 bytes of a digest.
pub(crate) fn uuid_from_digest(digest: &[u8]) -> ObjectUuid {
    ObjectUuid(Builder::from_random_bytes(digest.first_chunk().copied().unwrap_or_default()).into_uuid().into_bytes())
}

/// Adds each part after its length, so that no two lists of parts give the same bytes.
pub(crate) fn chain_parts(hasher: Sha256, parts: &[&[u8]]) -> Sha256 {
    parts.iter().fold(hasher, |hasher, part| hasher.chain_update((part.len() as u64).to_be_bytes()).chain_update(part))
}
