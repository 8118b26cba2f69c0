//! Single event reports.

use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, State};
use cresset_interop::misp::server::{Element, ElementKind, EventName, is_true};
use serde_json::{Value, json};

use super::asked::Asked;
use super::elements::{self, Change};
use super::refusal::Refusal;
use super::upload::Upload;
use super::writing::{carry_out, done};
use super::{ANSWER_BYTES_MAX, look_up, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::reader::{ALL_EVENTS, Listing, Reader, Shown};

const REPORT: ElementKind = ElementKind::Report;

/// The reports of the events that the caller sees, or of the one that `event_id` names.
#[utoipa::path(get, path = "/eventReports/index", tag = "Elements", responses((status = 200, description = "Each wrapped in `EventReport`.", body = [Value])))]
pub(super) async fn index(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Asked,
) -> Result<Json<Vec<Value>>, Refusal> {
    let event =
        asked.fields.get("event_id").map(|name| name.as_str().and_then(EventName::parse).ok_or_else(Refusal::no_event));
    let event = event.transpose()?;
    let work = move |reader: &Reader<'_>| {
        let (mut lines, mut bytes) = (Vec::new(), 0);
        let mut add = |event: Option<Shown>| {
            for portion in event.iter().flat_map(Shown::readable) {
                let reports = portion.elements(&|kind, _| kind == REPORT);
                for report in reports.iter().filter(|report| !is_true(report.fields.get("deleted"))) {
                    let line = json!({ REPORT.key(): report.fields });
                    bytes += line.to_string().len();
                    lines.push(line);
                }
            }
            if bytes > ANSWER_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        match event {
            Some(name) => {
                let _ = add(Some(reader.current(name)?.ok_or_else(Refusal::no_event)?));
            }
            None => reader.each_listed(Listing::WithDrafts, &ALL_EVENTS, &mut |listed| {
                Ok(add(if listed.line.has_element(&|kind, _| kind == REPORT) { listed.open()? } else { None }))
            })?,
        }
        if bytes > ANSWER_BYTES_MAX { Err(Refusal::too_long()) } else { Ok(lines) }
    };
    look_up(side, caller, work).await.map(Json)
}

/// One report.
#[utoipa::path(
    get,
    path = "/eventReports/view/{report}",
    tag = "Elements",
    params(("report" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The report.", body = Value))
)]
pub(super) async fn view(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    elements::view(side, caller, REPORT, &asked.subject).await
}

/// Adds a report to an event.
#[utoipa::path(
    post,
    path = "/eventReports/add/{event}",
    tag = "Elements",
    params(("event" = String, Path, description = "UUID or number of the event")),
    request_body = Value,
    responses((status = 200, description = "The new report.", body = Value))
)]
pub(super) async fn add(State(side): State<Arc<Side>>, mut upload: Upload) -> Result<Json<Value>, Refusal> {
    let body = std::mem::take(&mut upload.body);
    let work = async move { elements::add(&side, &upload, REPORT, move |_, _| Ok(Some(body))).await };
    Ok(elements::added(REPORT, carry_out(work).await?))
}

/// Changes a report.
#[utoipa::path(
    post,
    path = "/eventReports/edit/{report}",
    tag = "Elements",
    params(("report" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The report as it is now.", body = Value))
)]
pub(super) async fn edit(State(side): State<Arc<Side>>, upload: Upload) -> Result<Json<Value>, Refusal> {
    let (name, mut given) = (upload.name()?, upload.fields(REPORT)?);
    // Clients send back the time that they were shown.
    given.remove("timestamp");
    let make = move |report: &Element<'_>| Change::fields(report, &given.into());
    Ok(carry_out(async move { elements::edit(&side, &upload.writer, &[REPORT], name, make).await }).await?.document())
}

/// Marks a report as deleted. With `hard` it is removed from an event that was never published.
#[utoipa::path(
    post,
    path = "/eventReports/delete/{report}",
    tag = "Elements",
    params(("report" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "It is deleted in the draft.", body = schemas::Done))
)]
pub(super) async fn delete(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    let changed = carry_out(async move { elements::delete(&side, &upload, &[REPORT]).await }).await?;
    let remains = changed.event.is_some_and(|event| event.find(REPORT, EventName::Uuid(changed.uuid)).is_some());
    let how = if remains { "soft" } else { "hard" };
    Ok(done(uri.path(), &format!("Event Report {} {how} deleted", changed.uuid.hyphenated())))
}
