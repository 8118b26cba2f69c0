//! An event as a server has it: as much as it takes to compare it with what should be there.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_interop::json::marks;
use cresset_interop::misp::server::DELETED;
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde::de::{Deserializer, Error, Visitor};
use serde_json::Value;

use super::LinkError;

/// Fields in which an element says something.
const WORDS: [&str; 6] = ["type", "value", "comment", "info", "name", "content"];
/// Fields that each server writes in its own way: it counts whether they say anything.
const TIMES: [&str; 2] = ["first_seen", "last_seen"];
/// Elements and tags of one event. Three octets make one, which takes 160 in memory.
const MEMBERS_MAX: usize = 1 << 20;

/// An event, or an element of one.
#[derive(Debug, Default, Deserialize)]
#[serde(from = "Stated")]
pub(super) struct Held {
    pub(super) uuid: Option<ObjectUuid>,
    /// When it was saved last.
    pub(super) saved: u64,
    pub(super) is_deleted: bool,
    /// Whether it was deleted in the way in which this hub takes things back.
    pub(super) is_emptied: bool,
    /// A number for what it says.
    pub(super) words: u64,
    /// Names of its tags, without local ones.
    pub(super) tags: Vec<String>,
    attributes: Vec<Held>,
    objects: Vec<Held>,
    reports: Vec<Held>,
    pub(super) references: Vec<Held>,
    /// Notes, opinions and relationships: no server deletes them because another one says so.
    pub(super) notes: Vec<Held>,
}

impl Held {
    /// Reads the answer to `events/view`.
    pub(super) fn read(what: &'static str, body: &[u8]) -> Result<Self, LinkError> {
        #[derive(Deserialize)]
        struct Answer {
            #[serde(rename = "Event")]
            event: Held,
        }
        if members(body) > MEMBERS_MAX {
            return Err(LinkError::Unreadable(what));
        }
        let answer: Option<Answer> = serde_json::from_slice(body).ok();
        // Something else would pass for an event with nothing in it.
        answer.map(|answer| answer.event).filter(|event| event.uuid.is_some()).ok_or(LinkError::Unreadable(what))
    }

    /// Reads an event that this hub is about to give.
    pub(super) fn of_given(event: &serde_json::Map<String, Value>) -> Result<Self, LinkError> {
        Self::deserialize(event).map_err(|_| LinkError::Unreadable("events/edit"))
    }

    /// Whether it has a tag. MISP compares names without regard to case.
    pub(super) fn has_tag(&self, name: &str) -> bool {
        self.tags.iter().any(|tag| tag == name || tag.trim().to_lowercase() == name.trim().to_lowercase())
    }

    /// The members of one of MISP's lists.
    pub(super) fn list(&self, name: &str) -> &[Self] {
        match name {
            "Attribute" => &self.attributes,
            "Object" => &self.objects,
            "EventReport" => &self.reports,
            _ => &[],
        }
    }

    /// Counts what stands in it, is not deleted and fits. Notes go with what they are about.
    pub(super) fn count_living(&self, fits: &impl Fn(&ObjectUuid) -> bool) -> usize {
        let is_living = |element: &Self| !element.is_deleted && element.uuid.as_ref().is_some_and(fits);
        let notes = self.notes.iter().filter(|note| !self.is_deleted && is_living(note)).count();
        let inside = [&self.attributes, &self.objects, &self.reports].into_iter().flatten();
        notes + inside.map(|element| usize::from(is_living(element)) + element.count_living(fits)).sum::<usize>()
    }
}

/// How many objects and lists a JSON text has in lists.
fn members(json: &[u8]) -> usize {
    let mut before = 0;
    marks(json)
        .filter(|mark| matches!((std::mem::replace(&mut before, *mark), mark), (b'[' | b',', b'[' | b'{')))
        .count()
}

/// Each element once. One without a UUID cannot be named to its server.
fn distinct(mut elements: Vec<Held>) -> Vec<Held> {
    let mut seen = BTreeSet::new();
    elements.retain(|element| element.uuid.is_some_and(|uuid| seen.insert(uuid)));
    elements
}

/// A number for what an element says. Servers write some values in small letters.
pub(super) fn words_of<'w>(word: impl Fn(&str) -> Option<&'w str>) -> u64 {
    let mut hasher = DefaultHasher::new();
    WORDS.map(|name| word(name).unwrap_or_default().trim().to_lowercase()).hash(&mut hasher);
    TIMES.map(|name| word(name).is_none_or(str::is_empty)).hash(&mut hasher);
    hasher.finish()
}

/// The same of an element that this hub gives.
pub(super) fn words_given(element: &serde_json::Map<String, Value>) -> u64 {
    words_of(|name| element.get(name).and_then(Value::as_str))
}

/// An element in MISP's words. Everything else in it is not even kept while it is read.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Stated {
    uuid: Scalar,
    timestamp: Scalar,
    deleted: Scalar,
    r#type: Scalar,
    value: Scalar,
    comment: Scalar,
    info: Scalar,
    name: Scalar,
    content: Scalar,
    first_seen: Scalar,
    last_seen: Scalar,
    #[serde(rename = "Tag", deserialize_with = "list")]
    tags: Vec<Tag>,
    #[serde(rename = "Attribute", deserialize_with = "list")]
    attributes: Vec<Held>,
    #[serde(rename = "Object", deserialize_with = "list")]
    objects: Vec<Held>,
    #[serde(rename = "EventReport", deserialize_with = "list")]
    reports: Vec<Held>,
    #[serde(rename = "ObjectReference", deserialize_with = "references")]
    references: Vec<Held>,
    #[serde(rename = "Note", deserialize_with = "list")]
    notes: Vec<Held>,
    #[serde(rename = "Opinion", deserialize_with = "list")]
    opinions: Vec<Held>,
    #[serde(rename = "Relationship", deserialize_with = "list")]
    relationships: Vec<Held>,
}

/// Some tools write `null` for an empty list.
fn list<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// In a reference, `Attribute` and `Object` are no lists but copies of its target.
fn references<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Held>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Reference {
        uuid: Scalar,
        deleted: Scalar,
    }
    let held = |Reference { uuid, deleted }| Held::from(Stated { uuid, deleted, ..Stated::default() });
    Ok(list(deserializer)?.into_iter().map(held).collect())
}

#[derive(Deserialize)]
struct Tag {
    #[serde(default)]
    name: Scalar,
    #[serde(default)]
    local: Scalar,
    #[serde(default)]
    deleted: Scalar,
}

impl From<Stated> for Held {
    fn from(stated: Stated) -> Self {
        let is_deleted = stated.deleted.is_true();
        let words = words_of(|name| {
            let word = match name {
                "type" => &stated.r#type,
                "value" => &stated.value,
                "comment" => &stated.comment,
                "info" => &stated.info,
                "name" => &stated.name,
                "content" => &stated.content,
                "first_seen" => &stated.first_seen,
                "last_seen" => &stated.last_seen,
                _ => return None,
            };
            Some(&word.0)
        });
        let tags =
            stated.tags.into_iter().filter(|tag| !tag.local.is_true() && !tag.deleted.is_true()).map(|tag| tag.name.0);
        let emptied = [&stated.value, &stated.comment, &stated.name];
        Self {
            uuid: ObjectUuid::parse_hyphenated(&stated.uuid.0).ok(),
            saved: stated.timestamp.0.parse().unwrap_or_default(),
            is_deleted,
            is_emptied: is_deleted && emptied.into_iter().any(|word| word.0 == DELETED),
            words,
            tags: tags.collect(),
            attributes: distinct(stated.attributes),
            objects: distinct(stated.objects),
            reports: distinct(stated.reports),
            references: distinct(stated.references),
            notes: [stated.notes, stated.opinions, stated.relationships].into_iter().flatten().collect(),
        }
    }
}

/// A text, number or flag, as MISP's versions write them by turns.
#[derive(Debug, Default)]
struct Scalar(String);

impl Scalar {
    fn is_true(&self) -> bool {
        ["1", "true"].contains(&self.0.as_str())
    }
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;

        impl Visitor<'_> for Reader {
            type Value = Scalar;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text, a number or a flag")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Scalar, E> {
                Ok(Scalar(text.to_owned()))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Scalar, E> {
                Ok(Scalar(number.to_string()))
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Scalar, E> {
                Ok(Scalar(number.to_string()))
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Scalar, E> {
                Ok(Scalar(number.to_string()))
            }

            fn visit_bool<E: Error>(self, flag: bool) -> Result<Scalar, E> {
                Ok(Scalar(flag.to_string()))
            }

            fn visit_unit<E: Error>(self) -> Result<Scalar, E> {
                Ok(Scalar::default())
            }
        }

        deserializer.deserialize_any(Reader)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const UUID: &str = "0b1c2d3e-0000-4000-8000-000000000001";

    fn read(event: &Value) -> Held {
        Held::read("x", json!({ "Event": event }).to_string().as_bytes()).unwrap()
    }

    #[test]
    fn a_copy_reads_in_each_form_that_servers_write() {
        for (yes, no) in [(json!(true), json!(false)), (json!("1"), json!("0")), (json!(1), json!(null))] {
            let event = json!({ "uuid": UUID, "timestamp": "7", "Galaxy": [{ "x": {} }], "Attribute": [
                { "uuid": UUID, "timestamp": 9, "deleted": no, "value": "A.example ", "Tag": [{ "name": "x", "local": yes }, { "name": "y", "local": no }], "Note": [{ "uuid": UUID }] },
                { "uuid": UUID.replace("0b", "1b"), "deleted": yes, "value": "deleted", "Note": [{ "uuid": UUID }] },
            ]});
            let held = read(&event);
            let [living, gone] = held.list("Attribute") else { panic!("{held:?}") };
            assert_eq!((held.saved, living.saved, living.tags.as_slice()), (7, 9, ["y".to_owned()].as_slice()));
            assert_eq!((living.is_deleted, gone.is_deleted, gone.is_emptied), (false, true, true));
            assert_eq!(living.words, words_given(json!({ "value": "a.example", "comment": "" }).as_object().unwrap()));
            assert_eq!((held.count_living(&|_| true), held.count_living(&|_| false)), (2, 0));
        }
    }

    #[test]
    fn a_short_answer_fills_no_memory() {
        let with = |members: String| format!(r#"{{"Event":{{"uuid":"{UUID}","Attribute":[{members}{{}}]}}}}"#);
        assert!(Held::read("x", with("{}, ".repeat(MEMBERS_MAX)).as_bytes()).is_err());
        assert!(
            Held::read("x", with(format!(r#"{{"value":"\"{}"}},"#, "[".repeat(2 * MEMBERS_MAX))).as_bytes()).is_ok()
        );
        let twins = Held::read("x", with(format!(r#"{{"uuid":"{UUID}"}},"#).repeat(9)).as_bytes()).unwrap();
        assert_eq!(twins.list("Attribute").len(), 1);
    }

    #[test]
    fn what_is_no_event_is_refused() {
        for body in ["", "[]", "{}", r#"{"Event":[]}"#, r#"{"Event":{"uuid":{}}}"#, r#"{"Event":{"Attribute":{}}}"#] {
            assert!(Held::read("x", body.as_bytes()).is_err(), "{body}");
        }
    }
}
