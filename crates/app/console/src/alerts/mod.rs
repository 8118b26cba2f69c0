//! The list of alerts, and the page of one alert with who has received and acknowledged it.

mod compose;
pub(crate) mod forms;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Extension, Router};
use cresset_alerts::{AlertAuthor, AlertDetail, AlertEntry, AlertFilter, AlertService, SensorReport, alert_work_id};
use cresset_attachments::AttachmentSummary;
use cresset_constituents::{ConcernService, WarnedAccount};
use cresset_control::inbox::types::InboxChange;
use cresset_hub::access::Reader;
use cresset_hub::log::two_person::derive_user_number;
use cresset_notify::{Notifier, ReachStatus};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_tasks::block_in_place;
use cresset_ui::{
    EuropeMap, Form, FormFields, Notice, Page, PageError, PageResult, ViewRequest, Viewer, parse_object_id, render,
    text,
};

use self::forms::{Alerts, AttachmentsExtension, to_page_error};
use crate::handover::{HandoverCard, Queue, leave_typed_note};
use crate::navigation;

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/alerts", get(show_alerts))
        .route("/alerts/new", get(compose::show_new_alert_form).post(compose::send_alert))
        .route("/alerts/requests", get(compose::show_requests))
        .route("/alerts/requests/new", get(compose::show_request_form).post(compose::send_request))
        .route("/alerts/requests/{id}", get(compose::show_thread).post(compose::send_answer))
        .route("/alerts/{id}", get(show_alert).post(show_alert))
        .route("/alerts/{id}/acknowledge", post(acknowledge_alert))
        .route("/alerts/{id}/update", get(compose::show_update_form).post(compose::update_alert))
        .route("/alerts/{id}/clear", post(compose::send_all_clear))
        .route("/alerts/{id}/early-warning", get(compose::show_draft).post(compose::send_early_warning))
        .with_state(alerts)
}

const ROWS_MAX: usize = 200;

#[derive(Template)]
#[template(path = "alerts/list.html")]
struct ListPage {
    page: Page,
    tab: &'static str,
    entries: Vec<AlertEntry>,
    is_cut: bool,
}

async fn show_alerts(State(alerts): Alerts, viewer: Viewer, query: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ALERTS, "Alerts");
    let open = !query.has("show", "all");
    let filter = AlertFilter { open, since: None, limit: ROWS_MAX + 1 };
    let mut entries = viewer.read(move |reader| Ok(alerts.list(&reader.with_red(), &filter)?)).await?;
    let is_cut = entries.len() > ROWS_MAX;
    entries.truncate(ROWS_MAX);
    render(&ListPage { page, tab: if open { "open" } else { "all" }, entries, is_cut })
}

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
    attached: Vec<AttachmentSummary>,
    /// Who has acknowledged the alert for this hub.
    acknowledger: Option<String>,
    handover: Option<HandoverCard>,
    constituents: Option<ConstituentsCard>,
}

async fn show_alert(
    State(alerts): Alerts,
    files: AttachmentsExtension,
    Extension(queue): Queue,
    Extension(constituents): Extension<ConstituentServices>,
    viewer: Viewer,
    Path(id): Path<String>,
    request: ViewRequest,
) -> PageResult {
    let id = parse_object_id(&id)?;
    let rendering = viewer.look_up(move |viewer, reader| {
        let entry = alerts.find_entry(&reader.with_red(), &id)?.ok_or_else(PageError::not_found)?;
        if entry.alert.is_none() && !request.opens_red {
            return render(&DetailPage::without_content(&alerts, viewer, entry)?);
        }

        let detail = alerts.read_detail(&reader.with_red(), &id)?.ok_or_else(PageError::not_found)?;
        let entry = detail.entry.clone();
        let mut related = Vec::new();
        for related_id in entry.alert.iter().flat_map(|alert| &alert.related) {
            related.extend(forms::find_object_path_and_title(reader, related_id)?);
        }

        // Only the page of a TLP:RED alert was opened on request.
        let item = alert_work_id(&entry.id);
        let work = if entry.tlp == Tlp::Red {
            queue.find_with_red_notes(reader, &item)?
        } else {
            queue.find(reader, &item)?
        };

        let mut map = EuropeMap::new("Map of Europe with the reported position");
        render(&DetailPage {
            detail: Some(detail),
            map: forms::draw_sensor_geometry(&mut map, &entry).then(|| map.zoom_to_last_point()),
            related,
            attached: forms::list_attachments_about(&files, reader, &entry.id, ATTACHED_MAX)?,
            handover: work.map(|work| HandoverCard::new(viewer, work)),
            constituents: constituents.build_card(reader, &id)?,
            ..DetailPage::without_content(&alerts, viewer, entry)?
        })
    });
    rendering.await
}

/// Acknowledges an alert, and gives it to the viewer unless it has an owner, so that it stays in the inbox.
async fn acknowledge_alert(
    State(alerts): Alerts,
    Extension(queue): Queue,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let id = parse_object_id(&id)?;
    let item = alert_work_id(&id.hyphenated());
    leave_typed_note(&queue, &viewer, &item, &fields).await??;

    let entry =
        alerts.acknowledge(&AlertAuthor::from_console_account(&viewer.account), id).await.map_err(to_page_error)?;

    let account = &viewer.account;
    let taken = block_in_place(|| {
        queue.read_as(account.principal(), |reader| match queue.find(reader, &item)? {
            Some(found) if found.owner.is_none() => {
                queue.change(reader, derive_user_number(&account.id), &item, InboxChange::Take).map(drop)
            }
            _ => Ok(()),
        })
    });

    // The acknowledgement has been sent, so this is no reason for an error page.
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

impl DetailPage {
    fn without_content(alerts: &AlertService, viewer: &Viewer, entry: AlertEntry) -> Result<Self, PageError> {
        let acknowledger =
            alerts.find_acknowledger(&entry)?.map(|id| match viewer.context().accounts.snapshot().get(&id) {
                Some(account) => account.name.clone(),
                None if id == AlertAuthor::operator().principal().account => {
                    "an operator, at the command line".to_owned()
                }
                None => "an account that has been removed".to_owned(),
            });

        Ok(Self {
            page: viewer.new_page(navigation::ALERTS, entry.title_or_placeholder()),
            entry,
            detail: None,
            map: None,
            related: Vec::new(),
            attached: Vec::new(),
            acknowledger,
            handover: None,
            constituents: None,
        })
    }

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

/// Who is concerned, and who was told.
#[derive(Clone)]
pub(crate) struct ConstituentServices {
    pub(crate) concerns: Arc<ConcernService>,
    pub(crate) notifier: Option<Arc<Notifier>>,
}

/// Names the constituents concerned, and says whether each was told.
struct ConstituentsCard {
    named: Vec<(WarnedAccount, Option<ReachStatus>)>,
    total: usize,
}

impl ConstituentServices {
    /// `None` for an alert that is TLP:RED, which no constituent is shown.
    fn build_card(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<ConstituentsCard>, PageError> {
        let Some(concerned) = self.concerns.find_warned_accounts(reader, id)? else { return Ok(None) };
        let total = concerned.len();

        let mut named = Vec::new();
        for warned in concerned.into_iter().take(NAMED_MAX) {
            let reach = self.notifier.as_ref().map(|notifier| notifier.describe_reach(&warned.account, id));
            named.push((warned, reach.transpose()?));
        }

        Ok(Some(ConstituentsCard { named, total }))
    }
}
