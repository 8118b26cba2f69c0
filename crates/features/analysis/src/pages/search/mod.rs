//! The page that searches objects by words and filters, saves searches, and leads to the checks of lists and logs.
//!
//! Search terms must stay out of URLs, histories and proxy logs. So a form is sent by POST, and redirected to an
//! address that has it encrypted, or that names a stored copy.

mod list;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;

use askama::Template;
use axum::extract::{DefaultBodyLimit, Path};
use axum::routing::{get, post};
use axum::{Extension, Router};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, TimelineQuery};
use cresset_interop::short_name;
use cresset_interop::topic::Topic;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;
use cresset_ui::text::{format_number, humanise_format_name, list_sector_options, look_up_country_name};
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, redirect_to, render_with_status};

use self::list::{add_field_error, build_export_response, parse_export_format, parse_search_request, run_query};
use super::navigation::SEARCH;
use crate::error::AnalysisError;
use crate::lookup::{LookupRequest, LookupTable, look_up_values};
use crate::pasted::find_typed_values;
use crate::resolve::find_named_topics;
use crate::saved::{SaveRequest, SavedSearch, SavedSearches};
use crate::search::{HITS_MAX, SearchPage, SearchRequest, search};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/search", get(show_search_start_page).post(handle_search_form))
        .route("/search/for/{token}", get(show_search))
        .route("/search/lists/{id}", get(list::show_stored_list))
        .route("/search/log", post(list::handle_upload).layer(DefaultBodyLimit::max(list::UPLOAD_BYTES_MAX)))
        .route("/search/saved", post(save_search))
        .route("/search/saved/{id}/read", post(mark_hits_read))
        .route("/search/saved/{id}/delete", post(delete_search))
        .layer(Extension(Arc::new(list::ExcerptCache::default())))
}

async fn handle_search_form(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    if !fields.get_all("values").is_empty() {
        return list::handle_pasted_list(viewer, fields).await;
    }

    let viewer = viewer.with_private_links_if(fields.has("red", "yes"));
    let filled = fields.pairs().filter(|(name, value)| *name != "token" && !value.is_empty());
    let token = viewer.pivot_link_codec().encrypt_query(filled);
    match token {
        Some(token) if parse_export_format(&fields).is_none() => redirect_to(&format!("/search/for/{token}")),
        _ => handle_search(viewer, fields).await,
    }
}

async fn show_search(viewer: Viewer, Path(token): Path<String>) -> PageResult {
    let unknown =
        || PageError::not_found().with_hint("The link is incomplete, or from another hub or session. Search again.");
    let query = viewer.pivot_link_codec().decrypt_query(&token).ok_or_else(unknown)?;
    handle_search(viewer, FormFields::decode(query.as_bytes())).await
}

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
    /// Has rows if the search text is a value or a pasted line.
    value: LookupTable,
    /// The topics that the search text names, under their preferred names.
    topics: Vec<Topic>,
    /// The search text, if some object contains it as a phrase and it names no topic.
    name: Option<String>,
}

async fn show_search_start_page(viewer: Viewer) -> PageResult {
    handle_search(viewer, FormFields::default()).await
}

/// Runs the search in `form`, and responds with a page of results, or with a file if the form asks for an export.
///
/// This handles the search box of the web console. `viewer` is the signed-in user, and only what that user may see
/// is searched.
async fn handle_search(viewer: Viewer, mut form: FormFields) -> PageResult {
    let viewer = viewer.with_private_links_if(form.has("red", "yes"));
    let export_format = parse_export_format(&form);
    let request = SearchRequest {
        // An export is not limited to the rows of one page.
        limit: if export_format.is_some() { None } else { Some(ROWS) },
        cursor: form.optional_text("cursor"),
        export: export_format,
        ..parse_search_request(&form)
    };

    // An invalid field is shown on the form, in place of results.
    let outcome =
        run_query(&viewer, &form, move |context, reader| TextSearchResults::run_search(context, reader, &request))
            .await?;
    let results = outcome.map_err(|fault| add_field_error(&mut form, fault.field, &fault)).ok();

    // Only a successful search is exported. After a mistake, the user gets the form back.
    if let (Some(results), Some(format)) = (&results, export_format) {
        // A file has no next page, so refuse rather than export only a part.
        if results.found.next.is_some() {
            return Err(PageError::bad_request(format!("The search has more than {} hits.", format_number(HITS_MAX)))
                .with_hint("Go back, and export one period or country at a time."));
        }
        return build_export_response(&results.found, format, SearchPage::to_csv);
    }

    // The start page's results omit TLP:RED, so a cleared viewer gets links to the newest such objects.
    let mut page = TextSearchPage::new(&viewer, form, results);
    if page.is_cleared && page.is_start_page() {
        page.closed = viewer.read(|reader| Ok(list_newest_red_objects(&reader.with_red())?)).await?;
    }

    render_with_status(page.form.status(), &page)
}

/// Lists the newest TLP:RED objects without opening them, so no read is logged.
fn list_newest_red_objects(reader: &Reader<'_>) -> Result<Vec<(String, UnixSeconds)>, StoreError> {
    let mut found = Vec::new();
    let red = TimelineQuery { tlps: vec![Tlp::Red], ..TimelineQuery::default() };
    reader.visit_timeline(&red, CLOSED_ROWS, |listed, _| {
        found.push((listed.handle.object.uuid.hyphenated(), listed.handle.stored));
        Ok(if found.len() < CLOSED_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(found)
}

impl TextSearchResults {
    /// Runs a search. For its first page, also finds the value, topics or name that the search text stands for.
    ///
    /// These let the page offer a summary beside the hits. A value is something like an IP address, and a topic is
    /// a named actor, campaign, malware or technique.
    fn run_search(
        context: &GatewayContext,
        reader: &Reader<'_>,
        request: &SearchRequest,
    ) -> Result<Self, AnalysisError> {
        let found = search(context, reader, request)?;
        let mut results = Self { found, value: LookupTable::default(), topics: Vec::new(), name: None };

        let values = find_typed_values(&request.text);
        if !values.is_empty() {
            results.value = look_up_values(context, reader, &LookupRequest { values, ..LookupRequest::default() })?;
            return Ok(results);
        }

        // Exports and later pages, which have a cursor, need only the hits.
        if request.text.is_empty() || request.export.is_some() || request.cursor.is_some() {
            return Ok(results);
        }

        // Other text may name a topic, such as "APT28", with or without quotes.
        let name = request.text.trim_matches('"');
        results.topics = find_named_topics(context, reader, name)?;

        // Text that names no topic may still be a name, if some object has it as a phrase.
        let is_plain = name.chars().all(|character| character.is_alphanumeric() || " -_.'".contains(character));
        if is_plain && results.topics.is_empty() && !results.found.hits.is_empty() {
            let phrase = SearchRequest { text: format!("\"{name}\""), limit: Some(1), ..SearchRequest::default() };
            results.name = (!search(context, reader, &phrase)?.hits.is_empty()).then(|| name.to_owned());
        }
        Ok(results)
    }
}

impl TextSearchPage {
    fn new(viewer: &Viewer, form: FormFields, answer: Option<TextSearchResults>) -> Self {
        let context = viewer.context();
        let is_cleared = viewer.account.cleared;
        let snapshot = context.hub.membership();
        let countries =
            snapshot.roster.hubs().iter().map(|hub| (hub.country.to_string(), look_up_country_name(hub.country)));
        let formats = context.access.formats().content_types().map(short_name);
        let labels = Tlp::ALL.into_iter().filter(|tlp| is_cleared || *tlp != Tlp::Red);
        Self {
            page: viewer.new_page(SEARCH, "Search"),
            form,
            is_cleared,
            countries: sort_options(countries),
            sectors: sort_options(list_sector_options()),
            formats: sort_options(formats.map(|name| (name.to_owned(), humanise_format_name(name)))),
            labels: prepend_any_option(labels.map(|tlp| (tlp.label().to_owned(), tlp.label().to_owned())).collect()),
            answer,
            closed: Vec::new(),
        }
    }

    fn list_filled_search_fields(&self) -> Vec<(&'static str, String)> {
        let given =
            CONDITIONS.into_iter().flat_map(|name| self.form.get_all(name).into_iter().map(move |value| (name, value)));
        given.filter(|(_, value)| !value.trim().is_empty()).collect()
    }

    fn can_be_saved(&self) -> bool {
        self.list_filled_search_fields().iter().any(|(name, _)| !NOT_SELECTING.contains(name))
    }

    fn has_filters(&self) -> bool {
        self.list_filled_search_fields().iter().any(|(name, _)| !["text", "topics", "sort", "red"].contains(name))
    }

    fn is_start_page(&self) -> bool {
        self.list_filled_search_fields().is_empty()
    }

    fn sort_order_options(&self) -> [(&'static str, &'static str); 4] {
        [("relevance", "Best match"), ("newest", "Last received"), ("oldest", "First received"), ("title", "By title")]
    }
}

fn sort_options(options: impl IntoIterator<Item = (String, String)>) -> DropdownOptions {
    let mut options = Vec::from_iter(options);
    options.sort_by(|one, other| one.1.cmp(&other.1));
    options.dedup();
    prepend_any_option(options)
}

fn prepend_any_option(mut options: DropdownOptions) -> DropdownOptions {
    options.insert(0, (String::new(), "Any".to_owned()));
    options
}

const INBOX: &str = "/inbox#saved-searches";

/// A person's saved searches and their new hits, as cards for the inbox. Empty if there are none.
#[derive(Template)]
#[template(path = "search/saved.html")]
pub struct SavedSearchCards {
    page: Page,
    searches: Vec<SavedSearch>,
}

impl SavedSearchCards {
    /// Runs the searches of the reader's account. Blocks.
    pub fn new(context: &GatewayContext, reader: &Reader<'_>, page: &Page) -> Result<Self, PageError> {
        Ok(Self { page: page.clone(), searches: SavedSearches::new(context).list_with_new_hits(reader)? })
    }

    /// Whether any search has a new hit.
    pub fn has_new_hits(&self) -> bool {
        self.searches.iter().any(|saved| !saved.new_hits.is_empty())
    }
}

impl SavedSearch {
    /// The fields with which the search page repeats it. The page takes values as a part of the text.
    fn build_form_fields(&self) -> Vec<(&'static str, String)> {
        let search = &self.search;
        let values = search.values.iter().map(|value| format!(" \"{}\"", value.replace('"', " ")));
        let mut fields =
            vec![("text", search.text.clone() + &String::from_iter(values)), ("sort", "newest".to_owned())];
        for (name, values) in [
            ("topics", search.topics.as_slice()),
            ("countries", search.countries.as_slice()),
            ("sectors", search.sectors.as_slice()),
            ("formats", search.formats.as_slice()),
            ("tlp", search.tlp.as_slice()),
            ("reported_since", search.reported_since.as_slice()),
            ("reported_until", search.reported_until.as_slice()),
        ] {
            fields.extend(values.iter().map(|value| (name, value.clone())));
        }
        fields.extend(self.include_red.then(|| ("red", "yes".to_owned())));
        fields
    }
}

// These change only the person's own inbox, so they need no operator's rights.

async fn save_search(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    let request = SaveRequest {
        name: String::new(),
        search: parse_search_request(&fields),
        include_red: fields.has("red", "yes"),
    };
    let saved = SavedSearches::new(viewer.context());
    viewer.read(move |reader| Ok(saved.save(reader, &request)?)).await?;
    redirect_to(INBOX)
}

async fn mark_hits_read(viewer: Viewer, Path(id): Path<String>, Form { fields, .. }: Form) -> PageResult {
    let saved = SavedSearches::new(viewer.context());
    let marking = viewer.read(move |reader| Ok(saved.mark_read(reader, &id, fields.text("up_to"))?));
    marking.await?.ok_or_else(PageError::not_found)?;
    redirect_to("/inbox")
}

async fn delete_search(viewer: Viewer, Path(id): Path<String>, _: Form) -> PageResult {
    block_in_place(|| SavedSearches::new(viewer.context()).delete(&viewer.account.id, &id))?;
    redirect_to(INBOX)
}
