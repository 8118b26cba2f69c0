//! Numeric ids. MISP's clients expect one on everything, and keep it in a signed 32-bit column.
//!
//! An id is a 31-bit hash of the UUID, so collisions occur among tens of thousands of elements. The server records each assignment
//! and gives a colliding UUID its next candidate; [`Numbering`] holds these exceptions. Ids are not sequential, because gaps would
//! reveal how much is hidden from a reader.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use cresset_protocol::hash::sha256;
use cresset_protocol::ids::ObjectUuid;
use sha2::{Digest, Sha256};

const NUMBER_MAX: u32 = i32::MAX.unsigned_abs();

/// The default numeric id of a UUID. [`Numbering`] handles collisions.
pub fn number_of(uuid: &ObjectUuid) -> u64 {
    candidate_number(uuid, 0).into()
}

/// The candidate id of a UUID for the given attempt. Never 0, which means "no element" in MISP.
pub fn candidate_number(uuid: &ObjectUuid, attempt: u32) -> u32 {
    let [a, b, c, d, ..] = sha256(&[&uuid.0, &attempt.to_be_bytes()]);
    (u32::from_be_bytes([a, b, c, d]) & NUMBER_MAX).max(1)
}

/// The id of something that has a name and no UUID, for example a tag.
pub fn number_of_name(name: &str) -> u64 {
    let [a, b, c, d, ..] = derive_v8_uuid(&[b"name", name.as_bytes()]).0;
    u64::from(u32::from_be_bytes([a, b, c, d]) >> 1)
}

/// The ids of one server: [`number_of`], except for UUIDs whose first candidate collided. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Numbering(Arc<RwLock<HashMap<ObjectUuid, u32>>>);

impl Numbering {
    /// The id of a UUID.
    pub fn number_of(&self, uuid: &ObjectUuid) -> u64 {
        let displaced = self.0.read().unwrap_or_else(PoisonError::into_inner).get(uuid).copied();
        displaced.map_or_else(|| number_of(uuid), u64::from)
    }

    /// Records UUIDs whose id differs from their first candidate.
    pub fn extend(&self, displaced: impl IntoIterator<Item = (ObjectUuid, u32)>) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).extend(displaced);
    }
}

impl PartialEq for Numbering {
    fn eq(&self, other: &Self) -> bool {
        let copy = |numbering: &Self| numbering.0.read().unwrap_or_else(PoisonError::into_inner).clone();
        Arc::ptr_eq(&self.0, &other.0) || copy(self) == copy(other)
    }
}

/// Derives a deterministic version 8 UUID (RFC 9562) from `parts`.
pub fn derive_v8_uuid(parts: &[&[u8]]) -> ObjectUuid {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let bytes = hash.finalize().first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_custom_bytes(bytes).into_uuid().into_bytes())
}

/// Like [`derive_v8_uuid`], but version 4, for elements that are stored and shared. MISP drops version 8 UUIDs.
pub fn derive_v4_uuid(parts: &[&[u8]]) -> ObjectUuid {
    ObjectUuid(uuid::Builder::from_random_bytes(derive_v8_uuid(parts).0).into_uuid().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Older MISP versions begin each UUID with the time.
    #[test]
    fn uuids_that_begin_alike_have_distinct_ids_of_31_bits() {
        let uuid = |n: u32| ObjectUuid::parse_hyphenated(&format!("5a3c2fda-78f4-44b7-8366-{n:012x}")).unwrap();
        let ids: std::collections::BTreeSet<u64> = (0..1_000).map(|n| number_of(&uuid(n))).collect();
        assert_eq!(ids.len(), 1_000);
        assert!(ids.iter().all(|id| i32::try_from(*id).is_ok_and(|id| id > 0)));
        // Clients store ids: the function must never change.
        assert_eq!(number_of(&uuid(0)), 1_308_118_610);
    }

    #[test]
    fn derived_uuids_are_stable_and_well_formed() {
        let derived = derive_v8_uuid(&[b"a", b"b"]);
        assert_eq!(derived, derive_v8_uuid(&[b"a", b"b"]));
        assert_ne!(derived, derive_v8_uuid(&[b"ab", b""]));
        assert_eq!(derived.hyphenated().as_bytes()[14], b'8');
    }
}
