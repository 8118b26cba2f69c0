//! Annotation events, which carry notes and proposals about another owner's event.
//!
//! Only the owner can change an event, so another organisation's annotations form a separate event that extends it
//! (`extends_uuid`), has no attributes, and copies its labels. Hubs treat it as an ordinary event, and clients see only its
//! annotations. Its UUID identifies it as an annotation event, and sorts next to the others about the same event:
//!
//! | bytes | content |
//! |---|---|
//! | 0-3, 6, 8 | constant; version 4 and the variant of RFC 9562 are among them |
//! | 4, 5, 7, 9, 10 | digest of the annotated event's UUID |
//! | 11-15 | digest of that UUID, the hub and the organisation |

use std::ops::RangeInclusive;

use cresset_protocol::ids::ObjectUuid;

use super::fields::{Fields, derive_v8_uuid, uuid_at};

const PREFIX: [u8; 4] = [0xa2, 0x20, 0x7a, 0x7e];
const VERSION_BYTE: u8 = 0x4a;
const VARIANT_BYTE: u8 = 0xa5;

pub fn is_annotation_event(uuid: &ObjectUuid) -> bool {
    matches!(uuid.0, [a, b, c, d, _, _, VERSION_BYTE, _, VARIANT_BYTE, ..] if [a, b, c, d] == PREFIX)
}

pub fn annotation_events(about: Option<&ObjectUuid>) -> RangeInclusive<ObjectUuid> {
    let bound = |fill: u8| {
        compose_annotation_event_uuid(about.map_or([fill; 5], |event| derive_five_byte_digest(&[&event.0])), [fill; 5])
    };
    bound(0)..=bound(u8::MAX)
}

pub fn annotation_event_uuid(about: &ObjectUuid, hub: &ObjectUuid, organisation: &ObjectUuid) -> ObjectUuid {
    compose_annotation_event_uuid(
        derive_five_byte_digest(&[&about.0]),
        derive_five_byte_digest(&[&about.0, &hub.0, &organisation.0]),
    )
}

pub fn annotated_event_uuid(uuid: &ObjectUuid, event: &Fields) -> Option<ObjectUuid> {
    if is_annotation_event(uuid) { uuid_at(event, "extends_uuid") } else { None }
}

fn compose_annotation_event_uuid([e, f, g, h, i]: [u8; 5], [j, k, l, m, n]: [u8; 5]) -> ObjectUuid {
    let [a, b, c, d] = PREFIX;
    ObjectUuid([a, b, c, d, e, f, VERSION_BYTE, g, VARIANT_BYTE, h, i, j, k, l, m, n])
}

fn derive_five_byte_digest(parts: &[&[u8]]) -> [u8; 5] {
    let [a, b, c, d, e, ..] = derive_v8_uuid(parts).0;
    [a, b, c, d, e]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotation_events_are_recognised_and_found_by_the_event_they_annotate() {
        let [event, other, hub, cert, soc] = [1, 2, 3, 4, 5].map(|number| ObjectUuid([number; 16]));
        let uuid = annotation_event_uuid(&event, &hub, &cert);
        assert!(is_annotation_event(&uuid) && !is_annotation_event(&event));
        assert!(annotation_events(None).contains(&uuid) && annotation_events(Some(&event)).contains(&uuid));
        assert!(!annotation_events(Some(&other)).contains(&uuid));
        assert_ne!(uuid, annotation_event_uuid(&event, &hub, &soc));
        assert_eq!(uuid::Uuid::from_bytes(uuid.0).get_version_num(), 4);
    }
}
