//! Updates and serves the times at which events and attributes became visible to an account, and at which they ended.
//!
//! An id in the hub's ledger of endings is `EVENT/ATTRIBUTE`, or `EVENT/EVENT` for the event itself: two events can
//! have the same attribute.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::endings::{ClientCopy, CurrentView, Location, ServedElement};
use cresset_hub::access::{ObjectHandle, OutputTarget, Query, ReadGrant, ReadLane};
use cresset_interop::misp::served::{ServedEvent, ServerContext};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;

use super::events::RequestArrivals;
use super::{EventReader, EventView};
use crate::arrivals::{Arrival, ArrivalStore, Arrivals, AttributeTimes, Timeline};
use crate::ids::host_organisation;

/// How long after a start a client may continue pages that it began before.
const RESUMED_PAGES_S: u64 = 3_600;

/// A number that changes with the version, and with what the account sees of it.
fn digest_state(handle: &ObjectHandle, grant: &ReadGrant) -> u64 {
    let digest = domain::NATIVE.digest(&[&codec::encode(&(handle.object, grant.digest()))]);
    u64::from_be_bytes(digest.first_chunk().copied().unwrap_or_default())
}

impl EventReader<'_> {
    pub(crate) fn has_arrival_times(&self) -> bool {
        self.arrival_times().is_some()
    }

    /// An event's `timestamp`, for filters and sorting.
    pub(crate) fn find_timestamp(&self, handle: &ObjectHandle) -> ObjectVersion {
        self.find_arrival_time(&handle.object.uuid).map_or(handle.object.version, |time| ObjectVersion(time.0))
    }

    /// Whether a client may move its cursor past an event's time.
    pub(crate) fn is_arrival_time_final(&self, event: &ObjectUuid) -> bool {
        let found = self.arrival_times().zip(self.find_arrival(event));
        found.is_none_or(|(times, arrival)| arrival.time <= times.final_until)
    }

    pub(crate) fn are_all_arrival_times_final(&self) -> bool {
        self.arrival_times().is_none_or(|times| times.newest <= times.final_until)
    }

    /// Whether a client may have read earlier pages from another process, in an order that has changed since.
    pub(crate) fn may_have_changed_over_restart(&self) -> bool {
        let Some(times) = self.arrival_times() else { return false };
        times.resumed.is_some_and(|start| {
            times.newest > start + ArrivalStore::LEAD_MAX_S && self.now().0 < start + RESUMED_PAGES_S
        })
    }

    pub(crate) fn arrivals_revision(&self) -> u64 {
        self.arrival_times().map_or(0, |times| times.revision)
    }

    pub(crate) fn list_arrivals_after_revision(&self, revision: u64) -> Vec<ObjectUuid> {
        let Some(times) = self.arrival_times().filter(|times| times.revision > revision) else { return Vec::new() };
        times.events.iter().filter(|(_, arrival)| arrival.revision > revision).map(|(event, _)| *event).collect()
    }

    /// The events whose UUID and last change meet a query, visible or not.
    pub(crate) fn list_arrivals(&self, query: &Query) -> impl Iterator<Item = (&ObjectUuid, &Arrival)> {
        let since = query.modified_since.max(*query.stored.start());
        let events = self.arrival_times().into_iter().flat_map(|times| times.events.range(query.uuids.start()..));
        events.take_while(|(event, _)| query.uuids.contains(event)).filter(move |(_, arrival)| arrival.time >= since)
    }

    /// Replaces a query's arrival times with storage times, which the hub's index has. Returns the earliest arrival to serve.
    pub(super) fn convert_query_to_storage_times(&self, query: &mut Query) -> UnixSeconds {
        let since = query.modified_since.max(*query.stored.start());
        let mut first = 0;
        if since > 0 {
            let visible = self.list_arrivals(query).filter(|(_, arrival)| arrival.state.is_some());
            first = visible.map(|(_, arrival)| arrival.stored).min().unwrap_or(since);
        }

        query.stored = first..=u64::MAX;
        query.modified_since = 0;
        UnixSeconds(since)
    }

    pub(super) fn find_arrival(&self, event: &ObjectUuid) -> Option<&Arrival> {
        self.arrival_times()?.events.get(event)
    }

    /// `None` also for an event that became visible after this request began.
    pub(super) fn find_arrival_time(&self, event: &ObjectUuid) -> Option<UnixSeconds> {
        self.find_arrival(event).filter(|arrival| arrival.state.is_some()).map(|arrival| UnixSeconds(arrival.time))
    }

    /// Adds to an opened event what depends on the account: arrival times and local tags.
    pub(super) fn complete_event(
        &self,
        handle: &ObjectHandle,
        event: Option<EventView>,
    ) -> Result<Option<EventView>, StoreError> {
        let Some(mut event) = event else { return Ok(None) };
        let uuid = handle.object.uuid;
        if let Some((arrivals, time)) = self.arrivals.as_ref().zip(self.find_arrival_time(&uuid)) {
            let whole = self.element_filter.is_none().then_some(&event);
            let Some(attributes) = self.load_attribute_times(handle, whole)? else { return Ok(None) };
            arrivals.opened.lock().insert(uuid, handle.clone());
            event = event.with_arrival_times(time, attributes);
        }
        Ok(Some(event.with_local_tags(self.local_tags_of(&uuid))))
    }

    /// The times of a version's visible attributes; `None` if it is hidden. `whole` is its content, if the caller has that.
    fn load_attribute_times(
        &self,
        handle: &ObjectHandle,
        whole: Option<&EventView>,
    ) -> Result<Option<Arc<AttributeTimes>>, StoreError> {
        let uuid = &handle.object.uuid;
        let Some(grant) = self.decide_visibility(handle)?.grant() else { return Ok(None) };
        let state = digest_state(handle, &grant);
        let earlier = self.events.arrivals.load_attributes(&self.timeline_name(), uuid)?;
        if earlier.state == state {
            return Ok(Some(earlier));
        }

        let opened = match whole {
            Some(_) => None,
            None => self.objects.open(handle)?.and_then(|authorised| self.register_ids_and_render(authorised)),
        };
        let Some(event) = whole.or(opened.as_ref()) else { return Ok(None) };
        let mut times = AttributeTimes::new(handle.object.version.0, state, self.find_publish_time(handle));
        times.add_event(event.readable_portions(), &earlier);
        let times = Arc::new(times);

        // A version that came during this request has no time of its own yet. The next request dates it.
        let is_dated = self.find_arrival(uuid).is_some_and(|arrival| arrival.state == Some(state));
        if is_dated && times.time >= earlier.time {
            // One row with many attributes takes the space of many small ones.
            const SMALL_ROW_BYTES: usize = 256;
            self.events.endings.check_room_for_rows(1 + times.heap_bytes() / SMALL_ROW_BYTES)?;
            self.events.arrivals.save_attributes(&self.timeline_name(), uuid, times.clone())?;
        }
        Ok(Some(times))
    }

    fn arrival_times(&self) -> Option<&Arrivals> {
        if self.reads_annotation_events { None } else { self.arrivals.as_ref().map(|arrivals| &arrivals.times) }
    }

    /// A reader that serves arrival times in place of the authors' timestamps, if the account has them.
    pub(crate) fn with_arrival_times(&self, time_use: TimeUse) -> Result<Self, StoreError> {
        if !self.account.has_arrival_times() {
            return Ok(self.clone());
        }

        let shared = self.events.arrivals.open_timeline(&self.timeline_name())?;
        let mut timeline = shared.lock();

        // This reader is never cancelled, so that a client with a short timeout finds the work done when it asks again.
        let request = Arc::new(());
        let mut reader = self.events.create_reader(self.account, self.objects.output(), Arc::downgrade(&request));
        reader.objects = reader.objects.with_all_formats().for_internal_use();
        reader.update_timeline(&mut timeline)?;

        let arrivals = &mut timeline.arrivals;
        if time_use == TimeUse::Cursor && arrivals.final_until < arrivals.newest {
            arrivals.final_until = arrivals.newest;
            self.wait_for_clock(arrivals.newest);
        }
        Ok(self.with_current_policy().with_arrivals(arrivals.clone()))
    }

    /// Whether an operator has asked for arrival times, which then also apply to requests that are no polls.
    pub(crate) fn has_asked_for_arrival_times(&self) -> bool {
        self.account.arrival_times
    }

    fn with_arrivals(&self, times: Arrivals) -> Self {
        Self { arrivals: Some(Arc::new(RequestArrivals { times, opened: Default::default() })), ..self.clone() }
    }

    /// Policy can show each output something else, so each has its own times and endings.
    fn channel_name(&self) -> String {
        let output = self.objects.output().in_lane(ReadLane::Lookup);
        if output == OutputTarget::INTERACTIVE {
            return "misp-events".to_owned();
        }
        // The name is stored, and a surface's encoding never changes.
        format!("misp-{}", HEXLOWER.encode(&codec::encode(&output.surface())))
    }

    fn timeline_name(&self) -> String {
        format!("{}/{}", self.account.id, self.channel_name())
    }

    /// Each poll with news uses up a second. Without a wait, frequent ones would push the times into the future.
    fn wait_for_clock(&self, time: u64) {
        for _ in 0..WAIT_STEPS_MAX {
            // A greater lead means that the clock was set back, which no wait makes up for.
            if time != self.now().0 + ArrivalStore::LEAD_MAX_S + 1 {
                return;
            }
            std::thread::sleep(WAIT_STEP);
        }
    }

    fn update_timeline(&self, timeline: &mut Timeline) -> Result<(), StoreError> {
        let store = &self.events.arrivals;
        let name = self.timeline_name();
        let now = self.now();

        // Loading again each day drops the endings that have expired.
        if timeline.loaded.is_none_or(|loaded| now.0.abs_diff(loaded.0) > SECONDS_PER_DAY) {
            let accounts = self.events.accounts.snapshot();
            store.retain_accounts(|account| accounts.get(account).is_some())?;

            let mut loaded = store.load_timeline(&name, now)?;
            self.load_endings(&mut loaded)?;
            loaded.compared = loaded.compared.max(timeline.compared);
            loaded.arrivals.final_until =
                loaded.arrivals.final_until.max(loaded.arrivals.newest).max(timeline.arrivals.final_until);
            *timeline = loaded;
        }

        let (checkpoint, changed) = self.objects.find_changes_since(timeline.checkpoint.as_ref())?;
        let mut changes = Vec::new();
        for (event, handle) in self.list_events_to_compare(changed, &timeline.arrivals)? {
            let grant = match &handle {
                Some(handle) => self.decide_visibility(handle)?.grant(),
                None => None,
            };
            let known = timeline.arrivals.events.get(&event).and_then(|known| known.state);
            match handle.zip(grant) {
                Some((handle, grant)) if known != Some(digest_state(&handle, &grant)) => {
                    changes.push((event, self.date_arrival(&handle, &grant, timeline)?));
                }
                None if known.is_some() => changes.push((event, Arrival::default())),
                _ => {}
            }
        }
        if !changes.is_empty() || timeline.compared == 0 {
            self.events.endings.check_room_for_rows(changes.len())?;
            store.commit_changes(&name, timeline, &changes)?;
        }
        timeline.checkpoint = Some(checkpoint);
        timeline.compared = now.0;

        self.with_arrivals(timeline.arrivals.clone()).record_endings(timeline.choose_time(now, now))?;
        self.load_endings(timeline)
    }

    /// The current versions of the `changed` events, or of all that are stored or `known`.
    fn list_events_to_compare(
        &self,
        changed: Option<BTreeSet<ObjectUuid>>,
        known: &Arrivals,
    ) -> Result<BTreeMap<ObjectUuid, Option<ObjectHandle>>, StoreError> {
        if let Some(changed) = changed {
            return changed.into_iter().map(|event| Ok((event, self.current_handle(&event)?))).collect();
        }

        let mut events = BTreeMap::from_iter(known.events.keys().map(|event| (*event, None)));
        for handle in self.scan_current_versions(&Query::default()) {
            let handle = handle?;
            events.insert(handle.object.uuid, Some(handle));
        }
        Ok(events)
    }

    /// Chooses the time of a version that the account did not see like this before.
    fn date_arrival(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        timeline: &Timeline,
    ) -> Result<Arrival, StoreError> {
        let now = self.now();
        let served = self.objects.find_served_since(handle);
        let admitted = self.objects.load_admission_time(&handle.object.uuid)?;
        let recorded = grant.last_embargo_end(now).max(admitted).map_or(served, |end| end.max(served));
        let time = timeline.choose_time(recorded, now);
        Ok(Arrival { state: Some(digest_state(handle, grant)), time, stored: handle.stored.0, ..Arrival::default() })
    }

    /// Records elements before they are sent, by the events that this request has opened for them.
    pub(crate) fn record_served(
        &self,
        elements: impl IntoIterator<Item = (ObjectUuid, Vec<ObjectUuid>)>,
    ) -> Result<(), StoreError> {
        let Some(arrivals) = &self.arrivals else { return Ok(()) };
        let mut served = Vec::new();
        for (event, uuids) in elements {
            let Some(handle) = arrivals.opened.lock().get(&event).cloned() else { continue };
            let ids = uuids.iter().map(|uuid| format!("{}/{}", event.hyphenated(), uuid.hyphenated()));
            served.push((handle, ids.map(|id| ServedElement { id, version: 0, note: Vec::new() }).collect()));
        }
        self.open_client_copy().record_served(&served).map(drop)
    }

    /// The attributes of an event that have ended and not returned.
    pub(crate) fn list_endings(&self, event: &ObjectUuid) -> Result<Vec<Ending>, StoreError> {
        let Some(endings) = self.find_arrival(event).and_then(|arrival| arrival.endings.as_ref()) else {
            return Ok(Vec::new());
        };
        let visible = match self.current_handle(event)? {
            Some(handle) if self.find_arrival_time(event).is_some() => self.load_attribute_times(&handle, None)?,
            _ => None,
        };

        let visible = visible.unwrap_or_default();
        let ended = endings.iter().filter(|(uuid, _)| *uuid != event && !visible.contains(uuid));
        Ok(ended.map(|(attribute, time)| Ending { attribute: *attribute, time: *time }).collect())
    }

    /// Whether the account was served an event, and no longer sees it.
    pub(crate) fn has_event_ended(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        let Some(arrival) = self.find_arrival(event) else { return Ok(false) };
        let has_ending = arrival.endings.as_ref().is_some_and(|endings| endings.contains_key(event));
        Ok(has_ending && (arrival.state.is_none() || !self.can_see(event)?))
    }

    /// An event with nothing but its identity and the time of its last change; `None` if nothing in it has ended.
    pub(crate) fn build_ending_placeholder(&self, event: &ObjectUuid) -> Option<ServedEvent> {
        let time = self.find_arrival(event).filter(|arrival| arrival.endings.is_some())?.time;
        let host = host_organisation(&self.events.hub);
        let context = ServerContext { host: &host, creator: &host, published: UnixSeconds(time) };
        Some(
            ServedEvent::retired(*event, ObjectVersion(time), context).with_id(self.events.ids.get_or_assign_id(event)),
        )
    }

    /// Has the ledger compare what the account was served with what it sees, and date the endings to the second `time`.
    fn record_endings(&self, time: u64) -> Result<(), StoreError> {
        self.open_client_copy().reconcile(&mut VisibleAttributes { reader: self, time }).map(drop)
    }

    /// Adds the ledger's new endings to the timeline. Each is a change of its event.
    fn load_endings(&self, timeline: &mut Timeline) -> Result<(), StoreError> {
        let copy = self.open_client_copy();
        loop {
            let notices = copy.load_notices_after(timeline.last_notice, NOTICES_PAGE)?;
            let Some(last) = notices.last() else { return Ok(()) };
            timeline.last_notice = last.at;

            let revision = self.events.arrivals.next_revision();
            for notice in &notices {
                let time = notice.at / MICROS_PER_SECOND;
                let arrival = timeline.arrivals.change(notice.document, time, revision);
                if notice.is_ended
                    && let Some(uuid) = parse_id(&notice.element)
                {
                    Arc::make_mut(arrival.endings.get_or_insert_default()).insert(uuid, UnixSeconds(time));
                }
            }
        }
    }

    fn open_client_copy(&self) -> ClientCopy<'_> {
        self.events.endings.open_copy(&self.objects, &self.channel_name())
    }
}

/// A poll waits for the clock in steps, and for at most a second in all.
const WAIT_STEP: Duration = Duration::from_millis(50);
const WAIT_STEPS_MAX: usize = 20;

/// What a client does with the times in a response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeUse {
    /// It may ask next for what is later than the latest, so nothing more may arrive in that second.
    Cursor,
    Display,
}

const MICROS_PER_SECOND: u64 = 1_000_000;
const NOTICES_PAGE: usize = 4_096;

/// An attribute that the account was served and no longer sees.
#[derive(Clone, Copy)]
pub(crate) struct Ending {
    pub(crate) attribute: ObjectUuid,
    pub(crate) time: UnixSeconds,
}

struct VisibleAttributes<'r, 'a> {
    reader: &'r EventReader<'a>,
    /// The second in which new endings fall.
    time: u64,
}

impl CurrentView for VisibleAttributes<'_, '_> {
    fn locate(
        &mut self,
        event: &ObjectUuid,
        visible: Option<&ObjectHandle>,
        elements: &[ServedElement],
    ) -> Result<Vec<Option<Location>>, StoreError> {
        let attributes = visible.map_or(Ok(None), |handle| self.reader.load_attribute_times(handle, None))?;
        let locate = |element: &ServedElement| {
            let uuid = parse_id(element)?;
            (attributes.as_ref()?.contains(&uuid) || uuid == *event)
                .then_some(Location { document: *event, version: 0 })
        };
        Ok(elements.iter().map(locate).collect())
    }

    fn reserve_times(&mut self, count: u64) -> Result<u64, StoreError> {
        Ok(self.time.saturating_mul(MICROS_PER_SECOND).saturating_add(count))
    }
}

fn parse_id(element: &ServedElement) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(element.id.split_once('/')?.1).ok()
}
