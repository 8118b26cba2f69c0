//! Keeps a stored event's attributes and objects compressed during an update, because the update is also in memory.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use cresset_interop::json::{Value, parse, parse_large};
use cresset_interop::misp::portions::{CONTENT, PortionPlan};
use cresset_interop::misp::served::{ElementKind, Fields, ServedEvent};
use cresset_interop::misp::wrapper::strip_event_wrapper;
use cresset_interop::misp::{MispFormat, require_misp_media_type};
use cresset_interop::{Format, ParseError, RebuildError};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::view::VerifiedView;
use lz4_flex::block::{compress_prepend_size, decompress_size_prepended};

use crate::raw::RawJsonWriter;
use crate::revision::Revision;

/// The lists of an event that are packed.
pub(crate) const LISTS: [&str; 2] = ["Attribute", "Object"];
const RUN_BYTES: usize = 64 << 10;
/// A shorter document is not worth packing.
const PACKED_BYTES_MIN: usize = 1 << 20;

/// An event document whose attributes and objects are compressed if it is large.
#[derive(Clone, Debug)]
pub struct PackedEvent {
    /// The document without the members that are in `lists`.
    outline: Vec<u8>,
    lists: Arc<[CompressedStrings; LISTS.len()]>,
}

impl From<Vec<u8>> for PackedEvent {
    fn from(document: Vec<u8>) -> Self {
        Self { outline: document, lists: Arc::default() }
    }
}

impl PackedEvent {
    /// Rebuilds a view portion by portion.
    ///
    /// # Errors
    /// As [`Format::rebuild`].
    pub fn of_view(view: &VerifiedView) -> Result<Self, RebuildError> {
        require_misp_media_type(view)?;
        Self::from_plan(view, &PortionPlan::from_view(view)?)
    }

    pub(crate) fn from_plan(view: &VerifiedView, plan: &PortionPlan) -> Result<Self, RebuildError> {
        if plan.portion_count() == 1 {
            return MispFormat.rebuild(view).map(Self::from);
        }

        let mut packer = EventPacker::default();
        for portion in 0..plan.portion_count() {
            let document = plan.build_document(view, portion)?.finish_or_empty();
            packer.pack_document(&parse_large(&document).map_err(|_| RebuildError::Overfull)?);
        }
        Ok(packer.finish())
    }

    /// Packs a long document that was given as text.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn pack(self) -> Result<Self, ParseError> {
        if self.is_packed() || self.outline.len() < PACKED_BYTES_MIN {
            return Ok(self);
        }
        let mut packer = EventPacker::default();
        packer.pack_document(&parse_large(&self.outline)?);
        Ok(packer.finish())
    }

    /// The same event with another `timestamp`.
    ///
    /// # Errors
    /// Fails if the document is not strict JSON.
    pub fn with_version(&self, version: ObjectVersion) -> Result<Self, ParseError> {
        let mut revision = Revision::default();
        revision.set_version(version);
        Ok(Self { outline: revision.apply(&self.outline)?, lists: self.lists.clone() })
    }

    /// The whole document.
    pub fn document(&self) -> Cow<'_, [u8]> {
        self.unpack_filtered(|_| true)
    }

    /// A document with at least those elements that carry analyst data or galaxy clusters: all that a [`Revision`] needs of an
    /// earlier version.
    pub fn annotated(&self) -> Cow<'_, [u8]> {
        let kinds = || ElementKind::ANALYST_DATA.into_iter().chain([ElementKind::Cluster]);
        self.unpack_filtered(|member| kinds().any(|kind| member.contains(kind.key())))
    }

    pub(crate) fn outline(&self) -> &[u8] {
        &self.outline
    }

    /// Whether a list has compressed members, which the outline omits.
    pub(crate) fn has_compressed_members(&self, list: &str) -> bool {
        self.compressed_members(list).is_some_and(|runs| runs.len() > 0)
    }

    /// Visits the JSON text of each compressed member of a list, in order.
    pub(crate) fn for_each_compressed_member(&self, list: &str, visit: &mut dyn FnMut(&str)) {
        let Some(runs) = self.compressed_members(list) else { return };
        (0..runs.len()).for_each(|number| runs.with_decompressed_string(number, &mut *visit));
    }

    fn compressed_members(&self, list: &str) -> Option<&CompressedStrings> {
        self.lists.get(packed_list_index(list)?)
    }

    fn is_packed(&self) -> bool {
        LISTS.iter().any(|list| self.has_compressed_members(list))
    }

    /// Writes the document with those compressed members whose JSON text `keep` accepts.
    fn unpack_filtered(&self, keep: impl Fn(&str) -> bool) -> Cow<'_, [u8]> {
        if !self.is_packed() {
            return Cow::Borrowed(&self.outline);
        }

        let outline = parse_large(&self.outline).expect("an outline is made of parsed tokens");
        let mut out = RawJsonWriter::begin_event();
        for (key, value) in strip_event_wrapper(&outline).fields() {
            out.write_key(key);
            if self.has_compressed_members(key) {
                out.write_opening_bracket('[');
                self.for_each_compressed_member(key, &mut |member| {
                    if keep(member) {
                        out.write_value(member);
                    }
                });
                out.write_closing_bracket(']');
            } else {
                out.write_value(value.raw);
            }
        }

        Cow::Owned(out.end_event().finish())
    }
}

/// Builds a `PackedEvent` from portions, each of which repeats the event-level fields.
#[derive(Default)]
struct EventPacker {
    /// The event-level fields, taken from the first portion.
    event_fields: Option<RawJsonWriter>,
    /// The content lists seen so far, with their uncompressed members.
    content: BTreeMap<&'static str, Vec<String>>,
    lists: [CompressedStrings; LISTS.len()],
}

impl EventPacker {
    fn pack_document(&mut self, document: &Value<'_>) {
        let mut own = self.event_fields.is_none().then(RawJsonWriter::begin_event);
        for (key, value) in strip_event_wrapper(document).fields() {
            if let Some(list) = CONTENT.into_iter().find(|list| value.is_array() && *list == key) {
                self.add_members(list, value);
            } else if let Some(own) = &mut own {
                own.write_field(key, value.raw);
            }
        }
        self.event_fields = self.event_fields.take().or(own);
    }

    fn add_members(&mut self, list: &'static str, members: &Value<'_>) {
        let unpacked = self.content.entry(list).or_default();
        let mut packed = packed_list_index(list).and_then(|list| self.lists.get_mut(list));
        for member in members.members() {
            match &mut packed {
                Some(runs) => runs.push(member.raw),
                None => unpacked.push(member.raw.to_owned()),
            }
        }
    }

    fn finish(self) -> PackedEvent {
        let mut out = self.event_fields.unwrap_or_else(RawJsonWriter::begin_event);
        for (list, members) in self.content {
            out.write_field(list, &format!("[{}]", members.join(",")));
        }
        PackedEvent { outline: out.end_event().finish(), lists: Arc::new(self.lists) }
    }
}

/// An event as served to one caller. Attributes and objects after the first portion are compressed.
#[derive(Debug)]
pub struct PackedServedEvent {
    first: ServedEvent,
    members: CompressedStrings,
    /// Indices into `members`, by list and UUID.
    numbers: HashMap<(usize, ObjectUuid), usize>,
}

impl PackedServedEvent {
    /// Packs the portions of an event; `None` if there are none.
    pub fn of<E>(portions: impl IntoIterator<Item = Result<ServedEvent, E>>) -> Result<Option<Self>, E> {
        let mut members = CompressedStrings::default();
        let mut numbers = HashMap::new();
        let without_members = portions.into_iter().enumerate().map(|(portion, event)| {
            let mut event = event?;
            if portion > 0 {
                compress_members(&mut event, &mut members, &mut numbers);
            }
            Ok(event)
        });

        let first = ServedEvent::joined(without_members)?;
        Ok(first.map(|first| Self { first, members, numbers }))
    }

    /// The event without the members that are packed.
    pub(crate) fn outline(&self) -> &ServedEvent {
        &self.first
    }

    pub(crate) fn has_member(&self, list: &str, uuid: &ObjectUuid) -> bool {
        self.member_index(list, uuid).is_some()
    }

    /// Unpacks a member. Access in served order is fastest.
    pub(crate) fn unpack_member(&self, list: &str, uuid: &ObjectUuid) -> Option<Fields> {
        self.members.with_decompressed_string(self.member_index(list, uuid)?, |text| serde_json::from_str(text).ok())
    }

    fn member_index(&self, list: &str, uuid: &ObjectUuid) -> Option<usize> {
        self.numbers.get(&(packed_list_index(list)?, *uuid)).copied()
    }
}

/// Moves a portion's attributes and objects into `members`, and records their `indices` by list and UUID.
fn compress_members(
    portion: &mut ServedEvent,
    members: &mut CompressedStrings,
    indices: &mut HashMap<(usize, ObjectUuid), usize>,
) {
    for (list, key) in LISTS.into_iter().enumerate() {
        let Some(serde_json::Value::Array(elements)) = portion.fields_mut().get_mut(key) else { continue };
        for element in std::mem::take(elements) {
            let text = element.get("uuid").and_then(|uuid| uuid.as_str()).unwrap_or_default();
            if let Ok(uuid) = ObjectUuid::parse_hyphenated(text)
                && uuid.hyphenated() == text
            {
                indices.insert((list, uuid), members.len());
                members.push(&element.to_string());
            }
        }
    }
}

/// A list of strings, compressed in blocks (runs).
#[derive(Debug, Default)]
struct CompressedStrings {
    compressed: Vec<Box<[u8]>>,
    /// The run that is being filled.
    last: String,
    /// The run and byte range of each string.
    places: Vec<(usize, Range<usize>)>,
    /// The run that was read last, with its number.
    unpacked: Mutex<Option<(usize, String)>>,
}

impl CompressedStrings {
    fn len(&self) -> usize {
        self.places.len()
    }

    fn push(&mut self, text: &str) {
        if self.last.len() >= RUN_BYTES {
            self.compressed.push(compress_prepend_size(self.last.as_bytes()).as_slice().into());
            self.last.clear();
        }
        self.places.push((self.compressed.len(), self.last.len()..self.last.len() + text.len()));
        self.last.push_str(text);
    }

    /// Reads the string at `number`. Runs never leave this process, so a corrupt run panics instead of losing an element.
    fn with_decompressed_string<T>(&self, number: usize, read: impl FnOnce(&str) -> T) -> T {
        let (run, place) = self.places.get(number).cloned().expect("the text index is in range");
        let mut unpacked = self.unpacked.lock().unwrap_or_else(PoisonError::into_inner);
        unpacked.take_if(|(known, _)| *known != run);
        let text = if let Some(compressed) = self.compressed.get(run) {
            let unpack = || decompress_size_prepended(compressed).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            &unpacked.get_or_insert_with(|| (run, unpack().expect("a run compressed by this process is valid"))).1
        } else {
            &self.last
        };
        read(text.get(place).expect("the recorded range is within its run"))
    }
}

/// Parses a part of a document again, this time with the members of all its lists.
pub(crate) fn reparse_with_list_members(text: &str) -> Value<'_> {
    parse(text.as_bytes()).expect("a part of a parsed document is valid")
}

fn packed_list_index(list: &str) -> Option<usize> {
    LISTS.iter().position(|known| *known == list)
}
