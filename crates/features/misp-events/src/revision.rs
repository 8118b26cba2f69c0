//! Edits that `events/edit` cannot express: adding notes, proposals and clusters, and removing elements permanently. All other
//! tokens of the stored event are preserved.

use std::collections::{HashMap, HashSet};

use cresset_interop::ParseError;
use cresset_interop::json::{Value, parse_large};
use cresset_interop::misp::served::{ElementKind, Fields, to_fields};
use cresset_interop::misp::wrapper::{WRAPPER, strip_event_wrapper};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};

use crate::raw::{RawJsonWriter, read_timestamp, uuid_of};

type ElementKey = (ElementKind, ObjectUuid);

/// A document has one event, whatever its UUID.
const EVENT: ElementKey = (ElementKind::Event, ObjectUuid([0; 16]));

/// Changes that are applied together, in one pass over the document.
#[derive(Clone, Debug, Default)]
pub struct Revision {
    updated: HashMap<ElementKey, Fields>,
    /// New elements as JSON text, by parent.
    added: HashMap<ElementKey, Vec<(ElementKey, String)>>,
    removed: HashSet<ElementKey>,
}

impl Revision {
    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.updated.is_empty() && self.added.is_empty() && self.removed.is_empty()
    }

    /// Sets these fields of an element. Its other fields and its children stay.
    pub fn update(&mut self, kind: ElementKind, uuid: ObjectUuid, fields: Fields) {
        self.updated.entry(to_element_key(kind, uuid)).or_default().extend(fields);
    }

    /// Sets the event's `timestamp`.
    pub fn set_version(&mut self, version: ObjectVersion) {
        self.update(EVENT.0, EVENT.1, to_fields([("timestamp", version.to_string().into())]));
    }

    /// Adds an element to a parent. If the parent has one with that identity, that one stays: it may be hidden from the sender,
    /// and replacing it would drop its labels.
    pub fn add(&mut self, (parent_kind, parent): (ElementKind, ObjectUuid), kind: ElementKind, fields: Fields) {
        if let Some(uuid) = kind.identify_element(&fields) {
            let text = serde_json::Value::Object(fields).to_string();
            self.added.entry(to_element_key(parent_kind, parent)).or_default().push(((kind, uuid), text));
        }
    }

    /// Removes an element with its children.
    pub fn remove(&mut self, kind: ElementKind, uuid: ObjectUuid) {
        self.removed.insert((kind, uuid));
    }

    /// Adds the analyst data of an earlier version: MISP servers push it separately, so their next version lacks it.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn keep_analyst_data(&mut self, earlier: &[u8]) -> Result<(), ParseError> {
        self.queue_analyst_data_additions(earlier, &|_| true)
    }

    /// Adds the analyst data that a client put into an event. Entries with an `id` were served earlier, and are skipped.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn add_new_analyst_data(&mut self, change: &[u8]) -> Result<(), ParseError> {
        self.queue_analyst_data_additions(change, &|element| element.get("id").is_none())
    }

    fn queue_analyst_data_additions(
        &mut self,
        document: &[u8],
        is_wanted: &dyn Fn(&Value<'_>) -> bool,
    ) -> Result<(), ParseError> {
        if ElementKind::ANALYST_DATA.iter().any(|kind| contains_text(document, kind.key())) {
            let document = parse_large(document)?;
            for_each_element(strip_event_wrapper(&document), &mut |parent, (kind, uuid), element| {
                if kind.is_analyst_data() && is_wanted(element) {
                    self.added.entry(parent).or_default().push(((kind, uuid), element.raw.to_owned()));
                }
            });
        }
        Ok(())
    }

    /// The revised document, as `{"Event": {..}}`.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn apply(&self, document: &[u8]) -> Result<Vec<u8>, ParseError> {
        let document = parse_large(document)?;
        let mut out = RawJsonWriter::default();
        out.write_opening_bracket('{');
        out.write_key(WRAPPER);
        self.write_revised_element(EVENT, strip_event_wrapper(&document), &mut out);
        out.write_closing_bracket('}');
        Ok(out.finish())
    }

    /// Writes an element of the stored document and its children, with this revision's changes applied.
    fn write_revised_element(&self, key: ElementKey, element: &Value<'_>, out: &mut RawJsonWriter) {
        out.write_opening_bracket('{');

        // Copy the fields that stay, then write the updated ones.
        for (name, value) in element.fields().filter(|(name, _)| !self.has_update_for_field(key, name)) {
            self.write_revised_field(key, name, value, out);
        }
        if let Some(fields) = self.updated.get(&key) {
            for (name, value) in fields {
                out.write_field(name, &value.to_string());
            }
        }

        self.write_new_lists(key, element, out);
        out.write_closing_bracket('}');
    }

    /// Copies a field of the element `key`, descending into a list of child elements.
    fn write_revised_field(&self, key: ElementKey, name: &str, value: &Value<'_>, out: &mut RawJsonWriter) {
        let (own_kind, _) = key;
        out.write_key(name);
        match own_kind.child_kinds().iter().find(|kind| kind.key() == name) {
            Some(&kind) if value.is_array() || (value.raw == "null" && self.has_additions(key, kind)) => {
                self.write_revised_list(kind, Some(value), key, out);
            }
            _ => out.write_value(value.raw),
        }
    }

    /// Creates the lists that an element lacks for its new children.
    fn write_new_lists(&self, key: ElementKey, element: &Value<'_>, out: &mut RawJsonWriter) {
        let (own_kind, _) = key;
        for &kind in own_kind.child_kinds() {
            if self.has_additions(key, kind)
                && element.get(kind.key()).is_none()
                && !self.has_update_for_field(key, kind.key())
            {
                out.write_key(kind.key());
                self.write_revised_list(kind, None, key, out);
            }
        }
    }

    fn has_update_for_field(&self, element: ElementKey, field: &str) -> bool {
        self.updated.get(&element).is_some_and(|fields| fields.contains_key(field))
    }

    fn list_additions(&self, parent: ElementKey) -> &[(ElementKey, String)] {
        self.added.get(&parent).map_or_default(Vec::as_slice)
    }

    fn has_additions(&self, parent: ElementKey, kind: ElementKind) -> bool {
        self.list_additions(parent).iter().any(|((added_kind, _), _)| *added_kind == kind)
    }

    /// Writes one JSON list of a MISP event, such as its notes, with this revision's edits applied: first the
    /// stored members of `list` that are not removed, then the additions to `parent` of this `kind` that it lacks.
    fn write_revised_list(
        &self,
        kind: ElementKind,
        list: Option<&Value<'_>>,
        parent: ElementKey,
        out: &mut RawJsonWriter,
    ) {
        let added = self.list_additions(parent).iter().filter(|((added_kind, _), _)| *added_kind == kind);

        // The additions that have not been written yet.
        let mut missing: HashSet<ElementKey> = added.clone().map(|(key, _)| *key).collect();

        out.write_opening_bracket('[');
        for member in list.into_iter().flat_map(Value::members) {
            match read_element_key(kind, &member) {
                Some(key) if self.removed.contains(&key) => {}
                Some(key) => {
                    // The stored element wins over an added one, because replacing it would drop its labels.
                    missing.remove(&key);
                    self.write_revised_element(key, &member, out);
                }

                // No edit can refer to a member without a key, so copy it unchanged.
                None => out.write_value(member.raw),
            }
        }

        // Append the remaining additions in their order, each only once.
        for (key, text) in added {
            if missing.remove(key) {
                out.write_value(text);
            }
        }
        out.write_closing_bracket(']');
    }
}

/// The `timestamp` that a document gives its event.
pub fn stated_version(document: &[u8]) -> Option<ObjectVersion> {
    read_timestamp(strip_event_wrapper(&parse_large(document).ok()?)).map(ObjectVersion)
}

/// Visits each element below an event with its parent's key and its own, parents first.
pub(crate) fn for_each_element(event: &Value<'_>, visit: &mut dyn FnMut(ElementKey, ElementKey, &Value<'_>)) {
    fn visit_children(
        parent: ElementKey,
        element: &Value<'_>,
        visit: &mut dyn FnMut(ElementKey, ElementKey, &Value<'_>),
    ) {
        for &kind in parent.0.child_kinds() {
            for member in element.members_at(kind.key()) {
                if let Some(key) = read_element_key(kind, &member) {
                    visit(parent, key, &member);
                    visit_children(key, &member, visit);
                }
            }
        }
    }

    visit_children(EVENT, event, visit);
}

/// A cheap substring check that avoids parsing most documents a second time.
pub(crate) fn contains_text(document: &[u8], text: &str) -> bool {
    std::str::from_utf8(document).is_ok_and(|document| document.contains(text))
}

fn to_element_key(kind: ElementKind, uuid: ObjectUuid) -> ElementKey {
    if kind == ElementKind::Event { EVENT } else { (kind, uuid) }
}

fn read_element_key(kind: ElementKind, element: &Value<'_>) -> Option<ElementKey> {
    let uuid = match kind {
        ElementKind::Proposal => kind.identify_element(&serde_json::from_str(element.raw).ok()?),
        _ => uuid_of(element),
    };
    Some((kind, uuid?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn uuid(number: u8) -> ObjectUuid {
        ObjectUuid([number; 16])
    }

    /// Replaces `#1` to `#4` by UUIDs.
    fn text(template: &str) -> String {
        (1..=4)
            .fold(template.to_owned(), |text, number| text.replace(&format!("#{number}"), &uuid(number).hyphenated()))
    }

    fn fields(value: serde_json::Value) -> Fields {
        serde_json::from_value(value).unwrap()
    }

    fn applied(revision: &Revision, template: &str) -> String {
        String::from_utf8(revision.apply(text(template).as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn a_revision_changes_what_it_names_and_keeps_every_other_token() {
        let mut revision = Revision::default();
        revision.set_version(ObjectVersion(8));
        revision.remove(ElementKind::Attribute, uuid(1));
        revision.add((ElementKind::Attribute, uuid(2)), ElementKind::Note, fields(json!({ "uuid": text("#3") })));
        let before = r##"{"timestamp":7,"z":1e3,"Object":[{"uuid":"#4","Attribute":[{"uuid":"#1"},{"uuid":"#2","v":"\u00e9"},7]}]}"##;
        let after = r##"{"Event":{"z":1e3,"Object":[{"uuid":"#4","Attribute":[{"uuid":"#2","v":"\u00e9","Note":[{"uuid":"#3"}]},7]}],"timestamp":"8"}}"##;
        assert_eq!(applied(&revision, before), text(after));
    }

    #[test]
    fn adding_never_replaces_an_element_and_updating_keeps_its_labels() {
        let before = r##"{"Event":{"Note":[{"uuid":"#1","Tag":[{"name":"tlp:red"}],"note":"old"}]}}"##;
        let new = fields(json!({ "uuid": text("#1"), "note": "new" }));
        let mut revision = Revision::default();
        revision.add(EVENT, ElementKind::Note, new);
        assert_eq!(applied(&revision, before), text(before));
        revision.update(ElementKind::Note, uuid(1), fields(json!({ "note": "new" })));
        assert_eq!(applied(&revision, before), text(&before.replace("old", "new")));
    }

    #[test]
    fn analyst_data_is_kept_where_its_parent_still_is() {
        let earlier =
            r##"{"Attribute":[{"uuid":"#1","Note":[{"uuid":"#3"}]},{"uuid":"#2","Opinion":[{"uuid":"#4"}]}]}"##;
        let mut revision = Revision::default();
        revision.keep_analyst_data(text(earlier).as_bytes()).unwrap();
        let kept = r##"{"Event":{"Attribute":[{"uuid":"#2","Opinion":[{"uuid":"#4"}]}]}}"##;
        assert_eq!(applied(&revision, r##"{"Attribute":[{"uuid":"#2"}]}"##), text(kept));
    }
}
