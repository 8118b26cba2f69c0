//! The filters that apply to an attribute or event that has ended.
//!
//! Only its identity and the time are known. Other filters let it pass, because they may have matched it before.

use cresset_interop::misp::served::ServedEvent;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use super::parameters::passes_filter;
use super::{SearchCriteria, matches_id_uuid_or_name};

impl SearchCriteria {
    /// Whether the search asks for deleted attributes, and is no look-up, for which any result would mean a hit.
    pub fn asks_for_endings(&self) -> bool {
        let filter = &self.attribute;
        let [first, second] = &filter.parts;
        filter.deleted.accepts(true)
            && [&filter.value, first, second, &filter.anywhere].into_iter().all(Option::is_none)
    }

    /// Whether an event's [placeholder](ServedEvent::retired) passes the filters on its identity and times.
    pub fn accept_endings_of(&self, placeholder: &ServedEvent) -> bool {
        let filter = &self.event;
        let event = placeholder.fields();
        matches_id_uuid_or_name(&filter.id, Some(event))
            && passes_filter(&filter.uuid, [placeholder.uuid().hyphenated().as_str()])
            && filter.published.is_none_or(|flag| flag.accepts(true))
            && filter.timestamp.matches_field(event, "timestamp")
            && filter.publish_timestamp.matches_field(event, "publish_timestamp")
    }

    /// Whether an element of an event passes the `uuid` filter.
    pub fn accept_uuid(&self, event: &ObjectUuid, element: &ObjectUuid) -> bool {
        let filter = &self.attribute.uuid;
        filter.is_none() || passes_filter(filter, [event.hyphenated().as_str(), element.hyphenated().as_str()])
    }

    /// Whether an attribute that ended at `time` is asked for. A poll for events does not repeat earlier endings.
    pub fn accept_ending_time(&self, time: UnixSeconds) -> bool {
        let of_event = [self.event.timestamp, self.event.publish_timestamp];
        let of_attribute = [self.attribute.timestamp, self.attribute.own_timestamp];
        of_event.iter().chain(&of_attribute).all(|span| span.contains(time.0))
    }
}
