//! Lists of events that mix published ones with drafts, and lookups of single elements in them.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use cresset_hub::access::{ALL_OBJECTS, ObjectHandle};
use cresset_interop::misp::server::{Element, ElementKind, EventName, IndexEntry, ServedEvent, Target};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{EventReader, EventView};
use crate::contributions::{ContributionError, Entry};
use crate::ids::lowest_uuid;

/// Which events a list has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// Published events as policy serves them: for servers that pull, and for exports.
    Published,
    /// The same with drafts in place of their published versions.
    WithDrafts,
    /// The same, and published events whole where the account is their author.
    AsAuthor,
    /// Of these, the events of the account's organisation.
    Own,
}

/// An event in a list.
pub(crate) struct Listed<'l, 'a> {
    /// Its index line.
    pub(crate) line: Arc<IndexEntry>,
    reader: &'l EventReader<'a>,
    handle: &'l ObjectHandle,
    draft: Option<&'l Entry>,
}

/// An element with the portion of its event that holds it.
pub(crate) struct Located {
    pub(crate) event: ServedEvent,
    pub(crate) kind: ElementKind,
    pub(crate) uuid: ObjectUuid,
}

type Visit<'v, 'a> = &'v mut dyn FnMut(&Listed<'_, 'a>) -> Result<ControlFlow<()>, ContributionError>;

impl Listed<'_, '_> {
    pub(crate) fn uuid(&self) -> &ObjectUuid {
        &self.handle.object.uuid
    }

    /// Its content.
    pub(crate) fn open(&self) -> Result<Option<EventView>, StoreError> {
        self.draft.map_or_else(|| self.reader.content(self.handle), |entry| self.reader.draft(entry))
    }

    /// Whether it is worth opening in search of an element.
    fn may_have(&self, kind: ElementKind, name: EventName) -> bool {
        if kind != ElementKind::Attribute {
            return self.line.has_element(&|found, uuid| found == kind && name.is_of(uuid));
        }
        lowest_uuid(name)
            .is_some_and(|from| self.reader.objects.may_contain(self.handle, &from, |uuid| name.is_of(uuid)))
    }
}

impl Located {
    pub(crate) fn element(&self) -> Option<Element<'_>> {
        self.event.find(self.kind, EventName::Uuid(self.uuid))
    }

    /// The element as something to annotate.
    pub(crate) fn target(&self) -> Option<Target> {
        Some(self.event.target(&self.element()?))
    }

    fn of(event: &EventView, kind: ElementKind, name: EventName) -> Option<Self> {
        event.readable().find_map(|portion| {
            let uuid = portion.find(kind, name)?.uuid()?;
            Some(Self { event: portion.into_owned(), kind, uuid })
        })
    }
}

impl<'a> EventReader<'a> {
    /// Visits the events in a range of UUIDs: drafts first, in the order in which they were saved.
    pub(crate) fn each_listed(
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
        let mut show = |handle: &ObjectHandle| {
            let own = match listing {
                Listing::AsAuthor | Listing::Own if handle.origin == self.events.hub.id() => {
                    self.contributions().queue.find(&handle.object.uuid, &self.account.organisation.uuid)?
                }
                _ => None,
            };
            let own = own.filter(|entry| entry.contribution.published.is_some());
            let author = own.map(|entry| self.for_version(&entry, handle));
            if drafted.contains(&handle.object.uuid) || (listing == Listing::Own && author.is_none()) {
                return Ok(ControlFlow::Continue(()));
            }
            let reader = author.as_ref().unwrap_or(self);
            let Some(line) = reader.index_line(handle)? else { return Ok(ControlFlow::Continue(())) };
            visit(&Listed { line, reader, handle, draft: None })
        };
        let mut failure = None;
        self.scan(range.clone(), &mut |handle| {
            Ok(show(&handle).unwrap_or_else(|error| {
                failure = Some(error);
                ControlFlow::Break(())
            }))
        })?;
        failure.map_or(Ok(()), Err)
    }

    /// One event as a list has it.
    pub(crate) fn listed(&self, listing: Listing, event: ObjectUuid) -> Result<Option<EventView>, ContributionError> {
        let mut found = None;
        self.each_listed(listing, &(event..=event), &mut |listed| {
            found = listed.open()?;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(found)
    }

    /// Visits the drafts only.
    pub(super) fn each_draft(
        &self,
        range: &RangeInclusive<ObjectUuid>,
        visit: Visit<'_, 'a>,
    ) -> Result<(), ContributionError> {
        for entry in self.open_contributions(range)? {
            let Some(line) = self.draft_line(&entry)? else { continue };
            let listed =
                Listed { line: Arc::new(line), reader: self, handle: &self.draft_handle(&entry), draft: Some(&entry) };
            if !self.is_overtaken(&entry)? && visit(&listed)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Finds an element by its own UUID or numeric id, which is how clients name it.
    pub(crate) fn locate(
        &self,
        listing: Listing,
        kind: ElementKind,
        name: EventName,
    ) -> Result<Option<Located>, ContributionError> {
        let name = self.events.ids.resolve(name)?;
        if kind == ElementKind::Event {
            let own = self.own_contribution(name)?;
            let is_own = own.map_or(Ok(false), |entry| self.is_overtaken(&entry).map(|is_lost| !is_lost))?;
            let event = if is_own || listing != Listing::Own { self.current(name)? } else { None };
            return Ok(event.and_then(|event| Located::of(&event, kind, EventName::Uuid(*event.uuid()))));
        }
        let mut found = None;
        self.each_listed(listing, &ALL_OBJECTS, &mut |listed| {
            if listed.may_have(kind, name) {
                found = listed.open()?.and_then(|event| Located::of(&event, kind, name));
            }
            Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }
}
