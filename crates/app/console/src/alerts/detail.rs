//! One alert, with who has received and acknowledged it.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_alerts::{AlertAuthor, AlertDetail, AlertEntry, AlertService, SensorReport};
use cresset_attachments::pages::AttachmentRow;
use cresset_hub::access::Reader;
use cresset_ui::{EuropeMap, Form, Page, PageError, PageResult, Viewer, parse_object_id, render, text};

use super::forms::{Alerts, to_page_error};
use super::present::{self, ShowAlert, ShowMessage};
use crate::attachments::{self, AttachmentsExtension};
use crate::navigation;

const ATTACHED_MAX: usize = 10;

#[derive(Template)]
#[template(path = "alerts/detail.html")]
struct DetailPage {
    page: Page,
    entry: AlertEntry,
    /// The alert's content; `None` for a TLP:RED alert that the viewer has not opened.
    detail: Option<AlertDetail>,
    map: Option<EuropeMap>,
    /// Paths and titles of the related objects that the viewer sees.
    related: Vec<(String, String)>,
    attached: Vec<AttachmentRow>,
}

pub(super) async fn show_alert(
    State(alerts): Alerts,
    files: AttachmentsExtension,
    viewer: Viewer,
    Path(id): Path<String>,
) -> PageResult {
    let id = parse_object_id(&id)?;
    let service = alerts.clone();
    let entry = viewer
        .read(move |reader| service.find_entry(&reader.with_red(), &id)?.ok_or_else(PageError::not_found))
        .await?;
    if entry.alert.is_none() {
        let page = viewer.new_page(navigation::ALERTS, entry.title());
        return render(&DetailPage { page, entry, detail: None, map: None, related: Vec::new(), attached: Vec::new() });
    }
    render_alert_including_tlp_red(alerts, files, &viewer, &entry.id).await
}

/// Shows a TLP:RED alert. The read is logged, so it requires a CSRF-protected form.
pub(super) async fn open_red_alert(
    State(alerts): Alerts,
    files: AttachmentsExtension,
    viewer: Viewer,
    Path(id): Path<String>,
    _: Form,
) -> PageResult {
    render_alert_including_tlp_red(alerts, files, &viewer, &id).await
}

pub(super) async fn acknowledge_alert(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let entry = alerts
        .acknowledge(&AlertAuthor::from_console_account(&viewer.account), parse_object_id(&id)?)
        .await
        .map_err(to_page_error)?;
    let next = if fields.has("from", "inbox") { "/inbox".to_owned() } else { entry.path() };
    Ok(Redirect::to(&next).into_response())
}

/// Renders an alert in full, even if it is TLP:RED, with its related objects, attachments and map.
async fn render_alert_including_tlp_red(
    alerts: Arc<AlertService>,
    files: AttachmentsExtension,
    viewer: &Viewer,
    id: &str,
) -> PageResult {
    let id = parse_object_id(id)?;
    let mut page = viewer.new_page(navigation::ALERTS, "");

    let reading = viewer.read(move |reader| {
        let detail = alerts.read_detail(&reader.with_red(), &id)?.ok_or_else(PageError::not_found)?;
        let related = resolve_related_objects(reader, &detail.entry)?;
        let attached = attachments::list_attachments_about(&files, reader, &detail.entry.id, ATTACHED_MAX)?;
        Ok((detail, related, attached))
    });
    let (detail, related, attached) = reading.await?;

    let map = draw_sensor_map(&detail.entry);
    detail.entry.title().clone_into(&mut page.title);
    render(&DetailPage { page, entry: detail.entry.clone(), detail: Some(detail), map, related, attached })
}

/// Returns a link to each object that the alert refers to and the reader may see.
fn resolve_related_objects(reader: &Reader<'_>, entry: &AlertEntry) -> Result<Vec<(String, String)>, PageError> {
    let ids = entry.alert.iter().flat_map(|alert| &alert.related);
    let mut related = Vec::new();
    for related_id in ids {
        related.extend(present::find_object_path_and_title(reader, related_id)?);
    }
    Ok(related)
}

/// Draws a map around the position that the alert reports, if it has one.
fn draw_sensor_map(entry: &AlertEntry) -> Option<EuropeMap> {
    let mut map = EuropeMap::new("Map of Europe with the reported position");
    present::draw_sensor_geometry(&mut map, entry).then(|| map.zoom_to_last_point())
}

impl DetailPage {
    /// Summarises the recipients' acknowledgements, as in `2 of 3 acknowledged`.
    fn format_acknowledgements(&self) -> String {
        let receipts = self.detail.as_ref().map_or(&[][..], |detail| &detail.receipts);
        let acknowledged = receipts.iter().filter(|receipt| receipt.acknowledged.is_some()).count();
        format!("{acknowledged} of {} acknowledged", receipts.len())
    }

    fn format_countries(codes: &[String]) -> String {
        codes.iter().map(text::look_up_country_name).collect::<Vec<_>>().join(", ")
    }

    fn format_sectors(names: &[String]) -> String {
        names.iter().map(text::humanise_sector_name).collect::<Vec<_>>().join(", ")
    }

    /// The reported coordinates. For an area or line, uses the centre.
    fn format_position(sensor: &SensorReport) -> Option<String> {
        let (longitude, latitude) = sensor.geometry.as_ref()?.centre()?;
        let north = if latitude < 0.0 { 'S' } else { 'N' };
        let east = if longitude < 0.0 { 'W' } else { 'E' };
        Some(format!("{:.4}° {north}, {:.4}° {east}", latitude.abs(), longitude.abs()))
    }

    /// The time between the sender becoming aware of the incident and `time`.
    fn format_time_since_awareness(&self, time: impl text::TemplateInteger) -> Option<String> {
        let aware_at = self.entry.alert.as_ref()?.aware_at?;
        Some(text::format_duration(time.to_u64().saturating_sub(aware_at)))
    }
}
