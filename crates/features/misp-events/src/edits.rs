//! Expresses edits of single elements as event updates for [`merge_packed`](crate::merge_packed).

use cresset_interop::ParseError;
use cresset_interop::json::{Value, parse, quote_json_string};
use cresset_interop::misp::served::{Element, ElementKind};
use cresset_interop::misp::wrapper::{WRAPPER, not_misp_error};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use crate::raw::{NewElementWriter, RawJsonWriter, uuid_of};

/// A list in an event to which elements can be added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElementList {
    /// Single attributes.
    Attributes,
    /// Objects with their attributes.
    Objects,
}

impl ElementList {
    /// The list's key in an event, which clients also use to wrap a single element.
    pub const fn key(self) -> &'static str {
        self.kind().key()
    }

    const fn kind(self) -> ElementKind {
        match self {
            Self::Attributes => ElementKind::Attribute,
            Self::Objects => ElementKind::Object,
        }
    }
}

/// New elements of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElementAddition {
    /// Their UUIDs, in their order.
    pub uuids: Vec<ObjectUuid>,
    /// The event update that adds them.
    pub change: Vec<u8>,
}

impl ElementAddition {
    /// Reads one element or a list of them, and builds the event update that adds them.
    ///
    /// They may be wrapped. Missing UUIDs are derived from `uuid_seed`.
    ///
    /// # Errors
    /// The input is not strict JSON of that form, or an element has an invalid `uuid`.
    pub fn of_kind(
        body: &[u8],
        list: ElementKind,
        uuid_seed: ObjectUuid,
        now: UnixSeconds,
    ) -> Result<Self, ParseError> {
        let body = parse(body)?;
        let body = strip_element_wrapper(&body, list);
        let elements = body.as_slice().unwrap_or(std::slice::from_ref(body));
        if elements.is_empty() || elements.iter().any(|element| !element.is_object()) {
            return Err(not_misp_error("expected an element or a list of elements"));
        }

        // The update is an event that has only these elements.
        let mut element_writer = NewElementWriter::new(uuid_seed, now.0);
        let mut out = RawJsonWriter::begin_event();
        out.write_key(list.key());
        out.write_opening_bracket('[');
        for element in elements {
            element_writer.write_with_uuids_and_timestamps(element, &mut out);
        }
        out.write_closing_bracket(']');
        let change = out.end_event().finish();

        // Read the UUIDs back from the update, because the writer has filled in the missing ones.
        Ok(Self { uuids: read_element_uuids(&change, list)?, change })
    }
}

/// Clients may wrap the elements, as in `{"Attribute": ..}`.
fn strip_element_wrapper<'v, 'a>(body: &'v Value<'a>, list: ElementKind) -> &'v Value<'a> {
    let may_be_wrapper = list != ElementKind::Object || body.fields().count() == 1;
    match body.get(list.key()) {
        Some(inner) if may_be_wrapper => inner,
        _ => body,
    }
}

/// Reads the UUIDs in one list of an event update. Fails if one is invalid.
fn read_element_uuids(change: &[u8], list: ElementKind) -> Result<Vec<ObjectUuid>, ParseError> {
    let change = parse(change)?;
    let elements = change.get(WRAPPER).and_then(|event| event.get(list.key())).and_then(Value::as_slice);
    elements.unwrap_or_default().iter().map(|element| uuid_of(element).ok_or(ParseError::NoUuid("element"))).collect()
}

#[derive(Clone, Copy, Debug)]
pub enum ElementEdit<'e> {
    /// Sets the fields given in this JSON object.
    Fields(&'e [u8]),
    /// Marks the element as deleted, so that recipients delete it too.
    Delete,
    /// Adds a tag. A local tag stays within its organisation.
    Tag {
        /// Name of the tag.
        name: &'e str,
        is_local: bool,
    },
    /// Removes a tag.
    Untag(&'e str),
}

/// Edits of an element of a served event.
pub trait Editable {
    /// The list that contains the element, if it is an attribute or an object.
    fn list(&self) -> Option<ElementList>;

    /// Builds the event update that applies `edit` to this element.
    ///
    /// # Errors
    /// The new fields are not a strict JSON object.
    fn change(&self, edit: ElementEdit<'_>) -> Result<Vec<u8>, ParseError>;
}

impl Editable for Element<'_> {
    fn list(&self) -> Option<ElementList> {
        [ElementList::Attributes, ElementList::Objects].into_iter().find(|list| list.kind() == self.kind())
    }

    fn change(&self, edit: ElementEdit<'_>) -> Result<Vec<u8>, ParseError> {
        let mut out = RawJsonWriter::begin_event();
        write_ancestor_openings(self, &mut out);

        match edit {
            ElementEdit::Fields(body) => write_changed_fields(self, body, &mut out)?,
            ElementEdit::Delete => out.write_field("deleted", "true"),
            ElementEdit::Tag { name, is_local } => write_tag(&mut out, name, ("local", is_local)),
            ElementEdit::Untag(name) => write_tag(&mut out, name, ("deleted", true)),
        }

        for _ in &self.path {
            out.write_closing_bracket('}');
            out.write_closing_bracket(']');
        }
        Ok(out.end_event().finish())
    }
}

/// Opens each list and element on the way down to the element, since an update has the shape of the event.
fn write_ancestor_openings(element: &Element<'_>, out: &mut RawJsonWriter) {
    for (list, uuid) in &element.path {
        out.write_key(list.key());
        out.write_opening_bracket('[');
        out.write_opening_bracket('{');
        out.write_text_field("uuid", &uuid.hyphenated());
        let is_ancestor = element.path.last().is_some_and(|last| *last != (*list, *uuid));
        if is_ancestor {
            // An old timestamp leaves the parent unchanged.
            out.write_text_field("timestamp", "0");
        }
    }
}

/// Copies the fields that a client has sent for the element.
fn write_changed_fields(element: &Element<'_>, body: &[u8], out: &mut RawJsonWriter) -> Result<(), ParseError> {
    let fields = parse(body)?;
    if !fields.is_object() {
        return Err(not_misp_error("the change of an element is not an object"));
    }

    // Clients may wrap the fields, as in `{"Attribute": {..}}`. They cannot change the UUID.
    let wrapper = element.path.last().and_then(|(kind, _)| fields.get(kind.key()));
    let inner = wrapper.filter(|inner| inner.is_object()).unwrap_or(&fields);
    for (key, value) in inner.fields().filter(|(key, _)| *key != "uuid") {
        out.write_field(key, value.raw);
    }
    Ok(())
}

fn write_tag(out: &mut RawJsonWriter, name: &str, (flag, is_set): (&str, bool)) {
    let flag = if is_set { format!(r#","{flag}":true"#) } else { String::new() };
    out.write_field("Tag", &format!(r#"[{{"name":{}{flag}}}]"#, quote_json_string(name)));
}

#[cfg(test)]
mod tests;
