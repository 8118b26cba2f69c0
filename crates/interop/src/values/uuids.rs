//! Derived UUIDs for objects and elements that have none.

use cresset_protocol::ids::ObjectUuid;
use uuid::{Builder, Uuid};

/// Derives a UUID for an item that has none. It can confirm a guess of `name`, so never show it without `name`.
pub(crate) fn derive_name_based_uuid(around: &ObjectUuid, name: &str) -> ObjectUuid {
    ObjectUuid(Uuid::new_v5(&Uuid::from_bytes(around.0), name.as_bytes()).into_bytes())
}

/// A version 4 UUID from the first 16 bytes of a digest.
pub(crate) fn uuid_from_digest(digest: &[u8]) -> ObjectUuid {
    ObjectUuid(Builder::from_random_bytes(digest.first_chunk().copied().unwrap_or_default()).into_uuid().into_bytes())
}
