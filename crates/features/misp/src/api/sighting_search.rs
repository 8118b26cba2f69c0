//! Collects the sightings that match a search, with their attributes and events.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cresset_gateway::Caller;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::SearchTerm;
use cresset_interop::misp::server::{EventName, ServedEvent, ServedSighting, SightingCriteria, portable_uuid};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::ApiState;
use super::error::{ApiError, Result};
use super::read::RESPONSE_BYTES_MAX;
use crate::reader::{EventReader, EventView};

/// Estimated size of a sighting without its attribute and event.
const LINE_BYTES: usize = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SightingScope {
    Event,
    Attribute,
    Anything,
}

impl SightingScope {
    pub(super) fn parse(text: &str) -> Result<Self> {
        match text {
            "event" => Ok(Self::Event),
            "attribute" => Ok(Self::Attribute),
            _ => Err(ApiError::bad_request("Invalid context: expected `event` or `attribute`.")),
        }
    }
}

pub(super) struct SightingWithContext {
    pub(super) sighting: ServedSighting,
    value: Value,
    /// The sighted attribute, if requested.
    attribute: Option<Value>,
    /// The event's metadata, if requested.
    event: Option<Value>,
}

/// Returns the requested page of matching sightings (reports that a value was seen), newest first. `context` says
/// whether `criteria.subjects` names events or attributes. `is_pull` means that the caller is a MISP server that
/// synchronises.
pub(super) async fn find_sightings(
    api: Arc<ApiState>,
    caller: Caller,
    criteria: SightingCriteria,
    context: SightingScope,
    is_pull: bool,
) -> Result<Vec<SightingWithContext>> {
    let started = Instant::now();
    let found = api.run_as_caller(&caller, move |reader| {
        let reader = &choose_sighting_reader(reader, &criteria, is_pull);
        let collector = SightingCollector { reader, criteria: &criteria, is_pull, sightings: Vec::new(), bytes: 0 };
        let mut found = collector.collect(context)?;

        found.sort_by_key(|found| std::cmp::Reverse(found.sighting.sighting.seen));
        Ok(found.into_iter().skip(criteria.page.skipped()).take(criteria.page.taken()).collect::<Vec<_>>())
    });
    let found = found.await?;

    if found.is_empty() {
        // Pad the latency so that hidden and absent events look alike.
        pad_latency(started).await;
    }
    Ok(found)
}

/// Chooses the reader for a search, because what the caller may see depends on the use.
fn choose_sighting_reader<'a>(reader: &EventReader<'a>, criteria: &SightingCriteria, is_pull: bool) -> EventReader<'a> {
    if is_pull {
        // A server passes the sightings on to others.
        reader.for_redistribution()
    } else if criteria.subjects.is_some() {
        // The caller has named what it wants, which may also be stored in a format other than MISP's.
        reader.with_other_formats()
    } else {
        // In a search across all events, the results are shown without their events' handling labels.
        reader.with_other_formats().for_unmarked_output()
    }
}

/// Collects matching sightings event by event, up to the size limit of a response.
struct SightingCollector<'r, 'a> {
    reader: &'r EventReader<'a>,
    criteria: &'r SightingCriteria,
    /// The caller is a server that pulls, and gets no drafts.
    is_pull: bool,
    sightings: Vec<SightingWithContext>,
    bytes: usize,
}

impl SightingCollector<'_, '_> {
    /// Collects the sightings of the requested events or attributes, or of all events if none are named.
    fn collect(mut self, scope: SightingScope) -> Result<Vec<SightingWithContext>> {
        let reader = self.reader;
        match (scope, &self.criteria.subjects) {
            (SightingScope::Event, Some(events)) => {
                for name in events {
                    self.add_event_sightings(reader, *name, None)?;
                }
            }
            (SightingScope::Attribute, Some(attributes)) => {
                for name in attributes {
                    self.add_attribute_sightings(*name)?;
                }
            }
            _ => {
                for event in reader.list_sighted_events()? {
                    self.add_event_sightings(reader, EventName::Uuid(event), None)?;
                }
            }
        }

        Ok(self.sightings)
    }

    /// Adds the sightings of one attribute. Loads only the part of its event that has it.
    fn add_attribute_sightings(&mut self, name: EventName) -> Result<()> {
        let reader = self.reader;
        let Some(location) = reader.find_attribute(name)? else { return Ok(()) };
        let narrowed = reader.with_element_filter(vec![SearchTerm::Element(location.attribute)]);
        self.add_event_sightings(&narrowed, EventName::Uuid(location.event), Some(location.attribute))
    }

    /// Adds one event's matching sightings (reports that a value was seen) to the search result: all, or those of
    /// one `attribute`. An event that is absent or hidden from `event_reader` adds nothing. Fails if the result
    /// grows too large.
    fn add_event_sightings(
        &mut self,
        event_reader: &EventReader<'_>,
        name: EventName,
        attribute: Option<ObjectUuid>,
    ) -> Result<()> {
        // A MISP server that synchronises (pulls) gets no drafts.
        let event = if self.is_pull {
            event_reader.open_published(name)?
        } else {
            event_reader.open_draft_or_published(name)?
        };
        let Some(event) = event else { return Ok(()) };

        // Attach the requested details of attribute and event one sighting at a time, to stop as soon as the limit
        // is passed.
        let sightings = self.load_matching_sightings(&event, attribute)?;
        for sighting in join_with_context(sightings, &event, self.criteria) {
            self.bytes += sighting.estimated_bytes();
            self.sightings.push(sighting);
            if self.bytes > RESPONSE_BYTES_MAX {
                return Err(ApiError::response_too_long());
            }
        }

        // If the client has disconnected, any error will do to stop the search.
        if self.reader.is_cancelled() { Err(ApiError::response_too_long()) } else { Ok(()) }
    }

    /// Loads the sightings of an event that meet the criteria: all, or those of one `attribute`.
    fn load_matching_sightings(&self, event: &EventView, attribute: Option<ObjectUuid>) -> Result<Vec<ServedSighting>> {
        let mut sightings = if self.is_pull {
            self.reader.load_sightings(event.uuid())?
        } else {
            self.reader.load_sightings_with_draft(event)?
        };
        if let Some(attribute) = attribute {
            sightings.retain(|served| served.sighting.attribute == attribute);
        }
        sightings.retain(|served| self.criteria.accept(served));
        Ok(sightings)
    }
}

/// Joins one event's sightings with the requested attribute and event data.
fn join_with_context(
    sightings: Vec<ServedSighting>,
    event: &EventView,
    criteria: &SightingCriteria,
) -> impl Iterator<Item = SightingWithContext> + use<> {
    let sighted: HashSet<String> = sightings.iter().map(|served| served.sighting.attribute.hyphenated()).collect();

    // Most events have no sightings, and need not be read.
    let mut context = SightingContext::default();
    if !sightings.is_empty() {
        context.add_event(event, &sighted, criteria);
    }

    // Copy lazily, so that the caller can stop at the size limit.
    sightings.into_iter().map(move |sighting| context.attach_to_sighting(sighting))
}

/// What one event says about its sighted attributes, by their UUIDs.
#[derive(Default)]
struct SightingContext {
    values: HashMap<String, Value>,
    attributes: HashMap<String, Value>,
    event: Option<Value>,
}

impl SightingContext {
    /// Copies the requested data from each portion of an event.
    fn add_event(&mut self, event: &EventView, sighted: &HashSet<String>, criteria: &SightingCriteria) {
        for portion in event.readable_portions() {
            self.add_attributes(&portion, sighted, criteria);
            if criteria.with_event {
                let mut portion = portion.into_owned();
                portion.retain_metadata();
                self.event = Some(Value::Object(portion.fields().clone()));
            }
        }
    }

    /// Copies the value of each sighted attribute and, if requested, the whole attribute.
    fn add_attributes(&mut self, portion: &ServedEvent, sighted: &HashSet<String>, criteria: &SightingCriteria) {
        for (_, fields) in portion.attributes() {
            let Some(uuid) = fields.get("uuid").and_then(Value::as_str) else { continue };
            if !sighted.contains(uuid) {
                continue;
            }

            self.values.insert(uuid.to_owned(), fields.get("value").cloned().unwrap_or_default());
            if criteria.with_attribute {
                self.attributes.insert(uuid.to_owned(), Value::Object(fields.clone()));
            }
        }
    }

    /// Pairs a sighting with a copy of its context.
    fn attach_to_sighting(&self, sighting: ServedSighting) -> SightingWithContext {
        let uuid = sighting.sighting.attribute.hyphenated();
        let value = self.values.get(&uuid).cloned().unwrap_or_default();
        SightingWithContext {
            sighting,
            value,
            attribute: self.attributes.get(&uuid).cloned(),
            event: self.event.clone(),
        }
    }
}

impl SightingWithContext {
    fn estimated_bytes(&self) -> usize {
        let length = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.to_string().len());
        LINE_BYTES + self.value.as_str().map_or(0, str::len) + length(&self.attribute) + length(&self.event)
    }

    /// Renders the sighting for `restSearch`. A server that pulls gets UUIDs in the form that MISP accepts.
    pub(super) fn into_search_result(self, api: &ApiState, is_pull: bool) -> Value {
        let Self { sighting, value, attribute, event } = self;
        let format_uuid = |stored: &ObjectUuid| if is_pull { portable_uuid(stored) } else { *stored }.hyphenated();

        let mut fields = sighting.with_reporter_numbered(api.events.ids.numbering());
        fields.insert("value".to_owned(), value);
        fields.insert("attribute_uuid".to_owned(), format_uuid(&sighting.sighting.attribute).into());
        fields.insert("event_uuid".to_owned(), format_uuid(&sighting.sighting.event).into());
        fields.extend(attribute.map(|attribute| ("Attribute".to_owned(), attribute)));
        fields.extend(event.map(|event| ("Event".to_owned(), event)));
        json!({ "Sighting": fields })
    }
}
