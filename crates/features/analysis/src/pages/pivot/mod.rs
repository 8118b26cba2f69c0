//! The page of a value, a tag or a topic. That of an actor, malware, campaign or technique also has its names and its ATT&CK matrix.

mod related;

use std::collections::BTreeSet;

use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::routing::{get, post};
use cresset_gateway::limits::pad_search_latency;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_tasks::block_in_place;
use cresset_ui::text::{defang, format_count_with_noun, format_number, format_timestamp};
use cresset_ui::{
    ColumnChart, Form, FormFields, Page, PageError, PageResult, PageTabs, Pivot, Tab, Viewer, build_download_response,
    redirect_to, render,
};
use tokio::time::Instant;

use self::related::PivotLink;
use crate::error::AnalysisError;
use crate::export::{LayerRequest, ResultExportFormat, build_attack_navigator_layer, select_output_target};
use crate::pages::indicators::{IndicatorFilter, IndicatorList, IndicatorTable};
use crate::pages::navigation::SEARCH;
use crate::profile::{
    DayTally, EntityProfile, OBJECTS_MAX, ProfileRequest, SightingTally, SubjectProfile, TechniqueUse, build_profile,
};
use crate::reference::{Entity, EntityAlias, ReferenceCatalogue, ReferenceStore, format_topic};
use crate::saved::SavedSearches;
use crate::sightings::store_console_sightings;

pub use related::RelatedObjectsCard;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/about/{token}", get(show_profile))
        .route("/about/{token}/{tab}", get(show_profile))
        .route("/about/{token}/layer", get(download_layer))
        .route("/about/{token}/sighting", post(report_sighting))
}

/// Minimum and maximum number of columns in the timeline chart.
const COLUMNS_MIN: u64 = 14;
const COLUMNS_MAX: u64 = 30;
/// Further topics of a kind are folded away.
const LINKS_SHOWN: usize = 20;

#[derive(Template)]
#[template(path = "pivot/profile.html")]
struct ProfilePage {
    page: Page,
    path: String,
    profile: SubjectProfile,
    seen_with: Vec<(&'static str, Vec<PivotLink>)>,
    chart: ColumnChart,
    candidates: Vec<EntityLink>,
    connections: Vec<(&'static str, Vec<EntityLink>)>,
    matrices: Vec<TechniqueMatrix>,
    /// Whether the viewer has just reported a sighting.
    is_sighted: bool,
    /// Whether the viewer has saved a search for the entity.
    is_watched: bool,
    includes_red: bool,
    tab: Tab,
    /// `None` for a value, whose page is short.
    tabs: Option<PageTabs>,
    indicators: Option<IndicatorTable>,
}

/// The page of a link whose subject the viewer may not learn.
#[derive(Template)]
#[template(path = "pivot/unknown.html")]
struct UnknownPage {
    page: Page,
}

/// Renders the profile of the value, tag or topic that `token` encodes.
async fn show_profile(viewer: Viewer, Path(path): Path<Vec<String>>, query: FormFields) -> PageResult {
    let started = Instant::now();
    let (token, tab) = Tab::parse_path(&path)?;
    let (viewer, pivot) = decode_pivot(viewer, token)?;

    // An entity has one page, under its preferred name, to which its aliases lead.
    let redirect = |topic| redirect_to(&tab.path(&viewer.pivot_link_codec().encode_url(&Pivot::Topic(topic))));
    if let Some(topic) = find_redirect_topic(&viewer, &pivot)? {
        return redirect(topic);
    }

    let limit = if query.has("objects", "all") || tab == Tab::Indicators { Some(OBJECTS_MAX) } else { None };
    let profile = load_profile(&viewer, pivot.clone(), limit).await?;
    // Pad the response time, which would otherwise reveal that hidden objects matched.
    pad_search_latency(started).await;

    if !viewer.has_private_links() && !is_known_to_viewer(&profile) {
        return render(&UnknownPage { page: viewer.new_page(SEARCH, "Not known") });
    }

    // Reports may show that a name is an entity, although no catalogue knows it.
    if let (Pivot::Name(_), Some(entity)) = (&pivot, &profile.entity) {
        return redirect(entity.topic.clone());
    }

    render_profile(&viewer, token, tab, &query, profile).await
}

/// Whether a visible object or a catalogue has the subject. Otherwise its link may come from an object that is hidden.
fn is_known_to_viewer(profile: &SubjectProfile) -> bool {
    let is_named = |entity: &EntityProfile| {
        !(entity.catalogues.is_empty() && entity.candidates.is_empty() && entity.mentioned_in.is_empty())
    };
    profile.coverage.objects > 0 || !profile.exploited.is_empty() || profile.entity.as_ref().is_some_and(is_named)
}

/// Renders a loaded profile, with its newest reports first.
async fn render_profile(
    viewer: &Viewer,
    token: &str,
    tab: Tab,
    query: &FormFields,
    mut profile: SubjectProfile,
) -> PageResult {
    profile.objects.sort_by_key(|object| std::cmp::Reverse(object.reported_at));
    let entity = profile.entity.as_ref();
    let is_value = !["tag", "name"].contains(&profile.kind.as_str()) && TopicKind::named(&profile.kind).is_none();
    let title = if is_value { defang(&profile.name) } else { profile.name.clone() };
    let page = viewer.new_page(SEARCH, title);

    let path = format!("/about/{token}");
    let mut tabs = PageTabs::new(&path, tab);
    tabs.add(Tab::Indicators, None);
    if entity.is_some() {
        tabs.add(Tab::Related, None);
    }
    let indicators = match tab {
        Tab::Indicators if !is_value => Some(load_indicators(viewer, &profile, tab.path(&path), query.clone()).await?),
        Tab::Related if entity.is_some() => None,
        Tab::Overview => None,
        _ => return Err(PageError::not_found()),
    };

    let is_watched = match entity {
        Some(entity) => block_in_place(|| {
            SavedSearches::new(viewer.context()).watches_topic(&viewer.account.id, entity.topic.clone())
        })?,
        None => false,
    };

    render(&ProfilePage {
        path,
        tab,
        tabs: (!is_value).then_some(tabs),
        indicators,
        seen_with: build_co_occurrence_links(&page, &profile),
        chart: build_day_chart(&profile.days, page.now),
        candidates: entity.map_or_default(|entity| build_entity_links(&page, &entity.candidates)),
        connections: entity.map_or_default(|entity| group_related_entity_links(&page, entity)),
        matrices: entity.map_or_default(|entity| build_matrices(&page, entity)),
        is_sighted: query.has("sighted", "yes"),
        is_watched,
        includes_red: viewer.has_private_links(),
        page,
        profile,
    })
}

/// Builds the table of the indicators in a profile's reports.
async fn load_indicators(
    viewer: &Viewer,
    profile: &SubjectProfile,
    path: String,
    query: FormFields,
) -> Result<IndicatorTable, PageError> {
    let objects = profile.objects.iter().filter_map(|object| ObjectUuid::parse_hyphenated(&object.uuid).ok()).collect();
    let filter = IndicatorFilter::from_request(viewer, &query)?;
    let load = viewer.look_up(move |viewer, reader| {
        let reader = reader.for_unmarked_output();
        let list = IndicatorList::load(viewer.context(), &reader, objects, filter)?;
        Ok(list.into_table(viewer, &reader, path, &query, false, Vec::new())?)
    });

    let mut table = load.await?;
    table.heading = "Indicators in its reports";
    Ok(table)
}

async fn download_layer(viewer: Viewer, Path(token): Path<String>, query: FormFields) -> PageResult {
    let started = Instant::now();
    let (viewer, Pivot::Topic(topic)) = decode_pivot(viewer, &token)? else { return Err(PageError::not_found()) };
    let request = LayerRequest { topic, domain: query.optional_text("domain") };
    let context = viewer.context().clone();
    let found = viewer.read_for_output(select_output_target(Some(ResultExportFormat::Json)), move |reader| {
        build_attack_navigator_layer(&context, reader, &request).map_err(|error| match error {
            // Its message would name the topic.
            AnalysisError::Query(_) => PageError::not_found(),
            error => error.into(),
        })
    });
    let found = found.await;
    pad_search_latency(started).await;
    Ok(build_download_response("navigator-layer.json", "application/json", format!("{:#}", found?)))
}

/// Records that the value was seen now.
async fn report_sighting(viewer: Viewer, Path(token): Path<String>, _: Form) -> PageResult {
    viewer.require_operator()?;
    let (viewer, pivot) = decode_pivot(viewer, &token)?;
    let targets = load_profile(&viewer, pivot, Some(0)).await?.sighting_targets;
    if targets.is_empty() {
        return Err(PageError::not_found());
    }

    store_console_sightings(&viewer, targets)?;
    redirect_to(&format!("/about/{token}?sighted=yes"))
}

/// Decrypts a link. A private one leads to a page with TLP:RED, whose links are private too.
fn decode_pivot(viewer: Viewer, token: &str) -> Result<(Viewer, Pivot), PageError> {
    let hint = "The link is incomplete, or from another hub or session. Search for the value.";
    let codec = viewer.pivot_link_codec();
    let pivot = codec.decrypt_token(token).ok_or_else(|| PageError::not_found().with_hint(hint))?;
    let is_private = codec.is_private_token(token);
    Ok((viewer.with_private_links_if(is_private), pivot))
}

/// The entity that a catalogue knows the pivot as, unless the pivot is that entity's own address already.
fn find_redirect_topic(viewer: &Viewer, pivot: &Pivot) -> Result<Option<String>, PageError> {
    if matches!(pivot, Pivot::Tag(_)) {
        return Ok(None);
    }
    let catalogue = block_in_place(|| ReferenceStore::new(viewer.context()).load_catalogue())?;

    let Some(Entity { topic, .. }) = find_catalogue_entity_for_pivot(&catalogue, pivot) else { return Ok(None) };

    // An operator may have given an entity's preferred name to another, which must not lead in a circle.
    if catalogue.canonical_topic(topic).name != topic.name {
        return Ok(None);
    }
    let preferred = format_topic(topic);
    Ok(if *pivot == Pivot::Topic(preferred.clone()) { None } else { Some(preferred) })
}

/// Finds the entity that a topic, a name or the id of a technique means.
fn find_catalogue_entity_for_pivot<'c>(catalogue: &'c ReferenceCatalogue, pivot: &Pivot) -> Option<&'c Entity> {
    match pivot {
        Pivot::Topic(text) => catalogue.find_entity(&Topic::parse(text)?),
        Pivot::Name(name) => catalogue.find_entity_by_name(name),
        Pivot::Value(id) => {
            let technique = Topic::new(TopicKind::Technique, id).filter(|topic| topic.name.eq_ignore_ascii_case(id))?;
            catalogue.find_entity(&technique)
        }
        Pivot::Tag(_) => None,
    }
}

async fn load_profile(viewer: &Viewer, pivot: Pivot, limit: Option<usize>) -> Result<SubjectProfile, PageError> {
    let mut request = ProfileRequest { limit, ..ProfileRequest::default() };
    match pivot {
        Pivot::Value(value) => request.value = Some(value),
        Pivot::Tag(tag) => request.tag = Some(tag),
        Pivot::Topic(topic) => request.topic = Some(topic),
        Pivot::Name(name) => request.name = Some(name),
    }
    let profile = viewer.look_up(move |viewer, reader| {
        let reader = reader.with_red_if(viewer.has_private_links());
        Ok(build_profile(viewer.context(), &reader, &request)?)
    });
    profile.await
}

impl ProfilePage {
    fn is_overview(&self) -> bool {
        self.tab == Tab::Overview
    }

    fn format_object_count(&self) -> String {
        format!("{}{}", format_number(self.profile.coverage.objects), if self.profile.coverage.more { "+" } else { "" })
    }

    fn first_reported_at(&self) -> u64 {
        self.profile.reporters.first().map_or(0, |reporter| reporter.first)
    }

    fn last_reported_at(&self) -> u64 {
        self.profile.reporters.iter().map(|reporter| reporter.last).max().unwrap_or(0)
    }

    fn list_ambiguous_aliases(&self) -> Vec<&EntityAlias> {
        let aliases = self.profile.entity.iter().flat_map(|entity| &entity.aliases);
        aliases.filter(|alias| !alias.also_means.is_empty()).collect()
    }

    /// What an object calls the subject, if not by its preferred name.
    fn find_subject_aliases_in_object(&self, uuid: &str) -> Option<String> {
        let names = self.profile.entity.as_ref()?.spellings.get(uuid)?.join(", ");
        (names != self.profile.name).then_some(names)
    }

    fn count_sightings(&self) -> usize {
        self.profile.sightings.iter().map(|tally| tally.seen).sum()
    }

    fn format_sighting_hub_count(&self) -> String {
        format_reporter_count(&self.profile.sightings)
    }
}

/// How many hubs reported sightings. Unnamed sightings may come from any number of hubs, the named ones included.
fn format_reporter_count(sightings: &[SightingTally]) -> String {
    let named = sightings.iter().filter(|tally| tally.this_hub || tally.country.is_some()).count();
    if named == sightings.len() {
        format_count_with_noun(named, "hub")
    } else {
        format!("at least {}", format_count_with_noun(named.max(1), "hub"))
    }
}

fn build_co_occurrence_links(page: &Page, profile: &SubjectProfile) -> Vec<(&'static str, Vec<PivotLink>)> {
    let of_kind = |kind: TopicKind| {
        let topics = profile.seen_with_topics.iter().filter(|topic| topic.kind == kind.name());
        (kind.heading(), Vec::from_iter(topics.map(|topic| PivotLink::new(page, topic))))
    };
    let values = ("Values", Vec::from_iter(profile.seen_with_values.iter().map(|value| PivotLink::new(page, value))));
    // The matrix shows the techniques.
    let has_matrix = profile.entity.as_ref().is_some_and(|entity| !entity.reported_techniques.is_empty());
    let kinds = TopicKind::ALL.into_iter().filter(|kind| *kind != TopicKind::Technique || !has_matrix);
    kinds.map(of_kind).chain([values]).filter(|(_, links)| !links.is_empty()).collect()
}

/// Charts the objects from the first day until today, grouping days to stay within `COLUMNS_MAX` columns.
fn build_day_chart(days: &[DayTally], now: u64) -> ColumnChart {
    let today = days.last().map_or(now, |last| last.day.max(now)) / SECONDS_PER_DAY;
    let span = today + 1 - days.first().map_or(today, |first| first.day / SECONDS_PER_DAY);
    let step = span.div_ceil(COLUMNS_MAX);
    let columns = span.div_ceil(step).max(COLUMNS_MIN);
    let starts = Vec::from_iter((1..=columns).rev().map(|back| (today + 1).saturating_sub(back * step)));

    let count = |start: &u64| -> u64 {
        let within = days.iter().filter(|tally| (*start..start + step).contains(&(tally.day / SECONDS_PER_DAY)));
        within.map(|tally| tally.objects as u64).sum()
    };
    let format = if span > 300 { "%-d %b %y" } else { "%-d %b" };
    let title = if step == 1 { "Objects by day".to_owned() } else { format!("Objects in periods of {step} days") };
    ColumnChart::new(title, starts.iter().map(|start| format_timestamp(start * SECONDS_PER_DAY, format)))
        .with_series("Objects", starts.iter().map(count))
}

/// The techniques of one part of ATT&CK, by tactic.
struct TechniqueMatrix {
    domain: String,
    columns: Vec<(String, Vec<MatrixCell>)>,
}

struct MatrixCell {
    url: String,
    technique: TechniqueUse,
    is_in_catalogue: bool,
}

/// A link to another entity.
struct EntityLink {
    url: String,
    name: String,
}

/// The matrices of an entity, the fullest first.
fn build_matrices(page: &Page, entity: &EntityProfile) -> Vec<TechniqueMatrix> {
    let mut techniques = Vec::from_iter(entity.iter_distinct_techniques());
    techniques.sort_by(|one, other| other.objects.cmp(&one.objects).then(one.id.cmp(&other.id)));

    let mut domains = Vec::from_iter(BTreeSet::from_iter(techniques.iter().map(|technique| technique.domain.as_str())));
    domains.sort_by_key(|domain| std::cmp::Reverse(techniques.iter().filter(|used| used.domain == *domain).count()));

    domains.into_iter().map(|domain| build_matrix(page, entity, &techniques, domain)).collect()
}

/// Arranges the techniques of one `domain` of ATT&CK in a column for each tactic. Empty columns are left out.
fn build_matrix(page: &Page, entity: &EntityProfile, techniques: &[&TechniqueUse], domain: &str) -> TechniqueMatrix {
    let to_cell = |technique: &&TechniqueUse| MatrixCell {
        url: page.topic_url("technique", format!("{} {}", technique.id, technique.name).trim_end()),
        technique: TechniqueUse::clone(technique),
        is_in_catalogue: entity.has_catalogued_technique(technique),
    };

    let mut columns = Vec::new();
    for tactic in entity.tactics.iter().filter(|tactic| tactic.domain == domain) {
        let cells = techniques.iter().filter(|technique| technique.has_tactic(tactic)).map(to_cell);
        columns.push((tactic.name.clone(), Vec::from_iter(cells)));
    }

    let unplaced = techniques.iter().filter(|technique| technique.domain == domain && technique.tactics.is_empty());
    columns.push(("Tactic unknown".to_owned(), unplaced.map(to_cell).collect()));
    columns.retain(|(_, cells)| !cells.is_empty());
    TechniqueMatrix { domain: domain.to_owned(), columns }
}

/// The entities that catalogues connect with this one, under their headings.
fn group_related_entity_links(page: &Page, entity: &EntityProfile) -> Vec<(&'static str, Vec<EntityLink>)> {
    let users = |kind: &str| build_entity_links(page, entity.used_by.iter().filter(|user| user.starts_with(kind)));
    let all = [
        ("Part of", build_entity_links(page, &entity.parent)),
        ("Sub-techniques", build_entity_links(page, &entity.sub_techniques)),
        ("Software", build_entity_links(page, &entity.uses)),
        ("Used by actors", users("actor:")),
        ("Used by software", users("malware:")),
        ("Used in campaigns", users("campaign:")),
    ];
    all.into_iter().filter(|(_, links)| !links.is_empty()).collect()
}

fn build_entity_links<'t>(page: &Page, topics: impl IntoIterator<Item = &'t String>) -> Vec<EntityLink> {
    let topics = topics.into_iter().filter_map(|topic| topic.split_once(':'));
    topics.map(|(kind, name)| EntityLink { url: page.topic_url(kind, name), name: name.to_owned() }).collect()
}

impl TechniqueMatrix {
    fn title(&self) -> &str {
        match self.domain.as_str() {
            "enterprise-attack" => "Enterprise",
            "ics-attack" => "ICS",
            "mobile-attack" => "Mobile",
            other => other,
        }
    }
}

impl MatrixCell {
    const fn css_class(&self) -> &'static str {
        match (self.is_in_catalogue, self.technique.objects) {
            (true, 0) => "idle",
            (true, _) => "info",
            (false, _) => "warn",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnamed_sightings_do_not_count_as_another_hub() {
        let own = SightingTally { this_hub: true, ..SightingTally::default() };
        let named = SightingTally { country: Some("EE".into()), ..SightingTally::default() };
        let sightings = [own, named, SightingTally::default()];
        assert_eq!(format_reporter_count(&sightings[..2]), "2 hubs");
        assert_eq!(format_reporter_count(&sightings), "at least 2 hubs");
        assert_eq!(format_reporter_count(&sightings[2..]), "at least 1 hub");
    }
}
