//! Deterministic UUIDs for events and elements that have none. They use version 4, which every MISP tool accepts.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use sha2::{Digest, Sha256};

use crate::values::json::Value;

/// Fields that distinguish an element from its siblings, and do not change when it gets a comment or label.
const IDENTIFYING: [&str; 6] = ["type", "value", "object_relation", "name", "referenced_uuid", "relationship_type"];

pub(super) struct UuidDeriver<'s> {
    secret: &'s [u8; 32],
    /// How often each UUID was derived, so that identical siblings get distinct UUIDs.
    seen: BTreeMap<ObjectUuid, u32>,
}

impl<'s> UuidDeriver<'s> {
    pub(super) fn new(secret: &'s [u8; 32]) -> Self {
        Self { secret, seen: BTreeMap::new() }
    }

    /// Hashes the whole content, so that two events with the same title do not replace each other.
    pub(super) fn derive_for_event(&self, event: &Value<'_>) -> ObjectUuid {
        finalise_to_uuid(self.new_hasher("event").chain_update(hash_ignoring_whitespace(event)))
    }

    /// An element keeps its UUID in later versions of its event.
    pub(super) fn derive_for_element(&mut self, parent: &ObjectUuid, list: &str, element: &Value<'_>) -> ObjectUuid {
        let mut hasher = self.new_hasher(list).chain_update(parent.0);
        hash_identifying_fields(element, &mut hasher);
        for attribute in element.get("Attribute").into_iter().flat_map(Value::members) {
            hash_identifying_fields(&attribute, &mut hasher);
        }
        let count = self.seen.entry(finalise_to_uuid(hasher.clone())).or_default();
        *count += 1;
        finalise_to_uuid(hasher.chain_update(count.to_be_bytes()))
    }

    fn new_hasher(&self, purpose: &str) -> Sha256 {
        Sha256::new().chain_update(self.secret).chain_update(purpose).chain_update([0])
    }
}

fn hash_identifying_fields(element: &Value<'_>, hasher: &mut Sha256) {
    for key in IDENTIFYING {
        let text = element.get(key).and_then(Value::text_or_number).unwrap_or_default();
        hasher.update((text.len() as u64).to_be_bytes());
        hasher.update(text.as_bytes());
    }
}

fn finalise_to_uuid(hasher: Sha256) -> ObjectUuid {
    let digest = hasher.finalize();
    let bytes = digest.first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}

/// A digest of a value that indentation and line ends do not change.
pub(super) fn hash_ignoring_whitespace(value: &Value<'_>) -> [u8; 32] {
    let mut in_string = false;
    let mut is_escaped = false;
    let is_layout = |byte: &u8| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ => return !in_string && byte.is_ascii_whitespace(),
        }
        false
    };
    value.raw.as_bytes().split(is_layout).fold(Sha256::new(), Sha256::chain_update).finalize().into()
}
