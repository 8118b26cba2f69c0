//! The search for objects by words, values, topics and filters.
//!
//! Pages, cursors, totals and limits count only what the reader sees.

mod cursor;
mod request;
mod snippet;
mod text;

use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, ScanDirection, SearchTerm, TermMatcher, TimePosition, TimelineQuery, VisibleObject};
use cresset_hub::catalog::PREFIX_CHARS_INDEXED;
use cresset_hub::text::{mark_exercise, time};
use cresset_interop::words::NormalisedWords;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::cursor::ObjectSearchCursor;
pub use self::request::{HITS_MAX, PAGE_HITS, SearchRequest, SearchSortOrder};
pub use self::snippet::Snippet;
use self::text::SearchTextCondition;
pub use self::text::{CONDITIONS_MAX, TEXT_BYTES_MAX};
use crate::error::{AnalysisError, QueryError};
use crate::export::{csv_row, narrowed};
use crate::row::ObjectRow;

/// Maximum number of candidate objects examined to decide whether a prefix search would match.
const SIMILAR_MAX: usize = 200;

/// A page of hits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SearchPage {
    /// The hits, in the requested order.
    pub hits: Vec<ObjectSearchHit>,
    /// The `cursor` of the next page; `null` on the last.
    pub next: Option<String>,
    /// The total number of hits. Known only if there is a single page or the sort is by title.
    pub total: Option<usize>,
    /// Whether the words were matched as prefixes, because no object contains them as whole words.
    pub as_prefixes: bool,
    /// Whether the hub is still indexing after an upgrade. The hits are complete, but searches are slow.
    pub indexing: bool,
    /// Whether the hub cannot read some of its objects, so that hits may be missing.
    pub incomplete: bool,
}

/// An object that a search found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = SearchHit)]
pub struct ObjectSearchHit {
    /// The object.
    pub object: ObjectRow,
    /// Where it matched; `null` if only filters selected it.
    pub snippet: Option<Snippet>,
}

/// Runs a search. Blocks. `reader` must be created with the request's [`output`](crate::export::output).
pub fn search(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &SearchRequest,
) -> Result<SearchPage, AnalysisError> {
    let conditions = text::read(&request.text)?;
    let reader = narrowed(reader, request.export);
    let search = PreparedObjectSearch { context, reader, request, conditions, limit: request.page_size()? };
    if let Some(cursor) = &request.cursor {
        let ObjectSearchCursor { after, as_prefixes } = ObjectSearchCursor::decode(cursor)?;
        return search.page(Some(after), as_prefixes);
    }
    let page = search.page(None, false)?;
    if page.hits.is_empty() && search.finds_prefixes()? { search.page(None, true) } else { Ok(page) }
}

impl SearchPage {
    /// Renders the hits as CSV with a header row.
    pub fn to_csv(&self) -> String {
        let mut csv =
            "uuid,title,format,tlp,country,organisation,stored_at,tags,field,match,imported_from\r\n".to_owned();
        for ObjectSearchHit { object, snippet } in &self.hits {
            csv += &csv_row([
                &object.uuid,
                &mark_exercise(&object.title, object.exercise),
                &object.format,
                object.tlp.label(),
                object.country.as_deref().unwrap_or_default(),
                object.organisation.as_deref().unwrap_or_default(),
                &time(object.stored_at),
                &object.tags.join(" | "),
                snippet.as_ref().map_or("", |snippet| snippet.field.as_str()),
                &snippet.as_ref().map(Snippet::line).unwrap_or_default(),
                object.imported_from.as_deref().unwrap_or_default(),
            ]);
        }
        csv
    }
}

struct PreparedObjectSearch<'s, 'a> {
    context: &'s GatewayContext,
    reader: Reader<'a>,
    request: &'s SearchRequest,
    conditions: Vec<SearchTextCondition>,
    limit: usize,
}

#[derive(Default)]
struct OrderedHits {
    found: Vec<(VisibleObject, ObjectSearchHit)>,
    more: bool,
    /// The number of hits on all pages, if known.
    total: Option<usize>,
}

impl PreparedObjectSearch<'_, '_> {
    fn page(&self, after: Option<TimePosition>, as_prefixes: bool) -> Result<SearchPage, AnalysisError> {
        let timeline = self.request.timeline(self.context, self.terms(as_prefixes.then_some(usize::MAX)))?;
        let OrderedHits { found, more, total } = if self.request.sort == SearchSortOrder::Title {
            self.by_title(&timeline, after)?
        } else {
            let hits = self.hits(&TimelineQuery { after, ..timeline }, self.limit)?;
            OrderedHits { total: (after.is_none() && !hits.more).then_some(hits.found.len()), ..hits }
        };
        let last = found.last().filter(|_| more);
        let next = last.map(|(last, _)| ObjectSearchCursor { after: last.handle.position(), as_prefixes }.encode());
        let mut hits = Vec::with_capacity(found.len());
        for (VisibleObject { handle, grant }, ObjectSearchHit { object, snippet }) in found {
            hits.push(ObjectSearchHit { object: object.with_origin(&self.reader, &handle, &grant)?, snippet });
        }
        let indexing = self.context.access.is_indexing();
        Ok(SearchPage { hits, next, total, as_prefixes, indexing, incomplete: self.context.access.is_incomplete() })
    }

    /// Titles are encrypted and have no sorted index, so every page reads all hits.
    fn by_title(&self, timeline: &TimelineQuery, after: Option<TimePosition>) -> Result<OrderedHits, AnalysisError> {
        let OrderedHits { mut found, more, .. } = self.hits(timeline, HITS_MAX)?;
        if more {
            let reason = format!("more than {HITS_MAX} objects match; narrow the search, or sort by time");
            return Err(QueryError::new("sort", reason).into());
        }
        let total = found.len();
        found.sort_by_cached_key(|(at, hit)| {
            (hit.object.title.is_empty(), NormalisedWords::of(&hit.object.title), at.handle.object.uuid)
        });
        if let Some(after) = after {
            let last =
                found.iter().position(|(at, _)| at.handle.object.uuid == after.uuid).ok_or_else(cursor::invalid)?;
            found.drain(..=last);
        }
        let more = found.len() > self.limit;
        found.truncate(self.limit);
        Ok(OrderedHits { found, more, total: Some(total) })
    }

    fn hits(&self, timeline: &TimelineQuery, limit: usize) -> Result<OrderedHits, StoreError> {
        let context = self.context;
        let mut hits = OrderedHits::default();
        self.reader.timeline(timeline, limit + 1, |listed, shown| {
            if hits.found.len() == limit {
                hits.more = true;
                return Ok(ControlFlow::Break(()));
            }
            let hit = match shown {
                Some(shown) => {
                    let schema = context.access.formats().schema(&shown.view().share().media_type);
                    let snippet = Snippet::of(schema, shown.view().units(), &timeline.query.terms);
                    Some(ObjectSearchHit { object: ObjectRow::of_view(context, &shown), snippet })
                }
                None => ObjectRow::of(context, &self.reader, &listed)?
                    .map(|object| ObjectSearchHit { object, snippet: None }),
            };
            hits.found.extend(hit.map(|hit| (listed, hit)));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(hits)
    }

    /// Whether any object matches when the plain words are treated as prefixes.
    ///
    /// The index has only the first letters of a prefix, so the typo `ransomwre` would open every object with `ransomware`.
    /// So this searches for those first letters, and tries the whole prefix on at most [`SIMILAR_MAX`] visible hits.
    fn finds_prefixes(&self) -> Result<bool, AnalysisError> {
        if !self.conditions.iter().any(|condition| matches!(condition, SearchTextCondition::Plain(_))) {
            return Ok(false);
        }
        let similar = self.request.timeline(self.context, self.terms(Some(PREFIX_CHARS_INDEXED)))?;
        let similar = TimelineQuery { direction: ScanDirection::NewestFirst, ..similar };
        let prefixes = self.terms(Some(usize::MAX));
        let matcher = TermMatcher::new(&prefixes);
        let count = prefixes.len();
        let mut seen = 0;
        let mut is_found = false;
        self.reader.timeline(&similar, self.limit, |_, shown| {
            is_found = shown.is_some_and(|shown| self.reader.values_of(&shown, &matcher, count).len() == count);
            seen += 1;
            Ok(if is_found || seen == SIMILAR_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(is_found)
    }

    fn terms(&self, prefix_chars: Option<usize>) -> Vec<Vec<SearchTerm>> {
        self.conditions.iter().map(|condition| condition.terms(prefix_chars)).collect()
    }
}
