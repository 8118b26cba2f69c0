//! The document of one object: a batch of events from one feed (`protocol-spec/04-object.md`).

use std::collections::BTreeMap;

use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::events::{ObjectWriter, read_events};
use super::labels::FORMAT;
use crate::format::ParseError;
use crate::indicator::derived_uuid;
use crate::intake::IntakeError;
use crate::json::Value;
use crate::labelling::Label;

/// Events of a batch that is made here, and their bytes.
pub const BATCH_EVENTS_MAX: usize = 10_000;
/// A batch ends with the event that takes it beyond this size.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Invalid events of a file that are listed. More means that it is not what it was taken for.
const SKIPPED_MAX: usize = 1_000;

pub(super) const EVENTS: &str = "events";
pub(super) const SKIPPED: &str = "skipped";
const KEYS: [&str; 10] =
    ["__type", "uuid", "timestamp", "title", "feed", "default_tlp", "notify", "tags", SKIPPED, EVENTS];

/// What a batch says besides its events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Its identity.
    pub uuid: ObjectUuid,
    /// Its version, in POSIX seconds.
    pub timestamp: Option<u64>,
    /// The `feed.name` of its events.
    pub feed: Option<String>,
    /// The label of events that have none.
    pub default_tlp: Option<Tlp>,
    /// The country whose victims it is about. It can go to the hubs of that country only.
    pub notify: Option<Country>,
}

impl Batch {
    /// What lists call it.
    pub fn title(&self) -> String {
        let subject = self.notify.map_or("IntelMQ events".to_owned(), |country| format!("Victims in {country}"));
        self.feed.as_ref().map_or(subject.clone(), |feed| format!("{subject} from {feed}"))
    }

    /// The document; `events` are JSON objects with commas between them.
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
            // Recipients know the kind of an object by its tags.
            document.put("tags", r#"["cresset:information=\"victim-notification\""]"#);
        }
        skipped.inspect(|skipped| document.put(SKIPPED, skipped));
        document.put(EVENTS, &format!("[{events}]"));
        document.finish()
    }

    /// The batch with its list of events.
    pub(super) fn read<'v, 'a>(document: &'v Value<'a>) -> Result<(Self, &'v Value<'a>), ParseError> {
        let invalid = |reason| ParseError::NotThisFormat { format: FORMAT, reason };
        if !is_batch(document) || document.fields().any(|(key, _)| !KEYS.contains(&key)) {
            return Err(invalid("expected a batch without unknown fields"));
        }
        let events = document.get(EVENTS).filter(|events| events.is_array());
        let colour = |text: &str| if let Label::Tlp(tlp) = Label::of_colour(text) { Some(tlp) } else { None };
        let uuid = optional(document, "uuid", |text| ObjectUuid::parse_hyphenated(text).ok());
        let batch = Self {
            uuid: uuid.flatten().ok_or(ParseError::NoUuid("batch"))?,
            timestamp: optional(document, "timestamp", |text| text.parse().ok())
                .ok_or(invalid("invalid `timestamp`"))?,
            feed: optional(document, "feed", |text| Some(text.to_owned())).ok_or(invalid("invalid `feed`"))?,
            default_tlp: optional(document, "default_tlp", colour).ok_or(invalid("invalid `default_tlp`"))?,
            notify: optional(document, "notify", |text| Country::parse(text).ok())
                .ok_or(invalid("invalid `notify`"))?,
        };
        Ok((batch, events.ok_or(invalid("`events` must be an array"))?))
    }
}

/// `None` if the member is there but invalid.
fn optional<T>(document: &Value<'_>, key: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<Option<T>> {
    document.get(key).map_or(Some(None), |value| parse(&value.text_or_number()?).map(Some))
}

pub(super) fn is_batch(document: &Value<'_>) -> bool {
    document.get("__type").is_some_and(|name| name.raw == "\"Batch\"")
}

/// The inside of an array.
pub(super) fn inside<'a>(array: &Value<'a>) -> &'a str {
    array.raw.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or_default()
}

/// Makes batches of a file's events, one per line and without a version. The first lists the events that are invalid.
pub(super) fn batches_of_file(text: &[u8], secret: &[u8; 32]) -> Result<String, IntakeError> {
    let mut feeds = BTreeMap::<Option<String>, Vec<(usize, String)>>::new();
    let mut skipped = Vec::new();
    read_events(text, |line, event| {
        let served = || Err("a hub served this event, so it is shared already".to_owned());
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
        // Two batches of a file can have the same events.
        let mut uuid = namespace;
        for (_, events) in batches {
            uuid = derived_uuid(&uuid, &events);
            let batch = Batch { uuid, timestamp: None, feed: feed.clone(), default_tlp: None, notify: None };
            document.extend([batch.write_with(&events, skipped.take().as_deref()).as_str(), "\n"]);
        }
    }
    Ok(document)
}
