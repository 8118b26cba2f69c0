//! How a draft's document is divided into a head, immutable chunks and an index (`protocol-spec/cddl/storage.cddl`).

use std::collections::{HashMap, HashSet};
use std::mem::take;

use cresset_hub::access::DraftProfile;
use cresset_interop::misp::server::{ElementList, EventMember, SplitEvent, member_of};
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::units::Units;
use minicbor::{Decode, Encode};

use super::terms::{DraftTermCollector, DraftTerms, NO_POSITION};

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
