//! A batch of events from one feed, which is shared as one object (`protocol-spec/04-object.md`).

use std::collections::BTreeMap;

use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::events::{ObjectWriter, read_events};
use super::labels::not_intelmq;
use crate::format::ParseError;
use crate::indicator::derived_uuid;
use crate::intake::IntakeError;
use crate::json::Value;
use crate::labelling::Label;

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
    /// The object UUID.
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
        self.write_with(events, None)
    }

    pub(super) fn write_with(&self, events: &str, skipped: Option<&str>) -> String {
        let mut document = ObjectWriter::default();
        document.put_text("__type", "Batch");
        document.put_text("uuid", &self.uuid.hyphenated());
        self.timestamp.inspect(|seconds| document.put("timestamp", &seconds.to_string()));
        document.put_text("title", &self.title());
        self.feed.as_ref().inspect(|feed| document.put_text("feed", feed));
        self.default_tlp.inspect(|tlp| document.put_text("default_tlp", tlp.label().trim_start_matches("TLP:")));
        if let Some(country) = self.notify {
            document.put_text("notify", country.as_str());
            // Recipients derive an object's kind from its tags.
            document.put("tags", r#"["cresset:information=\"victim-notification\""]"#);
        }
        skipped.inspect(|skipped| document.put(SKIPPED, skipped));
        document.put(EVENTS, &format!("[{events}]"));
        document.finish()
    }

    pub(super) fn read<'v, 'a>(document: &'v Value<'a>) -> Result<(Self, &'v Value<'a>), ParseError> {
        if !is_batch(document) || document.fields().any(|(key, _)| !KEYS.contains(&key)) {
            return Err(not_intelmq("expected a batch without unknown fields"));
        }
        let events = document.get(EVENTS).filter(|events| events.is_array());
        let colour = |text: &str| if let Label::Tlp(tlp) = Label::of_colour(text) { Some(tlp) } else { None };
        let uuid = optional(document, "uuid", |text| ObjectUuid::parse_hyphenated(text).ok());
        let batch = Self {
            uuid: uuid.flatten().ok_or(ParseError::NoUuid("batch"))?,
            timestamp: optional(document, "timestamp", |text| text.parse().ok())
                .ok_or(not_intelmq("invalid `timestamp`"))?,
            feed: optional(document, "feed", |text| Some(text.to_owned())).ok_or(not_intelmq("invalid `feed`"))?,
            default_tlp: optional(document, "default_tlp", colour).ok_or(not_intelmq("invalid `default_tlp`"))?,
            notify: optional(document, "notify", |text| Country::parse(text).ok())
                .ok_or(not_intelmq("invalid `notify`"))?,
        };
        Ok((batch, events.ok_or(not_intelmq("`events` must be an array"))?))
    }
}

/// `None` if the member is there but invalid.
fn optional<T>(document: &Value<'_>, key: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<Option<T>> {
    document.get(key).map_or(Some(None), |value| parse(&value.text_or_number()?).map(Some))
}

pub(super) fn is_batch(document: &Value<'_>) -> bool {
    document.get("__type").is_some_and(|name| name.raw == "\"Batch\"")
}

pub(super) fn inside<'a>(array: &Value<'a>) -> &'a str {
    array.raw.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or_default()
}

/// Groups a file's events into unversioned batches, one batch per line. The first batch lists the invalid events.
pub(super) fn batches_of_file(text: &[u8], secret: &[u8; 32]) -> Result<String, IntakeError> {
    let mut feeds = BTreeMap::<Option<String>, Vec<(usize, String)>>::new();
    let mut skipped = Vec::new();
    read_events(text, |line, event| {
        let served = || Err("this event was exported from a hub, so it is already shared".to_owned());
        let event = match event.and_then(|event| if event.is_served { served() } else { Ok(event) }) {
            Ok(event) => event,
            Err(cause) => return skipped.extend((skipped.len() <= SKIPPED_MAX).then_some((line, cause))),
        };
        let batches = feeds.entry(event.feed).or_default();
        match batches.last_mut().filter(|(count, events)| *count < BATCH_EVENTS_MAX && events.len() < BATCH_BYTES_MAX) {
            Some((count, events)) => {
                *count += 1;
                events.extend([",", &event.json]);
            }
            None => batches.push((1, event.json)),
        }
    })?;
    if feeds.is_empty() || skipped.len() > SKIPPED_MAX {
        let hint = "publish events as IntelMQ's file output writes them";
        let cause = |(line, cause): &(usize, String)| format!("invalid IntelMQ event in line {line}: {cause}");
        return Err(IntakeError::new(skipped.first().map_or("the file has no event".to_owned(), cause), hint));
    }
    let listed = skipped.iter().map(|(line, cause)| json!({ "line": line, "cause": cause }));
    let mut skipped = (!skipped.is_empty()).then(|| serde_json::Value::from_iter(listed).to_string());
    let namespace = ObjectUuid(secret.first_chunk().copied().unwrap_or_default());
    let mut document = String::new();
    for (feed, batches) in feeds {
        // Chain the UUIDs, because two batches of a file can have identical events.
        let mut uuid = namespace;
        for (_, events) in batches {
            uuid = derived_uuid(&uuid, &events);
            let batch = Batch { uuid, timestamp: None, feed: feed.clone(), default_tlp: None, notify: None };
            document.extend([batch.write_with(&events, skipped.take().as_deref()).as_str(), "\n"]);
        }
    }
    Ok(document)
}
