//! What the pages about alerts share: select options, responses, and how the parts of an alert are shown.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use cresset_alerts::{AlertAuthor, AlertEntry, AlertError, AlertKind, AlertSendResult, AlertService, Severity};
use cresset_attachments::{AttachmentSelection, AttachmentService, AttachmentSummary};
use cresset_gateway::HubInfo;
use cresset_hub::access::Reader;
use cresset_hub::error::ErrorKind;
use cresset_hub::publish::queued;
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::{EuropeMap, FormFields, Notice, PageError, PageResult, StatusTone, Viewer, redirect_to, text};

pub(super) type Alerts = State<Arc<AlertService>>;

/// Select options as `(value, label)`.
pub(crate) type SelectOptions = Vec<(String, String)>;

pub(super) fn identify_author(viewer: &Viewer) -> AlertAuthor {
    let person = viewer.sign_in.identify_person(&viewer.account.id);
    AlertAuthor::from_console_account(&viewer.account).with_user(Some(person))
}

/// Redirects to `next`, whose page shows the warnings if there are any.
pub(super) fn redirect_or_show_warnings(viewer: &Viewer, sent: AlertSendResult, next: String) -> PageResult {
    let warnings = [queued::describe_recipients(&sent.queued), sent.warnings].concat();
    if sent.waiting.is_some() {
        let remedy = "No other hub gets it until a colleague approves it in the inbox.".to_owned();
        let lines = std::iter::once(remedy).chain(warnings.iter().map(text::capitalise_first_letter)).collect();
        let notice = Notice { heading: "Waits for a second person".to_owned(), lines, is_warning: true };
        return viewer.redirect_with_notice(&next, &notice);
    }
    if warnings.is_empty() {
        return redirect_to(&next);
    }

    let heading = match sent.queued.len() {
        0 => "Sent",
        all if all == sent.recipients.len() => "Queued",
        _ => "Partly sent",
    };
    let recipients = format!("It goes to {}.", text::format_count_with_noun(sent.recipients.len(), "hub"));
    let lines = std::iter::once(recipients).chain(warnings.iter().map(text::capitalise_first_letter)).collect();
    viewer.redirect_with_notice(&next, &Notice { heading: heading.to_owned(), lines, is_warning: true })
}

/// Adds an error to the form, so that the form can be shown again with the user's input.
pub(crate) fn add_form_error(form: &mut FormFields, error: AlertError) -> Result<(), PageError> {
    match error {
        AlertError::Invalid(invalid) => {
            invalid.0.into_iter().for_each(|fault| form.add_error(&fault.field, fault.reason))
        }
        AlertError::Service(error) if error.kind != ErrorKind::NotFound => {
            let PageError { message, hint, .. } = error.into();
            form.add_error(
                "",
                text::capitalise_first_letter(message) + &hint.map_or_default(|hint| format!(" ({hint})")),
            );
        }
        other => return Err(to_page_error(other)),
    }
    Ok(())
}

pub(super) fn to_page_error(error: AlertError) -> PageError {
    match error {
        AlertError::Invalid(invalid) => PageError::bad_request(invalid.to_string()),
        AlertError::Forbidden(reason) => PageError::forbidden(reason),
        AlertError::Service(error) if error.kind == ErrorKind::NotFound => PageError::not_found(),
        AlertError::Service(error) => error.into(),
    }
}

/// Splits a field at commas, semicolons and whitespace.
pub(super) fn split_form_field_into_words(form: &FormFields, name: &str) -> Vec<String> {
    let separators = [',', ';', ' ', '\n', '\r', '\t'];
    form.text(name).split(separators).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// The UUID in the address of a page, which people copy from the browser. Any other text is returned as it is.
pub(crate) fn extract_object_id(text: &str) -> String {
    text.split(['/', '?', '#']).find(|part| ObjectUuid::parse_hyphenated(part).is_ok()).unwrap_or(text).to_owned()
}

pub(super) fn severity_options() -> SelectOptions {
    Severity::ALL.iter().map(|severity| (severity.to_string(), text::humanise_identifier(severity))).collect()
}

/// The alert kinds that a person can choose. Sensor reports come from machines, and early warnings from existing alerts.
pub(super) fn kind_options() -> SelectOptions {
    let kinds = AlertKind::ALL.iter().filter(|kind| !matches!(kind, AlertKind::Sensor | AlertKind::EarlyWarning));
    kinds.map(|kind| (kind.to_string(), cresset_alerts::name_alert_kind(*kind))).collect()
}

/// The TLP options. The first is empty and displays the text `none`, so that no label is preselected.
pub(crate) fn tlp_options(none: &str) -> SelectOptions {
    let option = |tlp: Tlp| (format_tlp_option(tlp), tlp.label().to_owned());
    std::iter::once((String::new(), none.to_owned())).chain(Tlp::ALL.map(option)).collect()
}

/// The value of a label among the [`tlp_options`].
pub(crate) fn format_tlp_option(tlp: Tlp) -> String {
    tlp.label().trim_start_matches("TLP:").to_lowercase()
}

pub(super) fn deadline_options(default: &str) -> [(&str, &str); 6] {
    [
        ("", default),
        ("15m", "15 minutes"),
        ("1h", "1 hour"),
        ("4h", "4 hours"),
        ("24h", "24 hours"),
        ("none", "No deadline"),
    ]
}

pub(crate) fn list_hub_options(hub: &HubInfo) -> SelectOptions {
    list_recipient_options(hub, hub.membership().roster.hubs().iter().filter(|other| other.status.in_standing()))
}

/// Lists `hubs` except this one as `(domain, country name)`, sorted by name. Hubs of the same country also show their domain.
pub(crate) fn list_recipient_options<'a>(local: &HubInfo, hubs: impl Iterator<Item = &'a HubEntry>) -> SelectOptions {
    let others: Vec<_> = hubs.filter(|other| other.id != local.id()).collect();
    let mut options = Vec::from_iter(others.iter().map(|hub| {
        let is_ambiguous = others.iter().filter(|other| other.country == hub.country).count() > 1;
        let domain = if is_ambiguous { format!(" ({})", hub.domain) } else { String::new() };
        (hub.domain.clone(), text::look_up_country_name(hub.country) + &domain)
    }));

    options.sort_by(|a, b| a.1.cmp(&b.1));
    options
}

pub(super) fn list_group_options(hub: &HubInfo) -> SelectOptions {
    hub.membership().groups.values().map(|group| (group.name.clone(), group.name.clone())).collect()
}

/// Returns the URL path and title of a referenced object; `None` if it is absent or hidden. Never reads a TLP:RED title.
pub(crate) fn find_object_path_and_title(
    reader: &Reader<'_>,
    id: &str,
) -> Result<Option<(String, String)>, StoreError> {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
    let Some(handle) = reader.current_handle(&uuid)? else { return Ok(None) };
    let Some(grant) = reader.with_red().resolve_visibility(&handle)?.grant() else { return Ok(None) };
    let section = if handle.media_type() == Some(ALERT_MEDIA_TYPE) { "alerts" } else { "objects" };
    let is_red = grant.strictest_tlp() == Tlp::Red;
    let title = if is_red {
        None
    } else {
        reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| !title.is_empty())
    };
    Ok(Some((format!("/{section}/{id}"), title.unwrap_or(id).to_owned())))
}

/// Draws a sensor's reported geometry. Returns `false` if there is none or it is outside the map.
pub(crate) fn draw_sensor_geometry(map: &mut EuropeMap, entry: &AlertEntry) -> bool {
    let sensor = entry.alert.as_ref().and_then(|alert| alert.sensor.as_ref());
    let Some(geometry) = sensor.and_then(|sensor| sensor.geometry.as_ref()) else { return false };
    let (tone, prefix) = if entry.exercise { (StatusTone::Info, "Exercise: ") } else { (entry.tone(), "") };
    map.draw_geometry(geometry, tone, &format!("{prefix}{}", entry.title_or_placeholder()))
}

/// Extractor for the attachment service; `None` if the console has no such service.
pub(crate) type AttachmentsExtension = Option<Extension<Arc<AttachmentService>>>;

/// The newest attachments about the object with this UUID, such as an alert.
pub(crate) fn list_attachments_about(
    service: &AttachmentsExtension,
    reader: &Reader<'_>,
    id: &str,
    limit: usize,
) -> Result<Vec<AttachmentSummary>, PageError> {
    let (Some(Extension(attachments)), Ok(id)) = (service, ObjectUuid::parse_hyphenated(id)) else {
        return Ok(Vec::new());
    };
    Ok(attachments.list_summaries(reader, AttachmentSelection { about: Some(id), skip: 0, limit })?)
}
