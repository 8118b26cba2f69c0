//! What the account pages share: the row of an account, the fields of their forms, and what an operator may do to an
//! account.
//!
//! Managing an account gives access to its key, so an operator cannot manage an account with a permission that they
//! lack. Accounts that publish cannot be managed at all, because the operator could use one to approve their own
//! release.

use std::collections::BTreeSet;

use askama::Template;
use cresset_constituents::{ConcernService, ProductPreview};
use cresset_gateway::accounts::{Account, AccountAdmin, AccountError, AccountList, AssetLists};
use cresset_hub::error::ServiceError;
use cresset_interop::assets::{Asset, AssetKind};
use cresset_interop::observable::Mailbox;
use cresset_policy::ClientKind;
use cresset_policy::input::Sector;
use cresset_protocol::ids::UnixSeconds;
use cresset_tasks::block_in_place;
use cresset_ui::{FormFields, Page, PageError, PageResult, StatusTone, Viewer, keep_for_repeats, render, text};

use crate::navigation;

/// Warn this many days before a key expires, to leave time for rotation.
pub(super) const KEY_WARN_DAYS: u64 = 30;
const KEY_WARN_S: u64 = KEY_WARN_DAYS * 86_400;
pub(super) const KEY_DAYS_DEFAULT: u64 = 365;

pub(super) struct AccountRow {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) organisation: String,
    pub(super) kind: &'static str,
    pub(super) rights: String,
    pub(super) assets: usize,
    pub(super) tone: StatusTone,
    pub(super) state: &'static str,
    pub(super) key_expires: Option<UnixSeconds>,
}

#[derive(Template)]
#[template(path = "accounts/key.html")]
struct KeyPage {
    page: Page,
    id: String,
    key: String,
    /// Whether the account can sign in to the console.
    is_person: bool,
}

impl AccountRow {
    /// Summarises an account for display, with the state of its API keys at the time `now`.
    pub(super) fn new(account: &Account, now: u64) -> Self {
        // An account can have several keys during a rotation. The one that lasts longest decides.
        let key_expires = account.keys.iter().map(|key| key.expires).max();
        let (tone, state) = match key_expires.map(|time| time.0.saturating_sub(now)) {
            _ if !account.is_enabled() => (StatusTone::Idle, "Disabled"),
            Some(0) => (StatusTone::Bad, "Key expired"),
            Some(1..KEY_WARN_S) => (StatusTone::Warn, "Key expires soon"),
            _ => (StatusTone::Ok, "Active"),
        };

        Self {
            id: account.id.to_string(),
            name: account.name.clone(),
            organisation: account.organisation.name.clone(),
            kind: describe_kind(account),
            rights: match account.kind {
                ClientKind::Auditor if account.officer => "nothing".to_owned(),
                ClientKind::Auditor => "logs only".to_owned(),
                _ => format_rights(account),
            },
            assets: account.assets.as_ref().map_or(0, |assets| assets.entries().len()),
            tone,
            state,
            key_expires,
        }
    }
}

/// Returns the display name of an account's kind.
fn describe_kind(account: &Account) -> &'static str {
    match account.kind {
        ClientKind::Person => "Person",
        ClientKind::Organisation => "System",
        ClientKind::Constituent => "Constituent",
        ClientKind::Auditor if account.officer => "Officer",
        ClientKind::Auditor => "Auditor",
        ClientKind::Anyone => "Public",
    }
}

fn format_rights(account: &Account) -> String {
    let rights = [
        (true, if account.assistant { "reads as an assistant" } else { "reads" }),
        (account.contributes, "contributes"),
        (account.publishes, "publishes"),
        (account.handles_alerts(), "alerts"),
        (account.administers, "administers"),
        (account.need_to_know, "need to know"),
        (account.cleared, "TLP:RED"),
    ];
    Vec::from_iter(rights.into_iter().filter_map(|(is_held, right)| is_held.then_some(right))).join(", ")
}

pub(super) fn new_account_admin(viewer: &Viewer) -> AccountAdmin {
    AccountAdmin::new(viewer.context().accounts.clone(), viewer.context().hub.clone())
}

/// Runs a change, which may block. On invalid input, adds the error to the form and returns `None`.
pub(super) fn apply_change_collecting_form_errors<T>(
    viewer: &Viewer,
    form: &mut FormFields,
    change: impl FnOnce(&AccountAdmin) -> Result<T, AccountError>,
) -> Result<Option<T>, PageError> {
    if !form.is_valid() {
        return Ok(None);
    }

    match block_in_place(|| change(&new_account_admin(viewer))) {
        Ok(outcome) => Ok(Some(outcome)),
        Err(error @ (AccountError::Invalid(_) | AccountError::UnknownGroup(_))) => {
            error.to_string().lines().for_each(|line| form.add_error("", text::capitalise_first_letter(line.trim())));
            Ok(None)
        }
        Err(error) => Err(ServiceError::from(error).into()),
    }
}

/// The field `days`: the lifetime of a new key.
pub(super) fn parse_key_days(form: &mut FormFields) -> u64 {
    form.parse_field("days", |days| days.parse::<u64>().map_err(|_| "enter a number of days"))
        .unwrap_or(KEY_DAYS_DEFAULT)
}

/// The hub's sharing groups, by id and name.
pub(super) fn list_group_options(viewer: &Viewer) -> Vec<(String, String)> {
    let membership = viewer.context().hub.membership();
    membership.groups.values().map(|group| (group.id.to_string(), group.name.clone())).collect()
}

/// The hub's languages, by tag and name, after the choice of none.
pub(super) fn list_language_options(viewer: &Viewer) -> Vec<(String, String)> {
    let languages = viewer.context().accounts.catalogues().list_languages();
    std::iter::once((String::new(), "Not set (English)".to_owned())).chain(languages).collect()
}

/// Renders a new API key. No other page ever shows the key.
pub(super) fn render_new_api_key(viewer: &Viewer, changed: AccountList, is_person: bool) -> PageResult {
    let (account, key) = changed.accounts.into_iter().next().zip(changed.key).ok_or_else(PageError::not_found)?;
    let page = viewer.new_page(navigation::ACCOUNTS, format!("API key of {}", account.name));
    render(&KeyPage { page, id: account.id, key, is_person }).map(keep_for_repeats)
}

/// The sectors of NIS2, after an empty choice.
pub(super) fn list_sector_options() -> Vec<(String, String)> {
    let sectors = Sector::NAMES.iter().map(|name| ((*name).to_owned(), text::humanise_sector_name(name)));
    std::iter::once((String::new(), "None".to_owned())).chain(sectors).collect()
}

/// Maximum number of errors shown for one field.
const FAULTS_MAX: usize = 10;

/// Parses the asset fields, and adds each error to the form with its line number.
pub(super) fn parse_assets(form: &mut FormFields) -> AssetLists {
    AssetLists {
        networks: parse_asset_field(form, "networks", AssetKind::Network),
        domains: parse_asset_field(form, "domains", AssetKind::Domain),
        products: parse_asset_field(form, "products", AssetKind::Product),
    }
}

/// Says what each product matches among the advisories that the viewer may see.
pub(super) async fn preview_product_advisory_matches(
    viewer: &Viewer,
    products: Vec<String>,
) -> Result<Vec<ProductPreview>, PageError> {
    if products.is_empty() {
        return Ok(Vec::new());
    }
    let concerns = ConcernService::new(viewer.context());
    viewer.read(move |reader| Ok(concerns.preview_product_matches(reader, &products)?)).await
}

pub(super) fn parse_email(form: &mut FormFields) -> Option<String> {
    form.parse_field("email", |text| {
        Mailbox::read(text).map(|mailbox| mailbox.to_string()).ok_or("enter one e-mail address")
    })
}

fn parse_asset_field(form: &mut FormFields, name: &str, kind: AssetKind) -> Vec<String> {
    let mut entries = Vec::new();
    let mut faults = Vec::new();
    for (number, line) in (1usize..).zip(form.raw(name).lines()) {
        match Asset::read_list(kind, line) {
            Ok(assets) => entries.extend(assets.iter().map(Asset::to_string)),
            Err(error) => faults.push(format!("line {number}: {error}")),
        }
        if faults.len() == FAULTS_MAX {
            break;
        }
    }
    faults.into_iter().for_each(|fault| form.add_error(name, fault));
    entries
}

/// Returns why the operator cannot add, enable or change the account, if there is a reason. Staff see TLP:AMBER and every sharing
/// group, so they may always grant access to both.
pub(super) fn explain_why_account_is_unmanageable(operator: &Account, account: &Account) -> Option<&'static str> {
    if account.publishes {
        Some("An account that can publish can also approve releases, so it is managed only on the command line.")
    } else if account.officer {
        Some("An officer's account is managed only on the command line.")
    } else if account.kind == ClientKind::Auditor {
        Some("An auditor reads the access log, which you cannot, so only the command line manages the account.")
    } else if account.cleared && !operator.cleared {
        Some("Only somebody with clearance for TLP:RED can manage an account that has it.")
    } else if account.handles_alerts() && !operator.handles_alerts() {
        Some("Only somebody with the alert role can manage an account that has it.")
    } else {
        None
    }
}

/// Whether the operator may create an API key for the account. Never for a person: the operator could impersonate that colleague.
pub(super) fn may_issue_api_key(operator: &Account, account: &Account) -> bool {
    explain_why_account_is_unmanageable(operator, account).is_none() && account.kind != ClientKind::Person
}

/// A compromised account must be disabled quickly, so an operator may disable any account except their own and auditors'.
pub(super) fn may_disable(operator: &Account, account: &Account) -> bool {
    account.id != operator.id && (account.officer || account.kind != ClientKind::Auditor)
}

/// The permissions that the operator may grant to this kind of account, as `(form value, label)`.
pub(super) fn list_grantable_rights(operator: &Account, kind: ClientKind) -> Vec<(&'static str, &'static str)> {
    let is_constituent = kind == ClientKind::Constituent;
    let all = [
        (is_constituent, ("need-to-know", "Need to know: reads TLP:AMBER")),
        (kind == ClientKind::Person && operator.cleared, ("cleared", "Clearance: opens TLP:RED")),
        (true, ("contributes", "Submits events for review")),
        (is_constituent, ("administers", "Manages its organisation's accounts")),
    ];
    all.into_iter().filter_map(|(is_offered, option)| is_offered.then_some(option)).collect()
}

/// Returns the permissions selected in the form. Fails if one of them was not offered.
pub(super) fn parse_chosen_rights(
    operator: &Account,
    kind: ClientKind,
    form: &FormFields,
) -> Result<BTreeSet<&'static str>, PageError> {
    let offered = list_grantable_rights(operator, kind);
    let find = |name: &String| {
        let right = offered.iter().map(|(right, _)| *right).find(|right| right == name);
        right.ok_or_else(|| PageError::forbidden(format!("You cannot grant `{name}` to this account.")))
    };
    form.get_all("rights").iter().map(find).collect()
}

/// Maps each permission in [`list_grantable_rights`] to its flag in the account.
pub(super) fn permission_flags_mut(account: &mut Account) -> [(&'static str, &mut bool); 4] {
    [
        ("need-to-know", &mut account.need_to_know),
        ("cleared", &mut account.cleared),
        ("contributes", &mut account.contributes),
        ("administers", &mut account.administers),
    ]
}
