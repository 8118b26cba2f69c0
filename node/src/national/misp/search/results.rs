//! What a search finds, and the page of it that was asked for.

use cresset_interop::misp::server::{Criteria, Fields, Organisation, Page, Scope, ServedEvent, suricata_rules};
use cresset_interop::stix::{Converted, Shared, convert_attributes, convert_event, convert_objects};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::form::{Form, Format};
use crate::national::misp::ANSWER_BYTES_MAX;

/// What a search finds in one event.
pub(super) struct Found<'e> {
    /// Each as it stands in the answer. Made one by one: each may repeat a long title.
    results: Box<dyn Iterator<Item = String> + 'e>,
    /// Of a STIX bundle, what results out of other events refer to as well.
    shared: Vec<Value>,
}

impl From<Converted> for Found<'_> {
    fn from(Converted { results, shared }: Converted) -> Self {
        let text = |objects: Vec<Value>| objects.iter().map(Value::to_string).collect::<Vec<_>>().join(",");
        Self { results: Box::new(results.into_iter().map(text)), shared }
    }
}

impl<'e> Found<'e> {
    fn of(results: impl Iterator<Item = String> + 'e) -> Self {
        Self { results: Box::new(results), shared: Vec::new() }
    }
}

/// A whole event as a STIX bundle has it.
pub(super) fn find_event(mut event: ServedEvent, criteria: &Criteria) -> Found<'static> {
    event.retain(|element| criteria.accept_deleted(element));
    if criteria.metadata {
        event.retain_metadata();
    }
    convert_event(&event).into()
}

/// Looks through a portion of an event for attributes or objects.
pub(super) fn find<'e>(event: &'e ServedEvent, criteria: &'e Criteria, form: &'e Form) -> Found<'e> {
    let accepts = move |object: Option<&Fields>, attribute: &Fields| match form.scope {
        // Of an event that is found everything is told.
        Scope::Events => criteria.accept_deleted(attribute),
        Scope::Attributes | Scope::Objects => criteria.accept_attribute(event, object, attribute),
    };
    let accepted = event.attributes().filter(move |(object, attribute)| accepts(*object, attribute));
    let is_found = move |object: &&Fields| attributes_of(object).any(|attribute| accepts(Some(object), attribute));
    match (form.format, form.scope) {
        (Format::Json, Scope::Attributes) => {
            Found::of(accepted.map(|(_, attribute)| attribute_document(event, attribute).to_string()))
        }
        (Format::Json, Scope::Objects | Scope::Events) => {
            Found::of(event.objects().filter(is_found).map(|object| json!({ "Object": object }).to_string()))
        }
        (Format::Stix, Scope::Attributes) => convert_attributes(event, accepted.map(|(_, attribute)| attribute)).into(),
        (Format::Stix, Scope::Objects | Scope::Events) => {
            convert_objects(event, event.objects().filter(is_found)).into()
        }
        (Format::Csv, _) => {
            Found::of(accepted.map(|(object, attribute)| form.table.row(event.fields(), object, attribute)))
        }
        (Format::Text, _) => Found::of(accepted.filter_map(|(_, attribute)| value_line(attribute))),
        (Format::Suricata, _) => {
            Found::of(accepted.filter_map(|(_, attribute)| suricata_rules(event.fields(), attribute)))
        }
    }
}

fn attributes_of(object: &Fields) -> impl Iterator<Item = &Fields> {
    object.get("Attribute").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

/// An attribute with its event around it.
fn attribute_document(event: &ServedEvent, attribute: &Fields) -> Value {
    const EVENT_FIELDS: [&str; 7] = ["org_id", "distribution", "publish_timestamp", "id", "info", "orgc_id", "uuid"];
    let around = EVENT_FIELDS.into_iter().filter_map(|key| Some((key.to_owned(), event.fields().get(key)?.clone())));
    let mut attribute = attribute.clone();
    attribute.retain(|key, _| !["Galaxy", "ShadowAttribute"].contains(&key.as_str()));
    attribute.insert("Event".into(), Value::Object(around.collect()));
    Value::Object(attribute)
}

/// A value with a line break in it would be two: it stays out.
fn value_line(attribute: &Fields) -> Option<String> {
    let value = attribute.get("value")?.as_str()?;
    (!value.contains(['\n', '\r'])).then(|| format!("{value}\n"))
}

/// The results of the page that was asked for.
#[derive(Default)]
pub(super) struct Results {
    passed_over: usize,
    pub(super) count: usize,
    /// Large events, each with the text before it.
    pub(super) large: Vec<(Vec<u8>, ObjectUuid)>,
    /// The text behind them.
    pub(super) text: Vec<u8>,
    /// What the results of a STIX bundle refer to together.
    shared: Shared,
    /// Something is among them that makes no answer.
    pub(super) is_too_long: bool,
}

/// Where a result stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Before,
    On,
    Behind,
}

impl Results {
    /// Counts the next result; one that is on the page has to be added.
    pub(super) fn place_next(&mut self, page: Page, format: Format) -> Place {
        if self.passed_over < page.skipped() {
            self.passed_over += 1;
            return Place::Before;
        }
        if self.count >= page.taken() {
            return Place::Behind;
        }
        if self.count > 0 && matches!(format, Format::Json | Format::Stix) {
            self.text.push(b',');
        }
        self.count += 1;
        Place::On
    }

    /// Adds what belongs on the page; says whether there is room for more.
    pub(super) fn add(&mut self, mut found: Found<'_>, page: Page, format: Format) -> bool {
        let before = self.count;
        let has_room = found.results.all(|result| {
            let place = self.place_next(page, format);
            if place == Place::On {
                self.text.extend_from_slice(result.as_bytes());
            }
            place != Place::Behind && self.text.len() <= ANSWER_BYTES_MAX
        });
        if self.count > before {
            found.shared.into_iter().for_each(|object| self.shared.add(object));
        }
        has_room
    }

    /// Octets of all that is in memory.
    pub(super) fn bytes(&self) -> usize {
        let large: usize = self.large.iter().map(|(before, _)| before.len()).sum();
        if self.is_too_long { usize::MAX } else { large + self.text.len() + self.shared.len() }
    }

    /// What follows the last large event, up to the end of the answer of this server.
    pub(super) fn end(self, form: &Form, server: &Organisation) -> Vec<u8> {
        let mut text = self.text;
        match (form.format, form.scope) {
            (Format::Json, Scope::Attributes) => text.extend_from_slice(b"]}}"),
            (Format::Json, _) => text.extend_from_slice(b"]}"),
            (Format::Stix, _) => {
                // Its id is a digest of the whole bundle, the beginning of which has gone out.
                let beginning = form.beginning();
                let mut bundle = beginning.clone() + &String::from_utf8_lossy(&text);
                self.shared.finish(server, &mut bundle);
                text = bundle.split_off(beginning.len()).into_bytes();
            }
            _ => {}
        }
        text
    }
}
