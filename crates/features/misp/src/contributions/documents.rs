//! Stores the documents of drafts, reads them whole or in part, and adds elements without reading the others.

use std::collections::{BTreeSet, HashSet};
use std::mem::take;

use cresset_hub::access::{DraftProfile, SearchTerm};
use cresset_hub::publish::DraftBase;
use cresset_interop::misp::intake;
use cresset_interop::misp::served::ElementKind;
use cresset_misp_events::{ElementAddition, ElementList, PackedEvent, SplitEvent, join_event};
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::ATTRIBUTES_MAX;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;

use super::head::{DraftElement, DraftHead, DraftTerms, NO_POSITION, NewChunk, can_match_only_elements};
use super::queue::{DraftLayout, NewDocument};
use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, Result};

/// An event's own fields and some of its elements, marked as in the whole draft.
pub(crate) struct DraftPart {
    pub(crate) view: VerifiedView,
    /// The profile of the whole draft.
    pub(crate) profile: DraftProfile,
}

impl Contributions {
    /// Saves a document in place of the previous one. Without `marked`, its parsed form, it can only be read whole.
    pub(crate) fn save(
        &self,
        contribution: Contribution,
        document: Vec<u8>,
        marked: Option<CtiObject>,
    ) -> Result<ContributionEntry> {
        let contribution = Contribution { bytes: document.len() as u64, layout: None, ..contribution };
        let divided = marked.and_then(|marked| {
            let profile = self.publisher.build_draft_profile(&marked.units)?;
            Some(DraftHead::from_event(SplitEvent::of(&document)?, marked.units, &profile))
        });
        let Some((head, chunks)) = divided else {
            return self.queue.save(contribution, NewDocument { head: document, chunks: Vec::new(), index: None });
        };
        drop(document);
        self.save_draft_header_and_chunks(contribution, DraftLayout::default(), head, chunks)
    }

    /// Saves a head with new chunks, and keeps the chunks of `layout`.
    fn save_draft_header_and_chunks(
        &self,
        contribution: Contribution,
        layout: DraftLayout,
        mut head: DraftHead,
        chunks: Vec<NewChunk>,
    ) -> Result<ContributionEntry> {
        let mut index = None;
        if !chunks.is_empty() {
            let stored =
                layout.index.map_or(Ok(Some(DraftTerms::default())), |number| self.queue.load_decoded(number))?;
            let mut terms = stored.ok_or(StoreError::Inconsistent { what: "index of a draft" })?;
            terms.merge(&take(&mut head.terms));
            index = Some(codec::encode(&terms));
        }
        let document = NewDocument { head: codec::encode(&head), chunks, index };
        self.queue.save(Contribution { layout: Some(layout), ..contribution }, document)
    }

    /// The unfiltered document of an entry; `None` if it has none, or if any part of it is destroyed or lost.
    pub(crate) fn load_document(&self, entry: &ContributionEntry) -> Result<Option<Vec<u8>>, StoreError> {
        let (document, is_complete) = self.load_readable_document(entry)?;
        Ok(if is_complete { document } else { None })
    }

    /// As much of an entry's document as can be read, and whether that is all of it.
    pub(crate) fn load_readable_document(
        &self,
        entry: &ContributionEntry,
    ) -> Result<(Option<Vec<u8>>, bool), StoreError> {
        let Some(layout) = &entry.contribution.layout else { return Ok((self.queue.load_document(entry)?, true)) };
        let head = self.queue.load_decoded::<DraftHead>(entry.number.0)?;
        let base = match self.find_base_version(entry, layout)? {
            Some(base) => base.open()?,
            None => None,
        };
        let mut is_complete = head.is_some() && base.is_some() == layout.base.is_some();

        let mut elements = Vec::new();
        for (_, number) in &layout.chunks {
            let chunk = self.queue.load_decoded::<Vec<DraftElement>>(*number)?;
            is_complete &= chunk.is_some();
            elements.extend(chunk.into_iter().flatten());
        }

        let mut head = head.unwrap_or_else(DraftHead::empty);
        elements.append(&mut head.recent);
        Ok((assemble_document(&head, base, &elements, &[]), is_complete))
    }

    /// Whether a draft may have a term from each group.
    pub(crate) fn may_match(&self, entry: &ContributionEntry, groups: &[Vec<SearchTerm>]) -> Result<bool, StoreError> {
        entry
            .contribution
            .layout
            .as_ref()
            .map_or(Ok(true), |layout| self.chunked_draft_may_match(entry, layout, groups))
    }

    fn chunked_draft_may_match(
        &self,
        entry: &ContributionEntry,
        layout: &DraftLayout,
        groups: &[Vec<SearchTerm>],
    ) -> Result<bool, StoreError> {
        for terms in groups {
            if self.find_positions(entry, terms)?.is_some_and(|positions| positions.is_empty())
                && !self.find_base_version(entry, layout)?.map_or(Ok(false), |base| base.may_contain_any(terms))?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Loads just enough of a draft (a saved, unpublished MISP event) to answer a search: at least the elements
    /// that have any of the `terms`. Looking up one address then does not parse a huge event. Returns `None` if
    /// this shortcut does not work, and the draft must be read whole.
    pub(crate) fn load_draft_subset_for_terms(
        &self,
        entry: &ContributionEntry,
        terms: &[SearchTerm],
    ) -> Result<Option<DraftPart>, StoreError> {
        // The draft must be stored in pieces (have a layout), and no term may match the event as a whole.
        let Contribution { event, layout: Some(layout), .. } = &entry.contribution else { return Ok(None) };
        if !terms.iter().all(|term| can_match_only_elements(term, event)) {
            return Ok(None);
        }

        // Look the terms up in the draft's index, and load those elements. The head is the piece with the event's
        // own fields and its newest elements.
        let Some(positions) = self.find_positions(entry, terms)? else { return Ok(None) };
        let Some(mut head) = self.queue.load_decoded::<DraftHead>(entry.number.0)? else { return Ok(None) };
        let Some(elements) = self.load_elements(layout, take(&mut head.recent), &positions)? else { return Ok(None) };
        // A draft may be stored as additions to a published version (its base), whose matching elements we need
        // too.
        let base = match self.find_base_version(entry, layout)? {
            Some(base) => base.open_part(terms)?,
            None => None,
        };

        // There should be a base, but it cannot be opened.
        if base.is_some() != layout.base.is_some() {
            return Ok(None);
        }

        // Join the pieces into a small event, and derive its sharing restrictions.
        Ok(assemble_document(&head, base, &elements, &[])
            .and_then(|document| self.parse_and_mark_draft_subset(&head, &document)))
    }

    /// Loads a draft's elements at `positions`. Returns `None` if a chunk is unreadable.
    fn load_elements(
        &self,
        layout: &DraftLayout,
        recent: Vec<DraftElement>,
        positions: &BTreeSet<u32>,
    ) -> Result<Option<Vec<DraftElement>>, StoreError> {
        // The newest elements are in the head. Older ones are in chunks, of which only the relevant ones are read.
        let chunked_below = recent.first().map_or(NO_POSITION, |first| first.position);
        let chunks: BTreeSet<u64> =
            positions.range(..chunked_below).filter_map(|position| layout.find_chunk(*position)).collect();

        let is_selected = |element: &DraftElement| positions.contains(&element.position);
        let mut elements = Vec::from_iter(recent.into_iter().filter(is_selected));
        for number in chunks {
            let Some(chunk) = self.queue.load_decoded::<Vec<DraftElement>>(number)? else { return Ok(None) };
            elements.extend(chunk.into_iter().filter(is_selected));
        }
        Ok(Some(elements))
    }

    /// Marks the document of a part. `None` if the result could differ from marking the whole draft.
    fn parse_and_mark_draft_subset(&self, head: &DraftHead, document: &[u8]) -> Option<DraftPart> {
        let whole: DraftProfile = minicbor::decode(&head.profile).ok()?;
        let view = self.publisher.parse_draft_view(document).ok()?;
        let profile = whole.merge_part(self.publisher.build_draft_profile(view.units())?)?;
        Some(DraftPart { view, profile })
    }

    fn find_base_version(
        &self,
        entry: &ContributionEntry,
        layout: &DraftLayout,
    ) -> Result<Option<DraftBase<'_>>, StoreError> {
        layout.base.map_or(Ok(None), |version| self.publisher.find_draft_base(&entry.contribution.event, version))
    }

    /// The positions of the draft's own elements that may have any of the terms; `None` if its terms cannot be read.
    fn find_positions(
        &self,
        entry: &ContributionEntry,
        terms: &[SearchTerm],
    ) -> Result<Option<BTreeSet<u32>>, StoreError> {
        let Some(layout) = &entry.contribution.layout else { return Ok(Some(BTreeSet::new())) };
        let Some(recent) = self.queue.load_terms(entry.number.0, |head: DraftHead| head.terms)? else {
            return Ok(None);
        };
        let mut positions = recent.find_positions(terms);
        if let Some(number) = layout.index {
            let Some(index) = self.queue.load_terms(number, |index: DraftTerms| index)? else { return Ok(None) };
            positions.append(&mut index.find_positions(terms));
        }
        Ok(Some(positions))
    }

    /// Prepares an addition. Requires the event's lock.
    ///
    /// `None` if it needs the whole event: it is invalid, changes restrictions, reuses a UUID, or the event may have a term from each
    /// group of `duplicate`.
    pub(crate) fn prepare_patch(
        &self,
        entry: &ContributionEntry,
        addition: &ElementAddition,
        duplicate: Option<&[Vec<SearchTerm>]>,
        version: ObjectVersion,
    ) -> Result<Option<DraftPatch>> {
        let Some((layout, mut head)) = self.load_patch_target(entry)? else { return Ok(None) };
        let uuids = [Vec::from_iter(addition.uuids.iter().copied().map(SearchTerm::Element))];
        for groups in [Some(uuids.as_slice()), duplicate].into_iter().flatten() {
            if self.chunked_draft_may_match(entry, &layout, groups)? {
                return Ok(None);
            }
        }

        // Of the published version, only what every part contains is needed, so search it for no terms.
        let base = match self.find_base_version(entry, &layout)? {
            Some(base) => base.open_part(&[])?,
            None => None,
        };
        if base.is_some() != layout.base.is_some() {
            return Ok(None);
        }

        head.version = Some(version);
        Ok(self.build_patch_appending_elements(layout, head, base, addition))
    }

    /// Saves a patch. `contribution` has the size of the draft before it.
    pub(crate) fn save_patch(
        &self,
        mut contribution: Contribution,
        patch: DraftPatch,
    ) -> Result<(ContributionEntry, DraftPart)> {
        contribution.bytes += patch.added_bytes;
        Ok((self.save_draft_header_and_chunks(contribution, patch.layout, patch.head, patch.chunks)?, patch.part))
    }

    /// The entry's draft, or an empty one on top of its published version.
    fn load_patch_target(&self, entry: &ContributionEntry) -> Result<Option<(DraftLayout, DraftHead)>> {
        if let Some(layout) = &entry.contribution.layout {
            return Ok(self.queue.load_decoded::<DraftHead>(entry.number.0)?.map(|head| (layout.clone(), head)));
        }
        if entry.contribution.state != ContributionStatus::Published {
            return Ok(None);
        }

        let layout = DraftLayout { base: self.find_published_version(entry)?, ..DraftLayout::default() };
        let Some(base) = self.find_base_version(entry, &layout)? else { return Ok(None) };
        // A reference may already name a new element as the target of an attack.
        if base.may_contain_any(&[SearchTerm::Type(ElementKind::Reference.key().to_owned())])? {
            return Ok(None);
        }
        Ok(base.profile()?.map(|profile| (layout, DraftHead::from_base(base.unit_count(), &profile))))
    }

    /// Prepares a patch that appends elements to a draft MISP event without reading all the existing ones: computes
    /// their markings (sharing restrictions), and records them in `head`, the draft's summary and index. `base`
    /// comes from the published version that the draft extends, if any. Nothing is saved yet. Returns `None` if the
    /// whole event is needed after all.
    fn build_patch_appending_elements(
        &self,
        layout: DraftLayout,
        mut head: DraftHead,
        base: Option<VerifiedView>,
        addition: &ElementAddition,
    ) -> Option<DraftPatch> {
        // Compute the markings on a small stand-in event: the new elements, and the existing ones that could
        // restrict them.
        let change = SplitEvent::of(&addition.change)?;
        let new_members = Vec::from_iter(change.members.iter().map(|member| (member.list, member.text)));
        let assembled = assemble_document(&head, base, &[], &new_members)?;
        let document = intake::normalise(assembled, None).ok()?.document;
        let part = self.parse_and_mark_draft_subset(&head, &document)?;

        // Store the new elements as they were normalised, not as they were sent.
        let uuids: HashSet<ObjectUuid> = addition.uuids.iter().copied().collect();
        let SplitEvent { title, mut members, .. } = SplitEvent::of(&document)?;
        members.retain(|member| member.uuid.is_some_and(|uuid| uuids.contains(&uuid)));
        let chunks = head.append_if_unrestricted(&members, part.view.units())?;

        // Give up if the new elements did not all come through, or if the event nears its size limit, which only a
        // full parse checks.
        if members.len() != uuids.len() || head.fields > FIELDS_MAX {
            return None;
        }

        // The profile sums up the whole draft's markings, now including the new ones.
        head.profile = codec::encode(&part.profile);
        let added_bytes = members.iter().map(|member| member.text.len() as u64).sum();
        Some(DraftPatch { part, document, title, layout, head, chunks, added_bytes })
    }
}

/// Builds a document with the elements of the base, then the head's context and `stored` by position, then `new`.
fn assemble_document(
    head: &DraftHead,
    base: Option<VerifiedView>,
    stored: &[DraftElement],
    new: &[(ElementList, &str)],
) -> Option<Vec<u8>> {
    let mut own = Vec::from_iter(head.context.iter().chain(stored));
    own.sort_by_key(|element| element.position);
    let mut members = Vec::from_iter(own.into_iter().map(DraftElement::as_member));
    members.extend_from_slice(new);
    let Some(view) = base else { return join_event(&head.outline, head.version, &members).ok() };

    let rebuilt = PackedEvent::of_view(&view).ok()?;
    drop(view);
    let document = rebuilt.document();
    let base = SplitEvent::of(&document)?;
    let mut all = Vec::from_iter(base.members.iter().map(|member| (member.list, member.text)));
    all.extend_from_slice(&members);
    join_event(&base.outline, head.version, &all).ok()
}

/// A larger event is parsed whole for each addition, which checks the limits of an object.
const FIELDS_MAX: u64 = ATTRIBUTES_MAX as u64 * 3 / 4;

/// An addition that is marked, and not yet saved.
pub(crate) struct DraftPatch {
    /// The part of the event that has the new elements.
    pub(crate) part: DraftPart,
    /// The document of that part.
    pub(crate) document: Vec<u8>,
    pub(crate) title: String,
    layout: DraftLayout,
    head: DraftHead,
    chunks: Vec<NewChunk>,
    added_bytes: u64,
}
