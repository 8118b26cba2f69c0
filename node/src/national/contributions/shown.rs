//! What a caller sees of drafts and contributions: those of the own organisation, and of these what policy serves to the caller, as
//! of everything else. Only [authors](super::authors) see more.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;

use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::{EventName, IndexEntry, ServedEvent, first_uuid};
use cresset_protocol::ids::{LeafIndex, ObjectRoot, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStanding};
use serde_json::Value;

use super::document::{draft, view_of};
use super::{Contribution, ContributionError, Entry, State, settle, settle_with_document};
use crate::national::reader::{ALL_EVENTS, Opened, Reader, Shown};
use crate::national::shelf::Card;
use crate::parts::Parts;

/// What the caller's organisation works on, as far as the caller sees it, by event.
#[derive(Default)]
pub(in crate::national) struct Drafts {
    /// An index line for each that stands in the list of events.
    pub(in crate::national) lines: BTreeMap<ObjectUuid, IndexEntry>,
    /// What is said of the others: events that somebody else published, and the caller sees, stand there in their place.
    pub(in crate::national) overtaken: BTreeMap<ObjectUuid, Value>,
}

impl Reader<'_> {
    /// The contribution that an event of the caller's organisation is, whether the caller sees it or not.
    pub(in crate::national) fn own_contribution(&self, name: EventName) -> Result<Option<Entry>, ContributionError> {
        let (parts, name) = (self.parts(), self.side().resolve(name)?);
        let is_it = |of: &Contribution| name.is_of(&of.event) && self.is_own(of);
        let entry = match name {
            EventName::Uuid(uuid) => {
                parts.contributions.find(&parts.store, &uuid, &self.account().organisation.uuid)?
            }
            EventName::Number(number) if first_uuid(number).is_none() => None,
            EventName::Number(_) => parts.contributions.list(&parts.store, is_it)?.into_iter().next(),
        };
        entry.filter(|entry| self.is_own(&entry.of)).map_or(Ok(None), |entry| settle_with_document(parts, entry))
    }

    /// Everything that the caller's organisation works on.
    pub(in crate::national) fn drafts(&self) -> Result<Drafts, ContributionError> {
        let mut drafts = Drafts::default();
        for entry in self.open_contributions(&ALL_EVENTS)? {
            let Some(line) = self.draft_line(&entry)? else { continue };
            match self.is_overtaken(&entry)? {
                true => drop(drafts.overtaken.insert(entry.of.event, entry.of.standing_overtaken())),
                false => drop(drafts.lines.insert(entry.of.event, line)),
            }
        }
        Ok(drafts)
    }

    /// Its entries with a document in a range of UUIDs, in the order in which they were saved.
    pub(in crate::national) fn open_contributions(
        &self,
        range: &RangeInclusive<ObjectUuid>,
    ) -> Result<Vec<Entry>, ContributionError> {
        let (parts, mut open) = (self.parts(), Vec::new());
        for entry in parts.contributions.open(&parts.store, |of| range.contains(&of.event) && self.is_own(of))? {
            open.extend(settle(parts, entry)?.filter(|entry| entry.of.state != State::Published));
        }
        open.sort_by_key(|entry| entry.number);
        Ok(open)
    }

    /// The index line of one of them.
    pub(in crate::national) fn draft_line(&self, entry: &Entry) -> Result<Option<IndexEntry>, StoreError> {
        let record = entry.stand_in(self.parts());
        Ok(match self.for_document(entry).entry_on(self.drafts_shelf(), &record, || self.open_draft(entry))? {
            Some(line) => Some(line.to_draft(entry.of.standing())),
            None => self.undisclosed(entry).as_ref().map(IndexEntry::from),
        })
    }

    /// Versions of all events that the caller's organisation changes, as their source has them.
    pub(in crate::national) fn own_versions(&self) -> Result<HashMap<ObjectUuid, u64>, ContributionError> {
        let (parts, mut own) = (self.parts(), HashMap::new());
        let drafts = self.drafts()?.lines;
        for entry in parts.contributions.list(&parts.store, |of| self.is_own(of))? {
            let Contribution { event, version, source_version, .. } = entry.of;
            // How new a colleague's event is that the caller does not see is not for the caller.
            if (drafts.contains_key(&event) || self.is_author(&entry) || self.sees(&event)?)
                && !self.is_overtaken(&entry)?
            {
                own.insert(event, source_version.unwrap_or(version).0);
            }
        }
        Ok(own)
    }

    /// What the caller sees of a contribution that has a document. Whoever changed it last hears how far it has come, also where
    /// policy shows the event to others only.
    pub(in crate::national) fn draft(&self, entry: &Entry) -> Result<Option<Shown>, StoreError> {
        let shown = match self.open_draft(entry)? {
            Some((view, card)) => self.for_document(entry).show(&entry.stand_in(self.parts()), view, &card)?,
            None => None,
        };
        let shown = shown.map(|event| event.into_draft(entry.of.standing()));
        Ok(shown.or_else(|| self.undisclosed(entry).map(Shown::from)))
    }

    fn undisclosed(&self, entry: &Entry) -> Option<ServedEvent> {
        let Contribution { event, version, account, .. } = entry.of;
        let is_author = account == self.account().id;
        let stub = || ServedEvent::undisclosed(event, version).with_id(self.side().number_of(&event));
        is_author.then(|| stub().into_draft(entry.of.standing()))
    }

    /// An event as the caller may see it now: with what its own organisation is changing in it, or as it is out.
    pub(in crate::national) fn current(&self, name: EventName) -> Result<Option<Shown>, ContributionError> {
        let entry = match self.own_contribution(name)? {
            Some(entry) if entry.of.state == State::Published => return Ok(self.own_published(&entry)?),
            Some(entry) => entry,
            None => return Ok(self.event(name)?),
        };
        let draft = self.draft(&entry)?;
        if draft.is_some() && !self.is_overtaken(&entry)? {
            return Ok(draft);
        }
        // A draft that is hidden from the caller hides nothing that is out.
        Ok(match (self.event(EventName::Uuid(entry.of.event))?, draft) {
            (Some(event), Some(draft)) => Some(event.in_place_of(&draft, entry.of.standing_overtaken())),
            (event, draft) => event.or(draft),
        })
    }

    fn is_own(&self, of: &Contribution) -> bool {
        of.organisation == self.account().organisation.uuid && self.covers(&of.event)
    }

    fn open_draft(&self, entry: &Entry) -> Result<Option<Opened>, StoreError> {
        let parts = self.parts();
        let Some(document) = draft(parts, entry)? else { return Ok(None) };
        match view_of(parts, &document) {
            Ok(view) => {
                let object = entry.stand_in(parts).object;
                if self.drafts_shelf().get(&object).is_none() {
                    self.side().register_event(&view);
                }
                Ok(Card::of(&view, &parts.publisher.detectors.sources)
                    .map(|card| (view, self.drafts_shelf().keep(object, card))))
            }
            Err(error) => {
                tracing::warn!(event = %entry.of.event.hyphenated(), %error, "a draft cannot be read any more: not shown");
                Ok(None)
            }
        }
    }
}

impl Entry {
    /// The record that an own event gets when it is published, as far as readers look at it.
    pub(in crate::national) fn stand_in(&self, parts: &Parts) -> ObjectRecord {
        let Contribution { event, version, since, .. } = self.of;
        ObjectRecord {
            // Each document has a number of its own.
            object: ObjectRef { uuid: event, version, log: parts.log.id, index: LeafIndex(self.number.0) },
            origin: parts.me,
            standing: ObjectStanding::Own,
            stored: since,
            object_root: ObjectRoot([0; 32]),
            header: None,
            format: MISP_MEDIA_TYPE.to_owned(),
            title: String::new(),
            marking: Vec::new(),
            units: 0,
            data_key: None,
            observables: Vec::new(),
            retain_until: None,
        }
    }
}
