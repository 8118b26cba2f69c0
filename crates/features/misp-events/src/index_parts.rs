//! Index entries in a form for storage, without what depends on the server.

use cresset_interop::RebuildError;
use cresset_interop::misp::served::{
    EventPortions, Fields, Organisation, ServerContext, is_true, organisation_to_fields,
};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use minicbor::{Decode, Encode};
use serde_json::Value;

use crate::index::{FIELDS, IndexEntry};

/// The fields that [`IndexEntry::from_parts`] fills in.
const OF_SERVER: [&str; 7] = ["id", "uuid", "org_id", "orgc_id", "Org", "locked", "publish_timestamp"];

/// A part of an [`IndexEntry`]. A small change of an event changes few of them.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[non_exhaustive]
pub enum IndexPart {
    /// The JSON text of each of the event's fields, in a fixed order.
    #[n(0)]
    Fields(#[n(0)] Vec<Option<String>>),
    /// Name and colour of a tag, and the number of attributes that have it.
    #[n(1)]
    AttributeTag(#[n(0)] (String, String), #[n(1)] usize),
    /// The kind and UUID of an element that is not an attribute.
    #[n(2)]
    Element(#[n(0)] String, #[n(1)] ObjectUuid),
}

impl IndexEntry {
    /// The parts of an event's entry.
    ///
    /// # Errors
    /// As [`EventPortions::new`] and [`EventPortions::iter`].
    pub fn parts_of(view: VerifiedView) -> Result<Vec<IndexPart>, RebuildError> {
        // No served creator has this UUID, so the event is locked exactly if it names its creator.
        let nobody = Organisation { uuid: ObjectUuid([u8::MAX; 16]), name: String::new() };
        let context = ServerContext { host: &nobody, creator: &nobody, published: UnixSeconds(0) };
        let Self { event, attribute_tags, others } = Self::of_portions(&EventPortions::new(view, context)?)?;

        let is_stored = |key: &str| !OF_SERVER.contains(&key) && (key != "Orgc" || is_true(event.get("locked")));
        let fields = FIELDS.map(|key| if is_stored(key) { event.get(key).map(Value::to_string) } else { None });

        let mut parts = vec![IndexPart::Fields(fields.into())];
        parts.extend(attribute_tags.into_iter().map(|(tag, uses)| IndexPart::AttributeTag(tag, uses)));
        parts.extend(others.into_iter().map(|(kind, uuid)| IndexPart::Element(kind.key().to_owned(), uuid)));
        Ok(parts)
    }

    /// The entry that a server shows for the event with this UUID and numeric id. `None` if the parts are invalid.
    pub fn from_parts(parts: Vec<IndexPart>, uuid: &ObjectUuid, id: u64, context: ServerContext<'_>) -> Option<Self> {
        let mut entry = Self::default();
        for part in parts {
            match part {
                IndexPart::Fields(stored) => entry.event = restore_event_fields(&stored, uuid, id, context)?,
                IndexPart::AttributeTag(tag, uses) => {
                    entry.attribute_tags.insert(tag, uses);
                }
                IndexPart::Element(kind, uuid) => {
                    entry.others.insert((serde_json::from_value(Value::String(kind)).ok()?, uuid));
                }
            }
        }
        (!entry.event.is_empty()).then_some(entry)
    }
}

/// Rebuilds an event's entry in MISP's event list (the index) from its stored form. That form omits what depends on
/// the server, such as the numeric `id` and the hosting organisation, so those are filled in here. `stored` holds
/// the JSON text of each field, in the order of [`FIELDS`]. Returns `None` if it is invalid.
fn restore_event_fields(
    stored: &[Option<String>],
    uuid: &ObjectUuid,
    id: u64,
    context: ServerContext<'_>,
) -> Option<Fields> {
    let stored_fields = FIELDS.into_iter().zip(stored.iter().map(Option::as_deref));

    // In MISP, `Org` is the organisation that hosts an event, and `Orgc` the one that created it.
    let mut host = organisation_to_fields(context.host);
    let (_, stored_creator) = stored_fields.clone().find(|(key, _)| *key == "Orgc")?;
    let mut creator: Fields = match stored_creator {
        Some(text) => serde_json::from_str(text).ok()?,
        None => organisation_to_fields(context.creator),
    };

    // Only the hosting organisation is `local`. An event that another one created is `locked` against edits.
    let is_foreign = creator.get("uuid") != host.get("uuid");
    host.insert("local".into(), true.into());
    creator.insert("local".into(), (!is_foreign).into());

    // Take each field from this server if it depends on it, and otherwise from the stored text.
    let mut fields = Fields::with_capacity(FIELDS.len());
    for (key, text) in stored_fields {
        let value: Value = match (key, text) {
            ("id", _) => id.to_string().into(),
            ("uuid", _) => uuid.hyphenated().into(),
            ("org_id", _) => host.get("id")?.clone(),
            ("orgc_id", _) => creator.get("id")?.clone(),
            ("Org", _) => host.clone().into(),
            ("Orgc", _) => creator.clone().into(),
            ("locked", _) => is_foreign.into(),
            ("publish_timestamp", _) => context.published.to_string().into(),
            (_, Some(text)) => serde_json::from_str(text).ok()?,
            (_, None) => continue,
        };
        fields.insert(key.to_owned(), value);
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::attribute_tree::AttributeSeed;
    use cresset_protocol::suite::Suite;
    use serde_json::json;

    use super::*;
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;
    use cresset_interop::misp::served::{number_of, portable_uuid};

    #[test]
    fn parts_give_the_entry_of_the_served_event_whoever_created_it() {
        let named =
            |byte: u8| Organisation { uuid: portable_uuid(&ObjectUuid([byte; 16])), name: format!("Hub {byte}") };
        let [host, creator] = [2, 3].map(named);
        let context = ServerContext { host: &host, creator: &creator, published: UnixSeconds(1_795_302_999) };
        let uuid = ObjectUuid::parse_hyphenated("0b1c2d3e-0000-4000-8000-000000000001").unwrap();
        for stated in [
            json!({}),
            json!({ "name": "CERT", "local": true }),
            json!({ "name": "Ours", "uuid": host.uuid.hyphenated() }),
            json!({ "name": "", "uuid": ObjectUuid([u8::MAX; 16]).hyphenated() }),
        ] {
            let event = json!({ "Event": {
                "uuid": uuid.hyphenated(), "timestamp": "1795302750", "info": "Parts", "Orgc": stated,
                "Object": [{ "name": "file", "Attribute": [{ "type": "filename", "value": "a", "Tag": [{ "name": "c2" }] }] }],
            }});
            let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
            let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
            let served = IndexEntry::of(EventPortions::new(view.clone(), context).unwrap().iter()).unwrap();
            let parts = IndexEntry::parts_of(view).unwrap();
            assert_eq!(IndexEntry::from_parts(parts, &uuid, number_of(&uuid), context), Some(served));
        }
    }
}
