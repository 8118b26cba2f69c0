//! `/search`: which events hold a value, how firmly they are anchored in the log, and since when they are here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::ObjectHandle;
use cresset_interop::misp::server::{Fields, ServedEvent, is_true};
use cresset_interop::observable::{KeyRange, Observable, Sought, in_text, of_value};
use cresset_policy::Surface;
use cresset_protocol::object::schema::{MispSchema, ValueKind};
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::ApiState;
use super::error::ApiError;
use super::params::Params;
use super::read::with_reader;
use crate::reader::EventReader;

/// Values in one request.
const VALUES_MAX: usize = 1_000;
/// Events that are listed for each value; `more` flags the rest.
const EVENTS_MAX: usize = 50;
/// Attributes that are listed for each event.
const ATTRIBUTES_MAX: usize = 20;

/// What to look for.
#[derive(ToSchema)]
#[expect(dead_code, reason = "describes the fields in `openapi` and is never made")]
pub(super) struct Question {
    /// A value or a list of them, in any spelling. A network finds its addresses, `*.evil.example` the names below.
    #[schema(required = false)]
    value: Vec<String>,
}

/// The results, in the order of the request.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Findings {
    values: Vec<Finding>,
}

/// One value.
#[derive(Debug, Serialize, ToSchema)]
struct Finding {
    /// As it was sent.
    value: String,
    /// The type that it was recognised as.
    kind: &'static str,
    /// Events that hold it, by UUID.
    events: Vec<Holder>,
    /// Whether others hold it, too.
    more: bool,
}

/// An event that holds a value, as far as the caller sees it.
#[derive(Clone, Debug, Serialize, ToSchema)]
struct Holder {
    uuid: String,
    title: String,
    /// Its creator, if policy lets it be named.
    from: String,
    /// When it arrived, in POSIX seconds.
    since: u64,
    /// `pending`, `signed` or `confirmed`; `held` if its log signed two histories.
    anchoring: String,
    /// Other Member States whose logs confirm it.
    confirmed_by: usize,
    /// The attributes.
    attributes: Vec<Place>,
}

/// An attribute that holds the value.
#[derive(Clone, Debug, Serialize, ToSchema)]
struct Place {
    uuid: String,
    #[serde(rename = "type")]
    type_name: String,
    value: String,
}

/// Which events hold a value, and how firmly they are anchored.
#[utoipa::path(
    method(get, post),
    path = "/search",
    tag = "Search",
    request_body = Question,
    responses((status = 200, description = "For each value the events that hold it.", body = Findings))
)]
pub(super) async fn find(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    params: Params,
) -> Result<Json<Findings>, ApiError> {
    let values = values(&params.fields)?;
    let started = Instant::now();
    let response = with_reader(api, caller, Surface::Misp, move |reader| {
        let sought: Vec<Sought> = values.iter().map(|value| Sought::read(value)).collect();
        let finding = |(value, sought): (String, &Sought)| Finding {
            value,
            kind: sought.kind(),
            events: Vec::new(),
            more: false,
        };
        let mut findings: Vec<Finding> = values.into_iter().zip(&sought).map(finding).collect();
        let keys: Vec<Vec<KeyRange>> = sought.iter().map(Sought::keys).collect();
        reader.with_other_formats().holders(&sought, &mut |handle, portion| {
            let (held, uuid) = (Held::of(portion), handle.object.uuid.hyphenated());
            for (finding, (sought, keys)) in findings.iter_mut().zip(sought.iter().zip(&keys)) {
                let attributes = held.places(sought, keys);
                if attributes.is_empty() {
                    continue;
                }
                let is_full = finding.events.len() >= EVENTS_MAX;
                match finding.events.last_mut().filter(|last| last.uuid == uuid) {
                    Some(known) => {
                        known.attributes.extend(attributes);
                        known.attributes.truncate(ATTRIBUTES_MAX);
                    }
                    None if is_full => finding.more = true,
                    None => finding.events.push(holder(reader, handle, portion, attributes)),
                }
            }
            Ok(if findings.iter().all(|finding| finding.more) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        Ok(Findings { values: findings })
    });
    let response = response.await;
    // Always padded: the latency would reveal hidden matches.
    pad_latency(started).await;
    response.map(Json)
}

fn values(fields: &Fields) -> Result<Vec<String>, ApiError> {
    let values: Option<Vec<String>> = match fields.get("value") {
        Some(Value::String(one)) => Some(vec![one.clone()]),
        Some(Value::Array(list)) => list.iter().map(|value| value.as_str().map(str::to_owned)).collect(),
        _ => None,
    };
    let values = values.filter(|values| values.iter().all(|value| !value.trim().is_empty()));
    let values =
        values.ok_or_else(|| ApiError::bad_request("Say in `value` what to look for: a text or a list of texts."))?;
    match values.len() {
        1..=VALUES_MAX => Ok(values),
        _ => Err(ApiError::bad_request(format!("One question has 1 to {VALUES_MAX} values."))),
    }
}

/// An index of the values in one portion of an event, so that a thousand values are looked up and not compared with every attribute.
struct Held {
    places: Vec<Place>,
    /// By key and position in `places`.
    observables: BTreeMap<(String, usize), Observable>,
}

impl Held {
    /// Deleted attributes are skipped.
    fn of(event: &ServedEvent) -> Self {
        let text =
            |attribute: &Fields, key: &str| attribute.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        let living =
            event.attributes().map(|(_, attribute)| attribute).filter(|fields| !is_true(fields.get("deleted")));
        let (mut places, mut observables) = (Vec::new(), BTreeMap::new());
        for attribute in living {
            let (type_name, value) = (text(attribute, "type"), text(attribute, "value"));
            let comment = text(attribute, "comment");
            let is_text = MispSchema::type_named(&type_name).single() == Some(ValueKind::Text);
            let mentioned = in_text(&comment).chain(in_text(if is_text { &value } else { "" }));
            let found = of_value(&type_name, &value).into_iter().chain(mentioned);
            observables.extend(found.map(|observable| ((observable.key(), places.len()), observable)));
            places.push(Place { uuid: text(attribute, "uuid"), type_name, value });
        }
        Self { places, observables }
    }

    /// Attributes that hold what is sought.
    fn places(&self, sought: &Sought, keys: &[KeyRange]) -> Vec<Place> {
        let mut numbers = BTreeSet::new();
        for ((_, number), observable) in keys.iter().flat_map(|range| self.under(range)) {
            if sought.accepts(observable) {
                numbers.insert(*number);
            }
            if numbers.len() == ATTRIBUTES_MAX {
                break;
            }
        }
        numbers.into_iter().filter_map(|number| self.places.get(number).cloned()).collect()
    }

    fn under<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = (&'a (String, usize), &'a Observable)> {
        let (KeyRange::Exactly(from) | KeyRange::Prefix(from)) = range;
        let is_under = move |key: &str| match range {
            KeyRange::Exactly(exact) => key == exact,
            KeyRange::Prefix(prefix) => key.starts_with(prefix.as_str()),
        };
        self.observables.range((from.clone(), 0)..).take_while(move |((key, _), _)| is_under(key))
    }
}

fn holder(reader: &EventReader<'_>, handle: &ObjectHandle, event: &ServedEvent, attributes: Vec<Place>) -> Holder {
    /// Bounded, because an event is repeated for each value that it holds.
    const NAME_CHARS_MAX: usize = 256;
    let text = |value: Option<&Value>| {
        value.and_then(Value::as_str).unwrap_or_default().chars().take(NAME_CHARS_MAX).collect()
    };
    let anchoring = reader.anchoring(handle).ok();
    Holder {
        uuid: handle.object.uuid.hyphenated(),
        title: text(event.fields().get("info")),
        from: text(event.fields().get("Orgc").and_then(|creator| creator.get("name"))),
        since: handle.stored.0,
        confirmed_by: anchoring.map_or(0, |anchoring| anchoring.confirmed_by),
        anchoring: anchoring.map(|anchoring| anchoring.level.to_string()).unwrap_or_default(),
        attributes,
    }
}
