//! The minimum needed to make a MISP server delete an event's elements, kept after the event itself is destroyed.

use cresset_interop::misp::served::{DELETABLE, Fields, ServedEvent, members, scalar_to_string, timestamp_of, uuid_of};
use cresset_protocol::ids::ObjectUuid;

use crate::deleted::has_file;

/// The element lists. The index into this array is stored.
const LISTS: [&str; 4] = ["Attribute", "Object", "EventReport", "ObjectReference"];
/// Flag on the list index: the element belongs to the preceding object.
const INNER: u8 = 0x80;
/// Flag on the list index: the attribute has a file.
const FILE: u8 = 0x40;
/// One element: the number of its list, its UUID and its timestamp.
const ELEMENT_BYTES: usize = 1 + 16 + 8;

/// The lists of an object.
pub(crate) const IN_OBJECT: [&str; 2] = ["Attribute", "ObjectReference"];

/// The kind, UUID and timestamp of each element of an event, and none of its content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventOutline(Vec<u8>);

pub(crate) struct OutlineElement {
    pub(crate) uuid: ObjectUuid,
    pub(crate) list: &'static str,
    pub(crate) is_inner: bool,
    pub(crate) has_file: bool,
    pub(crate) timestamp: u64,
}

impl EventOutline {
    /// The outline of an event whose portions are [prepared for a server](ServedEvent::prepare_for_server).
    pub fn of(portions: impl Iterator<Item = ServedEvent>) -> Self {
        let mut outline = Self::default();
        for portion in portions {
            for list in DELETABLE {
                for element in members(portion.fields(), list).filter(|element| uuid_of(element).is_some()) {
                    outline.push(list, 0, element);
                    if list != "Object" {
                        continue;
                    }
                    for inner in IN_OBJECT {
                        members(element, inner).for_each(|element| outline.push(inner, INNER, element));
                    }
                }
            }
        }
        outline
    }

    /// Reads the output of [`Self::as_bytes`].
    pub fn from_bytes(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Its stored form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The UUIDs of its elements.
    pub fn uuids(&self) -> impl Iterator<Item = ObjectUuid> {
        self.decode_elements().map(|element| element.uuid)
    }

    fn push(&mut self, list: &str, flags: u8, element: &Fields) {
        let Some(uuid) = uuid_of(element) else { return };
        let Some((list_index, _)) = (0u8..).zip(LISTS).find(|(_, known)| *known == list) else { return };
        let file = if has_file(&scalar_to_string(element.get("type"))) { FILE } else { 0 };

        self.0.push(list_index | flags | file);
        self.0.extend(uuid.0);
        self.0.extend(timestamp_of(element).to_be_bytes());
    }

    pub(crate) fn decode_elements(&self) -> impl Iterator<Item = OutlineElement> {
        self.0.as_chunks::<ELEMENT_BYTES>().0.iter().filter_map(|[number, rest @ ..]| {
            Some(OutlineElement {
                uuid: ObjectUuid(*rest.first_chunk()?),
                list: LISTS.get(usize::from(number & !(INNER | FILE)))?,
                is_inner: number & INNER != 0,
                has_file: number & FILE != 0,
                timestamp: u64::from_be_bytes(*rest.last_chunk()?),
            })
        })
    }
}
