//! Adds attributes and objects to a draft or a published event without reading its other elements.

use std::collections::HashSet;

use cresset_hub::access::SearchTerm;
use cresset_interop::misp::intake;
use cresset_interop::misp::server::{ElementAddition, ElementKind, SplitEvent};
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::ATTRIBUTES_MAX;
use cresset_protocol::object::view::VerifiedView;

use super::contribution::DraftLayout;
use super::documents::{DraftPart, assemble_document};
use super::head::{DraftHead, NewChunk};
use super::{Contribution, ContributionEntry, ContributionStatus, Contributions, Result};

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

impl Contributions {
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
        if self.may_duplicate_existing_elements(entry, &layout, addition, duplicate)? {
            return Ok(None);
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

    /// Returns whether the event may already have one of the new UUIDs, or a term from each group of `duplicate`.
    fn may_duplicate_existing_elements(
        &self,
        entry: &ContributionEntry,
        layout: &DraftLayout,
        addition: &ElementAddition,
        duplicate: Option<&[Vec<SearchTerm>]>,
    ) -> Result<bool> {
        let uuids = Vec::from_iter(addition.uuids.iter().copied().map(SearchTerm::Element));
        if self.chunked_draft_may_match(entry, layout, &[uuids])? {
            return Ok(true);
        }

        let Some(groups) = duplicate else { return Ok(false) };
        Ok(self.chunked_draft_may_match(entry, layout, groups)?)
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
