//! The form that adds an account. It cannot grant permission to publish.

use std::collections::BTreeSet;

use askama::Template;
use cresset_gateway::accounts::{
    AccountAdmin, AccountError, AccountKind, AccountList, AccountOrganisation, AccountRequest, AssetChange, AssetLists,
    AssetRequest, StixVersion,
};
use cresset_policy::ClientKind;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, render_with_status};

use super::forms::{
    self, KEY_DAYS_DEFAULT, apply_change_collecting_form_errors, list_group_options, list_language_options,
    list_sector_options, parse_key_days, render_new_api_key,
};
use super::rights;
use crate::navigation;
use crate::operations::derive_user_number;

#[derive(Template)]
#[template(path = "accounts/new.html")]
struct NewAccountPage {
    page: Page,
    form: FormFields,
    is_constituent: bool,
    is_person: bool,
    rights: Vec<(&'static str, &'static str)>,
    sectors: Vec<(String, String)>,
    groups: Vec<(String, String)>,
    languages: Vec<(String, String)>,
}

pub(super) async fn show_form(viewer: Viewer, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    let form =
        FormFields::default().with_value("kind", query.text("kind")).with_value("days", KEY_DAYS_DEFAULT.to_string());
    let form = match parse_account_kind(&viewer, &form)?.1 {
        ClientKind::Person => form.with_value("organisation", &viewer.account.organisation.name),
        _ => form,
    };
    render_form(&viewer, form)
}

/// Adds the account that the form describes, and shows its API key. On invalid input, shows the form again.
pub(super) async fn handle_add_account(viewer: Viewer, Form { fields: mut form, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let (kind, client_kind) = parse_account_kind(&viewer, &form)?;
    let rights = rights::parse_chosen_rights(&viewer.account, client_kind, &form)?;

    let request = parse_add_request(&viewer, &mut form, kind, &rights);
    let email = forms::parse_email(&mut form);
    let assets = forms::parse_assets(&mut form);

    let user = derive_user_number(&viewer.account.id);
    match apply_change_collecting_form_errors(&viewer, &mut form, move |admin| {
        add_account_with_assets(admin, user, request, email, assets)
    })
    .await?
    {
        Some(added) => render_new_api_key(&viewer, added, client_kind == ClientKind::Person),
        None => render_form(&viewer, form),
    }
}

/// Turns the web form for a new account into the request that creates it. `rights` names the permissions to grant.
/// A missing or invalid field adds an error to `form` and a request is returned all the same, so the caller must
/// check the form before using the request.
fn parse_add_request(
    viewer: &Viewer,
    form: &mut FormFields,
    kind: AccountKind,
    rights: &BTreeSet<&str>,
) -> AccountRequest {
    let name = form.require_text("name");
    let organisation = form.require_text("organisation");

    let accounts = viewer.context().accounts.snapshot();
    if accounts.all().any(|account| account.name == name && account.organisation.name == organisation) {
        form.add_error("name", "the organisation has an account of this name already");
    }

    AccountRequest::Add {
        name,
        kind,
        organisation: AccountOrganisation {
            name: organisation,
            uuid: None,
            sector: form.optional_text("sector"),
            public_body: form.has("public_body", "yes"),
        },
        cleared: rights.contains("cleared"),
        need_to_know: rights.contains("need-to-know"),
        groups: form.get_all("groups"),
        certificate: None,
        // Never grant publishing here. An operator could publish with the new account and approve with their own,
        // and so act as both people where a release needs two.
        publishes: false,
        contributes: rights.contains("contributes"),
        administers: rights.contains("administers"),
        alerts: false,
        assistant: form.has("assistant", "yes"),
        arrival_times: form.has("polls", "yes"),
        stix_version: form.has("polls", "yes").then_some(StixVersion::V21),
        language: form.optional_text("language"),
        time_zone: form.optional_text("time_zone"),
        subject: form.optional_text("subject"),
        read_only: form.has("read_only", "yes"),
        days: parse_key_days(form),
    }
}

/// Adds the account with its email and assets, or not at all.
fn add_account_with_assets(
    admin: &AccountAdmin,
    user: u32,
    request: AccountRequest,
    email: Option<String>,
    assets: AssetLists,
) -> Result<AccountList, AccountError> {
    let added = admin.apply_and_log_account_change(user, request)?;
    let account = added.accounts.first().ok_or(AccountError::NotFound)?.id.clone();

    if let Err(error) = set_email_and_assets(admin, user, &account, email, assets) {
        admin.apply_and_log_account_change(user, AccountRequest::Remove { account })?;
        return Err(error);
    }
    Ok(added)
}

fn set_email_and_assets(
    admin: &AccountAdmin,
    user: u32,
    account: &str,
    email: Option<String>,
    assets: AssetLists,
) -> Result<(), AccountError> {
    if email.is_some() {
        admin.apply_and_log_account_change(user, AccountRequest::Email { account: account.to_owned(), email })?;
    }
    if assets != AssetLists::default() {
        admin.change_assets(user, &AssetRequest { order: AssetChange::Add, account: account.to_owned(), assets })?;
    }
    Ok(())
}

fn parse_account_kind(viewer: &Viewer, form: &FormFields) -> Result<(AccountKind, ClientKind), PageError> {
    match form.text("kind") {
        "" | "constituent" => Ok((AccountKind::Constituent, ClientKind::Constituent)),
        "organisation" => Ok((AccountKind::Organisation, ClientKind::Organisation)),
        "person" if viewer.account.handles_alerts() => Ok((AccountKind::Person, ClientKind::Person)),
        "person" => Err(PageError::forbidden("A new person has the alert role, which your account lacks.")),
        _ => Err(PageError::forbidden("The console adds constituents, systems and people.")
            .with_hint("Add an auditor with `cresset account add --kind auditor`.")),
    }
}

fn render_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let kind = parse_account_kind(viewer, &form)?.1;
    let page = NewAccountPage {
        page: viewer.new_page(navigation::ACCOUNTS, "Add an account"),
        is_constituent: kind == ClientKind::Constituent,
        is_person: kind == ClientKind::Person,
        rights: rights::list_grantable_rights(&viewer.account, kind),
        sectors: list_sector_options(),
        groups: list_group_options(viewer),
        languages: list_language_options(viewer),
        form,
    };
    render_with_status(page.form.status(), &page)
}
