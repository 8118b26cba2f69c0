//! The UUIDs and names by which cases and notes are recognised. A range of UUIDs can be listed without opening an object.

use std::ops::RangeInclusive;

use cresset_interop::misp::served::annotation_event_uuid;
use cresset_protocol::ids::ObjectUuid;
use uuid::Uuid;

/// The name of the event report that holds the description of a case, or of an event that was written in the console.
pub const DESCRIPTION_REPORT: &str = "Description";
/// The titles of the annotation events that [`NoteForm`](crate::cases::NoteForm) makes. They repeat nothing of the text, because
/// policy decides on a title and a text separately.
pub(crate) const NOTE_TITLE: &str = "Note";
pub(crate) const ADDITION_TITLE: &str = "Addition to a joint case";

const CASE_PREFIX: [u8; 4] = [0xca, 0x5e, 0xf1, 0x1e];
/// Version 4 and the variant of RFC 9562 are part of these bytes.
const VERSION_BYTE: u8 = 0x4c;
const VARIANT_BYTE: u8 = 0xa5;

/// Whether a UUID is that of a joint case.
pub fn is_case(uuid: &ObjectUuid) -> bool {
    matches!(uuid.0, [a, b, c, d, _, _, VERSION_BYTE, _, VARIANT_BYTE, ..] if [a, b, c, d] == CASE_PREFIX)
}

pub(crate) fn case_id_range() -> RangeInclusive<ObjectUuid> {
    build_case_id([0; 16])..=build_case_id([u8::MAX; 16])
}

pub(crate) fn new_case_id() -> ObjectUuid {
    build_case_id(Uuid::new_v4().into_bytes())
}

/// Each note has an annotation event of its own, so that it can be changed and withdrawn alone.
pub(crate) fn new_note_id(about: &ObjectUuid) -> ObjectUuid {
    let random = ObjectUuid(Uuid::new_v4().into_bytes());
    annotation_event_uuid(about, &random, &random)
}

/// The UUID of an element in a note's event, which is the same in every version. MISP numbers elements by their first bytes, so
/// these are the random ones.
pub(crate) fn derive_element_id(note: &ObjectUuid, number: u8) -> ObjectUuid {
    let [a, b, c, d, e, f, g, h, i, j, _, l, m, n, o, p] = note.0;
    ObjectUuid([l, m, n, o, p, number, g, h, i, j, a, b, c, d, e, f])
}

fn build_case_id([_, _, _, _, e, f, _, h, _, j, k, l, m, n, o, p]: [u8; 16]) -> ObjectUuid {
    let [a, b, c, d] = CASE_PREFIX;
    ObjectUuid([a, b, c, d, e, f, VERSION_BYTE, h, VARIANT_BYTE, j, k, l, m, n, o, p])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_valid_and_tell_cases_from_notes() {
        let case = new_case_id();
        let note = new_note_id(&case);
        assert!(is_case(&case) && case_id_range().contains(&case) && !is_case(&note));
        assert_ne!(note, new_note_id(&case));
        for id in [case, note, derive_element_id(&note, 1)] {
            let uuid = Uuid::from_bytes(id.0);
            assert_eq!((uuid.get_version_num(), uuid.get_variant()), (4, uuid::Variant::RFC4122));
        }
    }
}
