//! `/search`: finds the events that contain a value, with their arrival time and anchoring (whether other hubs witnessed them).

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::{ObjectHandle, SearchTerm, TermMatcher};
use cresset_interop::misp::served::{Fields, ServedEvent, is_true, text_field};
use cresset_interop::observable::{SearchValue, in_text, of_value};
use cresset_protocol::object::schema::{MispSchema, ValueKind};
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::Api;
use super::error::{ApiError, Result};
use super::params::{MispParams, parse_string_list};
use crate::reader::{EventReader, EventView};

const VALUES_MAX: usize = 1_000;
/// Maximum events listed per value; `more` indicates truncation.
const EVENTS_MAX: usize = 50;
/// Maximum attributes listed per event.
const ATTRIBUTES_MAX: usize = 20;

/// A search for values.
#[derive(ToSchema)]
#[expect(dead_code, reason = "only describes the OpenAPI schema and is never constructed")]
#[schema(as = Question)]
struct FindValuesRequest {
    /// A value or a list of values, in any notation. A network matches its addresses, and `*.evil.example` matches subdomains.
    #[schema(required = false)]
    value: Vec<String>,
}

/// The results, in the order of the request.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Findings)]
pub(super) struct FindValuesResponse {
    values: Vec<FindValuesResult>,
}

/// The result for one value.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Finding)]
struct FindValuesResult {
    /// The value as given in the request.
    value: String,
    /// The detected type of the value.
    kind: &'static str,
    /// The events that contain the value, ordered by UUID.
    events: Vec<MatchingEvent>,
    /// Whether more events match than are listed.
    more: bool,
}

/// An event whose visible parts contain the value.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Holder)]
struct MatchingEvent {
    uuid: String,
    title: String,
    /// The event's creator, if policy allows naming it.
    from: String,
    /// When the event arrived, in POSIX seconds.
    since: u64,
    /// The state of the event's log entry: `pending`, `signed`, `confirmed` by other hubs, or `held` if the owner's log forked.
    anchoring: String,
    /// The number of other Member States whose logs confirm the event.
    confirmed_by: usize,
    /// The matching attributes.
    attributes: Vec<MatchingAttribute>,
}

/// An attribute that contains the value.
#[derive(Clone, Debug, Serialize, ToSchema)]
#[schema(as = Place)]
struct MatchingAttribute {
    uuid: String,
    #[serde(rename = "type")]
    type_name: String,
    value: String,
}

/// Finds the events that contain a value, and reports whether other hubs have witnessed their log entries.
#[utoipa::path(
    method(get, post),
    path = "/search",
    tag = "Search",
    request_body = FindValuesRequest,
    responses((status = 200, description = "The matching events for each value.", body = FindValuesResponse))
)]
pub(super) async fn find_events_by_value(
    State(api): Api,
    caller: Caller,
    params: MispParams,
) -> Result<Json<FindValuesResponse>> {
    let values = parse_values(&params.fields)?;
    let started = Instant::now();
    let response = api.run_as_caller(&caller, move |reader| search_values(reader, values)).await;

    // Always padded: the latency would reveal hidden matches.
    pad_latency(started).await;
    response.map(Json)
}

/// Finds the visible events that contain each of `values`.
fn search_values(reader: &EventReader<'_>, values: Vec<String>) -> Result<FindValuesResponse> {
    let sought: Vec<SearchValue> = values.iter().map(|value| SearchValue::read(value)).collect();
    let terms: Vec<Vec<SearchTerm>> = sought.iter().map(|sought| vec![SearchTerm::Value(sought.clone())]).collect();

    let all = reader.with_other_formats().for_unmarked_output();
    let found =
        all.find_values(&terms, EVENTS_MAX, |handle, event, matcher| match_event(reader, handle, event, matcher))?;

    let results = values.into_iter().zip(sought).zip(found).map(|((value, sought), found)| FindValuesResult {
        value,
        kind: sought.kind(),
        events: found.results,
        more: found.more,
    });
    Ok(FindValuesResponse { values: results.collect() })
}

fn parse_values(fields: &Fields) -> Result<Vec<String>> {
    let values = fields.get("value").and_then(parse_string_list);
    let values = values.filter(|values| values.iter().all(|value| !value.trim().is_empty()));
    let values =
        values.ok_or_else(|| ApiError::bad_request("`value` must be a non-empty string or a list of such strings."))?;
    match values.len() {
        1..=VALUES_MAX => Ok(values),
        _ => Err(ApiError::bad_request(format!("A search must have 1 to {VALUES_MAX} values."))),
    }
}

/// Returns one match per searched value in the event, with the matching attributes. Skips deleted attributes.
fn match_event(
    reader: &EventReader<'_>,
    handle: &ObjectHandle,
    event: &EventView,
    matcher: &TermMatcher<'_>,
) -> Vec<(usize, MatchingEvent)> {
    // Keyed by the position of the searched value in the request.
    let mut matches = BTreeMap::<usize, MatchingEvent>::new();
    // The event's summary is built at the first match, and copied for each value.
    let mut summary = None;

    for portion in event.readable_portions() {
        visit_matching_attributes(&portion, matcher, |position, attribute| {
            let summary = summary.get_or_insert_with(|| summarise_event(reader, handle, &portion));
            matches.entry(position).or_insert_with(|| summary.clone()).add_attribute(attribute);
        });
    }

    matches.into_iter().collect()
}

/// Visits each matching attribute that is not deleted, with the position of the searched value.
fn visit_matching_attributes(event: &ServedEvent, matcher: &TermMatcher<'_>, mut visit: impl FnMut(usize, &Fields)) {
    for (_, attribute) in event.attributes().filter(|(_, attribute)| !is_true(attribute.get("deleted"))) {
        let type_name = text_field(attribute, "type");
        let value = text_field(attribute, "value");

        // A value also matches where a comment or a free-text attribute mentions it.
        let is_text = MispSchema::type_named(type_name).single() == Some(ValueKind::Text);
        let mentioned = in_text(text_field(attribute, "comment")).chain(in_text(if is_text { value } else { "" }));
        for position in matcher.match_observables(of_value(type_name, value).into_iter().chain(mentioned)) {
            visit(position, attribute);
        }
    }
}

impl MatchingEvent {
    /// Lists an attribute, unless the list is full.
    fn add_attribute(&mut self, attribute: &Fields) {
        if self.attributes.len() < ATTRIBUTES_MAX {
            let [uuid, type_name, value] = ["uuid", "type", "value"].map(|key| text_field(attribute, key).to_owned());
            self.attributes.push(MatchingAttribute { uuid, type_name, value });
        }
    }
}

fn summarise_event(reader: &EventReader<'_>, handle: &ObjectHandle, event: &ServedEvent) -> MatchingEvent {
    /// Maximum length of a name in a result. Bounded, because an event is repeated for each matching value.
    const NAME_CHARS_MAX: usize = 256;
    let text = |value: Option<&Value>| {
        value.and_then(Value::as_str).unwrap_or_default().chars().take(NAME_CHARS_MAX).collect()
    };
    let anchoring = reader.anchoring_summary(handle).ok();
    MatchingEvent {
        uuid: handle.object.uuid.hyphenated(),
        title: text(event.fields().get("info")),
        from: text(event.fields().get("Orgc").and_then(|creator| creator.get("name"))),
        since: handle.stored.0,
        confirmed_by: anchoring.map_or(0, |anchoring| anchoring.confirmed_by),
        anchoring: anchoring.map_or_default(|anchoring| anchoring.level.to_string()),
        attributes: Vec::new(),
    }
}
