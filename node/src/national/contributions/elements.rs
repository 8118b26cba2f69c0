//! Finds the event in which an element stands: clients name attributes by their own UUIDs and numbers alone.

use std::cmp::Reverse;
use std::collections::HashMap;

use cresset_interop::misp::server::EventName;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::desk::Desk;

use super::{ContributionError, Entry, State};
use crate::national::reader::{Reader, Shown};

/// Events that are looked through, those changed last first.
const EVENTS_SEARCHED_MAX: usize = 10_000;
/// Characters of a UUID that its number shows.
const NUMBER_CHARS: usize = 13;

impl Reader<'_> {
    /// The event of the caller's organisation that an element is, or in which it stands, with the element's UUID. Only what the caller
    /// sees is found.
    pub(in crate::national) fn event_with(
        &self,
        element: EventName,
    ) -> Result<Option<(ObjectUuid, ObjectUuid)>, ContributionError> {
        if let Some(entry) = self.own_contribution(element)?
            && !self.is_overtaken(&entry)?
        {
            return Ok(Some((entry.of.event, entry.of.event)));
        }
        let parts = self.parts();
        let organisation = self.account().organisation.uuid;
        let mut entries = parts.contributions.list(&parts.store, |of| of.organisation == organisation)?;
        entries.sort_by_key(|entry| Reverse(entry.of.since));
        let needle = text_of(element);
        for entry in entries.iter().take(EVENTS_SEARCHED_MAX) {
            // Most events are told apart by their text, without reading them.
            if !self.holds(entry, needle.as_bytes())? || self.is_overtaken(entry)? {
                continue;
            }
            let event = self.current(EventName::Uuid(entry.of.event))?;
            let found = event.iter().flat_map(Shown::readable).find_map(|portion| portion.element(element)?.uuid());
            if let Some(uuid) = found {
                return Ok(Some((entry.of.event, uuid)));
            }
        }
        Ok(None)
    }

    /// Versions of all events that the caller's organisation changes.
    pub(in crate::national) fn own_versions(&self) -> Result<HashMap<ObjectUuid, u64>, ContributionError> {
        let parts = self.parts();
        let organisation = self.account().organisation.uuid;
        let mut own = HashMap::new();
        for entry in parts.contributions.list(&parts.store, |of| of.organisation == organisation)? {
            if !self.is_overtaken(&entry)? {
                own.insert(entry.of.event, entry.of.version.0);
            }
        }
        Ok(own)
    }

    fn holds(&self, entry: &Entry, needle: &[u8]) -> Result<bool, StoreError> {
        let store = &self.parts().store;
        let text = match entry.of.state {
            State::Published => match store.object_versions(&entry.of.event)?.last() {
                Some(record) => store.payload(&record.object),
                None => Ok(None),
            },
            _ => store.desk_document(Desk::Contribution, entry.number),
        };
        match text {
            Ok(text) => Ok(text.is_some_and(|text| text.windows(needle.len()).any(|window| window == needle))),
            Err(StoreError::Erased | StoreError::PayloadLost) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// What stands in the text of an event that has the element.
fn text_of(element: EventName) -> String {
    match element {
        EventName::Uuid(uuid) => uuid.hyphenated(),
        EventName::Number(number) => {
            let [_, _, a, b, c, d, e, f] = number.to_be_bytes();
            let mut uuid = [0; 16];
            uuid.iter_mut().zip([a, b, c, d, e, f]).for_each(|(octet, byte)| *octet = byte);
            ObjectUuid(uuid).hyphenated().chars().take(NUMBER_CHARS).collect()
        }
    }
}
