//! One alert, with who has received and acknowledged it.

use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::extract::{Path, State};
use cresset_alerts::{AlertAuthor, AlertDetail, AlertEntry, AlertService, SensorReport, alert_work_id};
use cresset_attachments::pages::AttachmentRow;
use cresset_constituents::{ConcernService, WarnedAccount};
use cresset_control::inbox::WorkQueue;
use cresset_control::inbox::types::InboxChange;
use cresset_hub::access::Reader;
use cresset_hub::log::two_person::derive_user_number;
use cresset_notify::{Notifier, ReachStatus};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{EuropeMap, Form, Notice, Page, PageError, PageResult, Viewer, parse_object_id, render, text};

use super::forms::{Alerts, to_page_error};
use super::present::{self, ShowAlert, ShowMessage};
use crate::attachments::{self, AttachmentsExtension};
use crate::inbox::{HandoverCard, Queue};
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
    /// Who has acknowledged the alert for this hub.
    acknowledger: Option<String>,
    handover: Option<HandoverCard>,
    constituents: Option<ConstituentsCard>,
}

pub(super) async fn show_alert(
    State(alerts): Alerts,
    files: AttachmentsExtension,
    Extension(queue): Queue,
    concerns: Concerns,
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
        let acknowledger = name_acknowledger(&alerts, &viewer, &entry).await?;
        let (related, attached) = Default::default();
        return render(&DetailPage {
            page,
            entry,
            detail: None,
            map: None,
            related,
            attached,
            acknowledger,
            handover: None,
            constituents: None,
        });
    }
    render_alert_including_tlp_red(alerts, files, queue, concerns, &viewer, &entry.id).await
}

/// Shows a TLP:RED alert. The read is logged, so it requires a CSRF-protected form.
pub(super) async fn open_red_alert(
    State(alerts): Alerts,
    files: AttachmentsExtension,
    Extension(queue): Queue,
    concerns: Concerns,
    viewer: Viewer,
    Path(id): Path<String>,
    _: Form,
) -> PageResult {
    render_alert_including_tlp_red(alerts, files, queue, concerns, &viewer, &id).await
}

/// Acknowledges an alert, and gives it to the viewer unless it has an owner, so that it stays in the inbox.
pub(super) async fn acknowledge_alert(
    State(alerts): Alerts,
    Extension(queue): Queue,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let entry = alerts
        .acknowledge(&AlertAuthor::from_console_account(&viewer.account), parse_object_id(&id)?)
        .await
        .map_err(to_page_error)?;

    let item = alert_work_id(&entry.id);
    let account = viewer.account.clone();
    let taking = viewer.run_blocking_for_page(move || {
        Ok(queue.read_as(account.principal(), |reader| match queue.find(reader, &item)? {
            Some(found) if found.owner.is_none() => {
                queue.change(reader, derive_user_number(&account.id), &item, InboxChange::Take).map(drop)
            }
            _ => Ok(()),
        })?)
    });
    // The acknowledgement has been sent, so this is no reason for an error page.
    let taken = taking.await;
    if let Err(error) = &taken {
        tracing::warn!(error = error.message, "cannot store the owner of an acknowledged alert");
    }

    let next = if fields.has("from", "inbox") { "/inbox".to_owned() } else { entry.path() };
    let line = match taken {
        Ok(()) => "It stays in the inbox until somebody marks it as done.",
        Err(_) => "The hub could not store its owner, so it has left the inbox. Open it under Alerts to take it.",
    };
    let notice =
        Notice { heading: "Acknowledged".to_owned(), lines: vec![line.to_owned()], is_warning: taken.is_err() };
    viewer.redirect_with_notice(&next, &notice)
}

/// Renders an alert in full, even if it is TLP:RED, with its related objects, attachments and map.
async fn render_alert_including_tlp_red(
    alerts: Arc<AlertService>,
    files: AttachmentsExtension,
    queue: Arc<WorkQueue>,
    concerns: Concerns,
    viewer: &Viewer,
    id: &str,
) -> PageResult {
    let id = parse_object_id(id)?;
    let mut page = viewer.new_page(navigation::ALERTS, "");

    let service = alerts.clone();
    let reading = viewer.read(move |reader| {
        let detail = service.read_detail(&reader.with_red(), &id)?.ok_or_else(PageError::not_found)?;
        let related = resolve_related_objects(reader, &detail.entry)?;
        let attached = attachments::list_attachments_about(&files, reader, &detail.entry.id, ATTACHED_MAX)?;

        // Only the page of a TLP:RED alert was opened on request.
        let item = alert_work_id(&detail.entry.id);
        let is_red = detail.entry.tlp == Tlp::Red;
        let work = if is_red { queue.find_with_red_notes(reader, &item)? } else { queue.find(reader, &item)? };
        Ok((detail, related, attached, work))
    });
    let (detail, related, attached, work) = reading.await?;
    let acknowledger = name_acknowledger(&alerts, viewer, &detail.entry).await?;
    let handover = work.map(|entry| HandoverCard::new(viewer, entry));

    let constituents = ConstituentsCard::load(concerns, viewer, id).await?;
    let map = draw_sensor_map(&detail.entry);
    detail.entry.title().clone_into(&mut page.title);
    render(&DetailPage {
        page,
        entry: detail.entry.clone(),
        detail: Some(detail),
        map,
        related,
        attached,
        acknowledger,
        handover,
        constituents,
    })
}

async fn name_acknowledger(
    alerts: &Arc<AlertService>,
    viewer: &Viewer,
    entry: &AlertEntry,
) -> Result<Option<String>, PageError> {
    let (alerts, entry) = (alerts.clone(), entry.clone());
    let account = viewer.run_blocking_for_page(move || Ok(alerts.find_acknowledger(&entry)?)).await?;
    Ok(account.map(|id| match viewer.context().accounts.snapshot().get(&id) {
        Some(account) => account.name.clone(),
        None if id == AlertAuthor::operator().principal().account => "an operator, at the command line".to_owned(),
        None => "an account that has been removed".to_owned(),
    }))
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

const NAMED_MAX: usize = 8;

pub(super) type Concerns = Extension<ConstituentServices>;

/// Who is concerned, and who was told.
#[derive(Clone)]
pub(crate) struct ConstituentServices {
    pub(crate) concerns: Arc<ConcernService>,
    pub(crate) notifier: Option<Arc<Notifier>>,
}

/// Names the constituents concerned, and says whether each was told.
pub(super) struct ConstituentsCard {
    pub(super) named: Vec<(WarnedAccount, Option<ReachStatus>)>,
    pub(super) total: usize,
}

impl ConstituentsCard {
    /// `None` for an alert that is cleared or TLP:RED, which no constituent is shown.
    pub(super) async fn load(services: Concerns, viewer: &Viewer, id: ObjectUuid) -> Result<Option<Self>, PageError> {
        let reading = viewer.read(move |reader| {
            let Some(concerned) = services.concerns.find_warned_accounts(reader, &id)? else { return Ok(None) };
            let total = concerned.len();

            let mut named = Vec::new();
            for warned in concerned.into_iter().take(NAMED_MAX) {
                let reach = services.notifier.as_ref().map(|notifier| notifier.describe_reach(&warned.account, &id));
                named.push((warned, reach.transpose()?));
            }
            Ok(Some(Self { named, total }))
        });
        reading.await
    }
}
