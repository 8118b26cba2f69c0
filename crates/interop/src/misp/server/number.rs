//! Local numbers. MISP's clients want one on everything; here a number is the beginning of the UUID, so that nothing has to be
//! kept, and lists by number are lists by UUID.

use cresset_protocol::ids::ObjectUuid;
use sha2::{Digest, Sha256};

/// Octets of a UUID that its number shows: a number is exact in every JSON reader.
const NUMBER_BYTES: usize = 6;

/// The number of an element.
pub fn number_of(uuid: &ObjectUuid) -> u64 {
    uuid.0.iter().take(NUMBER_BYTES).fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The lowest UUID with a number; `None` if no UUID has it.
pub fn first_uuid(number: u64) -> Option<ObjectUuid> {
    let [0, 0, a, b, c, d, e, f] = number.to_be_bytes() else { return None };
    let mut uuid = [0; 16];
    uuid.iter_mut().zip([a, b, c, d, e, f]).for_each(|(octet, byte)| *octet = byte);
    Some(ObjectUuid(uuid))
}

/// The number of something that has a name and no UUID, for example a tag.
pub fn number_of_name(name: &str) -> u64 {
    // MISP's own numbers of tags fit 31 bits.
    number_of(&derived_uuid(&[b"name", name.as_bytes()])) >> 17
}

/// A UUID (RFC 9562, version 8) for something that has none, the same each time.
pub(super) fn derived_uuid(parts: &[&[u8]]) -> ObjectUuid {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let mut uuid: [u8; 16] = [0; 16];
    uuid.iter_mut().zip(hash.finalize()).for_each(|(octet, byte)| *octet = byte);
    let [_, _, _, _, _, _, version, _, variant, ..] = &mut uuid;
    *version = *version & 0x0f | 0x80;
    *variant = *variant & 0x3f | 0x80;
    ObjectUuid(uuid)
}

/// The same as version 4, for what is stored and passed on: MISP drops elements with a UUID of version 8.
pub(super) fn new_uuid(parts: &[&[u8]]) -> ObjectUuid {
    ObjectUuid(uuid::Builder::from_random_bytes(derived_uuid(parts).0).into_uuid().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_finds_the_uuids_that_have_it() {
        let uuid = ObjectUuid::parse_hyphenated("4075a79b-df77-4627-9e48-3a807c357204").unwrap();
        let number = number_of(&uuid);
        assert_eq!(number, 0x4075_a79b_df77);
        let first = first_uuid(number).unwrap();
        assert!(first <= uuid && number_of(&first) == number);
        assert_eq!(first_uuid(1 << 48), None);
    }

    #[test]
    fn derived_uuids_are_stable_and_well_formed() {
        let derived = derived_uuid(&[b"a", b"b"]);
        assert_eq!(derived, derived_uuid(&[b"a", b"b"]));
        assert_ne!(derived, derived_uuid(&[b"ab", b""]));
        assert_eq!(derived.hyphenated().as_bytes()[14], b'8');
    }
}
