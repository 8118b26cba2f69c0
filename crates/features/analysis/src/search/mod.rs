//! The search for objects by words, values, topics and filters.
//!
//! Pages, cursors, ranks, totals and limits count only what the reader sees.

mod cursor;
mod page;
mod ranking;
mod request;
mod scan;
mod snippet;
mod text;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, TimePosition, TimelineQuery};
use cresset_interop::topic::Topic;
use cresset_interop::words::NormalisedWords;

use self::cursor::{GroupStart, ObjectSearchCursor, PageStart};
pub(crate) use self::cursor::{MatchMode, decode_position, encode_position};
pub use self::page::{ObjectSearchHit, SearchPage};
use self::ranking::{OrderedHits, RANKED_TOGETHER, Ranking};
pub use self::request::{HITS_MAX, PAGE_HITS, SearchRequest, SearchSortOrder};
use self::scan::ListedHit;
pub(crate) use self::scan::ObjectScan;
pub use self::snippet::Snippet;
pub use self::text::{CONDITIONS_MAX, TEXT_BYTES_MAX};
use crate::error::{AnalysisError, QueryError};
use crate::reference::ReferenceStore;

/// Runs a search. Blocks. `reader` must be created with the request's [`output`](crate::export::select_output_target).
pub fn search(
    context: &GatewayContext,
    reader: &Reader<'_>,
    request: &SearchRequest,
) -> Result<SearchPage, AnalysisError> {
    let scan = ObjectScan::new(context, reader, request)?;
    if let Some(cursor) = &request.cursor {
        let ObjectSearchCursor { mode, start } = ObjectSearchCursor::decode(cursor)?;
        return read_page(&scan, request, mode, Some(start));
    }

    let page = read_page(&scan, request, MatchMode::Words, None)?;
    if !page.hits.is_empty() {
        return Ok(page);
    }

    if scan.has_prefix_matches()? {
        return read_page(&scan, request, MatchMode::Prefixes, None);
    }
    if scan.has_left_out_catalogues() { read_page(&scan, request, MatchMode::Catalogues, None) } else { Ok(page) }
}

/// Reads the page of hits that begins at `start`, or the first page, in the order that the request asks for.
fn read_page(
    scan: &ObjectScan<'_, '_>,
    request: &SearchRequest,
    mode: MatchMode,
    start: Option<PageStart>,
) -> Result<SearchPage, AnalysisError> {
    let limit = request.resolve_page_size()?;
    let read_unranked = |after| match request.sort {
        SearchSortOrder::Title => read_page_by_title(scan, mode, after, limit),
        _ => read_page_by_arrival(scan, mode, after, limit),
    };

    // Relevance needs words to score. A cursor is valid only for the kind of order that produced it.
    let is_ranked = request.sort == SearchSortOrder::Relevance && scan.has_words();
    let OrderedHits { found, next, total } = match (is_ranked, start) {
        (true, None) => Ranking::new(scan, mode)?.read_page(GroupStart::FIRST, None, limit)?,
        (true, Some(PageStart::Ranked(group, below))) => Ranking::new(scan, mode)?.read_page(group, below, limit)?,
        (false, None) => read_unranked(None)?,
        (false, Some(PageStart::After(position))) => read_unranked(Some(position))?,
        _ => return Err(cursor::invalid_cursor_error().into()),
    };

    Ok(SearchPage {
        ambiguous: describe_ambiguous_topics(scan.context, &request.topics)?,
        as_prefixes: mode == MatchMode::Prefixes,
        only_catalogues: mode == MatchMode::Catalogues && !found.is_empty(),
        ranked_in_groups_of: if is_ranked && total.is_none() { Some(RANKED_TOGETHER) } else { None },
        hits: scan.load_import_origins_for_hits(found)?,
        next: next.map(|start| ObjectSearchCursor { mode, start }.encode()),
        total,
        indexing: scan.context.access.is_indexing(),
        incomplete: scan.context.access.has_unreadable_objects(),
    })
}

/// Explains each of `topics` that can mean several entities.
fn describe_ambiguous_topics(context: &GatewayContext, topics: &[String]) -> Result<Vec<String>, AnalysisError> {
    let catalogue = ReferenceStore::new(context).load_catalogue()?;
    Ok(topics.iter().filter_map(|topic| catalogue.describe_ambiguity(&Topic::parse(topic)?)).collect())
}

fn read_page_by_arrival(
    scan: &ObjectScan<'_, '_>,
    mode: MatchMode,
    after: Option<TimePosition>,
    limit: usize,
) -> Result<OrderedHits, AnalysisError> {
    let (found, has_more) =
        scan.collect_hits(mode, TimelineQuery { after, ..scan.build_timeline_query(mode)? }, limit)?;
    let total = (after.is_none() && !has_more).then_some(found.len());
    let next = if has_more { next_page_start(&found) } else { None };
    Ok(OrderedHits { next, found, total })
}

/// Reads a page of hits sorted by title. Titles are encrypted and have no sorted index, so every page reads all
/// hits.
///
/// `after` is the last hit of the previous page. Fails if too many objects match, or if that hit no longer does.
fn read_page_by_title(
    scan: &ObjectScan<'_, '_>,
    mode: MatchMode,
    after: Option<TimePosition>,
    limit: usize,
) -> Result<OrderedHits, AnalysisError> {
    let (mut found, has_too_many) = scan.collect_hits(mode, scan.build_timeline_query(mode)?, HITS_MAX)?;
    if has_too_many {
        let reason = format!("more than {HITS_MAX} objects match; narrow the search, or sort by time");
        return Err(QueryError::new("sort", reason).into());
    }
    let total = Some(found.len());

    // Untitled objects come last. The UUID breaks ties, so that every page sees the same order.
    found.sort_by_cached_key(|(listed, hit)| {
        (hit.object.title.is_empty(), NormalisedWords::of(&hit.object.title), listed.handle.object.uuid)
    });

    // Drop the hits of earlier pages.
    if let Some(after) = after {
        let last = found
            .iter()
            .position(|(listed, _)| listed.handle.object.uuid == after.uuid)
            .ok_or_else(cursor::invalid_cursor_error)?;
        found.drain(..=last);
    }

    // Keep one page, and say where the next begins if hits are left over.
    let has_more = found.len() > limit;
    found.truncate(limit);
    let next = if has_more { next_page_start(&found) } else { None };
    Ok(OrderedHits { next, found, total })
}

fn next_page_start(found: &[ListedHit]) -> Option<PageStart> {
    found.last().map(|(last, _)| PageStart::After(last.handle.timeline_position()))
}
