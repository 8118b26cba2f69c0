//! An event submitted by a client, completed with the fields that a server sets: UUID, timestamp and creator.
//!
//! Everything else stays as the client wrote it, token by token. Elements without a UUID get one, too.

use cresset_interop::ParseError;
use cresset_interop::json::{Kind, Value, parse_large};
use cresset_interop::misp::labels::is_true;
use cresset_interop::misp::served::{Organisation, derive_v4_uuid};
use cresset_interop::misp::wrapper::{not_misp_error, require_single_event, strip_event_wrapper};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use serde_json::json;

use crate::draft::STANDING;
use crate::raw::{NewElementWriter, RawJsonWriter, read_timestamp, uuid_of};

/// An event submitted by a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contribution {
    /// The event's UUID.
    pub uuid: ObjectUuid,
    pub version: ObjectVersion,
    pub title: String,
    /// Whether the client marked the event as published.
    pub is_published: bool,
    /// `{"Event": {..}}`.
    pub document: Vec<u8>,
}

/// How the creator of a submitted event is determined.
#[derive(Clone, Copy, Debug)]
pub enum Creator<'a> {
    /// Always this organisation, because users submit on behalf of their own.
    Always(&'a Organisation),
    /// This organisation only if the event names none, because servers forward events written by others.
    IfUnnamed(&'a Organisation),
}

impl<'a> Creator<'a> {
    /// The organisation to record as the event's creator, or `None` if the one that the event names stays.
    fn choose_replacement(self, event: &Value<'_>) -> Option<&'a Organisation> {
        let name = event.get("Orgc").and_then(|creator| creator.text_at("name"));
        let is_named = name.is_some_and(|name| !name.is_empty());
        match self {
            Self::IfUnnamed(_) if is_named => None,
            Self::Always(creator) | Self::IfUnnamed(creator) => Some(creator),
        }
    }
}

impl Contribution {
    /// Reads an event that a client submits as JSON (`native`), and completes it as a MISP server would, with UUIDs,
    /// a timestamp and the creating organisation. Missing event and element UUIDs are derived from `uuid_seed`, which
    /// must stay secret so that readers cannot compute the UUIDs of elements withheld from them. A missing or future
    /// timestamp is replaced with `now`.
    ///
    /// # Errors
    /// The input is not exactly one event in strict JSON.
    pub fn read(
        native: impl Into<Vec<u8>>,
        creator: Creator<'_>,
        uuid_seed: ObjectUuid,
        now: UnixSeconds,
    ) -> Result<Self, ParseError> {
        let native = native.into();
        let document = parse_large(&native)?;
        let event = strip_event_wrapper(require_single_event(&document)?);
        if !matches!(event.kind, Kind::Object(_)) {
            return Err(not_misp_error("`Event` is not an object"));
        }

        // Decide the fields that the server sets.
        let uuid = match event.get("uuid") {
            Some(_) => uuid_of(event).ok_or(ParseError::NoUuid("event"))?,
            None => derive_v4_uuid(&[b"event", &uuid_seed.0]),
        };
        let timestamp = read_timestamp(event).filter(|timestamp| (1..now.0).contains(timestamp)).unwrap_or(now.0);
        let creator = creator.choose_replacement(event);

        let mut out = RawJsonWriter::begin_event();
        out.write_text_field("uuid", &uuid.hyphenated());
        out.write_text_field("timestamp", &timestamp.to_string());
        // Readers receive the event only after the hub has published it.
        out.write_field("published", "true");
        if let Some(creator) = creator {
            out.write_field("Orgc", &json!({ "name": creator.name, "uuid": creator.uuid.hyphenated() }).to_string());
        }

        // Copy the rest as the client wrote it, adding UUIDs to elements that have none.
        let mut element_writer = NewElementWriter::new(uuid_seed, timestamp);
        for (key, value) in event.fields().filter(|(key, _)| !is_set_by_server(key, creator)) {
            element_writer.write_field_completing_elements(key, value, &mut out);
        }

        // Read the title (`info`) and the flag first, because the result then takes over the input's buffer.
        let title = event.text_at("info").unwrap_or_default().into_owned();
        let is_published = is_true(event.get("published"));
        let document = out.end_event().finish_into_buffer(native);
        Ok(Self { uuid, version: ObjectVersion(timestamp), title, is_published, document })
    }
}

fn is_set_by_server(key: &str, creator: Option<&Organisation>) -> bool {
    ["uuid", "timestamp", "published", STANDING].contains(&key) || (key == "Orgc" && creator.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;

    const NOW: UnixSeconds = UnixSeconds(1_795_302_750);
    const SPARE: ObjectUuid = ObjectUuid([5; 16]);

    fn cert() -> Organisation {
        Organisation { uuid: ObjectUuid([7; 16]), name: "CERT \"Example\"".to_owned() }
    }

    fn read(native: &str) -> Contribution {
        Contribution::read(native.as_bytes(), Creator::Always(&cert()), SPARE, NOW).unwrap()
    }

    /// What PyMISP sends for a new event: no wrapper, no time, no organisation.
    #[test]
    fn a_new_event_gets_what_only_a_server_knows() {
        let read =
            read(r#"{"info":"a\u00e9","published":true,"Attribute":[{"type":"domain","value":"a.example","x":1.0}]}"#);
        assert_eq!((read.title.as_str(), read.is_published), ("aé", true));
        assert_ne!(read.uuid, SPARE, "out of it the UUIDs of hidden elements can be computed");
        let text = String::from_utf8(read.document.clone()).unwrap();
        let kept = r#""info":"a\u00e9","Attribute":[{"uuid":""#;
        assert!(text.contains(kept) && text.ends_with(r#","type":"domain","value":"a.example","x":1.0}]}}"#), "{text}");
        let parsed = MispFormat.parse_one(&read.document).unwrap().object;
        assert_eq!((parsed.uuid, parsed.version.0), (read.uuid, NOW.0));
        assert_eq!(parsed.source.as_deref(), Some(cert().uuid.hyphenated().as_str()));
    }

    #[test]
    fn a_person_speaks_for_their_organisation_and_a_server_passes_on() {
        let event = br#"{"Event":{"info":"x","timestamp":"7","Orgc":{"name":"Somebody else"}}}"#;
        let creator_of = |creator: Creator<'_>| {
            let read = Contribution::read(event, creator, SPARE, NOW).unwrap();
            assert_eq!(MispFormat.parse_one(&read.document).unwrap().object.version.0, 7);
            let document: serde_json::Value = serde_json::from_slice(&read.document).unwrap();
            document["Event"]["Orgc"]["name"].as_str().unwrap().to_owned()
        };
        assert_eq!(creator_of(Creator::Always(&cert())), cert().name);
        assert_eq!(creator_of(Creator::IfUnnamed(&cert())), "Somebody else");
    }

    #[test]
    fn what_is_no_single_event_is_refused() {
        for native in [
            "",
            "[]",
            "7",
            r#"{"Event":[]}"#,
            r#"{"Event":{},"Event":{}}"#,
            r#"{"info":"x","uuid":"../../etc"}"#,
            r#"{"info":"x","info":"y"}"#,
            r#"{"info":"\ud800"}"#,
            r#"{"response":[{"Event":{"info":"x"}}]}"#,
        ] {
            let read = Contribution::read(native.as_bytes(), Creator::Always(&cert()), SPARE, NOW);
            assert!(read.is_err(), "{native}");
        }
    }

    #[test]
    fn nobody_saves_in_the_future() {
        let read = read(r#"{"info":"x","timestamp":99999999999}"#);
        assert_eq!(MispFormat.parse_one(&read.document).unwrap().object.version.0, NOW.0);
    }
}
