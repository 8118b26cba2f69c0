//! The situation page: open alerts and sharing activity in a period. It prints on one page, and shows no TLP:RED content.

mod lists;
#[cfg(test)]
mod tests;
mod trends;
mod visits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_alerts::{AlertEntry, AlertFilter, AlertService};
use cresset_hub::access::Reader;
use cresset_protocol::object::marking::Tlp;
use cresset_report::activity::ActivityTracker;
use cresset_report::{OBJECTS_PATH, list_open_warnings};
use cresset_ui::{CountryShade, EuropeMap, FormFields, Page, PageError, PageResult, StatusTone, Viewer, render, text};

use self::lists::{
    NEW_PATH, SituationState, WARNINGS_PATH, affected_countries_or_sender_country, build_selection_url,
    record_visit_and_get_previous,
};
use self::trends::Trends;
use crate::alerts::present::{self, ShowAlert};
use crate::{attachments, navigation};

const PERIODS: [u64; 3] = [7, 30, 90];
const DEFAULT_PERIOD: u64 = 7;
/// Maximum number of open alerts to scan when counting TLP:RED ones.
const SEARCHED_MAX: usize = 2_000;
const DRAWN_MAX: usize = 100;
const LISTED_MAX: usize = 6;

#[derive(Template)]
#[template(path = "situation.html")]
struct SituationPage {
    page: Page,
    days: u64,
    /// The strictest label of anything on the page.
    marking: Tlp,
    /// The most severe first; exercises last.
    warnings: Vec<AlertEntry>,
    /// Number of open TLP:RED alerts, which the page does not list.
    closed: usize,
    map: EuropeMap,
    /// `None` while the statistics are first being computed.
    trends: Option<Trends>,
}

pub(crate) fn routes(alerts: Arc<AlertService>, activity: Arc<ActivityTracker>) -> Router {
    Router::new()
        .route("/", get(show_situation))
        .route(OBJECTS_PATH, get(lists::show_objects))
        .route(WARNINGS_PATH, get(lists::show_warnings))
        .route(NEW_PATH, get(lists::show_recent_changes))
        .with_state((alerts, activity))
}

/// Shows the open alerts, and the sharing activity of the chosen period.
async fn show_situation(
    State((alerts, activity)): SituationState,
    files: attachments::AttachmentsExtension,
    viewer: Viewer,
    query: FormFields,
) -> PageResult {
    let page = viewer.new_page(navigation::SITUATION, "Situation");
    let hub = &viewer.context().hub;
    let days = PERIODS.into_iter().find(|days| query.has("days", days)).unwrap_or(DEFAULT_PERIOD);

    let reading = viewer.read(move |reader| OpenAlerts::load(&alerts, &files, reader));
    let (open, counts, visit) = tokio::join!(
        reading,
        activity.refresh_daily_snapshot(viewer.account.principal()),
        record_visit_and_get_previous(&viewer)
    );
    let OpenAlerts { warnings, attached, red_count } = open?;
    visit?;
    let trends = counts?.map(|counts| Trends::compute(&counts.days, hub, page.now, days));

    // The page can be printed, so it bears the strictest TLP of anything on it.
    let labels = warnings.iter().map(|entry| entry.tlp).chain(trends.as_ref().map(|trends| trends.marking));
    let marking = labels.max().unwrap_or(Tlp::Clear);

    let map = draw_situation_map(&warnings, &attached, trends.as_ref());
    render(&SituationPage { page, days, marking, warnings, closed: red_count, map, trends })
}

struct OpenAlerts {
    warnings: Vec<AlertEntry>,
    /// The ids of the sensor reports on the map that have attachments.
    attached: BTreeSet<String>,
    /// TLP:RED alerts are only counted.
    red_count: usize,
}

impl OpenAlerts {
    fn load(
        alerts: &AlertService,
        files: &attachments::AttachmentsExtension,
        reader: &Reader<'_>,
    ) -> Result<Self, PageError> {
        let mut red_count = 0;
        if reader.principal().client.cleared {
            let filter = AlertFilter { open: true, since: None, limit: SEARCHED_MAX };
            red_count = alerts.list(&reader.with_red(), &filter)?.iter().filter(|entry| entry.tlp == Tlp::Red).count();
        }

        let warnings = list_open_warnings(alerts, reader)?;
        let mut attached = BTreeSet::new();
        for entry in warnings.iter().take(DRAWN_MAX) {
            let has_sensor = entry.alert.as_ref().is_some_and(|alert| alert.sensor.is_some());
            if has_sensor && !attachments::list_attachments_about(files, reader, &entry.id, 1)?.is_empty() {
                attached.insert(entry.id.clone());
            }
        }
        Ok(Self { warnings, attached, red_count })
    }
}

/// Draws sharing activity, warnings and sensor reports. `attached` contains the ids of alerts that have
/// attachments.
fn draw_situation_map(warnings: &[AlertEntry], attached: &BTreeSet<String>, trends: Option<&Trends>) -> EuropeMap {
    let mut map = EuropeMap::new(
        "Map of Europe: objects shared by each hub, open warnings by affected country, and sensor reports",
    );
    if let Some(trends) = trends {
        shade_countries(&mut map, trends);
    }
    add_warning_badges(&mut map, warnings);

    // In reverse, so that the most severe report is drawn on top.
    for entry in warnings.iter().take(DRAWN_MAX).rev() {
        if present::draw_sensor_geometry(&mut map, entry) && attached.contains(&entry.id) {
            map.link_last_point(
                format!("Attachments about {}", entry.title()),
                format!("/attachments?about={}", entry.id),
            );
        }
    }
    map
}

/// Shades each country by the number of objects that it has shared, and adds the legend.
fn shade_countries(map: &mut EuropeMap, trends: &Trends) {
    let highest = trends.by_country.values().map(|(objects, _)| *objects).max().unwrap_or(0);
    for (code, (objects, selection)) in &trends.by_country {
        map.link_country(code, build_selection_url(selection));
        let title =
            format!("{}: {} shared", text::look_up_country_name(code), text::format_count_with_noun(objects, "object"));
        map.shade_country(code, CountryShade::from_value(*objects, highest), title);
    }

    for level in 1..=4u8 {
        let above = highest * u64::from(level - 1) / 4;
        let up_to = highest * u64::from(level) / 4;
        if up_to > above {
            let limit =
                if level == 4 { text::format_count_with_noun(up_to, "object") } else { text::format_number(up_to) };
            map.add_legend_entry(CountryShade::Level(level), format!("≤ {limit}"));
        }
    }
}

/// Gives each affected country a badge with its number of warnings, in the colour of the most severe.
fn add_warning_badges(map: &mut EuropeMap, warnings: &[AlertEntry]) {
    let mut badges = BTreeMap::<&str, (usize, StatusTone)>::new();
    for entry in warnings.iter().filter(|entry| !entry.exercise) {
        for code in affected_countries_or_sender_country(entry) {
            let (count, tone) = badges.entry(code).or_insert((0, StatusTone::Idle));
            *count += 1;
            *tone = entry.tone().max(*tone);
        }
    }

    for (code, (count, tone)) in badges {
        let title =
            format!("{}: {}", text::look_up_country_name(code), text::format_count_with_noun(count, "open warning"));
        map.add_badge(code, count, tone, title, format!("{WARNINGS_PATH}?country={code}"));
    }
}

impl SituationPage {
    fn listed_warnings(&self) -> &[AlertEntry] {
        self.warnings.get(..LISTED_MAX).unwrap_or(&self.warnings)
    }

    fn non_exercise_warnings(&self) -> impl Iterator<Item = &AlertEntry> {
        self.warnings.iter().filter(|entry| !entry.exercise)
    }

    fn count_severe_warnings(&self) -> usize {
        self.non_exercise_warnings().filter(|entry| entry.tone() == StatusTone::Bad).count()
    }

    fn count_unacknowledged(&self) -> usize {
        self.non_exercise_warnings().filter(|entry| entry.awaits_acknowledgement()).count()
    }

    fn count_overdue(&self) -> usize {
        self.non_exercise_warnings().filter(|entry| entry.awaits_acknowledgement() && entry.overdue).count()
    }

    fn overdue_warning_css_class(&self) -> &'static str {
        if self.count_overdue() > 0 { "bad" } else { "" }
    }

    fn period_options(&self) -> [(u64, bool); 3] {
        PERIODS.map(|days| (days, days == self.days))
    }
}
