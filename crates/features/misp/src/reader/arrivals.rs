//! Serves the times at which events and attributes became visible to an account.

use std::sync::Arc;

use cresset_hub::access::{ObjectHandle, Query, ReadGrant};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;

use super::{EventReader, EventView};
use crate::arrivals::{Arrival, ArrivalStore, Arrivals, AttributeTimes};

/// How long after a start a client may continue pages that it began before.
const RESUMED_PAGES_S: u64 = 3_600;

/// A number that changes with the version, and with what the account sees of it.
pub(super) fn digest_state(handle: &ObjectHandle, grant: &ReadGrant) -> u64 {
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
    pub(super) fn load_attribute_times(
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
}
