//! Sightings as one caller gets and adds them: of attributes that it sees, and with who reported them as far as that is its business.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::ControlFlow;

use cresset_hub::catalog::observables::candidates;
use cresset_hub::sightings::{self, Reported, Reporter};
use cresset_interop::misp::server::{
    ElementKind, EventName, Fields, Organisation, ServedSighting, SightingReport, first_uuid, portable_uuid,
};
use cresset_interop::observable::{Sought, spellings};
use cresset_interop::sightings::Sighting;
use cresset_policy::{MarkingClass, Obligation};
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;
use serde_json::Value;

use super::{ALL_EVENTS, Listing, Reader, Shown};
use crate::national::contributions::ContributionError;
use crate::national::{host, hub_uuid};

/// Attributes with one value that get a sighting.
const PLACES_MAX: usize = 1_000;
/// Sightings with one number that are looked at.
const NAMESAKES_MAX: usize = 16;

/// An attribute in its event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::national) struct Place {
    pub(in crate::national) event: ObjectUuid,
    pub(in crate::national) attribute: ObjectUuid,
}

impl Reader<'_> {
    /// Whether somebody still waits for the answer.
    pub(in crate::national) fn is_awaited(&self) -> bool {
        self.asker.strong_count() > 0
    }

    /// What was seen of an event, as far as the caller sees it.
    pub(in crate::national) fn sightings(&self, uuid: &ObjectUuid) -> Result<Vec<ServedSighting>, StoreError> {
        let mut newest = None;
        self.each_served(uuid, &mut |record| {
            newest = (record.object.uuid == *uuid).then_some(record);
            Ok(ControlFlow::Break(()))
        })?;
        let Some(record) = newest else { return Ok(Vec::new()) };
        let mut reporters = Reporters::new(self);
        let seen = self.seen(&record, &mut reporters)?;
        self.register_sightings(&seen);
        Ok(seen.into_iter().filter_map(|reported| reporters.serve(reported)).collect())
    }

    /// The same for an event as its caller works with it: with what its organisation has seen of attributes that are not published.
    pub(in crate::national) fn current_sightings(
        &self,
        event: &Shown,
    ) -> Result<Vec<ServedSighting>, ContributionError> {
        let (parts, organisation) = (self.parts(), self.account().organisation.uuid);
        let mut served = self.sightings(event.uuid())?;
        if parts.contributions.find(&parts.store, event.uuid(), &organisation)?.is_none() {
            return Ok(served);
        }
        // Those of others may be about a hidden event with the same UUID.
        let known: HashSet<ObjectUuid> = served.iter().map(|served| served.sighting.uuid).collect();
        let mut own = sightings::of_event(&parts.store, event.uuid())?;
        own.retain(|one| {
            !known.contains(&one.sighting.uuid)
                && matches!(one.reporter, Reporter::Account { organisation: of, .. } if of == organisation)
        });
        if !own.is_empty() {
            let (attributes, mut reporters) = (attribute_uuids(event), Reporters::new(self));
            own.retain(|one| attributes.contains(&one.sighting.attribute));
            served.extend(own.into_iter().filter_map(|reported| reporters.serve(reported)));
        }
        Ok(served)
    }

    /// When the last sighting that the caller sees of an event came here.
    pub(in crate::national) fn last_sighting(&self, record: &ObjectRecord) -> Result<Option<UnixSeconds>, StoreError> {
        let seen = self.seen(record, &mut Reporters::new(self))?;
        Ok(seen.iter().map(|reported| reported.stored).max())
    }

    /// The same for a server on which others read them, too: as somebody behind this hub would see them, who hears of hubs alone.
    pub(in crate::national) fn sightings_for_others(
        &self,
        event: &ObjectUuid,
    ) -> Result<Vec<ServedSighting>, StoreError> {
        let host = host(self.parts());
        let mut seen = self.sightings(event)?;
        let snapshot = self.parts().membership.snapshot();
        let hubs: HashSet<ObjectUuid> = snapshot.roster.body().hubs.iter().map(|hub| hub_uuid(&hub.id)).collect();
        for sighting in &mut seen {
            sighting.source.clear();
            if !hubs.contains(&sighting.reporter.uuid) {
                sighting.reporter = host.clone();
            }
        }
        Ok(seen)
    }

    /// A number for what was seen of an event, as far as the caller sees it: another one when something is added. 0 for nothing.
    pub(super) fn sightings_mark(&self, record: &ObjectRecord) -> Result<u64, StoreError> {
        let seen = self.seen(record, &mut Reporters::new(self))?;
        let number = |reported: &Reported| {
            let uuid = reported.sighting.uuid.0;
            uuid.last_chunk().map_or(0, |last| u64::from_be_bytes(*last))
        };
        Ok(seen.iter().map(number).fold(0, |all, one| all ^ one))
    }

    /// Sightings whose attribute the caller sees, with the time at which that was seen.
    fn seen(&self, record: &ObjectRecord, reporters: &mut Reporters<'_, '_>) -> Result<Vec<Reported>, StoreError> {
        let mut reported = sightings::of_event(&self.parts().store, &record.object.uuid)?;
        if reported.is_empty() {
            return Ok(reported);
        }
        let Some(card) = self.card(record)? else { return Ok(Vec::new()) };
        let Some(verdict) = self.verdict(record, &card) else { return Ok(Vec::new()) };
        let shows_times = |class: usize| {
            let duties = verdict.0.get(class).and_then(Option::as_ref);
            card.classes.get(class).zip(duties).is_some_and(|(class, duties)| leaves_times(class, duties))
        };
        reported.retain(|reported| {
            let mut attributes = card.attributes(EventName::Uuid(reported.sighting.attribute));
            attributes.any(|(_, class)| shows_times(*class)) && reporters.duties(reported).is_some()
        });
        Ok(reported)
    }

    /// Where the caller sees an attribute.
    pub(in crate::national) fn place_of(&self, attribute: EventName) -> Result<Option<Place>, ContributionError> {
        let found = self.locate(Listing::AsAuthor, ElementKind::Attribute, attribute)?;
        Ok(found.map(|found| Place { event: *found.event.uuid(), attribute: found.uuid }))
    }

    /// Attributes that the caller sees and that have one of these values, alone or as one of two.
    pub(in crate::national) fn places_with(&self, values: &[String]) -> Result<Vec<Place>, ContributionError> {
        let plain = |text: &str| text.to_lowercase();
        let mut places: HashMap<String, BTreeSet<Place>> = values
            .iter()
            .flat_map(|value| spellings("", value))
            .map(|value| (plain(&value), BTreeSet::new()))
            .collect();
        let mut add = |event: Option<Shown>| {
            for portion in event.iter().flat_map(Shown::readable) {
                for (_, fields) in portion.attributes() {
                    let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
                    for part in spellings(text("type"), text("value")) {
                        if let Some(found) = places.get_mut(&plain(&part)).filter(|found| found.len() < PLACES_MAX) {
                            found.extend(uuid_of(fields).map(|attribute| Place { event: *portion.uuid(), attribute }));
                        }
                    }
                }
            }
        };
        self.each_draft(&ALL_EVENTS, &mut |draft| {
            add(draft.open()?);
            Ok(ControlFlow::Continue(()))
        })?;
        let mut opened = HashSet::new();
        // Nobody waits for the rest.
        for value in values.iter().take_while(|_| self.is_awaited()) {
            for uuid in candidates(&self.parts().store, &[Sought::read(value)])?.objects.into_keys() {
                if opened.insert(uuid) {
                    add(self.event(EventName::Uuid(uuid))?);
                }
            }
        }
        let all: BTreeSet<Place> = places.into_values().flatten().collect();
        Ok(all.into_iter().filter(|_| self.is_awaited()).collect())
    }

    /// Adds what the caller saw, once for each place. Gives what was added.
    pub(in crate::national) fn report(
        &self,
        places: &[Place],
        report: &SightingReport,
    ) -> Result<Vec<ServedSighting>, StoreError> {
        let sighting = |place: &Place| Sighting {
            uuid: ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
            event: place.event,
            attribute: place.attribute,
            seen: report.seen,
            kind: report.kind,
        };
        self.add(places.iter().map(|place| (sighting(place), report.source.clone())).collect())
    }

    /// Adds sightings that the caller passes on, as far as it sees their attributes in this event.
    pub(in crate::national) fn take_sightings(
        &self,
        event: &Shown,
        mut pushed: Vec<(Sighting, String)>,
    ) -> Result<usize, StoreError> {
        // Servers may know an attribute by a mapped UUID.
        let mut attributes = HashMap::<ObjectUuid, ObjectUuid>::new();
        for portion in event.readable() {
            let stored = portion.attributes().filter_map(|(_, fields)| uuid_of(fields));
            attributes.extend(stored.map(|uuid| (portable_uuid(&uuid), uuid)));
        }
        pushed.retain_mut(|(sighting, _)| {
            attributes.get(&portable_uuid(&sighting.attribute)).map(|stored| sighting.attribute = *stored).is_some()
        });
        Ok(self.add(pushed)?.len())
    }

    fn add(&self, seen: Vec<(Sighting, String)>) -> Result<Vec<ServedSighting>, StoreError> {
        let (account, organisation) = (self.account().id, self.account().organisation.uuid);
        let reported = seen.into_iter().map(|(sighting, source)| Reported {
            sighting,
            stored: self.parts().log.now(),
            reporter: Reporter::Account { account, organisation, source },
        });
        let mut reported: Vec<Reported> = reported.collect();
        let added: HashSet<ObjectUuid> = sightings::add(&self.parts().store, &reported)?.into_iter().collect();
        reported.retain(|reported| added.contains(&reported.sighting.uuid));
        self.register_sightings(&reported);
        let mut reporters = Reporters::new(self);
        Ok(reported.into_iter().filter_map(|reported| reporters.serve(reported)).collect())
    }

    fn register_sightings(&self, reported: &[Reported]) {
        self.side.register(&reported.iter().map(|reported| reported.sighting.uuid).collect::<Vec<_>>());
    }

    /// A sighting that somebody of the caller's organisation reported.
    pub(in crate::national) fn own_sighting(&self, name: EventName) -> Result<Option<SightingName>, StoreError> {
        let name = self.side.resolve(name)?;
        let from = match name {
            EventName::Uuid(uuid) => Some(uuid),
            EventName::Number(number) => first_uuid(number),
        };
        let Some(from) = from else { return Ok(None) };
        let store = &self.parts().store;
        for known in store.sightings_from(&from, NAMESAKES_MAX)?.into_iter().take_while(|known| name.is_of(&known.uuid))
        {
            let reporter = sightings::find(store, &known)?.map(|reported| reported.reporter);
            if matches!(reporter, Some(Reporter::Account { organisation, .. }) if organisation == self.account().organisation.uuid)
            {
                return Ok(Some(known));
            }
        }
        Ok(None)
    }
}

fn attribute_uuids(event: &Shown) -> HashSet<ObjectUuid> {
    let mut attributes = HashSet::new();
    for portion in event.readable() {
        attributes.extend(portion.attributes().filter_map(|(_, fields)| uuid_of(fields)));
    }
    attributes
}

/// Whether what has to be done to something leaves the time at which it was seen: a sighting is little else.
fn leaves_times(class: &MarkingClass, duties: &BTreeSet<Obligation>) -> bool {
    let is_somebody = class.identifier_role > IdentifierRole::Attacker;
    !duties.iter().any(|duty| *duty == Obligation::DropTimes || (is_somebody && duty.forms().is_some()))
}

fn uuid_of(element: &Fields) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(element.get("uuid")?.as_str()?).ok()
}

/// Whom a caller hears of as reporters, and what policy says about sightings of other hubs; both are asked once for many.
struct Reporters<'r, 'a> {
    reader: &'r Reader<'a>,
    host: Organisation,
    names: BTreeMap<ObjectUuid, Option<String>>,
    duties: HashMap<(HubId, Marking), Option<BTreeSet<Obligation>>>,
}

impl<'r, 'a> Reporters<'r, 'a> {
    fn new(reader: &'r Reader<'a>) -> Self {
        Self { reader, host: host(reader.parts()), names: BTreeMap::new(), duties: HashMap::new() }
    }

    /// What has to be done to a sighting before it is shown; `None` if it is not. What was reported here is as its attribute.
    fn duties(&mut self, reported: &Reported) -> Option<&BTreeSet<Obligation>> {
        static NONE: BTreeSet<Obligation> = BTreeSet::new();
        let Reporter::Hub { hub, marking, .. } = &reported.reporter else { return Some(&NONE) };
        let reader = self.reader;
        let ask = || {
            let class = MarkingClass::from(marking);
            let duties = reader.decide(&class, &reader.situation(hub, reported.stored)?)?;
            leaves_times(&class, &duties).then_some(duties)
        };
        self.duties.entry((*hub, marking.clone())).or_insert_with(ask).as_ref()
    }

    fn serve(&mut self, reported: Reported) -> Option<ServedSighting> {
        let is_named = !self.duties(&reported)?.contains(&Obligation::StripAttribution);
        let (reporter, source) = match reported.reporter {
            Reporter::Hub { hub, is_passed_on, .. } => {
                (self.reader.organisation(&hub).filter(|_| is_named && !is_passed_on), String::new())
            }
            Reporter::Account { organisation, source, .. } => match self.name(organisation) {
                Some(name) => (Some(Organisation { uuid: organisation, name }), source),
                None => (None, String::new()),
            },
        };
        let reporter = reporter.unwrap_or_else(|| self.host.clone());
        Some(ServedSighting { sighting: reported.sighting, source, reporter })
    }

    /// Constituents hear of themselves alone; the hub's own organisation knows whom it serves.
    fn name(&mut self, organisation: ObjectUuid) -> Option<String> {
        let reader = self.reader;
        let own = &reader.account().organisation;
        if own.uuid == organisation {
            return Some(own.name.clone());
        }
        if !reader.client.kind.is_own() {
            return None;
        }
        let find = || {
            let book = reader.side.accounts.book();
            let known = book.all().find(|account| account.organisation.uuid == organisation);
            known.map(|account| account.organisation.name.clone())
        };
        self.names.entry(organisation).or_insert_with(find).clone()
    }
}
