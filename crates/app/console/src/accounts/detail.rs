//! The pages on which an operator views and edits one account, and sees what it did.

use std::sync::Arc;

use askama::Template;
use axum::extract::Path;
use cresset_constituents::ProductPreview;
use cresset_control::activity::report::{build_report, list_warnings};
use cresset_control::activity::types::{ActivityQuery, ActivityReport, ObjectActivity};
use cresset_gateway::accounts::{
    Account, AccountList, AccountRequest, AccountRole, AssetChange, AssetLists, AssetRequest, KeyScope,
    record_account_change,
};
use cresset_hub::access::{AccountId, Reader};
use cresset_hub::error::ServiceError;
use cresset_policy::ClientKind;
use cresset_policy::input::Sector;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_tasks::block_in_place;
use cresset_ui::text::{format_rfc3339, humanise_sector_name};
use cresset_ui::{Form, FormFields, Notice, Page, PageError, PageResult, Viewer, render, render_with_status};

use super::forms::{
    self, AccountRow, KEY_DAYS_DEFAULT, apply_change_collecting_form_errors, list_group_options, list_language_options,
    list_sector_options, parse_key_days, render_new_api_key,
};
use crate::navigation;
use crate::operations::derive_user_number;

#[derive(Template)]
#[template(path = "accounts/detail.html")]
struct DetailPage {
    page: Page,
    account: Arc<Account>,
    row: AccountRow,
    sector: Option<String>,
    /// The user number that identifies a person in recorded operator actions.
    user: Option<u32>,
    form: FormFields,
    /// Why the viewer cannot manage this account.
    obstacle: Option<&'static str>,
    may_give_key: bool,
    may_disable: bool,
    is_own: bool,
    rights: Vec<(&'static str, &'static str)>,
    groups: Vec<(String, String)>,
    languages: Vec<(String, String)>,
    sectors: Vec<(String, String)>,
    previews: Vec<ProductPreview>,
}

pub(super) async fn show_account(viewer: Viewer, Path(id): Path<String>, query: FormFields) -> PageResult {
    let account = find_account_as_operator(&viewer, &id)?;
    // The check opens advisories, so it runs only on request.
    let checked = if query.has("products", "yes") { account.assets.as_deref() } else { None };
    let previews = forms::preview_product_advisory_matches(&viewer, AssetLists::from_assets(checked).products).await?;
    render_account(&viewer, account, FormFields::default(), previews)
}

fn find_account_as_operator(viewer: &Viewer, id: &str) -> Result<Arc<Account>, PageError> {
    viewer.require_operator()?;
    let accounts = viewer.context().accounts.snapshot();
    AccountId::parse(id).and_then(|id| accounts.get(&id).cloned()).ok_or_else(PageError::not_found)
}

/// Carries out the form's `action` on an account, if the operator is allowed to.
///
/// Responds with the new API key if one was made, with the form if it has errors, and otherwise with a redirect.
pub(super) async fn handle_account_action(
    viewer: Viewer,
    Path(id): Path<String>,
    Form { fields: mut form, .. }: Form,
) -> PageResult {
    let target = find_account_as_operator(&viewer, &id)?;
    let action = form.text("action").to_owned();
    authorise_action(&viewer.account, &target, &action)?;

    form.refuse_if_stale(&build_stored_form(&target), list_fields_of_action(&action));
    if form.is_valid()
        && let Some(changed) = apply_account_action(&viewer, &target, &action, &mut form)?
        && changed.key.is_some()
    {
        return render_new_api_key(&viewer, changed, false);
    }
    if !form.is_valid() {
        return render_account(&viewer, target, form, Vec::new());
    }

    // After a change of assets, the page also shows which advisories the products match.
    let preview_query = if action == "assets" { "?products=yes" } else { "" };
    let notice = Notice::done("The change is saved and takes effect immediately");
    viewer.redirect_with_notice(&format!("/accounts/{}{preview_query}", target.id), &notice)
}

/// Applies an authorised action. Returns the response of the account service, for actions that have one.
fn apply_account_action(
    viewer: &Viewer,
    target: &Account,
    action: &str,
    form: &mut FormFields,
) -> Result<Option<AccountList>, PageError> {
    let user = derive_user_number(&viewer.account.id);

    match action {
        "assets" => {
            // Empty fields remove all assets.
            let assets = forms::parse_assets(form);
            let order = if assets == AssetLists::default() { AssetChange::Clear } else { AssetChange::Replace };
            let request = AssetRequest { order, account: target.id.to_string(), assets };
            apply_change_collecting_form_errors(viewer, form, |admin| admin.change_assets(user, &request))?;
            Ok(None)
        }
        "rights" => update_rights_and_groups(viewer, target, form).map(|()| None),
        "sector" => update_sector(viewer, target, form).map(|()| None),
        _ => {
            let request = parse_account_request(target, action, form)?;
            apply_change_collecting_form_errors(viewer, form, |admin| admin.apply_and_log_account_change(user, request))
        }
    }
}

/// Translates a form's action into a request to the account service.
fn parse_account_request(target: &Account, action: &str, form: &mut FormFields) -> Result<AccountRequest, PageError> {
    let account = target.id.to_string();
    let role = AccountRole::Alerts;

    match action {
        "grant" => Ok(AccountRequest::Grant { account, role }),
        "revoke" => Ok(AccountRequest::Revoke { account, role }),
        "disable" => Ok(AccountRequest::Disable { account }),
        "enable" => Ok(AccountRequest::Enable { account }),
        "email" => Ok(AccountRequest::Email { account, email: forms::parse_email(form) }),
        "locale" => Ok(AccountRequest::Locale {
            account,
            language: form.optional_text("language"),
            time_zone: form.optional_text("time_zone"),
            clear: true,
        }),
        "key" => {
            let at_once = form.has("at_once", "yes");
            let read_only = form.has("read_only", "yes");
            Ok(AccountRequest::Key { account, days: parse_key_days(form), at_once, read_only })
        }
        _ => Err(PageError::bad_request("The form's action is missing or unknown.")),
    }
}

fn authorise_action(operator: &Account, account: &Account, action: &str) -> Result<(), PageError> {
    let (is_allowed, refusal) = match action {
        "grant" | "revoke" => (operator.handles_alerts(), "Your account does not have the alert role."),
        // A language permits nothing, so operators may choose their own.
        "locale" if operator.id == account.id => return Ok(()),
        "disable" => (forms::may_disable(operator, account), "You cannot disable your own account or an auditor's."),
        _ => {
            if let Some(reason) = forms::explain_why_account_is_unmanageable(operator, account) {
                return Err(PageError::forbidden(reason));
            }
            let is_allowed = action != "key" || forms::may_issue_api_key(operator, account);
            (is_allowed, "You cannot create an API key for another person.")
        }
    };

    if !is_allowed {
        return Err(PageError::forbidden(refusal).with_hint("Use `cresset account` instead."));
    }
    Ok(())
}

/// Updates the permissions and groups that the form offered, and leaves the others unchanged.
fn update_rights_and_groups(viewer: &Viewer, account: &Account, form: &FormFields) -> Result<(), PageError> {
    let offered = forms::list_grantable_rights(&viewer.account, account.kind);
    let chosen = forms::parse_chosen_rights(&viewer.account, account.kind, form)?;

    // Only constituents are offered any groups.
    let mut offered_groups = Vec::from_iter(viewer.context().hub.membership().groups.values().map(|group| group.id));
    offered_groups.retain(|_| account.is_constituent());
    let mut chosen_groups = offered_groups.clone();
    chosen_groups.retain(|id| form.has("groups", *id));

    let change = move |account: &mut Account| {
        for (name, flag) in forms::permission_flags_mut(account) {
            if offered.iter().any(|(right, _)| *right == name) {
                *flag = chosen.contains(name);
            }
        }
        account.groups.retain(|id| !offered_groups.contains(id));
        account.groups.extend(chosen_groups.iter().copied());
    };
    update_and_record_account(viewer, account, "rights", change)
}

/// Sets the sector, by which warnings and policies select a constituent, for all accounts of its organisation.
fn update_sector(viewer: &Viewer, account: &Account, form: &FormFields) -> Result<(), PageError> {
    if !account.is_constituent() {
        return Err(PageError::bad_request("Only a constituent has a sector."));
    }

    let unknown = || PageError::bad_request("Choose one of the listed sectors.");
    let sector = form.optional_text("sector").map(|name| Sector::from_name(&name).ok_or_else(unknown)).transpose()?;

    let accounts = viewer.context().accounts.snapshot();
    let colleagues = accounts.organisation_accounts(account.organisation.uuid).filter(|one| one.is_constituent());
    for one in colleagues {
        update_and_record_account(viewer, one, "sector", |account| account.organisation.sector = sector)?;
    }
    Ok(())
}

/// Stores a change, and writes it to the activity record under the name of its `action`.
fn update_and_record_account(
    viewer: &Viewer,
    account: &Account,
    action: &'static str,
    change: impl Fn(&mut Account),
) -> Result<(), PageError> {
    let context = viewer.context();
    let uid = derive_user_number(&viewer.account.id);
    let changed =
        block_in_place(|| context.accounts.update_account(&account.id, change)).map_err(ServiceError::from)?;

    block_in_place(|| record_account_change(&context.hub, uid, action, &changed));
    tracing::info!(account = %account.id, uid, action, "an account was changed");
    Ok(())
}

/// The fields of the form that has this button.
fn list_fields_of_action(action: &str) -> &'static [&'static str] {
    match action {
        "assets" => &["networks", "domains", "products"],
        "rights" => &["rights", "groups"],
        "sector" => &["sector"],
        "email" => &["email"],
        "locale" => &["language", "time_zone"],
        "key" => &["key", "days", "read_only", "at_once"],
        _ => &[],
    }
}

fn build_stored_form(account: &Account) -> FormFields {
    let AssetLists { networks, domains, products } = AssetLists::from_assets(account.assets.as_deref());
    let mut copy = account.clone();
    let held = forms::permission_flags_mut(&mut copy).into_iter().filter(|(_, is_held)| **is_held);

    // Preselect read-only, so that a new key does not accidentally get more permissions than the old one.
    let is_read_only = account.keys.last().is_some_and(|key| key.scope == KeyScope::Read);
    FormFields::default()
        .with_value("networks", networks.join("\n"))
        .with_value("domains", domains.join("\n"))
        .with_value("products", products.join("\n"))
        .with_values("rights", held.map(|(right, _)| right))
        .with_values("groups", &account.groups)
        .with_values("sector", account.organisation.sector.map(|sector| sector.name()))
        .with_values("email", &account.email)
        .with_values("language", &account.language)
        .with_values("time_zone", &account.time_zone)
        .with_values("key", account.keys.last().map(|key| format!("made {}", format_rfc3339(key.created.0))))
        .with_value("days", KEY_DAYS_DEFAULT.to_string())
        .with_values("read_only", is_read_only.then_some("yes"))
        .with_version()
}

/// The refused form keeps its input, and the page's other forms show what is stored.
fn merge_with_stored_form(submitted: FormFields, account: &Account) -> FormFields {
    let mut form = build_stored_form(account);
    for name in list_fields_of_action(submitted.text("action")) {
        form.copy_field(&submitted, name);
    }
    for (name, reason) in submitted.errors() {
        form.add_error(name, reason);
    }
    form
}

/// Renders the page on which an operator edits one account, with only the controls that this operator may use.
/// `submitted` is the input of a rejected form, shown again so that it can be corrected.
fn render_account(
    viewer: &Viewer,
    account: Arc<Account>,
    submitted: FormFields,
    previews: Vec<ProductPreview>,
) -> PageResult {
    let page = viewer.new_page(navigation::ACCOUNTS, &account.name);
    let operator = &viewer.account;

    let template = DetailPage {
        row: AccountRow::new(&account, page.now),
        sector: account.organisation.sector.map(|sector| humanise_sector_name(sector.name())),

        // A person's actions are recorded under this number.
        user: (account.kind == ClientKind::Person).then(|| derive_user_number(&account.id)),
        form: merge_with_stored_form(submitted, &account),

        // Why this operator may not edit the account, if so, and what they may do with it.
        obstacle: forms::explain_why_account_is_unmanageable(operator, &account),
        may_give_key: forms::may_issue_api_key(operator, &account),
        may_disable: forms::may_disable(operator, &account),
        is_own: operator.id == account.id,
        rights: forms::list_grantable_rights(operator, account.kind),

        // Groups are offered only for constituents, the outside organisations that the hub serves.
        groups: if account.is_constituent() { list_group_options(viewer) } else { Vec::new() },
        languages: list_language_options(viewer),
        sectors: list_sector_options(),
        previews,
        account,
        page,
    };

    render_with_status(template.form.status(), &template)
}

const DEFAULT_DAYS: u64 = 30;
const PERIODS_IN_DAYS: [u64; 4] = [1, 7, DEFAULT_DAYS, 400];
const OBJECTS_PER_PAGE: usize = 200;

#[derive(Template)]
#[template(path = "accounts/activity.html")]
struct ActivityPage {
    page: Page,
    report: ActivityReport,
    warnings: Vec<String>,
    days: u64,
    /// The periods to choose from, each with whether it is the chosen one.
    periods: [(u64, bool); 4],
}

pub(super) async fn show_activity(viewer: Viewer, Path(id): Path<String>, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    AccountId::parse(&id).ok_or_else(PageError::not_found)?;
    let days: u64 = query.text("days").parse().unwrap_or(DEFAULT_DAYS);

    let context = viewer.context().clone();
    let since = context.hub.now().0.saturating_sub(days.saturating_mul(SECONDS_PER_DAY));
    let mut query = ActivityQuery { account: id, since: Some(since), after: query.optional_text("after"), limit: None };

    // Neither the rows nor the link to the next page may betray an object that is hidden from the viewer.
    let build_page = move |reader: &Reader<'_>| -> Result<ActivityReport, PageError> {
        let mut objects = Vec::new();
        loop {
            let mut report = build_report(&context, &query)?;
            for object in std::mem::take(&mut report.objects) {
                if objects.len() <= OBJECTS_PER_PAGE {
                    objects.extend(restrict_to_viewer(reader, object)?);
                }
            }

            query.after = report.next.take();
            if objects.len() > OBJECTS_PER_PAGE || query.after.is_none() {
                return Ok(finish_page(report, objects));
            }
        }
    };
    let report = viewer.read(build_page).await?;

    let title = format!("Activity of {}", report.name.as_ref().unwrap_or(&report.account));
    let page = viewer.new_page(navigation::ACCOUNTS, title);
    let periods = PERIODS_IN_DAYS.map(|period| (period, period == days));
    render(&ActivityPage { page, warnings: list_warnings(&report), report, days, periods })
}

/// What the viewer may know of an object; `None` if it is hidden from them.
fn restrict_to_viewer(reader: &Reader<'_>, mut object: ObjectActivity) -> Result<Option<ObjectActivity>, PageError> {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { return Ok(None) };
    let Some(newest) = reader.list_version_handles(&uuid)?.pop() else { return Ok(None) };
    let Some(grant) = reader.with_red().decide_grant_uncached(&newest)? else { return Ok(None) };

    object.tlp = Some(grant.strictest_tlp().to_string());
    if grant.is_anonymous() {
        object.origin.clear();
    }
    Ok(Some(object))
}

fn finish_page(mut report: ActivityReport, mut objects: Vec<ObjectActivity>) -> ActivityReport {
    if objects.len() > OBJECTS_PER_PAGE {
        objects.truncate(OBJECTS_PER_PAGE);
        report.next = objects.last().map(|last| last.uuid.clone());
    }
    objects.sort_by_key(|object| (object.origin.clone(), object.first));

    // The text of an order can name any object.
    report.changes.retain(|change| !change.is_order);
    ActivityReport { objects, ..report }
}
