//! Converted events for MISP servers, which store a copy and may send it back.
//!
//! Each element's UUID ends in bytes derived from the event's UUID, so every hub can recognise a copy, even without the source
//! object or the tags. The rest of an attribute's UUID is derived from its type and value, because MISP drops attributes that
//! repeat a value within an event.

use cresset_protocol::ids::ObjectUuid;
use uuid::Builder;

use crate::formats::indicator::derive_name_based_uuid;
use crate::formats::misp::served::portable_uuid;

/// The last group of a UUID.
type UuidSuffix = [u8; 6];

/// Whether a conversion generated this element of the event.
pub fn is_converted_element(event: &ObjectUuid, element: &ObjectUuid) -> bool {
    element.0.ends_with(&derive_uuid_suffix(event))
}

/// Whether a MISP document is a server's copy of an object of another format. Publishing it would share that object a second time.
pub fn is_converted_copy(event: &ObjectUuid, document: &[u8]) -> bool {
    let digits: String = derive_uuid_suffix(event).iter().map(|byte| format!("{byte:02x}")).collect();
    String::from_utf8_lossy(document).contains(&format!("-{digits}\""))
}

/// Derives an element's UUID. It can confirm a guess of `name`, so only readers who may see `name` may get it.
pub(super) fn derive_element_uuid(event: &ObjectUuid, name: &str) -> ObjectUuid {
    let mut bytes = derive_name_based_uuid(event, name).0;
    bytes.iter_mut().rev().zip(derive_uuid_suffix(event).iter().rev()).for_each(|(byte, own)| *byte = *own);
    ObjectUuid(Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}

/// The tag that names the source format. Releases without [`is_converted_copy`] read it as invalid, and so hold the copy back.
pub(super) fn format_converted_from_tag(format: &str) -> String {
    format!("cresset:converted-from=\"{format}\"")
}

/// The last six bytes of every element's UUID in a converted event. MISP servers store them, so they must never change.
fn derive_uuid_suffix(event: &ObjectUuid) -> UuidSuffix {
    derive_name_based_uuid(&portable_uuid(event), "converted event").0.last_chunk().copied().unwrap_or_default()
}
