//! Maps UUIDs to ones that MISP accepts. MISP silently drops elements with others, such as hub ids or version 8 UUIDs.

use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::fields::{Fields, json_objects_mut};

/// Leading bytes that [`portable_uuid`] keeps: a range scan over them finds the stored UUID again.
pub const PORTABLE_PREFIX_BYTES: usize = 6;

/// Whether MISP's validation accepts a UUID: versions 0 to 5, with variant digit 0, 8, 9, a or b.
pub fn is_misp_uuid(uuid: &ObjectUuid) -> bool {
    let [_, _, _, _, _, _, version, _, variant, ..] = uuid.0;
    version >> 4 <= 5 && matches!(variant >> 4, 0 | 8..=0xb)
}

/// Returns `uuid` if MISP accepts it, otherwise a version 4 UUID derived from it.
///
/// The mapping is the same at every hub and must never change. The bytes after the prefix are hashed, so that nobody can choose a
/// UUID that maps onto another owner's event.
pub fn portable_uuid(uuid: &ObjectUuid) -> ObjectUuid {
    if is_misp_uuid(uuid) {
        return *uuid;
    }
    let digest = Sha256::new().chain_update(b"cresset portable uuid").chain_update(uuid.0).finalize();
    let mut bytes = uuid.0;
    bytes.iter_mut().skip(PORTABLE_PREFIX_BYTES).zip(digest).for_each(|(byte, hashed)| *byte = hashed);
    ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}

/// Maps every `uuid` and `*_uuid` field, at any depth. Attribute values stay as they are.
pub fn make_uuids_portable(fields: &mut Fields) {
    for (key, value) in fields {
        match value {
            Value::String(text) if key == "uuid" || key.ends_with("_uuid") => {
                if let Some(uuid) = ObjectUuid::parse_hyphenated(text).ok().filter(|uuid| !is_misp_uuid(uuid)) {
                    *text = portable_uuid(&uuid).hyphenated();
                }
            }
            other => json_objects_mut(other).for_each(make_uuids_portable),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_uuids_that_misp_rejects_are_mapped() {
        for version in 0..16 {
            for variant in 0..16 {
                let text = format!("0b1c2d3e-0102-{version:x}304-{variant:x}506-0708090a0b0c");
                let uuid = ObjectUuid::parse_hyphenated(&text).unwrap();
                let mapped = portable_uuid(&uuid);
                let is_valid = version <= 5 && [0, 8, 9, 10, 11].contains(&variant);
                assert_eq!(mapped == uuid, is_valid, "{text}");
                assert!(is_misp_uuid(&mapped) && mapped.hyphenated().starts_with("0b1c2d3e-0102-"), "{text}");
            }
        }
    }

    /// MISP servers store the mapped UUIDs: another mapping would duplicate their events.
    #[test]
    fn the_mapping_is_pinned() {
        let stored = ObjectUuid::parse_hyphenated("0b1c2d3e-0102-8304-8506-0708090a0b0c").unwrap();
        assert_eq!(portable_uuid(&stored).hyphenated(), "0b1c2d3e-0102-4147-ab5b-4ae2539fc938");
    }
}
