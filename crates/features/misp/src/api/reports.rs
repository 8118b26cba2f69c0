//! Single event reports.

use std::ops::ControlFlow;

use axum::Json;
use axum::extract::{OriginalUri, State};
use cresset_gateway::Caller;
use cresset_interop::misp::server::{Element, ElementKind, EventName, IndexSelection, is_true};
use serde_json::{Value, json};

use super::elements::ElementChange;
use super::error::{ApiError, Result};
use super::params::MispParams;
use super::read::RESPONSE_BYTES_MAX;
use super::saving::{build_success_response, spawn_and_delay_not_found};
use super::upload::Upload;
use super::{Api, JsonResult, elements, schemas};
use crate::reader::{EventReader, EventView, ListingScope};

const REPORT: ElementKind = ElementKind::Report;

/// Lists the reports of all visible events, or of the event `event_id`.
#[utoipa::path(get, path = "/eventReports/index", operation_id = "index", tag = "Elements", responses((status = 200, description = "The reports, each wrapped in `EventReport`.", body = [Value])))]
pub(super) async fn serve_report_list(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let event = match params.fields.get("event_id") {
        Some(id) => Some(id.as_str().and_then(EventName::parse).ok_or_else(ApiError::event_not_found)?),
        None => None,
    };

    api.run_and_delay_not_found(&caller, move |reader| list_reports(reader, event)).await.map(Json)
}

/// Collects the reports of one event or of all. Fails if they are too long for a response.
fn list_reports(reader: &EventReader<'_>, event: Option<EventName>) -> Result<Vec<Value>> {
    let mut reports = Vec::new();
    let mut bytes = 0;

    if let Some(name) = event {
        let event = reader.open_draft_or_published(name)?.ok_or_else(ApiError::event_not_found)?;
        bytes += append_reports(&event, &mut reports);
    } else {
        // The index narrows the scan to the events that have reports.
        let query = reader.build_query(&IndexSelection::with_kinds([REPORT]))?;
        reader.for_unmarked_output().for_each_listed_event(ListingScope::WithDrafts, &query, &mut |listed| {
            if let Some(event) = listed.open()? {
                bytes += append_reports(&event, &mut reports);
            }
            Ok(if bytes > RESPONSE_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
    }

    if bytes > RESPONSE_BYTES_MAX { Err(ApiError::response_too_long()) } else { Ok(reports) }
}

/// Appends the event's reports that are not deleted. Returns their size as JSON, in bytes.
fn append_reports(event: &EventView, reports: &mut Vec<Value>) -> usize {
    let mut bytes = 0;
    for portion in event.readable_portions() {
        for report in portion.elements(&|kind, _| kind == REPORT) {
            if !is_true(report.fields.get("deleted")) {
                let item = json!({ REPORT.key(): report.fields });
                bytes += item.to_string().len();
                reports.push(item);
            }
        }
    }
    bytes
}

/// One report.
#[utoipa::path(
    get,
    path = "/eventReports/view/{report}",
    tag = "Elements",
    params(("report" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The report.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    elements::respond_with_element(api, caller, REPORT, &params.subject).await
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
pub(super) async fn add(State(api): Api, mut upload: Upload) -> JsonResult {
    let body = std::mem::take(&mut upload.body);
    let work = async move { elements::add_elements_to_event(&api, &upload, REPORT, move |_, _| Ok(Some(body))).await };
    Ok(elements::build_addition_response(REPORT, spawn_and_delay_not_found(work).await?))
}

/// Changes a report.
#[utoipa::path(
    post,
    path = "/eventReports/edit/{report}",
    tag = "Elements",
    params(("report" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The updated report.", body = Value))
)]
pub(super) async fn edit(State(api): Api, upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let mut given = upload.parse_fields(REPORT)?;
    // Ignore the timestamp, since clients echo the old one.
    given.remove("timestamp");
    let make = move |report: &Element<'_>| ElementChange::from_fields(report, &given.into());
    let work = async move { elements::edit_own_element(&api, &upload.writer, &[REPORT], name, make).await };
    Ok(spawn_and_delay_not_found(work).await?.to_response())
}

/// Soft-deletes a report; with `hard`, removes it from an event that was never published.
#[utoipa::path(
    post,
    path = "/eventReports/delete/{report}",
    tag = "Elements",
    params(("report" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The report was deleted in the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let changed =
        spawn_and_delay_not_found(async move { elements::delete_own_element(&api, &upload, &[REPORT]).await }).await?;
    let remains = changed.event.is_some_and(|event| event.find(REPORT, EventName::Uuid(changed.uuid)).is_some());
    let how = if remains { "soft" } else { "hard" };
    Ok(build_success_response(uri.path(), &format!("Event Report {} {how} deleted", changed.uuid.hyphenated())))
}
