//! The page on which an operator sees what one account did.

use askama::Template;
use axum::extract::Path;
use cresset_control::activity::report::{build_report, list_warnings};
use cresset_control::activity::types::{ActivityQuery, ActivityReport, ObjectActivity};
use cresset_hub::access::{AccountId, Reader};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_ui::{FormFields, Page, PageError, PageResult, Viewer, render};

use crate::navigation;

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
