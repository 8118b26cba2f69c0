//! Placeholders that tell pulling MISP servers that all of an event was deleted or withheld.

use std::borrow::Borrow;

use cresset_interop::misp::served::{
    Fields, ServedEvent, derive_v8_uuid, is_true, members, number_of, portable_uuid, set_fields, text_field,
};
use cresset_interop::timestamps::format_utc_date;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};

use crate::deleted::nothing_said;

/// The placeholders of a served event.
pub trait Placeholders: Sized {
    /// An attribute of this event that was deleted at `time`. It says nothing but which attribute it was.
    fn build_deleted_attribute(&self, uuid: &ObjectUuid, id: u64, time: UnixSeconds) -> Fields;

    /// Whether this portion holds an attribute or report that is not deleted.
    fn has_live_content(&self) -> bool;

    /// Adds a comment attribute that says "everything was deleted" to a [fully deleted](Self::is_over) event. A
    /// MISP server that pulls an event without live content rejects it, and would keep its old copy. With this one
    /// live attribute, it accepts the update and applies the deletions.
    fn add_last_word(&mut self);

    /// Whether the event has content and all of it is deleted. Stops at the first portion with live content.
    fn is_over(portions: impl IntoIterator<Item = impl Borrow<Self>>) -> bool;
}

impl Placeholders for ServedEvent {
    fn build_deleted_attribute(&self, uuid: &ObjectUuid, id: u64, time: UnixSeconds) -> Fields {
        let fields = [
            ("id", id.to_string().into()),
            ("event_id", text_field(self.fields(), "id").into()),
            ("object_id", "0".into()),
            ("object_relation", Value::Null),
            ("uuid", uuid.hyphenated().into()),
            ("timestamp", time.to_string().into()),
            ("distribution", "0".into()),
            ("sharing_group_id", "0".into()),
            ("disable_correlation", true.into()),
            ("first_seen", Value::Null),
            ("last_seen", Value::Null),
        ];

        let mut attribute = nothing_said("Attribute");
        set_fields(&mut attribute, fields);
        attribute
    }

    fn has_live_content(&self) -> bool {
        are_attributes_and_reports_deleted(self) == Some(false)
    }

    fn add_last_word(&mut self) {
        // A derived UUID, so that every pull yields the same attribute.
        let uuid = portable_uuid(&derive_v8_uuid(&[b"last word", self.uuid().as_bytes()]));
        let timestamp = text_field(self.fields(), "timestamp");

        // The text must stay true if the event gets new content, because servers keep attributes that a later version omits.
        let notice = format!(
            "All that was shared here until {} was deleted.",
            format_utc_date(timestamp.parse().unwrap_or_default())
        );

        // In MISP, the id "0" means none, and distribution "5" means "same as the event". The notice is not an
        // indicator, so it is neither used for detection (`to_ids`) nor correlated with other events.
        let attribute = json!({
            "id": number_of(&uuid).to_string(),
            "event_id": self.numbering().number_of(self.uuid()).to_string(),
            "object_id": "0",
            "object_relation": null,
            "uuid": uuid.hyphenated(),
            "type": "comment",
            "category": "Other",
            "value": notice,
            "comment": "",
            "to_ids": false,
            "timestamp": timestamp,
            "distribution": "5",
            "sharing_group_id": "0",
            "deleted": false,
            "disable_correlation": true,
            "first_seen": null,
            "last_seen": null,
        });

        if let Some(attributes) = self.fields_mut().get_mut("Attribute").and_then(Value::as_array_mut) {
            attributes.push(attribute);
        }
    }

    fn is_over(portions: impl IntoIterator<Item = impl Borrow<Self>>) -> bool {
        let mut portions =
            portions.into_iter().filter_map(|portion| are_attributes_and_reports_deleted(portion.borrow())).peekable();
        portions.peek().is_some() && portions.all(|is_deleted| is_deleted)
    }
}

/// Whether all attributes and reports in this part of the event are deleted; `None` if it has none.
fn are_attributes_and_reports_deleted(portion: &ServedEvent) -> Option<bool> {
    let is_deleted = |element: &Fields| is_true(element.get("deleted"));
    let attributes =
        portion.attributes().map(|(object, attribute)| is_deleted(attribute) || object.is_some_and(is_deleted));
    let mut elements = attributes.chain(members(portion.fields(), "EventReport").map(is_deleted)).peekable();
    elements.peek().is_some().then(|| elements.all(|is_deleted| is_deleted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::serve;

    #[test]
    fn only_where_nothing_lives_there_is_a_last_word() {
        let attribute = |is_deleted: bool| json!({ "type": "domain", "value": "a.example", "deleted": is_deleted });
        let gone = json!({ "name": "file", "deleted": true, "Attribute": [attribute(false)] });
        let object = json!({ "name": "file", "Attribute": [attribute(false)] });
        let report = json!({ "name": "x", "content": "x", "deleted": false });
        for (attributes, objects, reports, expected) in [
            (json!([attribute(true)]), json!([gone]), json!([]), true),
            (json!([attribute(true), attribute(false)]), json!([]), json!([]), false),
            (json!([attribute(true)]), json!([object]), json!([]), false),
            (json!([attribute(true)]), json!([]), json!([report]), false),
            (json!([]), json!([]), json!([]), false),
        ] {
            let mut event = serve(json!({ "Event": {
                "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x",
                "Attribute": attributes, "Object": objects, "EventReport": reports,
            }}));
            assert_eq!(ServedEvent::is_over([&event]), expected, "{event:?}");
            event.add_last_word();
            let text = event.into_document().to_string();
            assert!(text.contains("All that was shared here until 1970-01-01 was deleted."), "{text}");
        }
    }
}
