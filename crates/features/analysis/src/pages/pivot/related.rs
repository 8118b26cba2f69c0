//! The links that lead on from a page: to a value or a topic, and in the card that draws an object's related objects.
//! Horizontal positions are percentages, so that text keeps its size at every width.

use std::cmp::Reverse;

use askama::Template;
use askama::filters::HtmlSafe;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_interop::topic::TopicKind;
use cresset_ui::text::{defang, format_timestamp};
use cresset_ui::{Page, PageError, Viewer};

use crate::pages::navigation::SEARCH;
use crate::related::{RelatedObject, RelatedObjects, find_objects_related_to_view};
use crate::row::{Mention, ObjectRow, TAG_KIND};

/// Maximum number of reasons shown in a table row.
const REASONS_MAX: usize = 4;

/// A graph, a time line, and a table with the reasons. It is written into a template as `{{ related }}`.
#[derive(Template)]
#[template(path = "pivot/related.html")]
pub struct RelatedObjectsCard {
    page: Page,
    answer: RelatedObjects,
    graph: RelatedGraph,
    time_line: ReportChart,
}

impl HtmlSafe for RelatedObjectsCard {}

impl RelatedObjectsCard {
    /// Builds the card for an object that the viewer has opened. Blocks.
    pub fn new(viewer: &Viewer, reader: &Reader<'_>, object: &AuthorisedView) -> Result<Self, PageError> {
        let page = viewer.new_page(SEARCH, "");
        let answer = find_objects_related_to_view(viewer.context(), reader, object)?;
        Ok(Self { graph: RelatedGraph::new(&page, &answer), time_line: ReportChart::new(&answer), page, answer })
    }

    fn build_shared_feature_links(&self, hit: &RelatedObject) -> Vec<PivotLink> {
        hit.iter_non_technique_reasons().take(REASONS_MAX).map(|reason| PivotLink::new(&self.page, reason)).collect()
    }

    fn count_omitted_shared_features(hit: &RelatedObject) -> usize {
        (hit.shared_values + hit.shared_names).saturating_sub(REASONS_MAX)
    }
}

/// Maximum number of objects and shared features in the graph. The table lists all of them.
const OBJECTS_MAX: usize = 6;
const FEATURES_MAX: usize = 8;
/// Height of a row, and the room for the headings above, in pixels.
const ROW: usize = 38;
const TOP: usize = 24;
/// Maximum label length that fits into a node's box at the graph's minimum width.
const FEATURE_CHARS: usize = 33;
const TITLE_CHARS: usize = 39;
const DAY_FORMAT: &str = "%-d %b %Y";
// The report chart's measures, in pixels.
const CHART_ROW: usize = 34;
const CHART_BOTTOM_TRIM: usize = 6;

/// A three-column graph: an object, its values and names, and the other objects that contain them.
struct RelatedGraph {
    height: usize,
    /// The y coordinate of the subject object.
    middle: usize,
    features: Vec<RelatedGraphNode>,
    objects: Vec<RelatedGraphNode>,
    /// For each edge: the y coordinates of its feature and its object, and the feature's CSS class.
    edges: Vec<(usize, usize, &'static str)>,
}

struct RelatedGraphNode {
    y: usize,
    class: &'static str,
    pub(super) label: String,
    full_label: String,
    pub(super) url: String,
}

/// A chart of the objects by reported time, with one row per country.
struct ReportChart {
    height: usize,
    /// The y coordinate and label of each row.
    rows: Vec<(usize, String)>,
    marks: Vec<ReportChartPoint>,
    from: String,
    until: String,
}

struct ReportChartPoint {
    x: String,
    y: usize,
    is_subject: bool,
    label: String,
}

impl RelatedGraph {
    /// Lays out the best related objects in one column and the features that they share in another, joined by
    /// edges.
    ///
    /// A feature is a value or a topic, such as an address or a malware family. Positions are in pixels from the top.
    fn new(page: &Page, result: &RelatedObjects) -> Self {
        let hits = result.related.get(..OBJECTS_MAX).unwrap_or(&result.related);
        let chosen = select_shared_features_to_draw(hits);

        // `node_y` is the centre of a row in a column of `count` nodes. Half of the unused height goes above the
        // column, which centres the shorter one beside the longer.
        let rows = chosen.len().max(hits.len());
        let node_y = |row: usize, count: usize| TOP + ((rows - count) * ROW + (2 * row + 1) * ROW) / 2;

        let mut features = Vec::new();
        for (row, reason) in chosen.iter().enumerate() {
            let PivotLink { url, text, is_value, .. } = PivotLink::new(page, reason);
            let class = if is_value { "s2" } else { "s3" };
            let label = truncate_label(&text, FEATURE_CHARS);
            features.push(RelatedGraphNode { y: node_y(row, chosen.len()), class, label, full_label: text, url });
        }

        let mut objects = Vec::new();
        for (row, RelatedObject { object, .. }) in hits.iter().enumerate() {
            let full_label = object.format_title();
            let label = match object.imported_from.as_deref().or(object.country.as_deref()) {
                Some(country) => truncate_label(&format!("{country} · {full_label}"), TITLE_CHARS),
                None => truncate_label(&full_label, TITLE_CHARS),
            };
            let url = format!("/objects/{}", object.uuid);
            objects.push(RelatedGraphNode { y: node_y(row, hits.len()), class: "s6", label, full_label, url });
        }

        // Join each shared feature to every object that has it.
        let mut edges = Vec::new();
        for (reason, feature) in chosen.iter().zip(&features) {
            let holders = hits.iter().zip(&objects).filter(|(hit, _)| hit.reasons.contains(reason));
            edges.extend(holders.map(|(_, object)| (feature.y, object.y, feature.class)));
        }

        Self { height: TOP + rows * ROW, middle: TOP + rows * ROW / 2, features, objects, edges }
    }
}

/// Selects the shared features to draw, from top to bottom.
fn select_shared_features_to_draw(hits: &[RelatedObject]) -> Vec<&Mention> {
    // Pick each object's rarest shared feature before any second one, so that every object has an edge.
    let mut features = Vec::new();
    for rank in 0..FEATURES_MAX {
        for feature in hits.iter().filter_map(|hit| hit.iter_non_technique_reasons().nth(rank)) {
            if features.len() < FEATURES_MAX && !features.contains(&feature) {
                features.push(feature);
            }
        }
    }

    // Place features near their objects to reduce edge crossings.
    features.sort_by_key(|feature| {
        let first_holder = hits.iter().position(|hit| hit.reasons.contains(feature));
        let holders = hits.iter().filter(|hit| hit.reasons.contains(feature)).count();
        (first_holder, Reverse(holders))
    });
    features
}

impl ReportChart {
    /// Plots an object and its related objects by the time of their reports, with a row for each country.
    ///
    /// The chart shows an analyst which country reported a threat first, and who followed. Only the layout is
    /// computed here: the time axis runs from the earliest report to the latest, and heights are in pixels.
    fn new(result: &RelatedObjects) -> Self {
        // The object itself comes last, so that it is drawn on top.
        let objects = Vec::from_iter(result.related.iter().map(|hit| &hit.object).chain([&result.object]));
        let first = objects.iter().map(|object| object.reported_at).min().unwrap_or(0);
        let last = objects.iter().map(|object| object.reported_at).max().unwrap_or(0);

        // The country that reported first gets the top row.
        let countries = list_sources_by_first_report(objects.clone());
        let row_y = |row: usize| TOP + row * CHART_ROW;

        // One mark for each object: its time gives the horizontal position, and its country the row.
        let mut marks = Vec::new();
        for object in objects {
            let row = countries.iter().position(|country| *country == object.format_source()).unwrap_or(0);
            marks.push(ReportChartPoint {
                x: format_time_axis_percentage(object.reported_at, first, last),
                y: row_y(row),
                is_subject: object.uuid == result.object.uuid,
                label: object.format_title(),
            });
        }

        Self {
            height: row_y(countries.len()) - CHART_BOTTOM_TRIM,
            rows: countries.iter().enumerate().map(|(row, country)| (row_y(row), country.clone())).collect(),
            marks,
            from: format_timestamp(first, DAY_FORMAT),
            until: format_timestamp(last, DAY_FORMAT),
        }
    }
}

/// Lists the sources of `objects`, each once, in the order of their first reports.
fn list_sources_by_first_report(mut objects: Vec<&ObjectRow>) -> Vec<String> {
    objects.sort_by_key(|object| object.reported_at);
    let mut sources = Vec::new();
    for source in objects.into_iter().map(ObjectRow::format_source) {
        if !sources.contains(&source) {
            sources.push(source);
        }
    }
    sources
}

/// Places `time` between `first` and `last` as a percentage, with a margin of 3 % on each side.
fn format_time_axis_percentage(time: u64, first: u64, last: u64) -> String {
    let fraction = if first == last { 0.5 } else { (time - first) as f64 / (last - first) as f64 };
    format!("{:.1}%", 3.0 + 94.0 * fraction)
}

fn truncate_label(text: &str, chars: usize) -> String {
    if text.chars().count() <= chars { text.to_owned() } else { text.chars().take(chars - 1).chain(['…']).collect() }
}

pub(super) struct PivotLink {
    pub(super) url: String,
    /// Defanged if it is a value.
    pub(super) text: String,
    pub(super) kind: String,
    pub(super) is_value: bool,
    pub(super) objects: usize,
}

impl PivotLink {
    pub(super) fn new(page: &Page, Mention { kind, name, objects }: &Mention) -> Self {
        let is_value = kind != TAG_KIND && TopicKind::named(kind).is_none();
        let (url, text) = match kind.as_str() {
            TAG_KIND => (page.tag_url(name), name.clone()),
            _ if is_value => (page.value_url(name), defang(name)),
            _ => (page.topic_url(kind, name), name.clone()),
        };
        Self { url, text, kind: kind.clone(), is_value, objects: *objects }
    }
}
