//! A batch of events from one feed, which is shared as one object (`protocol-spec/04-object.md`).

use std::collections::BTreeMap;

use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::events::{Event, ObjectWriter, read_events};
use super::labels::not_intelmq_error;
use crate::formats::format::ParseError;
use crate::formats::intake::IntakeError;
use crate::values::json::Value;
use crate::values::labelling::Label;
use crate::values::uuids::derive_name_based_uuid;

/// Maximum number of events in a batch that this hub creates.
pub const BATCH_EVENTS_MAX: usize = 10_000;
/// A batch is closed once it reaches this size.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Maximum number of invalid events skipped in a file. More suggests that the file has another format.
const SKIPPED_MAX: usize = 1_000;

pub(super) const EVENTS: &str = "events";
pub(super) const SKIPPED: &str = "skipped";
const KEYS: [&str; 10] =
    ["__type", "uuid", "timestamp", "title", "feed", "default_tlp", "notify", "tags", SKIPPED, EVENTS];

/// The metadata of a batch of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub uuid: ObjectUuid,
    /// Its version, in POSIX seconds.
    pub timestamp: Option<u64>,
    /// The `feed.name` of its events.
    pub feed: Option<String>,
    /// The label of events that have none.
    pub default_tlp: Option<Tlp>,
    /// For a victim notification, the victims' country. Only that country's hubs can receive the batch.
    pub notify: Option<Country>,
}

impl Batch {
    /// The title shown in object lists.
    pub fn title(&self) -> String {
        let subject = self.notify.map_or("IntelMQ events".to_owned(), |country| format!("Victims in {country}"));
        self.feed.as_ref().map_or(subject.clone(), |feed| format!("{subject} from {feed}"))
    }

    /// Serialises the batch. `events` is a comma-separated list of JSON objects.
    pub fn write(&self, events: &str) -> String {
        self.serialise_with_skipped_events(events, None)
    }

    /// Writes a batch of IntelMQ events as one JSON document: first the batch's metadata, then the events. `events`
    /// holds their JSON objects, already joined by commas. `skipped` is a JSON array that lists the invalid events
    /// of the imported file. Both are copied as they are.
    pub(super) fn serialise_with_skipped_events(&self, events: &str, skipped: Option<&str>) -> String {
        let mut document = ObjectWriter::default();
        document.write_string_field("__type", "Batch");
        document.write_string_field("uuid", &self.uuid.hyphenated());
        if let Some(seconds) = self.timestamp {
            document.write_raw_field("timestamp", &seconds.to_string());
        }
        document.write_string_field("title", &self.title());
        if let Some(feed) = &self.feed {
            document.write_string_field("feed", feed);
        }

        // The label for events that have none, written as `AMBER` instead of `TLP:AMBER`.
        if let Some(tlp) = self.default_tlp {
            document.write_string_field("default_tlp", tlp.label().trim_start_matches("TLP:"));
        }

        // A batch that reports victims names their country, whose hubs alone can receive it.
        if let Some(country) = self.notify {
            document.write_string_field("notify", country.as_str());
            // Recipients derive an object's kind from its tags.
            document.write_raw_field("tags", r#"["cresset:information=\"victim-notification\""]"#);
        }

        if let Some(skipped) = skipped {
            document.write_raw_field(SKIPPED, skipped);
        }
        document.write_raw_field(EVENTS, &format!("[{events}]"));
        document.finish()
    }

    pub(super) fn read<'v, 'a>(document: &'v Value<'a>) -> Result<(Self, &'v Value<'a>), ParseError> {
        if !is_batch(document) || document.fields().any(|(key, _)| !KEYS.contains(&key)) {
            return Err(not_intelmq_error("expected a batch without unknown fields"));
        }

        let events = document.get(EVENTS).filter(|events| events.is_array());
        let colour = |text: &str| if let Label::Tlp(tlp) = Label::from_colour(text) { Some(tlp) } else { None };
        let uuid = parse_optional_member(document, "uuid", |text| ObjectUuid::parse_hyphenated(text).ok());
        let batch = Self {
            uuid: uuid.flatten().ok_or(ParseError::NoUuid("batch"))?,
            timestamp: parse_optional_member(document, "timestamp", |text| text.parse().ok())
                .ok_or(not_intelmq_error("invalid `timestamp`"))?,
            feed: parse_optional_member(document, "feed", |text| Some(text.to_owned()))
                .ok_or(not_intelmq_error("invalid `feed`"))?,
            default_tlp: parse_optional_member(document, "default_tlp", colour)
                .ok_or(not_intelmq_error("invalid `default_tlp`"))?,
            notify: parse_optional_member(document, "notify", |text| Country::parse(text).ok())
                .ok_or(not_intelmq_error("invalid `notify`"))?,
        };
        Ok((batch, events.ok_or(not_intelmq_error("`events` must be an array"))?))
    }
}

/// `None` if the member is there but invalid.
fn parse_optional_member<T>(
    document: &Value<'_>,
    key: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Option<Option<T>> {
    document.get(key).map_or(Some(None), |value| parse(&value.text_or_number()?).map(Some))
}

pub(super) fn is_batch(document: &Value<'_>) -> bool {
    document.get("__type").is_some_and(|name| name.raw == "\"Batch\"")
}

pub(super) fn strip_brackets<'a>(array: &Value<'a>) -> &'a str {
    array.raw.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or_default()
}

/// Groups a file's events into unversioned batches, one batch per line. The first batch lists the invalid events.
pub(super) fn group_into_batches(text: &[u8], secret: &[u8; 32]) -> Result<String, IntakeError> {
    let mut events = GroupedEvents::default();
    read_events(text, |line, event| match event {
        Ok(event) if event.is_served => {
            events.record_skipped_event(line, "this event was exported from a hub, so it is already shared".to_owned())
        }
        Ok(event) => events.add_event(event),
        Err(cause) => events.record_skipped_event(line, cause),
    })?;

    if events.feeds.is_empty() || events.skipped.len() > SKIPPED_MAX {
        let cause = match events.skipped.first() {
            Some((line, cause)) => format!("invalid IntelMQ event in line {line}: {cause}"),
            None => "the file has no event".to_owned(),
        };
        return Err(IntakeError::new(cause, "publish events as IntelMQ's file output writes them"));
    }

    let namespace = ObjectUuid(secret.first_chunk().copied().unwrap_or_default());
    Ok(events.write_batches(namespace))
}

/// The events of a file, by feed and batch.
#[derive(Default)]
struct GroupedEvents {
    feeds: BTreeMap<Option<String>, Vec<EventList>>,
    /// The line and the fault of each invalid event.
    skipped: Vec<(usize, String)>,
}

/// The events of one batch.
struct EventList {
    count: usize,
    /// JSON objects, separated by commas.
    json: String,
}

impl GroupedEvents {
    fn add_event(&mut self, event: Event) {
        let lists = self.feeds.entry(event.feed).or_default();
        match lists.last_mut() {
            Some(list) if list.count < BATCH_EVENTS_MAX && list.json.len() < BATCH_BYTES_MAX => {
                list.count += 1;
                list.json.extend([",", &event.json]);
            }
            _ => lists.push(EventList { count: 1, json: event.json }),
        }
    }

    fn record_skipped_event(&mut self, line: usize, cause: String) {
        // One entry beyond the limit shows that it was exceeded.
        if self.skipped.len() <= SKIPPED_MAX {
            self.skipped.push((line, cause));
        }
    }

    fn write_batches(self, namespace: ObjectUuid) -> String {
        let mut skipped = None;
        if !self.skipped.is_empty() {
            let entries = self.skipped.iter().map(|(line, cause)| json!({ "line": line, "cause": cause }));
            skipped = Some(serde_json::Value::from_iter(entries).to_string());
        }

        let mut document = String::new();
        for (feed, lists) in self.feeds {
            // Chain the UUIDs, because two batches of a file can have identical events.
            let mut uuid = namespace;
            for events in lists {
                uuid = derive_name_based_uuid(&uuid, &events.json);
                let batch = Batch { uuid, timestamp: None, feed: feed.clone(), default_tlp: None, notify: None };
                document.extend([
                    batch.serialise_with_skipped_events(&events.json, skipped.take().as_deref()).as_str(),
                    "\n",
                ]);
            }
        }
        document
    }
}
