//! Presents what has ended as MISP presents a deletion, to accounts with arrival times that ask for deleted attributes.

use std::io::Write;

use cresset_interop::misp::server::{DocumentWriter, Fields, RestSearchScope, ServedEvent};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde_json::Value;

use super::execution::RestSearch;
use super::output_options::ReturnFormat;
use crate::api::error::{ApiError, Result};
use crate::api::events::response_write_error;
use crate::ids::parse_json_uuid;
use crate::reader::{Ending, EventView};

/// Deleted attributes that are built at a time.
const ENDINGS_PER_PORTION: usize = 1_000;

impl RestSearch<'_, '_> {
    /// Whether the hub remembers this search's results, to report their ends later.
    pub(super) fn records_results(&self) -> bool {
        self.reader.has_arrival_times()
            && self.options.format == ReturnFormat::Json
            && self.options.scope != RestSearchScope::Objects
    }

    pub(super) fn reports_endings(&self) -> bool {
        self.records_results() && self.criteria.asks_for_endings()
    }

    /// The empty event that stands beside an ending, if the search asks for this event's endings.
    pub(super) fn build_matching_placeholder(&self, event: &ObjectUuid) -> Option<ServedEvent> {
        if !self.reports_endings() {
            return None;
        }
        self.reader.build_ending_placeholder(event).filter(|placeholder| self.criteria.accept_endings_of(placeholder))
    }

    /// The result for an event that has ended as a whole.
    pub(super) fn open_ended_event(&self, event: &ObjectUuid) -> Result<Option<EventView>, StoreError> {
        let Some(mut placeholder) = self.build_matching_placeholder(event) else { return Ok(None) };
        placeholder.fields_mut().insert("deleted".into(), true.into());
        let is_result = self.criteria.accept_uuid(event, event) && self.reader.has_event_ended(event)?;
        Ok(is_result.then(|| placeholder.into()))
    }

    pub(super) fn list_matching_endings(&self, event: &ObjectUuid) -> Result<Vec<Ending>, StoreError> {
        let mut endings = self.reader.list_endings(event)?;
        endings.retain(|Ending { attribute, time }| {
            self.criteria.accept_ending_time(*time) && self.criteria.accept_uuid(event, attribute)
        });
        // Registering an id again recalls the number that it got after a collision.
        self.reader.events.ids.register(&Vec::from_iter(endings.iter().map(|ending| ending.attribute)));
        Ok(endings)
    }

    pub(super) fn build_deleted_attribute(&self, placeholder: &ServedEvent, ending: Ending) -> Fields {
        let id = self.reader.events.ids.numbering().number_of(&ending.attribute);
        placeholder.build_deleted_attribute(&ending.attribute, id, ending.time)
    }

    /// Writes an event with its ended attributes, and records what the account gets. `change` edits each portion first.
    pub(super) fn write_recorded_event(
        &self,
        event: &EventView,
        mut change: impl FnMut(&mut ServedEvent),
        out: &mut dyn Write,
    ) -> Result<()> {
        let uuid = event.uuid();
        let mut document = DocumentWriter::new(out).map_err(response_write_error)?;
        if !self.criteria.metadata
            && let Some(placeholder) = self.build_matching_placeholder(uuid)
        {
            for endings in self.list_matching_endings(uuid)?.chunks(ENDINGS_PER_PORTION) {
                let deleted = endings.iter().map(|ending| self.build_deleted_attribute(&placeholder, *ending));
                let mut portion = placeholder.clone();
                portion.fields_mut().insert("Attribute".into(), deleted.map(Value::Object).collect());
                document.add(portion).map_err(response_write_error)?;
            }
        }

        for portion in event.portions() {
            let mut portion = portion.map_err(|_| ApiError::event_not_found())?.into_owned();
            change(&mut portion);
            let attributes = portion.attributes().filter_map(|(_, attribute)| parse_json_uuid(attribute.get("uuid")));
            self.reader.record_served([(*uuid, attributes.chain([*uuid]).collect())])?;
            document.add(portion).map_err(response_write_error)?;
        }
        document.finish(&Fields::new()).map_err(response_write_error)
    }
}
