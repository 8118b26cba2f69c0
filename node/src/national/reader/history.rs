//! Earlier versions of an event as one caller could see them: a MISP server that pulls keeps what it fetched until it is told otherwise.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};

use cresset_hub::access::AccountId;
use cresset_hub::catalog::ownership;
use cresset_hub::catalog::stored_view::{self, StoredViewError};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::server::{
    EventName, History, PORTABLE_PREFIX_BYTES, ServedEvent, Shelf as Place, portable_uuid,
};
use cresset_policy::{Obligation, Surface};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStanding};
use cresset_provenance::{Store, StoreError};

use super::{Reader, Shown, Step, Verdict, excerpt, rank};
use crate::national::host;
use crate::national::shelf::Card;

/// Units of earlier versions that are replayed for one response, newest first: ten versions of the largest event, or thousands of a usual one.
const REPLAYED_UNITS_MAX: u64 = 4_000_000;
/// Fetched versions that are remembered for each account and event.
const FETCHED_MAX: usize = 256;
/// Records with the same first bytes that are searched for a mapped UUID.
const SAME_PREFIX_MAX: usize = 4_096;
/// Entries of [`RetiredCache`]; it starts afresh when it is full.
const CACHED_MAX: usize = 200_000;

/// Whether an account that cannot see a version could see one before it. Each list would otherwise open all of them again.
#[derive(Default)]
pub(in crate::national) struct RetiredCache(Mutex<HashMap<(ObjectRef, AccountId, bool), bool>>);

/// An event for a MISP server.
pub(in crate::national) struct Pulled {
    /// The newest version, or an empty stand-in if the caller may not see that.
    event: Shown,
    /// Whether sharing groups are described to the caller.
    has_groups: bool,
    is_feed: bool,
    /// How it differs from earlier versions.
    pub(in crate::national) history: History,
}

impl Pulled {
    /// Its portions, prepared for a server.
    pub(in crate::national) fn portions(&self) -> impl Iterator<Item = Option<ServedEvent>> {
        prepared(&self.event, self.has_groups, self.is_feed)
    }

    /// Whether everything in it is deleted or removed.
    pub(in crate::national) fn is_over(&self) -> bool {
        match self.history.has_removals() {
            true => !self.event.readable().any(|portion| portion.has_live_content()),
            false => ServedEvent::is_over(self.event.readable()),
        }
    }
}

/// `None` for a portion that cannot be made.
fn prepared(event: &Shown, has_groups: bool, is_feed: bool) -> impl Iterator<Item = Option<ServedEvent>> {
    event.portions().map(move |portion| {
        let mut portion = portion.ok()?.into_owned();
        if is_feed {
            portion.remove_deleted();
        }
        if has_groups {
            portion.restore_sharing_groups();
        }
        portion.prepare_for_server();
        Some(portion)
    })
}

impl Reader<'_> {
    /// An event for a server that pulls or reads the feed; `None` if the caller could see no version of it. Records that it was fetched.
    pub(in crate::national) fn pulled(&self, name: EventName) -> Result<Option<Pulled>, StoreError> {
        let uuid = match name {
            EventName::Uuid(uuid) => Some(stored_uuid(&self.parts().store, &uuid)?),
            EventName::Number(_) => self.event(name)?.map(|event| *event.uuid()),
        };
        let Some(uuid) = uuid.filter(|uuid| self.covers(uuid)) else { return Ok(None) };
        let mut versions = self.versions(&uuid)?;
        let Some(newest) = versions.pop().filter(|record| record.standing != ObjectStanding::Withdrawn) else {
            return Ok(None);
        };
        let Some(card) = self.card(&newest)? else { return Ok(None) };
        let verdict = self.verdict(&newest, &card);
        if verdict.is_none() && !self.was_visible(&newest)? {
            return Ok(None);
        }
        let (is_feed, fetched) = (self.surface == Surface::Feed, self.fetched(&uuid)?);
        let mut history = History::default();
        for record in replayed(&versions) {
            let (version, earlier) = (record.object.version, self.earlier(record)?);
            let portions = earlier.iter().flat_map(|(event, has_groups)| prepared(event, *has_groups, is_feed));
            history.add(version, fetched.contains(&version), portions.flatten());
        }
        let event = match verdict {
            Some(_) => self.content(&newest)?,
            None => Some(self.stand_in(&newest).into()),
        };
        let Some(event) = event else { return Ok(None) };
        let has_groups = verdict.is_some_and(|verdict| self.gets_groups(&newest, &card, &verdict));
        if !versions.is_empty() {
            history.add(newest.object.version, false, prepared(&event, has_groups, is_feed).flatten());
        }
        self.record_fetch(&newest.object, fetched)?;
        Ok(Some(Pulled { event, has_groups, is_feed, history }))
    }

    /// Visits an empty stand-in for each event that the caller could see in an earlier version and cannot now, with whether this account
    /// is known to have fetched it.
    pub(in crate::national) fn retired(
        &self,
        visit: &mut dyn FnMut(ServedEvent, bool) -> Step,
    ) -> Result<(), StoreError> {
        self.each_served(&ObjectUuid([0; 16]), &mut |record| {
            let is_hidden = self.card(&record)?.is_some_and(|card| self.verdict(&record, &card).is_none());
            if !is_hidden || !self.was_visible(&record)? {
                return Ok(ControlFlow::Continue(()));
            }
            visit(self.stand_in(&record), !self.fetched(&record.object.uuid)?.is_empty())
        })
    }

    fn stand_in(&self, record: &ObjectRecord) -> ServedEvent {
        let host = host(self.parts());
        let place = Place { host: &host, creator: &host, published: record.stored };
        ServedEvent::retired(record.object.uuid, record.object.version, place)
    }

    /// The record that counts of each version, oldest first.
    fn versions(&self, event: &ObjectUuid) -> Result<Vec<ObjectRecord>, StoreError> {
        let mut records = ownership::versions_taken(&self.parts().store, event)?;
        records.retain(|record| record.format == MISP_MEDIA_TYPE);
        records.sort_by_key(|record| std::cmp::Reverse(rank(record)));
        records.dedup_by_key(|record| record.object.version);
        records.reverse();
        Ok(records)
    }

    /// Whether the caller can see a version before this one.
    fn was_visible(&self, newest: &ObjectRecord) -> Result<bool, StoreError> {
        let key = (newest.object, self.account.id, self.surface == Surface::Feed);
        let cache = || self.side.retired.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&key) {
            return Ok(*known);
        }
        let mut versions = self.versions(&newest.object.uuid)?;
        versions.retain(|record| record.object.version < newest.object.version);
        let mut was_visible = false;
        for record in replayed(&versions).iter().rev() {
            was_visible = self.earlier(record)?.is_some();
            if was_visible {
                break;
            }
        }
        let mut cache = cache();
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(key, was_visible);
        Ok(was_visible)
    }

    /// What the caller sees of a superseded version, and whether with sharing groups. It bypasses the cache, which is for the newest.
    fn earlier(&self, record: &ObjectRecord) -> Result<Option<(Shown, bool)>, StoreError> {
        let view = match stored_view::open(&self.parts().catalog, &record.object) {
            Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => return Err(error),
            // Erased or damaged.
            view => view.ok().flatten(),
        };
        Ok(view.and_then(|view| {
            let mut card = Card::of(&view, &self.parts().publisher.detectors.sources)?;
            card.default_pap = self.side.default_pap_of(record, &view);
            let verdict = self.verdict(record, &card)?;
            Some((
                self.served(record, excerpt(view, &card, &verdict), &verdict)?,
                self.gets_groups(record, &card, &verdict),
            ))
        }))
    }

    /// A sharing group's description names its creator and members. A feed is read under a distribution of the reader's choice.
    ///
    /// MISP also updates a group of the same UUID from the description, members included. So only a member of a group may describe it.
    fn gets_groups(&self, record: &ObjectRecord, card: &Card, verdict: &Verdict) -> bool {
        let snapshot = self.parts().membership.snapshot();
        let mut named = card.classes.iter().flat_map(|class| class.groups.iter().flatten());
        let is_member =
            named.all(|id| snapshot.groups.get(id).is_some_and(|group| group.members.contains(&record.origin)));
        let is_anonymous = verdict.0.iter().flatten().any(|duties| duties.contains(&Obligation::StripAttribution));
        self.client.kind.is_own() && self.surface == Surface::Misp && !is_anonymous && is_member
    }

    fn fetched_key(&self, event: &ObjectUuid) -> String {
        format!("pulled/{}/{}", self.account.id, event.hyphenated())
    }

    /// The versions of an event that this account has fetched.
    fn fetched(&self, event: &ObjectUuid) -> Result<Vec<ObjectVersion>, StoreError> {
        let bytes = self.parts().store.cursor(&self.fetched_key(event))?.unwrap_or_default();
        Ok(bytes.as_chunks().0.iter().map(|version| ObjectVersion(u64::from_be_bytes(*version))).collect())
    }

    fn record_fetch(&self, object: &ObjectRef, mut fetched: Vec<ObjectVersion>) -> Result<(), StoreError> {
        if fetched.contains(&object.version) {
            return Ok(());
        }
        fetched.push(object.version);
        let kept = fetched.iter().skip(fetched.len().saturating_sub(FETCHED_MAX));
        let bytes: Vec<u8> = kept.flat_map(|version| version.0.to_be_bytes()).collect();
        if let Err(error) = self.parts().store.set_cursor(&self.fetched_key(&object.uuid), &bytes) {
            // A full disk must not stop reading.
            tracing::warn!(%error, "cannot record a pull: tags that are removed from this version will stay on the server");
        }
        Ok(())
    }
}

/// The newest of these versions, up to [`REPLAYED_UNITS_MAX`].
fn replayed(versions: &[ObjectRecord]) -> &[ObjectRecord] {
    let mut units = 0;
    let too_old = versions.iter().rposition(|record| {
        units += record.units;
        units > REPLAYED_UNITS_MAX
    });
    too_old.and_then(|position| versions.get(position + 1..)).unwrap_or(versions)
}

/// The UUID under which an event is stored that MISP servers know as `uuid`: the same, unless MISP rejects the stored one.
pub(in crate::national) fn stored_uuid(store: &Store, uuid: &ObjectUuid) -> Result<ObjectUuid, StoreError> {
    let mut first = [0; 16];
    first.iter_mut().zip(uuid.0).take(PORTABLE_PREFIX_BYTES).for_each(|(byte, own)| *byte = own);
    let mut found = None;
    for record in store.objects_from(&ObjectUuid(first)).take(SAME_PREFIX_MAX) {
        let stored = record?.object.uuid;
        if stored == *uuid {
            return Ok(stored);
        }
        if stored.0.get(..PORTABLE_PREFIX_BYTES) != uuid.0.get(..PORTABLE_PREFIX_BYTES) {
            break;
        }
        found = found.or((portable_uuid(&stored) == *uuid).then_some(stored));
    }
    Ok(found.unwrap_or(*uuid))
}
