//! Reads and serves sightings in MISP's format.

use std::collections::HashMap;
use std::fmt;

use cresset_interop::misp::served::{
    EventName, Fields, Numbering, Organisation, ServedEvent, append_member, members_mut, number_of,
    organisation_to_fields, portable_uuid, scalar_to_string, uuid_of,
};
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::timestamps;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

use crate::terms::CriteriaError;

/// Maximum length of a source, as in MISP's database.
const SOURCE_CHARS_MAX: usize = 255;
const VALUES_MAX: usize = 100;

/// A sighting submitted by a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SightingReport {
    /// The attribute or values that were seen.
    pub subject: SightingReportSubject,
    /// The time of the sighting.
    pub seen: UnixSeconds,
    /// The type of sighting.
    pub kind: SightingKind,
    /// The reporter's name for the source, such as a sensor.
    pub source: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SightingReportSubject {
    Attribute(EventName),
    /// Every attribute with one of these values.
    Values(Vec<String>),
}

impl SightingReport {
    /// Reads a `sightings/add` request. `attribute` is the identifier in the URL path, or empty.
    ///
    /// # Errors
    /// The request has no attribute or value, an unknown type, or an invalid time.
    pub fn read(request: &Fields, attribute: &str, now: u64) -> Result<Self, CriteriaError> {
        let request = request.get("Sighting").and_then(Value::as_object).unwrap_or(request);
        let subject = read_subject(request, attribute)?;
        let seen = read_time(request, now).ok_or_else(|| CriteriaError::Time("timestamp".to_owned()))?;
        let kind =
            parse_sighting_kind(&read_trimmed_text_field(request, "type")).ok_or(CriteriaError::Number("type"))?;
        let source = sanitise_source(&read_trimmed_text_field(request, "source"));
        Ok(Self { subject, seen: clamp_to_now_unless_expiry(kind, seen, now), kind, source })
    }
}

/// Reads what was seen. An attribute that the URL or the request names takes precedence over values.
fn read_subject(request: &Fields, attribute_in_url: &str) -> Result<SightingReportSubject, CriteriaError> {
    let mut values = Vec::new();
    if let Some(Value::Array(list)) = request.get("values") {
        values.extend(list.iter().filter_map(Value::as_str).filter(|value| !value.is_empty()).map(str::to_owned));
    }
    let single_value = read_trimmed_text_field(request, "value");
    if !single_value.is_empty() {
        values.push(single_value);
    }
    if values.len() > VALUES_MAX {
        return Err(CriteriaError::TooMany);
    }

    let names =
        [attribute_in_url.to_owned(), read_trimmed_text_field(request, "uuid"), read_trimmed_text_field(request, "id")];
    match names.iter().find(|name| !name.is_empty()) {
        Some(name) => EventName::parse(name).map(SightingReportSubject::Attribute).ok_or(CriteriaError::Number("id")),
        None if values.is_empty() => Err(CriteriaError::NoSubject),
        None => Ok(SightingReportSubject::Values(values)),
    }
}

/// Reads `date` with `time`, or else `timestamp`, and defaults to `now`. Returns `None` if the time is invalid.
fn read_time(request: &Fields, now: u64) -> Option<u64> {
    let date = read_trimmed_text_field(request, "date");
    let time = read_trimmed_text_field(request, "time");
    if !date.is_empty() && !time.is_empty() {
        return timestamps::parse_day_and_time(&date, &time);
    }

    match request.get("timestamp") {
        Some(timestamp) if !timestamp.is_null() => timestamps::parse_search_time(timestamp, now),
        _ => Some(now),
    }
}

fn read_trimmed_text_field(request: &Fields, key: &str) -> String {
    scalar_to_string(request.get(key)).trim().to_owned()
}

/// Clamps the time to `now`, except for an expiry, which may be in the future.
fn clamp_to_now_unless_expiry(kind: SightingKind, stated: u64, now: u64) -> UnixSeconds {
    UnixSeconds(stated.min(if kind == SightingKind::Expired { u32::MAX.into() } else { now }))
}

fn parse_sighting_kind(number: &str) -> Option<SightingKind> {
    if number.is_empty() { Some(SightingKind::Seen) } else { SightingKind::of_number(number.parse().ok()?) }
}

fn sanitise_source(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(SOURCE_CHARS_MAX).collect()
}

/// Reads the sightings that a MISP server pushes for an event, each with its source. Invalid sightings are skipped.
///
/// # Errors
/// Fails if the body is not a list of sightings.
pub fn pushed_sightings(event: ObjectUuid, body: &[u8], now: u64) -> serde_json::Result<Vec<(Sighting, String)>> {
    // Deserialise into structs, so that other input fails before it uses much memory.
    let pushed = match body.trim_ascii_start().first() {
        Some(b'{') => serde_json::from_slice::<PushedSightingList>(body)?.sightings,
        _ => serde_json::from_slice::<Vec<PushedSightingFields>>(body)?,
    };

    let sighting = |pushed: PushedSightingFields| {
        let kind = parse_sighting_kind(&pushed.kind.0)?;
        let sighting = Sighting {
            uuid: ObjectUuid::parse_hyphenated(&pushed.uuid.0).ok()?,
            event,
            attribute: ObjectUuid::parse_hyphenated(&pushed.attribute_uuid.0).ok()?,
            seen: clamp_to_now_unless_expiry(kind, pushed.date_sighting.0.parse().ok()?, now),
            kind,
        };
        Some((sighting, sanitise_source(&pushed.source.0)))
    };
    Ok(pushed.into_iter().filter_map(sighting).collect())
}

#[derive(Deserialize)]
struct PushedSightingList {
    #[serde(rename = "Sighting")]
    sightings: Vec<PushedSightingFields>,
}

#[derive(Deserialize)]
struct PushedSightingFields {
    uuid: StringOrNumber,
    attribute_uuid: StringOrNumber,
    date_sighting: StringOrNumber,
    #[serde(default, rename = "type")]
    kind: StringOrNumber,
    #[serde(default)]
    source: StringOrNumber,
}

/// A field that MISP writes as either a string or a number.
#[derive(Default)]
struct StringOrNumber(String);

impl<'de> Deserialize<'de> for StringOrNumber {
    /// Reads a string or an unsigned number as text, and `null` as an empty text. MISP clients write fields such as
    /// ids and timestamps either way, so `"42"` and `42` must give the same result.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;

        impl Visitor<'_> for Reader {
            type Value = StringOrNumber;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string or a number")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber(text.to_owned()))
            }

            fn visit_u64<E: de::Error>(self, number: u64) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber(number.to_string()))
            }

            fn visit_unit<E: de::Error>(self) -> Result<StringOrNumber, E> {
                Ok(StringOrNumber::default())
            }
        }

        // The JSON value's own type picks the method above, with `visit_unit` for `null`. Any other type is an
        // error.
        deserializer.deserialize_any(Reader)
    }
}

/// A sighting as served to one caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedSighting {
    pub sighting: Sighting,
    /// The source of the sighting; empty if the caller may not see it.
    pub source: String,
    /// The organisation shown as the reporter.
    pub reporter: Organisation,
}

impl ServedSighting {
    /// The sighting's MISP fields, with the numeric ids of a server.
    pub fn numbered(&self, numbering: &Numbering) -> Fields {
        let Sighting { uuid, event, attribute, seen, kind } = &self.sighting;
        let number = |uuid: &ObjectUuid| numbering.number_of(uuid).to_string();
        let fields = [
            ("id", number(uuid)),
            ("attribute_id", number(attribute)),
            ("event_id", number(event)),
            ("org_id", number_of(&self.reporter.uuid).to_string()),
            ("date_sighting", seen.to_string()),
            ("uuid", uuid.hyphenated()),
            ("source", self.source.clone()),
            ("type", kind.number().to_string()),
        ];
        fields.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
    }

    /// An entry of the `sightings/listSightings` response.
    pub fn listed_numbered(&self, numbering: &Numbering) -> Value {
        json!({ "Sighting": self.numbered(numbering), "Organisation": { "name": self.reporter.name } })
    }

    /// The form for sending to a MISP server on its own, which includes `attribute_uuid`.
    pub fn for_server(&self) -> Value {
        let mut fields = self.with_reporter_numbered(&Numbering::default());
        fields.insert("attribute_uuid".to_owned(), portable_uuid(&self.sighting.attribute).hyphenated().into());
        fields.into()
    }

    /// The fields with the reporter nested under `Organisation`, as all other endpoints return them.
    pub fn with_reporter_numbered(&self, numbering: &Numbering) -> Fields {
        let mut fields = self.numbered(numbering);
        fields.insert("Organisation".to_owned(), organisation_to_fields(&self.reporter).into());
        fields
    }
}

/// The sightings of one event, grouped by attribute UUID.
#[derive(Clone, Debug, Default)]
pub struct SightingsByAttribute(HashMap<ObjectUuid, Vec<ServedSighting>>);

impl FromIterator<ServedSighting> for SightingsByAttribute {
    fn from_iter<T: IntoIterator<Item = ServedSighting>>(sightings: T) -> Self {
        let mut by_attribute = HashMap::<ObjectUuid, Vec<ServedSighting>>::new();
        for sighting in sightings {
            by_attribute.entry(sighting.sighting.attribute).or_default().push(sighting);
        }
        Self(by_attribute)
    }
}

/// Adds sightings to a served event.
pub trait WithSightings {
    /// Moves sightings from `waiting` to the matching attributes of this portion.
    fn add_sightings(&mut self, waiting: &mut SightingsByAttribute);
}

impl WithSightings for ServedEvent {
    fn add_sightings(&mut self, waiting: &mut SightingsByAttribute) {
        let numbering = self.numbering().clone();
        let mut add = |attribute: &mut Fields| {
            for sighting in uuid_of(attribute).and_then(|uuid| waiting.0.remove(&uuid)).unwrap_or_default() {
                // Append, because the owning organisation also sees the sightings embedded in the event.
                append_member(attribute, "Sighting", sighting.with_reporter_numbered(&numbering).into());
            }
        };
        members_mut(self.fields_mut(), "Attribute").for_each(&mut add);
        for object in members_mut(self.fields_mut(), "Object") {
            members_mut(object, "Attribute").for_each(&mut add);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_795_302_750;
    const UUID: &str = "212a103c-2cbf-48bb-a820-e38f161ffca9";

    fn read(asked: Value, attribute: &str) -> Result<SightingReport, CriteriaError> {
        SightingReport::read(asked.as_object().unwrap(), attribute, NOW)
    }

    #[test]
    fn reports_are_read_in_each_form_that_clients_send() {
        let uuid = SightingReportSubject::Attribute(EventName::parse(UUID).unwrap());
        let by_value = read(json!({"value": "198.51.100.7", "source": " interop ", "type": "1"}), "").unwrap();
        assert_eq!(by_value.subject, SightingReportSubject::Values(vec!["198.51.100.7".to_owned()]));
        assert_eq!(
            (by_value.source.as_str(), by_value.kind, by_value.seen.0),
            ("interop", SightingKind::FalsePositive, NOW)
        );
        assert_eq!(
            read(json!({"values": ["a", "b"]}), "").unwrap().subject,
            SightingReportSubject::Values(vec!["a".into(), "b".into()])
        );
        assert_eq!(read(json!({}), UUID).unwrap().subject, uuid);
        assert_eq!(read(json!({"Sighting": {"uuid": UUID, "value": "x"}}), "").unwrap().subject, uuid);
        assert_eq!(read(json!({"id": 7}), "").unwrap().subject, SightingReportSubject::Attribute(EventName::Number(7)));
        assert_eq!(read(json!({"id": 7, "date": "2026-11-20", "time": "01:02:03"}), "").unwrap().seen.0, 1_795_136_523);
        assert_eq!(read(json!({"id": 7, "timestamp": "1795302000"}), "").unwrap().seen.0, 1_795_302_000);
        // A future time is clamped to now.
        assert_eq!(read(json!({"id": 7, "timestamp": NOW + 9}), "").unwrap().seen.0, NOW);
    }

    #[test]
    fn what_says_nothing_is_refused() {
        for (asked, attribute) in [
            (json!({}), ""),
            (json!({"value": ""}), ""),
            (json!({"id": 7, "type": "3"}), ""),
            (json!({"id": 7, "timestamp": "soon"}), ""),
            (json!({"value": "x"}), "../x"),
            (json!({"values": vec!["x"; VALUES_MAX + 1]}), ""),
        ] {
            assert!(read(asked.clone(), attribute).is_err(), "{asked} {attribute}");
        }
    }

    #[test]
    fn a_pushed_sighting_keeps_its_identity() {
        let read = |body: &Value| pushed_sightings(ObjectUuid([1; 16]), body.to_string().as_bytes(), NOW);
        let pushed = json!({"uuid": UUID, "attribute_uuid": UUID, "date_sighting": "1795302749", "type": 0, "source": "s\u{1b}", "x": [{}]});
        for body in [json!([pushed]), json!({ "Sighting": [pushed] })] {
            let [(sighting, source)] = read(&body).unwrap().try_into().unwrap();
            assert_eq!((sighting.uuid.hyphenated().as_str(), sighting.event.0, source.as_str()), (UUID, [1; 16], "s"));
        }
        for key in ["uuid", "attribute_uuid", "date_sighting", "type"] {
            let mut broken = pushed.clone();
            broken[key] = json!("x");
            assert!(read(&json!([broken])).unwrap().is_empty(), "{key}");
        }
        for body in [json!({}), json!(7), json!([[0]]), json!([{}]), json!({ "Sighting": {} })] {
            assert!(read(&body).is_err(), "{body}");
        }
    }

    #[test]
    fn an_answer_has_the_fields_that_misp_gives() {
        let reporter = Organisation { uuid: ObjectUuid([2; 16]), name: "HUB".to_owned() };
        let pushed = json!([{"uuid": UUID, "attribute_uuid": UUID, "date_sighting": 7}]).to_string();
        let [(sighting, source)] =
            pushed_sightings(ObjectUuid([1; 16]), pushed.as_bytes(), NOW).unwrap().try_into().unwrap();
        let served = ServedSighting { sighting, source, reporter };
        let listed = served.listed_numbered(&Numbering::default());
        let names: Vec<&String> = listed["Sighting"].as_object().unwrap().keys().collect();
        let expected = ["attribute_id", "date_sighting", "event_id", "id", "org_id", "source", "type", "uuid"];
        assert!(expected.iter().all(|name| names.iter().any(|known| known == name)) && names.len() == expected.len());
        assert_eq!(
            (&listed["Organisation"]["name"], &listed["Sighting"]["date_sighting"]),
            (&json!("HUB"), &json!("7"))
        );
        assert_eq!(served.with_reporter_numbered(&Numbering::default())["Organisation"]["name"], "HUB");
    }
}
