//! Pages for withdrawing an object, checking receipts, listing other hubs' withdrawals and destroying a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use cresset_analysis::find_schema;
use cresset_control::withdrawals::types::{
    CopyState, CopyStatus, HubReceipt, OwnWithdrawal, ReceivedWithdrawal, UNSEEN_CHANNELS,
};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::ErrorKind;
use cresset_hub::withdrawal::parse_class;
use cresset_interop::indicator::indicators;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::text::{capitalise_first_letter, format_count_with_noun, format_utc_date_time};
use cresset_ui::{
    Form, FormFields, Notice, Page, PageError, PageResult, Pager, StatusTone, Viewer, parse_object_id, redirect_to,
    render_with_status,
};

use super::outline;
use super::outline::{TitledObject, shorten_to_line};
use crate::navigation;
use crate::operations::{OperatorServices, WithdrawalRegister};

/// Placeholder title for a destroyed object.
const DESTROYED: &str = "Destroyed object";
/// Placeholder title for a version whose content is lost. Such versions were TLP:RED, or went to nobody.
const LOST: &str = "Object whose content a restore has lost";
const LISTED: usize = 50;
const CLASSES: [(&str, &str); 5] = [
    ("", "Choose one"),
    ("error", "Error: recipients keep a hidden copy"),
    ("personal-data", "Personal data: recipients destroy it"),
    ("source-protection", "Source protection: recipients destroy it"),
    ("legal-order", "Legal order: recipients review it"),
];

type RegisterState = State<Arc<WithdrawalRegister>>;

#[derive(Template)]
#[template(path = "objects/withdrawals.html")]
struct ListPage {
    page: Page,
    form: FormFields,
    own: Vec<OwnWithdrawal>,
    received: Vec<ReceivedWithdrawal>,
    /// Keyed by object UUID.
    names: BTreeMap<String, TitledObject>,
}

#[derive(Template)]
#[template(path = "objects/withdraw.html")]
struct ConfirmPage {
    page: Page,
    form: FormFields,
    classes: &'static [(&'static str, &'static str)],
    named: TitledObject,
    /// The visible objects that are withdrawn with it.
    derived: Vec<TitledObject>,
}

#[derive(Template)]
#[template(path = "objects/receipts.html")]
struct ReceiptsPage {
    page: Page,
    form: FormFields,
    withdrawal: OwnWithdrawal,
    unseen: &'static [&'static str],
}

#[derive(Template)]
#[template(path = "objects/withdrawn.html")]
struct PeerWithdrawalPage {
    page: Page,
    form: FormFields,
    withdrawal: ReceivedWithdrawal,
    named: Option<TitledObject>,
    /// This page's indicators as `(type, value)`.
    values: Vec<(String, String)>,
    pager: Pager,
}

pub(crate) fn routes(operations: &OperatorServices) -> Router {
    Router::new()
        .route("/withdrawals", get(show_list_or_confirmation).post(withdraw_object))
        .route("/withdrawals/{uuid}", get(show_withdrawal).post(destroy_copy))
        .with_state(operations.withdrawals.clone())
}

/// Shows the list of withdrawals, or the confirmation form if the request specifies an object.
async fn show_list_or_confirmation(State(register): RegisterState, viewer: Viewer, mut form: FormFields) -> PageResult {
    let rendering = viewer.look_up(move |viewer, reader| match form.parse_field("object", parse_uuid) {
        Some(object) if viewer.may_make_changes() => render_confirmation(&register, viewer, reader, &object, form),
        _ => render_list(&register, viewer, reader, form),
    });
    rendering.await
}

/// Asks whether to withdraw an object, or shows the list with an error if it cannot be withdrawn.
fn render_confirmation(
    register: &WithdrawalRegister,
    viewer: &Viewer,
    reader: &Reader<'_>,
    object: &ObjectUuid,
    mut form: FormFields,
) -> PageResult {
    // A hub can withdraw only what it has published itself.
    let own_hub = viewer.context().hub.id();
    if let Some(named) = find_object_masking_held_title(register, reader, object)?
        && named.handle.origin == own_hub
    {
        let mut derived = Vec::new();
        for id in register.list_derived_objects(object)? {
            derived.extend(find_object_masking_held_title(register, reader, &id)?);
        }
        let page = viewer.new_page(navigation::WITHDRAWALS, "Withdraw this object?");
        return render_with_status(form.status(), &ConfirmPage { page, form, classes: &CLASSES, named, derived });
    }

    if form.error("object").is_none() {
        form.add_error("object", "This hub has published no such object that your account may see.");
    }
    render_list(register, viewer, reader, form)
}

fn render_list(register: &WithdrawalRegister, viewer: &Viewer, reader: &Reader<'_>, form: FormFields) -> PageResult {
    let own = register.list_own_withdrawals(reader, LISTED)?;
    let received = register.list_received(reader, LISTED)?;

    let mut names = BTreeMap::new();
    for object in own.iter().map(|own| &own.object).chain(received.iter().map(|received| &received.object)) {
        if let Some(named) = find_object_masking_held_title(register, reader, &parse_object_id(object)?)? {
            names.insert(object.clone(), named);
        }
    }

    let page = viewer.new_page(navigation::WITHDRAWALS, "Withdrawals");
    render_with_status(form.status(), &ListPage { page, form, own, received, names })
}

async fn withdraw_object(state: RegisterState, viewer: Viewer, Form { fields: mut form, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    // An invalid UUID is reported when the form is shown again.
    let object = parse_uuid(&form.require_text("object")).ok();
    form.require_text("class");
    let class = form.parse_field("class", parse_class);
    let reason = form.require_reason();

    if let (Some(object), Some(class)) = (object, class)
        && form.is_valid()
    {
        let register = state.0.clone();
        match viewer.read(move |reader| Ok(register.withdraw(reader, &object, class, &reason))).await? {
            Ok(()) => return redirect_to(&format!("/withdrawals/{}", object.hyphenated())),
            Err(error) if error.kind == ErrorKind::NotFound => form.add_error("object", error),
            Err(error) => form.add_service_error("", error)?,
        }
    }
    show_list_or_confirmation(state, viewer, form).await
}

/// Shows one withdrawal: the recipients' receipts if it is this hub's own, or else the indicators to unblock.
async fn show_withdrawal(
    State(register): RegisterState,
    viewer: Viewer,
    Path(object): Path<String>,
    form: FormFields,
) -> PageResult {
    let object = parse_object_id(&object)?;
    viewer.look_up(move |viewer, reader| render_withdrawal(&register, viewer, reader, &object, form)).await
}

/// Renders the page about an object that its publisher has withdrawn (taken back). If this hub withdrew it, the
/// page shows what the other hubs did with their copies. If another hub did, it lists the values, such as
/// addresses, that the operator may now need to unblock.
fn render_withdrawal(
    register: &WithdrawalRegister,
    viewer: &Viewer,
    reader: &Reader<'_>,
    object: &ObjectUuid,
    form: FormFields,
) -> PageResult {
    // The copy may already be destroyed, and its title with it.
    let named = find_object_masking_held_title(register, reader, object)?;
    let page = viewer.new_page(navigation::WITHDRAWALS, named.as_ref().map_or(DESTROYED, |named| &named.title));

    // For this hub's own withdrawal, show the receipts of the other hubs.
    if let Some(withdrawal) = register.find_own_withdrawal(reader, object)? {
        return render_with_status(form.status(), &ReceiptsPage { page, form, withdrawal, unseen: &UNSEEN_CHANNELS });
    }

    // Otherwise another hub withdrew it, and the operator needs to know what to unblock.
    let withdrawal = register.find_received(reader, object)?.ok_or_else(PageError::not_found)?;

    // A copy that is kept only for legal reasons may contain erased data, so its indicators are not shown.
    let is_held = withdrawal.here.state == CopyState::Held;
    let indicators = match &named {
        Some(named) if !is_held => list_indicators_to_unblock(viewer.context(), reader, &named.handle)?,
        _ => Vec::new(),
    };

    // Show one page of the values. `false` says that no TLP:RED content has been opened.
    let pager = Pager::new(&form, indicators.len(), outline::UNITS_PER_PAGE, false);
    let values = indicators.get(pager.range()).unwrap_or_default().to_vec();
    render_with_status(form.status(), &PeerWithdrawalPage { page, form, withdrawal, named, values, pager })
}

async fn destroy_copy(state: RegisterState, viewer: Viewer, path: Path<String>, form: Form) -> PageResult {
    let mut form = form.fields;
    viewer.require_operator()?;
    let object = parse_object_id(&path.0)?;
    let reason = form.optional_text("reason").is_some().then(|| form.require_reason());
    if !form.has("confirm", "yes") {
        form.add_error("confirm", "Tick the box to destroy the copy.");
    }

    if form.is_valid() {
        let register = state.0.clone();
        match viewer.read(move |reader| Ok(register.destroy_copy(reader, &object, reason))).await? {
            // Redirect to the list: the object's page may be gone, along with the data that decides who may see it.
            Ok(()) => {
                return viewer.redirect_with_notice("/withdrawals", &Notice::done("This hub's copy is destroyed"));
            }
            Err(error) => form.add_service_error("", error)?,
        }
    }
    show_withdrawal(state, viewer, path, form).await
}

/// Looks up an object's title. A withdrawn copy under legal hold gets a placeholder, because its title may contain erased data.
fn find_object_masking_held_title(
    register: &WithdrawalRegister,
    reader: &Reader<'_>,
    id: &ObjectUuid,
) -> Result<Option<TitledObject>, PageError> {
    let Some(mut named) = TitledObject::new(&reader.with_red(), id)? else {
        let lost = register.find_lost_version(reader, id)?;
        return Ok(lost.map(|handle| TitledObject { handle, title: LOST.to_owned(), tlp: Tlp::Red }));
    };
    if named.handle.is_withdrawn && register.is_under_legal_hold(id)? {
        named.title = "Object under legal hold".to_owned();
    }
    Ok(Some(named))
}

impl ListPage {
    fn object_title(&self, object: &str) -> &str {
        self.names.get(object).map_or(DESTROYED, |named| &named.title)
    }
}

fn parse_uuid(text: &str) -> Result<ObjectUuid, &'static str> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| "Invalid UUID. Each object's page shows its UUID.")
}

/// Display helpers for the state of a hub's copy of a withdrawn object.
trait ShowCopy {
    fn tone(&self) -> StatusTone;
    fn status_label(&self) -> &str;
    fn format_status_detail(&self) -> String;

    /// Whether an operator of this hub can destroy the copy now.
    fn is_destroyable(&self) -> bool {
        false
    }
}

impl ShowCopy for CopyStatus {
    fn tone(&self) -> StatusTone {
        match self.state {
            CopyState::Destroyed | CopyState::NoCopy | CopyState::Revoked | CopyState::Scheduled => StatusTone::Ok,
            CopyState::Pending | CopyState::Unreachable => StatusTone::Idle,
            CopyState::AwaitsPerson | CopyState::Held => StatusTone::Warn,
            CopyState::Overdue | CopyState::Unsupported => StatusTone::Bad,
        }
    }

    fn status_label(&self) -> &str {
        match self.state {
            CopyState::Destroyed => "Destroyed",
            CopyState::NoCopy => "Has no copy",
            CopyState::Revoked | CopyState::Scheduled => "No longer served",
            CopyState::AwaitsPerson => "Waits for a person",
            CopyState::Held => "Under legal hold",
            CopyState::Pending | CopyState::Unreachable => "No receipt yet",
            CopyState::Overdue => "Overdue",
            CopyState::Unsupported => "Ignores withdrawals",
        }
    }

    fn format_status_detail(&self) -> String {
        match (self.state, self.destruction) {
            (CopyState::Scheduled, Some(time)) => format!("To be destroyed {}", format_utc_date_time(time)),
            (_, Some(time)) => format_utc_date_time(time),
            (_, None) => self.ground.clone().unwrap_or_default(),
        }
    }

    fn is_destroyable(&self) -> bool {
        matches!(self.state, CopyState::Revoked | CopyState::Scheduled | CopyState::AwaitsPerson)
    }
}

impl ShowCopy for HubReceipt {
    fn tone(&self) -> StatusTone {
        if self.undelivered.is_some() { StatusTone::Bad } else { self.copy.tone() }
    }

    fn status_label(&self) -> &str {
        if self.undelivered.is_some() { "Not delivered" } else { self.copy.status_label() }
    }

    fn format_status_detail(&self) -> String {
        self.undelivered
            .map_or_else(|| self.copy.format_status_detail(), |reason| capitalise_first_letter(reason.advice()))
    }
}

trait ShowWithdrawal {
    /// Summarises how many recipients have carried out the withdrawal.
    fn summarise_progress(&self) -> (StatusTone, String);
}

impl ShowWithdrawal for OwnWithdrawal {
    fn summarise_progress(&self) -> (StatusTone, String) {
        let recipients = self.hubs.iter().filter(|receipt| receipt.recipient);
        let tones: Vec<StatusTone> = recipients.map(HubReceipt::tone).collect();
        let done = tones.iter().filter(|tone| **tone == StatusTone::Ok).count();
        let worst = tones.iter().copied().filter(|tone| *tone != StatusTone::Ok).max().unwrap_or(StatusTone::Ok);
        match tones.len() {
            0 => (StatusTone::Ok, "No other hub had it".to_owned()),
            all => (worst, format!("{done} of {}", format_count_with_noun(all, "hub"))),
        }
    }
}

/// Longer values, such as rules, are truncated.
const VALUE_CHARS_MAX: usize = 2_000;

/// Returns the detection indicators of an object's newest version as `(type, value)`, excluding TLP:RED. People unblock them by
/// hand in tools that do not sync with the hub.
///
/// Returns nothing if only earlier versions were withdrawn. They were shared more widely than the newest version allows, and must
/// not be shown again.
fn list_indicators_to_unblock(
    context: &GatewayContext,
    reader: &Reader<'_>,
    newest: &ObjectHandle,
) -> Result<Vec<(String, String)>, StoreError> {
    let object = if newest.is_withdrawn { reader.open_version_unlogged(newest)? } else { None };
    let Some(object) = object else { return Ok(Vec::new()) };
    let detected = indicators(find_schema(context, &object), object.view()).filter(|indicator| indicator.to_detect);
    let distinct = BTreeSet::from_iter(
        detected.map(|indicator| (indicator.type_name, shorten_to_line(&indicator.value, VALUE_CHARS_MAX))),
    );
    Ok(distinct.into_iter().collect())
}
