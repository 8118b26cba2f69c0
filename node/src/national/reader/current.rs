//! Events as their caller works with them: with the drafts of its organisation, and whole where it is their author.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use cresset_interop::misp::server::{
    Element, ElementKind, EventName, IndexEntry, ServedEvent, Target, annotation_events, is_annotation_event,
};
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::{Reader, Shown};
use crate::national::contributions::{ContributionError, Entry, State};
use crate::national::shelf::Shelf;

/// Every UUID.
pub(in crate::national) const ALL_EVENTS: RangeInclusive<ObjectUuid> = ObjectUuid([0; 16])..=ObjectUuid([u8::MAX; 16]);

/// Which events a caller is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::national) enum Listing {
    /// What is published, as policy serves it: for servers that pull, and for exports.
    Published,
    /// The same with drafts in the place of their published versions.
    WithDrafts,
    /// The same, and published events whole where the caller is their author.
    AsAuthor,
    /// Of these, the events of the caller's organisation.
    Own,
}

/// An event in a listing.
pub(in crate::national) struct Listed<'l, 'a> {
    /// Its index line.
    pub(in crate::national) line: Arc<IndexEntry>,
    reader: &'l Reader<'a>,
    record: &'l ObjectRecord,
    draft: Option<&'l Entry>,
}

impl Listed<'_, '_> {
    pub(in crate::national) fn uuid(&self) -> &ObjectUuid {
        &self.record.object.uuid
    }

    /// Its content.
    pub(in crate::national) fn open(&self) -> Result<Option<Shown>, StoreError> {
        self.draft.map_or_else(|| self.reader.content(self.record), |entry| self.reader.draft(entry))
    }

    /// Whether it is worth opening in search of an element.
    fn may_have(&self, kind: ElementKind, name: EventName) -> bool {
        if kind != ElementKind::Attribute {
            return self.line.has_element(&|found, uuid| found == kind && name.is_of(uuid));
        }
        let shelf = if self.draft.is_some() { &self.reader.side.drafts } else { &self.reader.side.shelf };
        shelf.get(&self.record.object).is_none_or(|card| card.attributes(name).next().is_some())
    }
}

/// An element with the portion of its event that has it.
pub(in crate::national) struct Located {
    pub(in crate::national) event: ServedEvent,
    pub(in crate::national) kind: ElementKind,
    pub(in crate::national) uuid: ObjectUuid,
}

impl Located {
    pub(in crate::national) fn element(&self) -> Option<Element<'_>> {
        self.event.find(self.kind, EventName::Uuid(self.uuid))
    }

    /// The element as something to annotate.
    pub(in crate::national) fn target(&self) -> Option<Target> {
        Some(self.event.target(&self.element()?))
    }

    fn of(event: &Shown, kind: ElementKind, name: EventName) -> Option<Self> {
        event.readable().find_map(|portion| {
            let uuid = portion.find(kind, name)?.uuid()?;
            Some(Self { event: portion.into_owned(), kind, uuid })
        })
    }
}

type Visit<'v, 'a> = &'v mut dyn FnMut(&Listed<'_, 'a>) -> Result<ControlFlow<()>, ContributionError>;

impl<'a> Reader<'a> {
    /// A reader of annotation events if this is one, else of ordinary events.
    pub(in crate::national) fn for_event(&self, event: &ObjectUuid) -> Self {
        Self { of_annotations: is_annotation_event(event), ..self.clone() }
    }

    /// Whether an event is of the sort that this reader reads.
    pub(in crate::national) fn covers(&self, event: &ObjectUuid) -> bool {
        is_annotation_event(event) == self.of_annotations
    }

    /// Whether a scan in the order of UUIDs is past everything that this reader reads.
    pub(super) fn is_past(&self, event: &ObjectUuid) -> bool {
        self.of_annotations && event > annotation_events(None).end()
    }

    /// Whether the caller is an author of a contribution, and reads it in order to work on it. Exports get no more than policy serves.
    pub(in crate::national) fn is_author(&self, entry: &Entry) -> bool {
        self.surface == Surface::Misp && entry.of.authors().contains(&self.account.id)
    }

    /// The reader for one contribution's own document, and for nothing else: it shows an author all of it.
    pub(in crate::national) fn for_document(&self, entry: &Entry) -> Self {
        Self { shows_all: self.is_author(entry), ..self.clone() }
    }

    /// The same for a stored version. One that an operator published later is not the author's.
    fn for_version(&self, entry: &Entry, record: &ObjectRecord) -> Self {
        let is_theirs = record.origin == self.side.parts.me && entry.of.out == Some(record.object.version);
        Self { shows_all: is_theirs && self.is_author(entry), ..self.clone() }
    }

    /// The published version of an event of the caller's organisation.
    pub(in crate::national) fn own_published(&self, entry: &Entry) -> Result<Option<Shown>, StoreError> {
        self.newest(&entry.of.event)?.map_or(Ok(None), |record| self.for_version(entry, &record).content(&record))
    }

    /// Whether the caller, who has just been shown a contribution, saw all of it. Clearance for TLP:RED makes nobody an author: it can end.
    pub(in crate::national) fn saw_all(&self, entry: &Entry) -> Result<bool, StoreError> {
        let (shelf, record, reader): (&Shelf, _, _) = match entry.of.state {
            State::Published => {
                let Some(record) = self.newest(&entry.of.event)? else { return Ok(false) };
                let reader = self.for_version(entry, &record);
                (&self.side.shelf, record, reader)
            }
            _ => (&self.side.drafts, entry.stand_in(&self.side.parts), self.for_document(entry)),
        };
        let is_open = shelf.get(&record.object).is_some_and(|card| {
            let is_plain = |duties: &Option<BTreeSet<_>>| duties.as_ref().is_some_and(BTreeSet::is_empty);
            card.classes.iter().all(|class| class.tlp != Tlp::Red)
                && self.verdict(&record, &card).is_some_and(|verdict| verdict.0.iter().all(is_plain))
        });
        Ok(reader.shows_all || is_open)
    }

    fn newest(&self, event: &ObjectUuid) -> Result<Option<ObjectRecord>, StoreError> {
        let mut newest = None;
        self.each_served(event, &mut |record| {
            newest = (record.object.uuid == *event).then_some(record);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(newest)
    }

    /// Visits the events in a range of UUIDs: drafts first, in the order in which they were saved.
    pub(in crate::national) fn each_listed(
        &self,
        listing: Listing,
        range: &RangeInclusive<ObjectUuid>,
        visit: Visit<'_, 'a>,
    ) -> Result<(), ContributionError> {
        let mut drafted = BTreeSet::new();
        if listing != Listing::Published {
            let mut is_done = false;
            self.each_draft(range, &mut |listed| {
                drafted.insert(*listed.uuid());
                visit(listed).inspect(|next| is_done = next.is_break())
            })?;
            if is_done {
                return Ok(());
            }
        }
        let (parts, mut failure) = (self.parts(), None);
        let mut show = |record: &ObjectRecord| {
            let own = match listing {
                Listing::AsAuthor | Listing::Own if record.origin == parts.me => {
                    parts.contributions.find(&parts.store, &record.object.uuid, &self.account.organisation.uuid)?
                }
                _ => None,
            };
            let author = own.filter(|entry| entry.of.out.is_some()).map(|entry| self.for_version(&entry, record));
            if drafted.contains(&record.object.uuid) || (listing == Listing::Own && author.is_none()) {
                return Ok(ControlFlow::Continue(()));
            }
            let reader = author.as_ref().unwrap_or(self);
            let Some(line) = reader.entry(record)? else { return Ok(ControlFlow::Continue(())) };
            visit(&Listed { line, reader, record, draft: None })
        };
        self.each_served(range.start(), &mut |record| {
            if !range.contains(&record.object.uuid) {
                return Ok(ControlFlow::Break(()));
            }
            Ok(show(&record).unwrap_or_else(|error| {
                failure = Some(error);
                ControlFlow::Break(())
            }))
        })?;
        failure.map_or(Ok(()), Err)
    }

    /// One event as a listing has it.
    pub(in crate::national) fn listed(
        &self,
        listing: Listing,
        event: ObjectUuid,
    ) -> Result<Option<Shown>, ContributionError> {
        let mut found = None;
        self.each_listed(listing, &(event..=event), &mut |listed| {
            found = listed.open()?;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// The drafts alone.
    pub(in crate::national) fn each_draft(
        &self,
        range: &RangeInclusive<ObjectUuid>,
        visit: Visit<'_, 'a>,
    ) -> Result<(), ContributionError> {
        for entry in self.open_contributions(range)? {
            let Some(line) = self.draft_line(&entry)? else { continue };
            let listed = Listed {
                line: Arc::new(line),
                reader: self,
                record: &entry.stand_in(self.parts()),
                draft: Some(&entry),
            };
            if !self.is_overtaken(&entry)? && visit(&listed)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Finds an element by its own UUID or number, which is how clients name them.
    pub(in crate::national) fn locate(
        &self,
        listing: Listing,
        kind: ElementKind,
        name: EventName,
    ) -> Result<Option<Located>, ContributionError> {
        let name = self.side.resolve(name)?;
        if kind == ElementKind::Event {
            let own = self.own_contribution(name)?;
            let is_own = own.map_or(Ok(false), |entry| self.is_overtaken(&entry).map(|is_lost| !is_lost))?;
            let event = if is_own || listing != Listing::Own { self.current(name)? } else { None };
            return Ok(event.and_then(|event| Located::of(&event, kind, EventName::Uuid(*event.uuid()))));
        }
        let mut found = None;
        self.each_listed(listing, &ALL_EVENTS, &mut |listed| {
            if listed.may_have(kind, name) {
                found = listed.open()?.and_then(|event| Located::of(&event, kind, name));
            }
            Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }
}
