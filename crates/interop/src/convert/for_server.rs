//! Converted events for MISP servers, which store a copy and may send it back.
//!
//! The UUID of each element ends in bytes that follow from the UUID of its event. Every hub therefore recognises such a copy, without
//! having its source, and whatever tags somebody removes. The rest of an attribute's UUID follows from its type and value, because MISP
//! keeps each value once in an event, and drops a second attribute that has it.

use cresset_protocol::ids::ObjectUuid;
use uuid::Builder;

use crate::indicator::derived_uuid;
use crate::misp::server::portable_uuid;

/// The last group of a UUID.
type Suffix = [u8; 6];

/// Whether an element is one that a conversion gave to an event.
pub fn is_converted_element(event: &ObjectUuid, element: &ObjectUuid) -> bool {
    element.0.ends_with(&suffix(event))
}

/// Whether a MISP document is a server's copy of an object of another format. Publishing it would share that object a second time.
pub fn is_converted_copy(event: &ObjectUuid, document: &[u8]) -> bool {
    let digits: String = suffix(event).iter().map(|byte| format!("{byte:02x}")).collect();
    String::from_utf8_lossy(document).contains(&format!("-{digits}\""))
}

/// The UUID of an element. It confirms a guess of `name`, so it must reach only those who have been shown that.
pub(super) fn element_uuid(event: &ObjectUuid, name: &str) -> ObjectUuid {
    let mut bytes = derived_uuid(event, name).0;
    bytes.iter_mut().rev().zip(suffix(event).iter().rev()).for_each(|(byte, own)| *byte = *own);
    ObjectUuid(Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}

/// The tag that tells a server's users what an event was made from. Hubs of releases without [`is_converted_copy`] read it as an invalid
/// condition, and hold the copy back.
pub(super) fn origin_tag(format: &str) -> String {
    format!("cresset:converted-from=\"{format}\"")
}

/// MISP servers store it, so it must never change.
fn suffix(event: &ObjectUuid) -> Suffix {
    derived_uuid(&portable_uuid(event), "converted event").0.last_chunk().copied().unwrap_or_default()
}
