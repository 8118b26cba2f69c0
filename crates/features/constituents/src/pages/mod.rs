//! Console pages for the constituents that an object concerns, and the objects that concern a constituent.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use cresset_analysis::pages::SEARCH;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{CarriedMarkings, OutputTarget};
use cresset_policy::ExportSurface;
use cresset_tasks::block_in_place;
use cresset_ui::{
    CSV, FormFields, Page, PageError, PageResult, Pager, Viewer, build_download_response, parse_object_id, render,
};

use crate::audience::{ConcernedAccount, ConcernedAccounts};
use crate::csv::{render_concerned_accounts_csv, render_concerns_csv};
use crate::feed::{ConcernList, ConcernSelection, ITEMS_MAX, ObjectHead, ReasonVisibility};
use crate::reason::{AssetMatchReason, AssetMatchStatus};
use crate::service::ConcernService;

const ACCOUNTS_PER_PAGE: usize = 50;
const OBJECTS_PER_PAGE: usize = 20;
/// Maximum number of asset matches per row, and of fixes per match. The CSV export has all of them.
const REASONS_SHOWN: usize = 5;
const FIXES_SHOWN: usize = 3;
const CSV_EXPORT: OutputTarget = OutputTarget::for_staff(ExportSurface::Csv, CarriedMarkings::Exercise);

type Service = State<Arc<ConcernService>>;

#[derive(Template)]
#[template(path = "object.html")]
struct AudiencePage {
    page: Page,
    object: ObjectHead,
    total: usize,
    excluded: usize,
    pager: Pager,
    rows: Vec<(ConcernedAccount, ReasonsCell)>,
}

#[derive(Template)]
#[template(path = "account.html")]
struct AccountPage {
    page: Page,
    id: String,
    assets: usize,
    rows: Vec<(ObjectHead, ReasonsCell)>,
    exploited: Vec<AssetMatchReason>,
    older: Option<String>,
}

struct ReasonsCell {
    lines: Vec<ReasonLine>,
    more: usize,
    tone: &'static str,
    access: &'static str,
}

struct ReasonLine {
    reason: AssetMatchReason,
    tone: &'static str,
    is_host: bool,
    more_fixes: usize,
}

pub(crate) fn build_router(concerns: Arc<ConcernService>) -> Router {
    Router::new()
        .route("/objects/{uuid}/constituents", get(show_concerned_accounts))
        .route("/objects/{uuid}/constituents.csv", get(download_concerned_accounts_csv))
        .route("/constituents/{id}", get(show_account_concerns))
        .route("/constituents/{id}/concerns.csv", get(download_account_concerns))
        .with_state(concerns)
}

async fn show_concerned_accounts(
    State(concerns): Service,
    viewer: Viewer,
    Path(id): Path<String>,
    query: FormFields,
) -> PageResult {
    let audience = load_concerned_accounts(concerns, &viewer, &id, OutputTarget::INTERACTIVE).await?;
    let total = audience.count();
    let excluded = audience.count_without_read_access();
    let pager = Pager::new(&query, total, ACCOUNTS_PER_PAGE, false);
    let row = |mut account: ConcernedAccount| {
        let cell = ReasonsCell::new(std::mem::take(&mut account.reasons), account.readable);
        (account, cell)
    };
    let rows = audience.iter_accounts(pager.range()).map(row).collect();
    let page = viewer.new_page(SEARCH, "Constituents concerned");
    render(&AudiencePage { page, object: audience.object, total, excluded, pager, rows })
}

async fn download_concerned_accounts_csv(
    State(concerns): Service,
    viewer: Viewer,
    Path(id): Path<String>,
) -> PageResult {
    let audience = load_concerned_accounts(concerns, &viewer, &id, CSV_EXPORT).await?;
    let table = block_in_place(|| render_concerned_accounts_csv(&audience));
    Ok(build_csv_response("constituents", &audience.object.uuid, table))
}

async fn show_account_concerns(
    State(concerns): Service,
    viewer: Viewer,
    Path(id): Path<String>,
    query: FormFields,
) -> PageResult {
    let (account, found) =
        load_newest_concerns(concerns, &viewer, &id, &query, OBJECTS_PER_PAGE, OutputTarget::INTERACTIVE).await?;
    let cell = |reasons, readable: Option<_>| ReasonsCell::new(reasons, readable.unwrap_or(ReasonVisibility::All));
    render(&AccountPage {
        page: viewer.new_page(SEARCH, format!("What concerns {}", account.organisation.name)),
        id: account.id.to_string(),
        assets: account.assets.as_ref().map_or(0, |assets| assets.entries().len()),
        rows: found.items.into_iter().map(|item| (item.object, cell(item.reasons, item.readable))).collect(),
        exploited: found.exploited.into_iter().map(|item| item.reason).collect(),
        older: found.more.then_some(found.cursor),
    })
}

async fn download_account_concerns(
    State(concerns): Service,
    viewer: Viewer,
    Path(id): Path<String>,
    query: FormFields,
) -> PageResult {
    let (account, found) = load_newest_concerns(concerns, &viewer, &id, &query, ITEMS_MAX, CSV_EXPORT).await?;
    // The file name signals that older objects were omitted.
    let name = if found.more { "newest-concerns" } else { "concerns" };
    Ok(build_csv_response(name, &account.id.to_string(), format!("\u{feff}{}", render_concerns_csv(&found, true))))
}

async fn load_concerned_accounts(
    concerns: Arc<ConcernService>,
    viewer: &Viewer,
    id: &str,
    output: OutputTarget,
) -> Result<ConcernedAccounts, PageError> {
    let id = parse_object_id(id)?;
    let hint = "Check the address. Withdrawn objects and TLP:RED are not compared with constituents' assets.";
    let found =
        viewer.read_for_output(output, move |reader| Ok(concerns.find_concerned_accounts(reader, &id)?)).await?;
    found.ok_or_else(|| PageError::not_found().with_hint(hint))
}

async fn load_newest_concerns(
    concerns: Arc<ConcernService>,
    viewer: &Viewer,
    id: &str,
    query: &FormFields,
    limit: usize,
    output: OutputTarget,
) -> Result<(Arc<Account>, ConcernList), PageError> {
    let account =
        concerns.find_account(id).filter(|account| account.is_constituent()).ok_or_else(PageError::not_found)?;
    let selection = ConcernSelection { since: 0, cursor: query.optional_text("before"), limit };
    viewer
        .read_for_output(output, move |reader| {
            Ok((account.clone(), concerns.list_newest_first(reader, &account, &selection)?))
        })
        .await
}

fn build_csv_response(name: &str, id: &str, text: String) -> Response {
    build_download_response(&format!("{name}-{id}.csv"), CSV, text)
}

impl ReasonsCell {
    fn new(reasons: Vec<AssetMatchReason>, readable: ReasonVisibility) -> Self {
        let (tone, access) = match readable {
            ReasonVisibility::All => ("ok", "May read it"),
            ReasonVisibility::Part => ("warn", "May read a part"),
            ReasonVisibility::Nothing => ("bad", "May not read it"),
        };
        let more = reasons.len().saturating_sub(REASONS_SHOWN);
        Self { lines: reasons.into_iter().take(REASONS_SHOWN).map(ReasonLine::new).collect(), more, tone, access }
    }
}

impl ReasonLine {
    fn new(mut reason: AssetMatchReason) -> Self {
        let (tone, is_host) = match reason.status {
            AssetMatchStatus::Victim => ("bad", true),
            AssetMatchStatus::Listed => ("warn", true),
            AssetMatchStatus::Affected => ("bad", false),
            AssetMatchStatus::UnderInvestigation => ("warn", false),
            AssetMatchStatus::Uncertain => ("info", false),
        };
        let more_fixes = reason.fixes.len().saturating_sub(FIXES_SHOWN);
        reason.fixes.truncate(FIXES_SHOWN);
        Self { reason, tone, is_host, more_fixes }
    }
}

#[cfg(test)]
mod tests;
