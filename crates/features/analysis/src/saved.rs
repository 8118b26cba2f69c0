//! Saved searches, which belong to one account: their HTTPS routes, their rows and their new hits.
//!
//! No hit is stored. A search runs whenever its owner looks, with the rights that the owner has then.
//!
//! Each search is one row. Rows are encrypted, because they show what people investigate.

use std::collections::BTreeSet;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use cresset_gateway::limits::search_with_padded_latency;
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as_caller};
use cresset_hub::access::{AccountId, OutputTarget, Reader, TimePosition, TimelineQuery};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::words::beginning;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::body::{REQUEST_BYTES_MAX, read_json};
use crate::error::{AnalysisError, QueryError};
use crate::search::{
    MatchMode, ObjectScan, ObjectSearchHit, SearchRequest, SearchSortOrder, decode_position, encode_position, search,
};

type Context = State<GatewayContext>;
type Reply<T> = Result<Json<T>, HttpError>;

pub(crate) fn build_router() -> OpenApiRouter<GatewayContext> {
    OpenApiRouter::new()
        .routes(routes!(list_saved_searches, save_search))
        .routes(routes!(delete_saved_search))
        .routes(routes!(mark_hits_read))
}

/// Lists the account's saved searches, each with the new hits that the account may see now.
#[utoipa::path(
    get,
    path = "/search/saved",
    tag = "Search",
    responses((status = 200, description = "The saved searches.", body = SavedSearchList))
)]
async fn list_saved_searches(State(context): Context, caller: Caller) -> Reply<SavedSearchList> {
    let searches = run_as_caller(&context, caller, |saved, reader| Ok(saved.list_with_new_hits(reader)?)).await?;
    Ok(Json(SavedSearchList { searches }))
}

/// Saves a search for the account, or watches an actor.
#[utoipa::path(
    post,
    path = "/search/saved",
    tag = "Search",
    request_body = SaveRequest,
    responses((status = 200, description = "The saved search.", body = SavedSearch))
)]
async fn save_search(State(context): Context, caller: Caller, body: Body) -> Reply<SavedSearch> {
    let request: SaveRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_as_caller(&context, caller, move |saved, reader| Ok(saved.save(reader, &request)?)).await?))
}

/// Marks the new hits of a saved search as read.
#[utoipa::path(
    post,
    path = "/search/saved/{id}/read",
    tag = "Search",
    params(("id" = String, Path, description = "Id of the saved search")),
    request_body = MarkReadRequest,
    responses((status = 200, description = "The saved search, with the hits that are still new.", body = SavedSearch))
)]
async fn mark_hits_read(
    State(context): Context,
    caller: Caller,
    Path(id): Path<String>,
    body: Body,
) -> Reply<SavedSearch> {
    let MarkReadRequest { up_to } = read_json(body, REQUEST_BYTES_MAX).await?;
    let marked =
        run_as_caller(&context, caller, move |saved, reader| Ok(saved.mark_read(reader, &id, &up_to)?)).await?;
    marked.map(Json).ok_or_else(not_found_error)
}

/// Deletes a saved search.
#[utoipa::path(
    delete,
    path = "/search/saved/{id}",
    tag = "Search",
    params(("id" = String, Path, description = "Id of the saved search")),
    responses((status = 204, description = "It is deleted."))
)]
async fn delete_saved_search(
    State(context): Context,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, HttpError> {
    let existed =
        run_as_caller(&context, caller, move |saved, reader| Ok(saved.delete(&reader.principal().account, &id)?))
            .await?;
    existed.then_some(StatusCode::NO_CONTENT).ok_or_else(not_found_error)
}

async fn run_as_caller<T: Send + 'static>(
    context: &GatewayContext,
    caller: Caller,
    work: impl FnOnce(&SavedSearches, &Reader<'_>) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let saved = SavedSearches::new(context);
    search_with_padded_latency(read_as_caller(&context.access, caller, OutputTarget::INTERACTIVE, move |reader| {
        work(&saved, reader)
    }))
    .await
}

fn not_found_error() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "This account has no such saved search.")
}

/// The number of new hits that are listed for each search.
const LISTED: usize = 10;
const NAME_CHARS_MAX: usize = 200;

/// The saved searches of all accounts. Methods that take a reader act on those of its account. All of them block.
pub struct SavedSearches {
    context: GatewayContext,
    /// Keyed by `ACCOUNT/ID`.
    rows: TableRows,
}

impl SavedSearches {
    /// Opens those of a running hub. This is cheap.
    pub fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), rows: context.storage.open(Table::SavedSearches) }
    }

    /// The account's searches with their new hits, the oldest search first.
    pub fn list_with_new_hits(&self, reader: &Reader<'_>) -> Result<Vec<SavedSearch>, StoreError> {
        self.load_all(&reader.principal().account)?
            .into_iter()
            .map(|stored| self.attach_new_hits(reader, stored))
            .collect()
    }

    /// How many of the account's searches have new hits. TLP:RED is left out, because each hit would be logged as a read.
    pub fn count_with_new_hits(&self, reader: &Reader<'_>) -> Result<usize, StoreError> {
        let reader = reader.for_internal_use();
        let mut count = 0;
        for stored in self.load_all(&reader.principal().account)? {
            // A search that fails shows its error in the list.
            let hits = self.find_unread_hits(&reader, &StoredSearch { include_red: false, ..stored }, None, 1);
            count += hits.map_or(0, |hits| hits.len());
        }
        Ok(count)
    }

    /// Saves a search for the reader's account, so that an analyst can later see which hits have arrived since.
    /// Whatever it finds at this moment does not count as new. If the account has already saved the same
    /// conditions, that search is returned.
    pub fn save(&self, reader: &Reader<'_>, request: &SaveRequest) -> Result<SavedSearch, AnalysisError> {
        let conditions = extract_saveable_search_filters(&request.search)?;
        if request.name.chars().count() > NAME_CHARS_MAX {
            let reason = format!("it has more than {NAME_CHARS_MAX} characters; shorten it");
            return Err(QueryError::new("name", reason).into());
        }

        // A trial run for one hit validates the conditions. It also fixes whether words will match as prefixes
        // ("ransom" finding "ransomware"), so that later runs all match alike.
        let include_red = request.include_red;
        let trial = SearchRequest { limit: Some(1), ..conditions.clone() };
        let as_prefixes = search(&self.context, &reader.with_red_if(include_red), &trial)?.as_prefixes;

        let given_name = request.name.trim();
        let mut stored = StoredSearch {
            id: uuid::Uuid::new_v4().to_string(),
            name: if given_name.is_empty() { build_default_name(&conditions) } else { given_name.to_owned() },
            search: conditions,
            include_red,
            as_prefixes,
            saved_at: self.context.hub.now().0,
            read: BTreeSet::new(),
            read_through: None,
        };

        // Mark the present hits as read. Times are whole seconds, so objects that arrived earlier in this second
        // would otherwise count as new.
        let existing_hits = self.find_unread_hits(reader, &stored, None, READ_HITS_MAX + 1)?;
        stored.mark_read(existing_hits.into_iter().map(|(position, _)| position));

        let stored = self.insert_or_get_existing(&reader.principal().account, stored)?;
        Ok(self.attach_new_hits(reader, stored)?)
    }

    /// Marks the hit at `up_to` and all older ones as read. `None` if the account has no such search.
    pub fn mark_read(&self, reader: &Reader<'_>, id: &str, up_to: &str) -> Result<Option<SavedSearch>, AnalysisError> {
        let account = &reader.principal().account;
        let Some(stored) = self.get(account, id)? else { return Ok(None) };
        let last = decode_position(up_to)
            .ok_or_else(|| QueryError::unexpected_value("up_to", up_to, "the `up_to` of the saved search"))?;
        let older = self.find_unread_hits(reader, &stored, Some(last), READ_HITS_MAX)?;

        let writing = CHANGES.lock();
        let Some(mut stored) = self.get(account, id)? else { return Ok(None) };
        stored.mark_read(older.into_iter().map(|(position, _)| position).chain([last]));
        self.put(account, &stored)?;
        drop(writing);
        Ok(Some(self.attach_new_hits(reader, stored)?))
    }

    /// Deletes a search, and returns whether the account had it.
    pub fn delete(&self, account: &AccountId, id: &str) -> Result<bool, StoreError> {
        let _writing = CHANGES.lock();
        let Some(stored) = self.get(account, id)? else { return Ok(false) };
        self.rows.commit(format!("{account}/{}", stored.id), None)?;
        Ok(true)
    }

    /// Whether the account has saved a search for this topic alone.
    pub(crate) fn watches_topic(&self, account: &AccountId, topic: String) -> Result<bool, StoreError> {
        let request = SearchRequest { topics: vec![topic], ..SearchRequest::default() };
        let Ok(conditions) = extract_saveable_search_filters(&request) else { return Ok(false) };
        Ok(self.load_all(account)?.iter().any(|stored| stored.search == conditions))
    }

    fn insert_or_get_existing(&self, account: &AccountId, new: StoredSearch) -> Result<StoredSearch, AnalysisError> {
        let _writing = CHANGES.lock();
        let all = self.load_all(account)?;
        let count = all.len();
        if let Some(same) = all.into_iter().find(|old| old.search == new.search && old.include_red == new.include_red) {
            return Ok(same);
        }
        if count >= SAVED_MAX {
            return Err(
                QueryError::new("search", format!("you have {SAVED_MAX} saved searches; delete one first")).into()
            );
        }
        self.put(account, &new)?;
        Ok(new)
    }

    fn attach_new_hits(&self, reader: &Reader<'_>, stored: StoredSearch) -> Result<SavedSearch, StoreError> {
        let (found, error) = match self.find_unread_hits(reader, &stored, None, LISTED + 1) {
            Ok(found) => (found, None),
            Err(AnalysisError::Query(error)) => (Vec::new(), Some(error.to_string())),
            Err(AnalysisError::Store(error)) => return Err(error),
            Err(AnalysisError::Service(error)) => (Vec::new(), Some(error.to_string())),
        };
        let StoredSearch { id, name, search, include_red, saved_at, .. } = stored;
        let up_to = found.first().map(|(position, _)| encode_position(*position));
        let more = found.len() > LISTED;
        let new_hits = found.into_iter().take(LISTED).map(|(_, hit)| hit).collect();
        Ok(SavedSearch { id, name, search, include_red, saved_at, new_hits, more, up_to, error })
    }

    /// Up to `limit` new hits that are older than `after`, the latest first.
    fn find_unread_hits(
        &self,
        reader: &Reader<'_>,
        stored: &StoredSearch,
        after: Option<TimePosition>,
        limit: usize,
    ) -> Result<Vec<(TimePosition, ObjectSearchHit)>, AnalysisError> {
        let scan = ObjectScan::new(&self.context, &reader.with_red_if(stored.include_red), &stored.search)?;
        let mode = if stored.as_prefixes { MatchMode::Prefixes } else { MatchMode::Words };
        let floor = stored.unread_lower_bound();
        let skip = stored.read.iter().map(String::as_str).filter_map(decode_position).collect();
        let mut timeline = TimelineQuery { after, skip, ..scan.build_timeline_query(mode)? };
        timeline.query.stored = floor.stored.0..=u64::MAX;
        let (mut found, _) = scan.collect_hits(mode, timeline, limit)?;
        found.retain(|(listed, _)| listed.handle.timeline_position() > floor);
        let positions = Vec::from_iter(found.iter().map(|(listed, _)| listed.handle.timeline_position()));
        Ok(positions.into_iter().zip(scan.load_import_origins_for_hits(found)?).collect())
    }
}

impl GatewayData for SavedSearches {
    fn tables(&self) -> &'static [Table] {
        &[Table::SavedSearches]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let _writing = CHANGES.lock();
        for name in self.rows.list_names("")? {
            let has_value = self.rows.get(&name)?.is_some_and(|row| needle.is_in_document(&row));
            if has_value && visit(SubjectDataItem::new("saved search", &name, None))? {
                self.rows.commit(name, None)?;
            }
        }

        Ok(())
    }
}

/// The part of a request that selects objects, whenever they arrive.
fn extract_saveable_search_filters(request: &SearchRequest) -> Result<SearchRequest, QueryError> {
    let conditions = SearchRequest {
        text: request.text.trim().to_owned(),
        since: None,
        until: None,
        sort: SearchSortOrder::Newest,
        limit: None,
        cursor: None,
        export: None,
        ..request.clone()
    };
    if conditions == SearchRequest::default() {
        return Err(QueryError::new("search", "it would match every object; give words, a topic or a filter"));
    }
    Ok(conditions)
}

fn build_default_name(search: &SearchRequest) -> String {
    let lists = [&search.values, &search.topics, &search.countries, &search.sectors, &search.formats, &search.tlp];
    let since = search.reported_since.iter().map(|since| format!("reported since {since}"));
    let until = search.reported_until.iter().map(|until| format!("reported until {until}"));
    let text = Some(search.text.clone()).filter(|text| !text.is_empty());
    let parts = Vec::from_iter(text.into_iter().chain(lists.into_iter().flatten().cloned()).chain(since).chain(until));
    beginning(&parts.join(", "), NAME_CHARS_MAX).to_owned()
}

/// A search to save. To watch an actor, give it as the only topic.
#[derive(Clone, Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = SaveSearchRequest)]
pub struct SaveRequest {
    /// What to call it. By default, its conditions.
    pub name: String,
    /// The conditions. `since`, `until`, the order and paging are not saved.
    pub search: SearchRequest,
    /// Whether to search TLP:RED too, as long as the account is cleared for it. Each hit is then logged as a read.
    pub include_red: bool,
}

/// A saved search with its new hits.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct SavedSearch {
    /// Its id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its conditions.
    pub search: SearchRequest,
    /// Whether it searches TLP:RED too.
    pub include_red: bool,
    /// When it was saved, in POSIX seconds.
    pub saved_at: u64,
    /// The latest 10 hits that arrived or changed since then and are not marked as read.
    pub new_hits: Vec<ObjectSearchHit>,
    /// Whether there are older new hits.
    pub more: bool,
    /// The value with which to mark these hits and all older ones as read; `null` without new hits.
    pub up_to: Option<String>,
    /// Why the search cannot run any more, such as a country that has left; otherwise `null`.
    pub error: Option<String>,
}

/// The caller's saved searches.
#[derive(Serialize, ToSchema)]
struct SavedSearchList {
    /// The oldest first.
    searches: Vec<SavedSearch>,
}

/// Marks hits as read.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct MarkReadRequest {
    /// The `up_to` of the saved search. Hits that arrived later stay new.
    up_to: String,
}

/// Maximum number of saved searches of an account. All of them run when it opens the inbox.
const SAVED_MAX: usize = 50;
/// How many read hits are remembered one by one. Everything older counts as read.
const READ_HITS_MAX: usize = 100;

/// Keeps a change from bringing back a row that is being deleted or erased.
static CHANGES: Mutex<()> = Mutex::new(());

#[derive(Serialize, Deserialize)]
struct StoredSearch {
    id: String,
    name: String,
    search: SearchRequest,
    include_red: bool,
    /// Whether it found only prefixes when it was saved. It goes on matching as it did then.
    as_prefixes: bool,
    saved_at: u64,
    /// The encoded positions of the latest hits that were read. A single time would not do: an object can become visible after
    /// later ones were read, when its embargo ends or the account gets more rights.
    read: BTreeSet<String>,
    /// The encoded position of the latest hit that was dropped from `read`.
    read_through: Option<String>,
}

impl StoredSearch {
    /// The position at and before which nothing is new.
    fn unread_lower_bound(&self) -> TimePosition {
        let saved = TimePosition { stored: UnixSeconds(self.saved_at), uuid: ObjectUuid([0; 16]) };
        self.read_through.as_deref().and_then(decode_position).map_or(saved, |through| through.max(saved))
    }

    fn mark_read(&mut self, positions: impl IntoIterator<Item = TimePosition>) {
        // Encoded positions sort as positions do.
        self.read.extend(positions.into_iter().map(encode_position));
        while self.read.len() > READ_HITS_MAX {
            self.read_through = self.read.pop_first().max(self.read_through.take());
        }
    }
}

impl SavedSearches {
    fn put(&self, account: &AccountId, stored: &StoredSearch) -> Result<(), StoreError> {
        self.rows.commit_json(format!("{account}/{}", stored.id), stored)
    }

    /// An account's searches, the oldest first.
    fn load_all(&self, account: &AccountId) -> Result<Vec<StoredSearch>, StoreError> {
        let rows = self.rows.read_range(format!("{account}/"), "", SAVED_MAX)?;
        let mut all =
            Vec::from_iter(rows.iter().filter_map(|(_, row)| serde_json::from_slice::<StoredSearch>(row).ok()));
        all.sort_by_key(|stored| stored.saved_at);
        Ok(all)
    }

    fn get(&self, account: &AccountId, id: &str) -> Result<Option<StoredSearch>, StoreError> {
        Ok(self.load_all(account)?.into_iter().find(|stored| stored.id == id))
    }
}
