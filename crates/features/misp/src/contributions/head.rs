//! How a draft's document is divided into a head, immutable chunks and an index of search terms
//! (`protocol-spec/cddl/storage.cddl`).
//!
//! The terms are stored encrypted, like the draft, so their hashes need no key.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem::take;
use std::ops::RangeInclusive;

use cresset_hub::access::{DraftProfile, SearchTerm};
use cresset_interop::fields::texts;
use cresset_interop::observable::{Observable, of_unit_in, readings, values_in};
use cresset_interop::passage::passages;
use cresset_interop::words::{beginning, each_word};
use cresset_misp_events::{ElementList, EventMember, SplitEvent, member_of};
use cresset_protocol::codec;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, MispSchema};
use cresset_protocol::object::units::Units;
use minicbor::{Decode, Encode};

/// The newest elements move from the head into a chunk once they have this size.
const CHUNK_BYTES: usize = 64 << 10;
/// Estimates the size of a published version without opening it.
const FIELDS_PER_UNIT: u64 = 16;

/// The part of a draft that every read needs and every addition rewrites.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct DraftHead {
    /// The event without attributes and objects. An empty event if the draft has a base.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) outline: Vec<u8>,
    /// Replaces the timestamp of the outline or base.
    #[n(1)]
    pub(super) version: Option<ObjectVersion>,
    /// An encoded [`DraftProfile`]. If another release cannot decode it, the draft is read whole.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(super) profile: Vec<u8>,
    /// The elements that every part contains: those that can restrict others, and those without a unique UUID.
    #[n(3)]
    pub(super) context: Vec<DraftElement>,
    /// The other elements that are in no chunk yet.
    #[n(4)]
    pub(super) recent: Vec<DraftElement>,
    /// The terms that are not in the index yet.
    #[n(5)]
    pub(super) terms: DraftTerms,
    /// The position of the next element.
    #[n(6)]
    next: u32,
    /// The number of fields in the whole event.
    #[n(7)]
    pub(super) fields: u64,
}

/// An attribute or object of a draft.
#[derive(Encode, Decode)]
pub(super) struct DraftElement {
    #[n(0)]
    pub(super) position: u32,
    #[n(1)]
    is_object: bool,
    #[n(2)]
    text: String,
}

/// An encoded chunk, with the position of its first element.
pub(super) type NewChunk = (u32, Vec<u8>);

impl DraftElement {
    pub(super) fn as_member(&self) -> (ElementList, &str) {
        (if self.is_object { ElementList::Objects } else { ElementList::Attributes }, &self.text)
    }
}

impl DraftHead {
    /// Divides a whole event, whose marked units are `units`.
    pub(super) fn from_event(event: SplitEvent<'_>, units: Units, profile: &DraftProfile) -> (Self, Vec<NewChunk>) {
        let mut head = Self { outline: event.outline, profile: codec::encode(profile), ..Self::default() };
        let mut context = head.index_units_and_find_restricted(&event.members, &units, Some(NO_POSITION));
        drop(units);

        let mut seen = HashSet::new();
        context.extend(event.members.iter().filter_map(|member| member.uuid).filter(|uuid| !seen.insert(*uuid)));
        let chunks = head.append_members_and_chunk(&event.members, &context);
        (head, chunks)
    }

    /// The head of an event without fields.
    pub(super) fn empty() -> Self {
        Self { outline: b"{}".to_vec(), ..Self::default() }
    }

    /// An empty patch of a published version with this many units.
    pub(super) fn from_base(units: u64, profile: &DraftProfile) -> Self {
        let fields = units.saturating_mul(FIELDS_PER_UNIT);
        Self { profile: codec::encode(profile), fields, ..Self::empty() }
    }

    /// Appends members, whose marked units are among `units`. `None` if one of them can restrict other elements.
    pub(super) fn append_if_unrestricted(
        &mut self,
        members: &[EventMember<'_>],
        units: &Units,
    ) -> Option<Vec<NewChunk>> {
        let restricted = self.index_units_and_find_restricted(members, units, None);
        let is_plain = restricted.is_empty() && !members.iter().any(|member| member.names_target);
        is_plain.then(|| self.append_members_and_chunk(members, &restricted))
    }

    /// Adds new `members` of a draft MISP event (attributes and objects) to its search index. Returns those that
    /// are more restricted than the event, such as a confidential address in a public report. `units` is the parsed
    /// event, split into pieces that each have their own sharing rules (marking). A unit that belongs to no new
    /// member is indexed at `default_position`, or skipped if that is `None`.
    fn index_units_and_find_restricted(
        &mut self,
        members: &[EventMember<'_>],
        units: &Units,
        default_position: Option<u32>,
    ) -> HashSet<ObjectUuid> {
        // The index refers to members by position, numbered on from the existing ones.
        let positions = self.assign_positions(members);

        // The first unit is the event itself. Derive from it which markings add no restriction.
        let unrestricted = units.first().map(|container| DraftProfile::unrestricted_markings(&container.marking));

        let mut terms = DraftTermCollector::default();
        let mut restricted = HashSet::new();
        for unit in units.iter() {
            let member = member_of(&unit);
            let Some(position) = member.and_then(|uuid| positions.get(&uuid).copied()).or(default_position) else {
                continue;
            };

            // Collect the unit's search terms, and count its fields towards the event's size limit.
            terms.add(&unit, position);
            self.fields += unit.attributes.len() as u64;

            let is_unrestricted = unrestricted.as_ref().is_some_and(|markings| markings.contains(&unit.marking));
            if !is_unrestricted {
                restricted.extend(member);
            }
        }

        self.terms.merge(&terms.finish());
        restricted
    }

    /// Numbers new members, continuing after the existing ones.
    fn assign_positions(&self, members: &[EventMember<'_>]) -> HashMap<ObjectUuid, u32> {
        let numbered = members.iter().zip(self.next..);
        numbered.filter_map(|(member, position)| Some((member.uuid?, position))).collect()
    }

    /// Appends `members` (attributes and objects) to a stored draft event. They collect in `self.recent`, and each
    /// time that reaches `CHUNK_BYTES` they move into a chunk that is never rewritten, which keeps later additions
    /// cheap. Returns the new chunks for the caller to store. Members whose UUID is in `context` stay out of the
    /// chunks.
    fn append_members_and_chunk(
        &mut self,
        members: &[EventMember<'_>],
        context: &HashSet<ObjectUuid>,
    ) -> Vec<NewChunk> {
        let mut chunks = Vec::new();
        let mut bytes: usize = self.recent.iter().map(|element| element.text.len()).sum();
        for member in members {
            let is_object = member.list == ElementList::Objects;
            let element = DraftElement { position: self.next, is_object, text: member.text.to_owned() };
            self.next += 1;

            // Some members are needed whenever any part of the draft is read: those that can restrict others, such
            // as by naming one as an attack's target, and those without a UUID.
            if member.names_target || member.uuid.is_none_or(|uuid| context.contains(&uuid)) {
                self.context.push(element);
                continue;
            }

            self.recent.push(element);
            bytes += member.text.len();
            if bytes >= CHUNK_BYTES {
                // A chunk is identified by the position of its first element.
                let full = take(&mut self.recent);
                chunks.extend(full.first().map(|first| (first.position, codec::encode(&full))));
                bytes = 0;
            }
        }
        chunks
    }
}

/// The position of terms that belong to no single element.
pub(super) const NO_POSITION: u32 = u32::MAX;

/// A hash of 8 bytes and a position of 4, both big-endian.
const POSTING_BYTES: usize = 12;
/// Words are also found by this many leading characters.
const WORD_PREFIX_CHARS: usize = 3;

/// Sorted postings, which are searched without decoding them.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(super) struct DraftTerms(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>);

/// Collects the postings of units.
#[derive(Default)]
struct DraftTermCollector {
    postings: Vec<(u64, u32)>,
    words: HashSet<String>,
    types: HashSet<String>,
}

impl DraftTerms {
    pub(super) fn byte_len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn merge(&mut self, other: &Self) {
        let mut merged = Vec::with_capacity(self.0.len() + other.0.len());
        let mut rest = self.postings();
        for posting in other.postings() {
            let (before, after) = rest.split_at(rest.partition_point(|known| known <= posting));
            merged.extend_from_slice(before.as_flattened());
            if before.last() != Some(posting) {
                merged.extend_from_slice(posting);
            }
            rest = after;
        }
        merged.extend_from_slice(rest.as_flattened());
        self.0 = merged;
    }

    /// The positions of the elements that may have any of the terms. A term that is not indexed yields [`NO_POSITION`].
    pub(super) fn find_positions(&self, terms: &[SearchTerm]) -> BTreeSet<u32> {
        let mut positions = BTreeSet::new();
        for term in terms {
            let Some(ranges) = compute_hash_ranges(term) else {
                positions.insert(NO_POSITION);
                continue;
            };
            for range in ranges {
                let first = self.postings().partition_point(|posting| decode_posting(posting).0 < *range.start());
                let found = self.postings().iter().skip(first).map(decode_posting);
                positions.extend(found.take_while(|(hash, _)| range.contains(hash)).map(|(_, position)| position));
            }
        }
        positions
    }

    fn postings(&self) -> &[[u8; POSTING_BYTES]] {
        self.0.as_chunks::<POSTING_BYTES>().0
    }
}

impl DraftTermCollector {
    /// Adds a unit of the element at `position`.
    fn add(&mut self, unit: &Unit, position: u32) {
        for passage in passages(&MispSchema, unit) {
            each_word(&passage.text, |word, _| {
                if !self.words.contains(word) {
                    self.words.insert(word.to_owned());
                }
            });
        }

        if unit.kind == UnitKind::Tag {
            let tags = texts(&MispSchema, unit, FieldRoles::LABEL);
            self.postings.extend(tags.map(|tag| (hash_name("tag", &tag), NO_POSITION)));
            return;
        }

        self.types.insert(unit.type_name.clone());
        self.postings.extend(unit.uuid.map(|uuid| (hash_element(&uuid), position)));

        // A URL percent-encodes `É` and `é` differently, and a search compares them in lower case.
        let folded = values_in(&MispSchema, unit).filter(|value| !value.is_ascii());
        let folded = folded.flat_map(|value| readings(&value.to_lowercase()));
        let values = of_unit_in(&MispSchema, unit).into_iter().chain(folded);
        self.postings.extend(values.map(|value| (hash_value(&value), position)));
    }

    fn finish(mut self) -> DraftTerms {
        self.postings.extend(self.words.iter().map(|word| (hash_word(word), NO_POSITION)));
        self.postings.extend(self.types.iter().map(|name| (hash_name("type", name), NO_POSITION)));
        self.postings.sort_unstable();
        self.postings.dedup();

        let mut bytes = Vec::with_capacity(self.postings.len() * POSTING_BYTES);
        for (hash, position) in self.postings {
            bytes.extend_from_slice(&hash.to_be_bytes());
            bytes.extend_from_slice(&position.to_be_bytes());
        }
        DraftTerms(bytes)
    }
}

/// Whether only single elements of `event` can match a term, and not the event as a whole.
pub(super) fn can_match_only_elements(term: &SearchTerm, event: &ObjectUuid) -> bool {
    match term {
        SearchTerm::Exact(_) => true,
        SearchTerm::Element(uuid) => uuid != event,
        _ => false,
    }
}

/// A draft that has the term has a hash in one of these ranges. `None` if the term is not indexed.
fn compute_hash_ranges(term: &SearchTerm) -> Option<Vec<RangeInclusive<u64>>> {
    let exactly = |hash: u64| hash..=hash;
    let with_prefix = |hash: u64| combine_hashes(hash, 0)..=combine_hashes(hash, u64::MAX);

    Some(match term {
        SearchTerm::Exact(text) => readings(text).map(|value| exactly(hash_value(&value))).collect(),
        SearchTerm::Tag(name) => vec![exactly(hash_name("tag", name))],
        SearchTerm::Type(name) => vec![exactly(hash_name("type", name))],
        SearchTerm::Element(uuid) => vec![exactly(hash_element(uuid))],
        SearchTerm::Words(phrase) => {
            let mut words = phrase.words();
            let prefix = if phrase.is_prefix() { words.next_back() } else { None };
            let prefix = prefix.filter(|prefix| prefix.chars().count() >= WORD_PREFIX_CHARS);
            match words.max_by_key(|word| word.len()) {
                Some(word) => vec![exactly(hash_word(word))],
                None => vec![with_prefix(hash_word(prefix?))],
            }
        }
        _ => return None,
    })
}

fn decode_posting(posting: &[u8; POSTING_BYTES]) -> (u64, u32) {
    let [hash @ .., a, b, c, d] = *posting;
    (u64::from_be_bytes(hash), u32::from_be_bytes([a, b, c, d]))
}

fn hash_value(value: &Observable) -> u64 {
    hash("value", &value.index_key().levels.pop().unwrap_or_default().0)
}

fn hash_name(kind: &str, name: &str) -> u64 {
    hash(kind, name.trim().to_lowercase().as_bytes())
}

fn hash_element(uuid: &ObjectUuid) -> u64 {
    // Stored drafts were indexed with this hash, which has a part for the first six bytes.
    let [a, b, c, d, e, f, ..] = uuid.0;
    combine_hashes(hash("element", &[a, b, c, d, e, f]), hash("element", &uuid.0))
}

fn hash_word(word: &str) -> u64 {
    combine_hashes(hash("word", beginning(word, WORD_PREFIX_CHARS).as_bytes()), hash("word", word.as_bytes()))
}

/// Combines two hashes so that all terms with the same prefix form one range.
fn combine_hashes(prefix: u64, whole: u64) -> u64 {
    (prefix & (u64::MAX << 32)) | (whole >> 32)
}

fn hash(kind: &str, value: &[u8]) -> u64 {
    NATIVE.digest(&[kind.as_bytes(), value]).first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
