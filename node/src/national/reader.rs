//! What one caller may see of the objects that this hub holds: the policy engine's answer for each unit, asked anew each time.
//!
//! Nothing outside this module opens a stored object for the national side.

mod ahead;
mod annotations;
mod current;
mod extent;
mod history;
mod holders;
mod pap;
mod shown;
mod sightings;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use cresset_hub::catalog::ownership;
use cresset_hub::catalog::stored_view::{self, StoredViewError};
use cresset_hub::log::anchoring::Confirmations;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::{EventName, IndexEntry, Organisation, Portions, Shelf as Place, first_uuid};
use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::{
    Client, ClientKind, DecisionInput, Engine, MarkingClass, ObjectFacts, Obligation, Situation, Surface,
};
use cresset_protocol::ids::{HubId, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStanding};
use serde::{Deserialize, Serialize};

use super::account::Account;
use super::local_tags::OwnTags;
use super::shelf::{Card, Shelf};
use super::{Side, host};
use crate::parts::Parts;
use shown::unmade;

pub(crate) use ahead::look_ahead;
pub(super) use current::{ALL_EVENTS, Listing};
pub(super) use extent::{Closed, Extent, Known};
pub(super) use history::{RetiredCache, stored_uuid};
pub(super) use shown::Shown;

/// What policy says about each marking class of an object: what has to be done before it is shown, or that it is not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Verdict(Vec<Option<BTreeSet<Obligation>>>);

/// An object with its card.
pub(super) type Opened = (VerifiedView, Arc<Card>);

/// Whether to go on with the next object.
type Step = Result<ControlFlow<()>, StoreError>;

/// Reads for one account, under one state of the policy.
#[derive(Clone)]
pub(super) struct Reader<'a> {
    side: &'a Side,
    account: &'a Account,
    client: Client,
    surface: Surface,
    /// See [`Self::without_pap`].
    ignores_pap: bool,
    engine: Arc<Engine>,
    local_tags: Arc<OwnTags>,
    confirmations: Arc<Mutex<BTreeMap<LogId, Option<Confirmations>>>>,
    /// Gone when nobody waits for the answer any more.
    asker: Weak<()>,
    /// Reads annotation events in place of ordinary ones: see [`Reader::for_event`].
    of_annotations: bool,
    /// Reads one document for its author: see [`Reader::for_document`].
    shows_all: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(side: &'a Side, account: &'a Account, surface: Surface, asker: Weak<()>) -> Self {
        let local_tags = side.local_tags.of(&account.organisation.uuid);
        Self {
            side,
            account,
            client: account.client(),
            surface,
            ignores_pap: false,
            engine: side.parts.policy.current(),
            local_tags,
            confirmations: Arc::default(),
            asker,
            of_annotations: false,
            shows_all: false,
        }
    }

    /// The same under the policy that is in force now.
    pub(super) fn anew(&self) -> Self {
        Self::new(self.side, self.account, self.surface, self.asker.clone())
    }

    /// Who asks.
    pub(super) fn account(&self) -> &Account {
        self.account
    }

    /// What the node's tasks share.
    pub(super) fn parts(&self) -> &'a Parts {
        &self.side.parts
    }

    /// What the routes share.
    pub(super) fn side(&self) -> &'a Side {
        self.side
    }

    /// Where it is remembered what drafts take.
    pub(super) fn drafts_shelf(&self) -> &Shelf {
        &self.side.drafts
    }

    /// The index line of each event that the caller may see, in the order of their UUIDs.
    pub(super) fn index(
        &self,
        visit: &mut dyn FnMut(&ObjectRecord, Arc<IndexEntry>) -> Step,
    ) -> Result<(), StoreError> {
        self.each_served(&ObjectUuid([0; 16]), &mut |record| match self.entry(&record)? {
            Some(entry) => visit(&record, entry),
            None => Ok(ControlFlow::Continue(())),
        })
    }

    /// One event; `None` where there is none for this caller.
    pub(super) fn event(&self, name: EventName) -> Result<Option<Shown>, StoreError> {
        let name = match self.side.resolve(name)? {
            EventName::Uuid(uuid) => EventName::Uuid(stored_uuid(&self.side.parts.store, &uuid)?),
            number => number,
        };
        let from = match name {
            EventName::Uuid(uuid) => Some(uuid),
            EventName::Number(number) => first_uuid(number),
        };
        let Some(from) = from else { return Ok(None) };
        let mut found = None;
        self.each_served(&from, &mut |record| {
            if !name.is_of(&record.object.uuid) {
                return Ok(ControlFlow::Break(()));
            }
            found = if self.is_known_hidden(&record) { None } else { self.content(&record)? };
            // Others may have the same number and be hidden from this caller.
            Ok(if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(found)
    }

    /// Whether an event is out that the caller would get.
    pub(super) fn sees(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        let mut sees = false;
        self.each_served(uuid, &mut |record| {
            if record.object.uuid == *uuid {
                sees = self.card(&record)?.is_some_and(|card| self.verdict(&record, &card).is_some());
            }
            Ok(ControlFlow::Break(()))
        })?;
        Ok(sees)
    }

    /// Whether that is clear without opening the object: what is hidden should take no longer than what is not there.
    fn is_known_hidden(&self, record: &ObjectRecord) -> bool {
        self.side.shelf.get(&record.object).is_some_and(|card| self.verdict(record, &card).is_none())
    }

    /// Whether an event of this UUID belongs to somebody already, whoever may see it.
    pub(super) fn is_taken(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(!ownership::versions_taken(&self.side.parts.store, uuid)?.is_empty())
    }

    /// The content of a served object, as far as the caller may see it.
    pub(super) fn content(&self, record: &ObjectRecord) -> Result<Option<Shown>, StoreError> {
        let Some((view, card)) = self.side.open(record)? else { return Ok(None) };
        let event = self.show(record, view, &card)?;
        Ok(event.map(|event| event.with_local_tags(self.local_tags(&record.object.uuid))))
    }

    /// What the caller's organisation has written on an event for itself.
    fn local_tags(&self, event: &ObjectUuid) -> impl Iterator<Item = &str> {
        self.local_tags.get(event).into_iter().flatten().map(String::as_str)
    }

    /// What the caller may see of an opened object.
    pub(super) fn show(
        &self,
        record: &ObjectRecord,
        view: VerifiedView,
        card: &Card,
    ) -> Result<Option<Shown>, StoreError> {
        let Some(verdict) = self.verdict(record, card) else { return Ok(None) };
        let view = excerpt(view, card, &verdict);
        if view.units().markings().any(|marking| marking.tlp == Tlp::Red) {
            self.note_reading(record)?;
        }
        Ok(self.served(record, view, &verdict))
    }

    fn entry(&self, record: &ObjectRecord) -> Result<Option<Arc<IndexEntry>>, StoreError> {
        let entry = self.entry_on(&self.side.shelf, record, || self.side.open(record))?;
        // Not on the shelf: others see the same line.
        Ok(entry.map(|entry| match self.local_tags.contains_key(&record.object.uuid) {
            true => Arc::new(entry.with_local_tags(self.local_tags(&record.object.uuid))),
            false => entry,
        }))
    }

    /// The index line; what it takes was remembered on a shelf when the object was opened first.
    pub(super) fn entry_on(
        &self,
        shelf: &Shelf,
        record: &ObjectRecord,
        open: impl FnOnce() -> Result<Option<Opened>, StoreError>,
    ) -> Result<Option<Arc<IndexEntry>>, StoreError> {
        if let Some(card) = shelf.get(&record.object) {
            let Some(verdict) = self.verdict(record, &card) else { return Ok(None) };
            if let Some(entry) = card.entry(&verdict) {
                self.note_if_red(record, &card)?;
                return Ok(Some(entry));
            }
        }
        let Some((view, card)) = open()? else { return Ok(None) };
        let Some(verdict) = self.verdict(record, &card) else { return Ok(None) };
        self.note_if_red(record, &card)?;
        let event = self.served(record, excerpt(view, &card, &verdict), &verdict);
        let Some(entry) = event.and_then(|event| event.entry()) else { return Ok(None) };
        let entry = Arc::new(entry);
        card.add_entry(verdict, entry.clone());
        Ok(Some(entry))
    }

    fn note_if_red(&self, record: &ObjectRecord, card: &Card) -> Result<(), StoreError> {
        let is_red = card.classes.get(card.container).is_some_and(|class| class.tlp == Tlp::Red);
        if is_red { self.note_reading(record) } else { Ok(()) }
    }

    /// Asks the engine; `None` if the caller may not see the container, and so nothing.
    fn verdict(&self, record: &ObjectRecord, card: &Card) -> Option<Verdict> {
        if self.shows_all {
            return Some(Verdict(vec![Some(BTreeSet::new()); card.classes.len()]));
        }
        let mut situation = self.situation(&record.origin, record.stored)?;
        situation.object.kind = card.kind;
        situation.object.anchoring = self.anchoring(record);
        let mut verdict: Vec<Option<BTreeSet<Obligation>>> =
            card.classes.iter().map(|class| self.decide_in(card, class, &situation)).collect();
        verdict.get(card.container)?.as_ref()?;
        // Whose information it is stands in the container, also where one unit alone is not to be attributed.
        if verdict.iter().flatten().any(|duties| duties.contains(&Obligation::StripAttribution)) {
            verdict.iter_mut().flatten().for_each(|duties| duties.extend([Obligation::StripAttribution]));
        }
        Some(Verdict(verdict))
    }

    /// The anchoring level of an object's leaf, if a rule asks for it. Each log is looked up once for a request.
    fn anchoring(&self, record: &ObjectRecord) -> Option<Anchoring> {
        // The record that stands in for a draft counts no units, and names no leaf.
        if !self.engine.reads_anchoring() || record.units == 0 {
            return None;
        }
        let (parts, object) = (self.parts(), &record.object);
        let mut logs = self.confirmations.lock().unwrap_or_else(PoisonError::into_inner);
        let look_up = || Confirmations::of(&parts.store, &parts.membership.snapshot(), &object.log).ok();
        logs.entry(object.log).or_insert_with(look_up).as_ref()?.level(object.index)
    }

    /// What policy has to know about something beside its marking: whose it is, and since when it is here.
    fn situation(&self, origin: &HubId, stored: UnixSeconds) -> Option<Situation> {
        let parts = &self.side.parts;
        let snapshot = parts.membership.snapshot();
        let own_country = snapshot.roster.hub(&parts.me)?.country;
        let origin = match *origin == parts.me {
            true => None,
            false => Some(OriginHub { hub: *origin, country: snapshot.roster.hub(origin)?.country }),
        };
        Some(Situation {
            object: ObjectFacts { origin, logged: Some(stored), ..ObjectFacts::default() },
            ..Situation::new(parts.log.now(), own_country)
        })
    }

    /// What has to be done to something of this class before the caller sees it; `None` if it does not.
    fn decide(&self, class: &MarkingClass, situation: &Situation) -> Option<BTreeSet<Obligation>> {
        let (class, client, situation) = (class.clone(), self.client.clone(), situation.clone());
        let input = match (self.client.kind, self.surface) {
            // A person reads with a tool of their own; what systems take, they act on and pass around.
            (ClientKind::Person, Surface::Misp) => DecisionInput::serve(class, client, situation),
            (_, surface) => DecisionInput::export(class, client, surface, situation),
        };
        let decision = self.engine.decide(&input);
        // Nobody approves single readings: what takes a second person is not shown.
        let is_served = decision.is_permit() && !decision.obligations.contains(&Obligation::SecondPerson);
        is_served.then(|| decision.obligations.clone())
    }

    /// The event that an excerpt makes.
    fn served(&self, record: &ObjectRecord, excerpt: VerifiedView, verdict: &Verdict) -> Option<Shown> {
        let host = host(&self.side.parts);
        let is_named = !verdict.0.iter().flatten().any(|duties| duties.contains(&Obligation::StripAttribution));
        let creator = if is_named { self.organisation(&record.origin) } else { None };
        let place = Place { host: &host, creator: creator.as_ref().unwrap_or(&host), published: record.stored };
        let portions = Portions::new(excerpt, place).map(|event| event.with_numbering(self.side.numbering().clone()));
        portions.and_then(Shown::of).map_err(|error| unmade(&record.object.uuid, error)).ok()
    }

    fn organisation(&self, hub: &HubId) -> Option<Organisation> {
        let snapshot = self.side.parts.membership.snapshot();
        let hub = snapshot.roster.hub(hub)?;
        Some(Organisation { uuid: super::hub_uuid(&hub.id), name: format!("{} {}", hub.country, hub.domain) })
    }

    /// TLP:RED is read under a reading log.
    fn note_reading(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        self.note(Act::Read, &record.object.uuid)
    }

    /// Puts what the caller did into the access log, under its pseudonym.
    pub(super) fn note(&self, act: Act, object: &ObjectUuid) -> Result<(), StoreError> {
        let at = self.side.parts.log.now().0;
        let entry = Access {
            act: act.name().to_owned(),
            object: object.hyphenated(),
            account: self.account.id.to_string(),
            at,
        };
        self.side.parts.store.put_access(&serde_json::to_vec(&entry).unwrap_or_default())
    }

    /// What was found out about a stored object.
    fn card(&self, record: &ObjectRecord) -> Result<Option<Arc<Card>>, StoreError> {
        match self.side.shelf.get(&record.object) {
            Some(card) => Ok(Some(card)),
            None => Ok(self.side.open(record)?.map(|(_, card)| card)),
        }
    }

    /// The newest version of each MISP event from a uuid on, whoever asks: an older one that the caller could see must not stand in
    /// for a newer one that is marked more strictly, nor for one that its owner took back.
    fn each_served(&self, from: &ObjectUuid, visit: &mut dyn FnMut(ObjectRecord) -> Step) -> Result<(), StoreError> {
        let is_withdrawn = |record: &ObjectRecord| record.standing == ObjectStanding::Withdrawn;
        let mut serve = |record: ObjectRecord| {
            if self.asker.strong_count() == 0 {
                return Ok(ControlFlow::Break(()));
            }
            if is_withdrawn(&record) {
                self.side.shelf.forget(&record.object.uuid);
                return Ok(ControlFlow::Continue(()));
            }
            visit(record)
        };
        let mut newest: Option<ObjectRecord> = None;
        for record in self.side.parts.store.objects_from(from) {
            let record = record?;
            if self.is_past(&record.object.uuid) {
                break;
            }
            let counts = !matches!(record.standing, ObjectStanding::Held | ObjectStanding::Dropped);
            if !counts || record.format != MISP_MEDIA_TYPE || !self.covers(&record.object.uuid) {
                continue;
            }
            match &newest {
                Some(known) if known.object.uuid == record.object.uuid => {
                    if rank(known) < rank(&record) {
                        newest = Some(record);
                    }
                }
                _ => {
                    if let Some(done) = newest.replace(record)
                        && serve(done)?.is_break()
                    {
                        return Ok(());
                    }
                }
            }
        }
        newest.map_or(Ok(()), |last| serve(last).map(drop))
    }
}

impl Side {
    /// The operator's default PAP for the source of an object.
    fn default_pap_of(&self, record: &ObjectRecord, view: &VerifiedView) -> Option<Pap> {
        let country = self.parts.membership.snapshot().roster.hub(&record.origin).map(|hub| hub.country.to_string());
        self.default_pap.of_event(view.units(), &country.unwrap_or_default())
    }

    /// Opens a stored object, with its card. What is erased or damaged is not there; the disk's own checks report it.
    fn open(&self, record: &ObjectRecord) -> Result<Option<Opened>, StoreError> {
        match stored_view::open(&self.parts.catalog, &record.object) {
            Ok(view) => Ok(view.and_then(|view| {
                let mut card = Card::of(&view, &self.parts.publisher.detectors.sources)?;
                if self.shelf.get(&record.object).is_none() {
                    self.register_event(&view);
                    card.default_pap = self.default_pap_of(record, &view);
                }
                Some((view, self.shelf.keep(record.object, card)))
            })),
            Err(StoredViewError::Store(error)) if error.is_of_one_payload() => Ok(None),
            Err(StoredViewError::Store(error)) => Err(error),
            Err(error) => {
                tracing::error!(object = %record.object.uuid.hyphenated(), %error, "a stored object does not verify: not served");
                Ok(None)
            }
        }
    }
}

/// Which of an event's records counts: the newest, and if its owner took that one back, that it is gone. After a restore an own object may be
/// here as the views that others had of it: the fullest one counts.
fn rank(record: &ObjectRecord) -> impl Ord + use<> {
    let is_withdrawn = record.standing == ObjectStanding::Withdrawn;
    (record.object.version, is_withdrawn, record.units, record.object.index)
}

/// What the caller may see of an object, with all that has to be done to it done.
fn excerpt(view: VerifiedView, card: &Card, verdict: &Verdict) -> VerifiedView {
    if verdict.0.iter().all(|duties| duties.as_ref().is_some_and(BTreeSet::is_empty)) {
        return view;
    }
    let duties = |unit: usize| verdict.0.get(*card.by_unit.get(unit)?)?.as_ref();
    view.only(|number, unit, attribute| {
        duties(number).is_some_and(|duties| !duties.iter().any(|duty| duty.drops(unit, attribute)))
    })
}

/// What is written down about a caller.
#[derive(Clone, Copy, Debug)]
pub(super) enum Act {
    /// Read something that only named persons may read.
    Read,
    /// Handed in what this hub published.
    Published,
}

impl Act {
    const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Published => "published",
        }
    }
}

/// Entry of the access log.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Access {
    /// Name of an [`Act`]: other versions know others.
    pub(super) act: String,
    pub(super) object: String,
    pub(super) account: String,
    pub(super) at: u64,
}
