//! Tells the hub's ledger of endings which events and attributes an account was served, and reads which of them have ended.
//!
//! An id in the ledger is `EVENT/ATTRIBUTE`, or `EVENT/EVENT` for the event itself: two events can have the same attribute.

use std::sync::Arc;

use cresset_gateway::endings::{ClientCopy, CurrentView, Location, ServedElement};
use cresset_hub::access::ObjectHandle;
use cresset_interop::misp::server::{ServedEvent, ServerContext};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;

use super::EventReader;
use crate::arrivals::Timeline;
use crate::organisations::host_organisation;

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

impl EventReader<'_> {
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
    pub(super) fn record_endings(&self, time: u64) -> Result<(), StoreError> {
        self.open_client_copy().reconcile(&mut VisibleAttributes { reader: self, time }).map(drop)
    }

    /// Adds the ledger's new endings to the timeline. Each is a change of its event.
    pub(super) fn load_endings(&self, timeline: &mut Timeline) -> Result<(), StoreError> {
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

fn parse_id(element: &ServedElement) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(element.id.split_once('/')?.1).ok()
}
