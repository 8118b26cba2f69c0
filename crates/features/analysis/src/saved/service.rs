//! Saves searches, and finds their new hits.

use std::collections::BTreeSet;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AccountId, Reader, TimePosition, TimelineQuery};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_interop::words::beginning;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::store::{READ_HITS_MAX, SAVED_MAX, SavedSearchStore, StoredSearch};
use crate::error::{AnalysisError, QueryError};
use crate::search::{
    MatchMode, ObjectScan, ObjectSearchHit, SearchRequest, SearchSortOrder, decode_position, encode_position, search,
};

/// The number of new hits that are listed for each search.
const LISTED: usize = 10;
const NAME_CHARS_MAX: usize = 200;

/// The saved searches of all accounts. Methods that take a reader act on those of its account. All of them block.
pub struct SavedSearches {
    context: GatewayContext,
    searches: SavedSearchStore,
}

impl SavedSearches {
    /// Opens those of a running hub. This is cheap.
    pub fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), searches: SavedSearchStore::new(context) }
    }

    /// The account's searches with their new hits, the oldest search first.
    pub fn list_with_new_hits(&self, reader: &Reader<'_>) -> Result<Vec<SavedSearch>, StoreError> {
        self.searches
            .load_all(&reader.principal().account)?
            .into_iter()
            .map(|stored| self.attach_new_hits(reader, stored))
            .collect()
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
        let Some(stored) = self.searches.get(account, id)? else { return Ok(None) };
        let last = decode_position(up_to)
            .ok_or_else(|| QueryError::unexpected_value("up_to", up_to, "the `up_to` of the saved search"))?;
        let older = self.find_unread_hits(reader, &stored, Some(last), READ_HITS_MAX)?;

        let writer = self.searches.lock_for_writing();
        let Some(mut stored) = self.searches.get(account, id)? else { return Ok(None) };
        stored.mark_read(older.into_iter().map(|(position, _)| position).chain([last]));
        writer.put(account, &stored)?;
        drop(writer);
        Ok(Some(self.attach_new_hits(reader, stored)?))
    }

    /// Deletes a search, and returns whether the account had it.
    pub fn delete(&self, account: &AccountId, id: &str) -> Result<bool, StoreError> {
        let writer = self.searches.lock_for_writing();
        let Some(stored) = self.searches.get(account, id)? else { return Ok(false) };
        writer.delete(account, &stored)?;
        Ok(true)
    }

    /// Whether the account has saved a search for this topic alone.
    pub(crate) fn watches_topic(&self, account: &AccountId, topic: String) -> Result<bool, StoreError> {
        let request = SearchRequest { topics: vec![topic], ..SearchRequest::default() };
        let Ok(conditions) = extract_saveable_search_filters(&request) else { return Ok(false) };
        Ok(self.searches.load_all(account)?.iter().any(|stored| stored.search == conditions))
    }

    fn insert_or_get_existing(&self, account: &AccountId, new: StoredSearch) -> Result<StoredSearch, AnalysisError> {
        let writer = self.searches.lock_for_writing();
        let all = self.searches.load_all(account)?;
        let count = all.len();
        if let Some(same) = all.into_iter().find(|old| old.search == new.search && old.include_red == new.include_red) {
            return Ok(same);
        }
        if count >= SAVED_MAX {
            return Err(
                QueryError::new("search", format!("you have {SAVED_MAX} saved searches; delete one first")).into()
            );
        }
        writer.put(account, &new)?;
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
        self.searches.visit_matches_and_erase_chosen(needle, visit)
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
pub(super) struct SavedSearchList {
    /// The oldest first.
    pub(super) searches: Vec<SavedSearch>,
}

/// Marks hits as read.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MarkReadRequest {
    /// The `up_to` of the saved search. Hits that arrived later stay new.
    pub(super) up_to: String,
}
