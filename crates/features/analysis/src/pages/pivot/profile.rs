//! The page of a value, a tag or a topic.

use askama::Template;
use axum::extract::Path;
use axum::response::{IntoResponse, Redirect};
use cresset_gateway::limits::pad_search;
use cresset_hub::error::ServiceError;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::topic::TopicKind;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::text::{defang, formatted, number};
use cresset_ui::{ColumnChart, Form, FormFields, Page, PageError, PageResult, Pivot, Viewer, render};
use tokio::time::Instant;

use super::link::PivotLink;
use crate::pages::navigation::SEARCH;
use crate::profile::{DayTally, OBJECTS_MAX, ProfileRequest, ProfileVerdict, SubjectProfile, profile};

const DAY_S: u64 = 86_400;
/// Minimum and maximum number of columns in the timeline chart.
const COLUMNS_MIN: u64 = 14;
const COLUMNS_MAX: u64 = 30;

#[derive(Template)]
#[template(path = "pivot/profile.html")]
struct ProfilePage {
    page: Page,
    path: String,
    profile: SubjectProfile,
    seen_with: Vec<(&'static str, Vec<PivotLink>)>,
    chart: ColumnChart,
    /// Whether the viewer has just reported a sighting.
    is_sighted: bool,
}

pub(super) async fn show(viewer: Viewer, Path(token): Path<String>, query: FormFields) -> PageResult {
    let started = Instant::now();
    let profile = read(&viewer, &token, query.has("objects", "all").then_some(OBJECTS_MAX)).await?;
    // Pad the response time, which would otherwise reveal that hidden objects matched.
    pad_search(started).await;
    let is_value = !["tag", "name"].contains(&profile.kind.as_str()) && TopicKind::named(&profile.kind).is_none();
    let page = viewer.page(SEARCH, if is_value { defang(&profile.name) } else { profile.name.clone() });
    render(&ProfilePage {
        path: format!("/about/{token}"),
        seen_with: seen_with(&page, &profile),
        chart: chart(&profile.days, page.now),
        is_sighted: query.has("sighted", "yes"),
        page,
        profile,
    })
}

/// Records that the value was seen now.
pub(super) async fn report(viewer: Viewer, Path(token): Path<String>, _: Form) -> PageResult {
    viewer.require_operator()?;
    let (event, attribute) = read(&viewer, &token, Some(0)).await?.sighting_target.ok_or_else(PageError::not_found)?;
    let context = viewer.context().clone();
    let principal = viewer.account.principal();
    let uuid = ObjectUuid(uuid::Uuid::new_v4().into_bytes());
    let sighting = Sighting { uuid, event, attribute, seen: context.hub.now(), kind: SightingKind::Seen };
    viewer.blocking(move || Ok(context.sightings.report(&principal, vec![(sighting, "console".to_owned())])?)).await?;
    Ok(Redirect::to(&format!("/about/{token}?sighted=yes")).into_response())
}

async fn read(viewer: &Viewer, token: &str, limit: Option<usize>) -> Result<SubjectProfile, PageError> {
    let unknown = || PageError::not_found().hint("The link is incomplete, or from another hub. Search for the value.");
    let mut request = ProfileRequest { limit, ..ProfileRequest::default() };
    match viewer.pivots().read(token).ok_or_else(unknown)? {
        Pivot::Value(value) => request.value = Some(value),
        Pivot::Tag(tag) => request.tag = Some(tag),
        Pivot::Topic(topic) => request.topic = Some(topic),
        Pivot::Name(name) => request.name = Some(name),
    }
    let context = viewer.context().clone();
    viewer.read(move |reader| Ok(profile(&context, reader, &request).map_err(ServiceError::from)?)).await
}

impl ProfilePage {
    fn tone(&self) -> &'static str {
        match self.profile.verdict {
            ProfileVerdict::Active | ProfileVerdict::Exploited => "bad",
            ProfileVerdict::Stale => "warn",
            ProfileVerdict::Benign | ProfileVerdict::FalsePositive => "ok",
            ProfileVerdict::Reported | ProfileVerdict::Expired => "info",
            ProfileVerdict::Unknown => "idle",
        }
    }

    fn objects(&self) -> String {
        format!("{}{}", number(self.profile.coverage.objects), if self.profile.coverage.more { "+" } else { "" })
    }

    fn first(&self) -> u64 {
        self.profile.reporters.first().map_or(0, |reporter| reporter.first)
    }

    fn last(&self) -> u64 {
        self.profile.reporters.iter().map(|reporter| reporter.last).max().unwrap_or(0)
    }

    fn seen(&self) -> usize {
        self.profile.sightings.iter().map(|tally| tally.seen).sum()
    }
}

fn seen_with(page: &Page, profile: &SubjectProfile) -> Vec<(&'static str, Vec<PivotLink>)> {
    let of_kind = |kind: TopicKind| {
        let topics = profile.seen_with_topics.iter().filter(|topic| topic.kind == kind.name());
        (kind.heading(), Vec::from_iter(topics.map(|topic| PivotLink::new(page, topic))))
    };
    let values = ("Values", Vec::from_iter(profile.seen_with_values.iter().map(|value| PivotLink::new(page, value))));
    TopicKind::ALL.into_iter().map(of_kind).chain([values]).filter(|(_, links)| !links.is_empty()).collect()
}

/// Charts the objects from the first day until today, grouping days to stay within `COLUMNS_MAX` columns.
fn chart(days: &[DayTally], now: u64) -> ColumnChart {
    let today = days.last().map_or(now, |last| last.day.max(now)) / DAY_S;
    let span = today + 1 - days.first().map_or(today, |first| first.day / DAY_S);
    let step = span.div_ceil(COLUMNS_MAX);
    let columns = span.div_ceil(step).max(COLUMNS_MIN);
    let starts = Vec::from_iter((1..=columns).rev().map(|back| (today + 1).saturating_sub(back * step)));
    let count = |start: &u64| -> u64 {
        let within = days.iter().filter(|tally| (*start..start + step).contains(&(tally.day / DAY_S)));
        within.map(|tally| tally.objects as u64).sum()
    };
    let format = if span > 300 { "%-d %b %y" } else { "%-d %b" };
    let title = if step == 1 { "Objects by day".to_owned() } else { format!("Objects in periods of {step} days") };
    ColumnChart::new(title, starts.iter().map(|start| formatted(start * DAY_S, format)))
        .series("Objects", starts.iter().map(count))
}
