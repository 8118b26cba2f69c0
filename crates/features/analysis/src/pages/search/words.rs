//! The page that searches objects by words and filters.

use std::ops::ControlFlow;

use askama::Template;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, Reader, SearchTerm, TimelineQuery};
use cresset_interop::alert::SECTORS;
use cresset_interop::observable::SearchValue;
use cresset_interop::short_name;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::text::{country, format_title, number, sector_name};
use cresset_ui::{FormFields, Page, PageError, PageResult, Viewer, render_with};

use super::form::{ask, export, file, reject, search_request};
use crate::error::AnalysisError;
use crate::lookup::{LookupRequest, LookupRow, look_up};
use crate::pages::navigation::SEARCH;
use crate::reference::ReferenceStore;
use crate::search::{HITS_MAX, SearchPage, SearchRequest, search};

const ROWS: usize = 25;
/// Maximum number of TLP:RED objects linked from the start page.
const CLOSED_ROWS: usize = 3;
/// The fields that select and order objects. Paging and exports send them again.
const CONDITIONS: [&str; 12] = [
    "text",
    "topics",
    "countries",
    "sectors",
    "formats",
    "tlp",
    "reported_since",
    "reported_until",
    "since",
    "until",
    "sort",
    "red",
];
/// Those of them that a search cannot be saved with alone.
const NOT_SELECTING: [&str; 4] = ["since", "until", "sort", "red"];
/// The topic kinds for which the search text is tried as a topic name.
const NAMED: [TopicKind; 4] = [TopicKind::Campaign, TopicKind::Actor, TopicKind::Malware, TopicKind::Technique];

type DropdownOptions = Vec<(String, String)>;

#[derive(Template)]
#[template(path = "search/words.html")]
struct TextSearchPage {
    page: Page,
    form: FormFields,
    is_cleared: bool,
    countries: DropdownOptions,
    sectors: DropdownOptions,
    formats: DropdownOptions,
    labels: DropdownOptions,
    answer: Option<TextSearchResults>,
    /// The UUID and arrival time of the newest TLP:RED objects. They are linked separately, because search results omit them.
    closed: Vec<(String, UnixSeconds)>,
}

struct TextSearchResults {
    found: SearchPage,
    /// The look-up result, if the search text is a single value.
    value: Option<LookupRow>,
    /// The topics that the search text names, under their preferred names.
    topics: Vec<Topic>,
    /// The search text, if some object contains it as a phrase and it names no topic.
    name: Option<String>,
}

pub(super) async fn newest(viewer: Viewer) -> PageResult {
    find(viewer, FormFields::default()).await
}

pub(super) async fn find(viewer: Viewer, mut form: FormFields) -> PageResult {
    let request = SearchRequest {
        limit: export(&form).is_none().then_some(ROWS),
        cursor: form.optional("cursor"),
        export: export(&form),
        ..search_request(&form)
    };
    let answer = ask(&viewer, &form, move |context, reader| TextSearchResults::to(context, reader, &request)).await?;
    let answer = answer.map_err(|fault| reject(&mut form, fault.field, &fault)).ok();
    if let (Some(TextSearchResults { found, .. }), Some(export)) = (&answer, export(&form)) {
        if found.next.is_some() {
            return Err(PageError::bad_request(format!("The search has more than {} hits.", number(HITS_MAX)))
                .hint("Go back, and export one period or country at a time."));
        }
        return file(found, export, SearchPage::to_csv);
    }
    let mut page = TextSearchPage::new(&viewer, form, answer);
    if page.is_cleared && page.is_start() {
        page.closed = viewer.read(|reader| Ok(newest_red(&reader.with_red())?)).await?;
    }
    render_with(page.form.status(), &page)
}

/// Lists the newest TLP:RED objects without opening them, so no read is logged.
fn newest_red(reader: &Reader<'_>) -> Result<Vec<(String, UnixSeconds)>, StoreError> {
    let mut found = Vec::new();
    let red = TimelineQuery { tlps: vec![Tlp::Red], ..TimelineQuery::default() };
    reader.timeline(&red, CLOSED_ROWS, |listed, _| {
        found.push((listed.handle.object.uuid.hyphenated(), listed.handle.stored));
        Ok(if found.len() < CLOSED_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

/// Whether some visible object has one of the terms.
fn has_any(reader: &Reader<'_>, terms: Vec<SearchTerm>) -> Result<bool, StoreError> {
    let timeline =
        TimelineQuery { query: Query { terms: vec![terms], ..Query::default() }, ..TimelineQuery::default() };
    let mut is_found = false;
    reader.timeline(&timeline, 1, |_, _| {
        is_found = true;
        Ok(ControlFlow::Break(()))
    })?;
    Ok(is_found)
}

impl TextSearchResults {
    fn to(context: &GatewayContext, reader: &Reader<'_>, request: &SearchRequest) -> Result<Self, AnalysisError> {
        let mut answer = Self { found: search(context, reader, request)?, value: None, topics: Vec::new(), name: None };
        if request.text.is_empty() || request.export.is_some() || request.cursor.is_some() {
            return Ok(answer);
        }
        if SearchValue::read(&request.text).kind() != "text" {
            let lookup = LookupRequest { values: vec![request.text.clone()], ..LookupRequest::default() };
            answer.value = look_up(context, reader, &lookup)?.values.pop();
            return Ok(answer);
        }
        let finds = |request| {
            search(context, reader, &SearchRequest { limit: Some(1), ..request }).map(|it| !it.hits.is_empty())
        };
        let name = request.text.trim_matches('"');
        let catalogue = ReferenceStore::new(context).catalogue()?;
        answer.topics.extend(catalogue.named(name).into_iter().map(|entity| entity.topic.clone()));
        let is_known = !answer.topics.is_empty();
        for topic in NAMED.into_iter().filter_map(|kind| Topic::new(kind, name)).filter(|_| !is_known) {
            // A search for an actor also tries titles, and so would call any word of a title an actor.
            let is_reported = has_any(reader, catalogue.stated_terms(&topic))?;
            answer.topics.extend(is_reported.then(|| catalogue.canonical(&topic)));
        }
        let is_plain = name.chars().all(|it| it.is_alphanumeric() || " -_.'".contains(it));
        if is_plain
            && answer.topics.is_empty()
            && !answer.found.hits.is_empty()
            && finds(SearchRequest { text: format!("\"{name}\""), ..SearchRequest::default() })?
        {
            answer.name = Some(name.to_owned());
        }
        Ok(answer)
    }
}

impl TextSearchPage {
    fn new(viewer: &Viewer, form: FormFields, answer: Option<TextSearchResults>) -> Self {
        let context = viewer.context();
        let is_cleared = viewer.account.cleared;
        let snapshot = context.hub.membership();
        let countries = snapshot.roster.hubs().iter().map(|hub| (hub.country.to_string(), country(hub.country)));
        let formats = context.access.formats().content_types().map(short_name);
        let labels = Tlp::ALL.into_iter().filter(|tlp| is_cleared || *tlp != Tlp::Red);
        Self {
            page: viewer.page(SEARCH, "Search"),
            form,
            is_cleared,
            countries: or_any(sorted(countries)),
            sectors: or_any(sorted(SECTORS.iter().map(|sector| ((*sector).to_owned(), sector_name(sector))))),
            formats: or_any(sorted(formats.map(|name| (name.to_owned(), format_title(name))))),
            labels: or_any(labels.map(|tlp| (tlp.label().to_owned(), tlp.label().to_owned())).collect()),
            answer,
            closed: Vec::new(),
        }
    }

    fn conditions(&self) -> Vec<(&'static str, String)> {
        let given =
            CONDITIONS.into_iter().flat_map(|name| self.form.all(name).into_iter().map(move |value| (name, value)));
        given.filter(|(_, value)| !value.trim().is_empty()).collect()
    }

    fn can_be_saved(&self) -> bool {
        self.conditions().iter().any(|(name, _)| !NOT_SELECTING.contains(name))
    }

    fn is_start(&self) -> bool {
        self.conditions().is_empty()
    }

    fn orders(&self) -> [(&'static str, &'static str); 4] {
        [("relevance", "Best match"), ("newest", "Last received"), ("oldest", "First received"), ("title", "By title")]
    }
}

fn sorted(options: impl Iterator<Item = (String, String)>) -> DropdownOptions {
    let mut options = Vec::from_iter(options);
    options.sort_by(|one, other| one.1.cmp(&other.1));
    options.dedup();
    options
}

fn or_any(mut options: DropdownOptions) -> DropdownOptions {
    options.insert(0, (String::new(), "Any".to_owned()));
    options
}
