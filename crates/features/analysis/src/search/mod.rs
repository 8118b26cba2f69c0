//! The search for objects by words, values, topics and filters.
//!
//! Pages, cursors, ranks, totals and limits count only what the reader sees.
//!
//! Hits are ordered by relevance, at a cost that does not grow with their number.
//!
//! The index lists first the objects that have all words in their headlines, and then the others, each by arrival. That
//! sequence is cut into groups of `RANKED_TOGETHER` visible hits, and each group is sorted by score. So an old report
//! with the word in its title comes before any number of newer mentions, and paging reaches every hit.
//!
//! A score depends only on the visible part of that one object. It uses no frequencies in the pool, which would reveal
//! hidden objects.

mod cursor;
mod page;
mod request;
mod scan;
mod text;

use std::cmp::Reverse;
use std::ops::ControlFlow;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{
    AuthorisedView, Reader, SearchTerm, TermMatcher, TimePosition, TimelineQuery, VisibleObject,
};
use cresset_interop::headline::HeadlineQuery;
use cresset_interop::passage::{Passage, PassageKind, passages};
use cresset_interop::topic::Topic;
use cresset_interop::words::NormalisedWords;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;

use self::cursor::{GroupStart, ObjectSearchCursor, PageStart, Rank};
use self::page::PassageText;
use self::scan::ListedHit;
use crate::error::{AnalysisError, QueryError};
use crate::reference::ReferenceStore;
use crate::row::{ObjectRow, find_schema};

pub(crate) use self::cursor::{MatchMode, decode_position, encode_position};
pub use self::page::{ObjectSearchHit, SearchPage, Snippet};
pub use self::request::{HITS_MAX, PAGE_HITS, SearchRequest, SearchSortOrder};
pub(crate) use self::scan::ObjectScan;
pub use self::text::{CONDITIONS_MAX, TEXT_BYTES_MAX};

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
        ranked_in_groups_of: (is_ranked && total.is_none()).then_some(RANKED_TOGETHER),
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

/// The number of hits that are opened and sorted at a time: two default pages.
const RANKED_TOGETHER: usize = 100;

/// The hits of one page, in any order of a search.
#[derive(Default)]
struct OrderedHits {
    found: Vec<ListedHit>,
    next: Option<PageStart>,
    /// The number of hits on all pages, if known.
    total: Option<usize>,
}

impl OrderedHits {
    /// Adds the hits of the `group` at `start` that rank after `below`, up to `limit`. Returns the group with which to
    /// go on, or `None` if the page is complete.
    fn fill_page_from_ranked_group(
        &mut self,
        start: GroupStart,
        group: RankedGroup,
        below: Option<Rank>,
        limit: usize,
    ) -> Option<GroupStart> {
        // The total is known only if all hits fit into one group.
        let is_only_group = start == GroupStart::FIRST && group.next.is_none();
        self.total = is_only_group.then_some(group.hits.len());

        // Earlier pages had the hits down to `below`.
        let mut last_rank = below;
        for (rank, hit) in group.hits.into_iter().filter(|(rank, _)| below.is_none_or(|below| *rank < below)) {
            if self.found.len() == limit {
                self.next = Some(PageStart::Ranked(start, last_rank));
                return None;
            }
            self.found.push(hit);
            last_rank = Some(rank);
        }

        // If the page ends exactly with this group, the next page begins at the top of the next group.
        let next_group = group.next?;
        if self.found.len() == limit {
            self.next = Some(PageStart::Ranked(next_group, None));
            return None;
        }
        Some(next_group)
    }
}

struct Ranking<'r, 's, 'a> {
    scan: &'r ObjectScan<'s, 'a>,
    mode: MatchMode,
    timeline: TimelineQuery,
    /// The further conditions that an object meets if it has all words in its headlines.
    headline_terms: Vec<Vec<SearchTerm>>,
    words: Vec<Vec<SearchTerm>>,
}

struct RankedGroup {
    /// Best first.
    hits: Vec<(Rank, ListedHit)>,
    next: Option<GroupStart>,
}

impl<'r, 's, 'a> Ranking<'r, 's, 'a> {
    fn new(scan: &'r ObjectScan<'s, 'a>, mode: MatchMode) -> Result<Self, AnalysisError> {
        let headline_terms =
            scan.build_text_terms(mode, usize::MAX).into_iter().filter_map(restrict_to_headlines).collect();
        Ok(Self {
            scan,
            mode,
            timeline: scan.build_timeline_query(mode)?,
            headline_terms,
            words: scan.list_terms_by_word(mode),
        })
    }

    /// Reads up to `limit` hits. It begins in the group at `start`, after the hit with the rank `below`, and goes
    /// on into later groups.
    ///
    /// Ranking all hits of a search would cost too much, so they are read in groups of a fixed size, and sorted by
    /// relevance within each group.
    fn read_page(&self, start: GroupStart, mut below: Option<Rank>, limit: usize) -> Result<OrderedHits, StoreError> {
        let mut page = OrderedHits::default();
        let mut next_group = Some(start);
        while let Some(start) = next_group {
            next_group = page.fill_page_from_ranked_group(start, self.read_and_rank_group(start)?, below.take(), limit);
        }
        Ok(page)
    }

    fn read_and_rank_group(&self, start: GroupStart) -> Result<RankedGroup, StoreError> {
        let mut group = RankedGroup { hits: Vec::new(), next: None };
        if start.in_headlines && !self.headline_terms.is_empty() {
            let mut timeline = TimelineQuery { after: start.after, ..self.timeline.clone() };
            timeline.query.terms.extend(self.headline_terms.iter().cloned());
            self.collect_scored_hits_into_group(&mut group, timeline, true, &[])?;
        }

        if group.next.is_none() {
            let after = if start.in_headlines { None } else { start.after };
            let skip = group.hits.iter().map(|(rank, _)| rank.position).collect();
            // Earlier groups had the other matches in headlines. The first group has them all in `skip`.
            let excluded: &[Vec<SearchTerm>] = if start == GroupStart::FIRST { &[] } else { &self.headline_terms };
            self.collect_scored_hits_into_group(
                &mut group,
                TimelineQuery { after, skip, ..self.timeline.clone() },
                false,
                excluded,
            )?;
        }

        group.hits.sort_by_key(|(rank, _)| Reverse(*rank));
        Ok(group)
    }

    /// Scores the hits of `timeline` and adds them until the group is full. Skips those that meet all of the
    /// `excluded` conditions.
    ///
    /// A group is a batch of search hits that are ranked together. `in_headlines` says whether `timeline` is the
    /// query for matches in headlines.
    fn collect_scored_hits_into_group(
        &self,
        group: &mut RankedGroup,
        timeline: TimelineQuery,
        in_headlines: bool,
        excluded: &[Vec<SearchTerm>],
    ) -> Result<(), StoreError> {
        let matcher = TermMatcher::new(excluded);

        // Ask for enough hits to fill the group, and one more to learn whether another group follows.
        let expected = RANKED_TOGETHER + 1 - group.hits.len();

        // Reading only the beginning of an object saves time, but an excluded match may be anywhere in it.
        let timeline = TimelineQuery { accepts_beginning: excluded.is_empty(), ..timeline };
        self.scan.visit_matches(self.mode, timeline, expected, |listed, opened| {
            let Some(opened) = opened else { return Ok(ControlFlow::Continue(())) };

            // This keeps an object that was ranked for its headline from appearing again among the other hits.
            let is_excluded = !excluded.is_empty()
                && self.scan.reader.find_matching_value_indexes(&opened, &matcher, excluded.len()).len()
                    == excluded.len();
            if is_excluded {
                return Ok(ControlFlow::Continue(()));
            }

            // A hit beyond the full group shows that there is a next group.
            if let Some((last, _)) = group.hits.get(RANKED_TOGETHER - 1) {
                group.next = Some(GroupStart { in_headlines: last.in_headlines, after: Some(last.position) });
                return Ok(ControlFlow::Break(()));
            }

            group.hits.push(self.build_ranked_hit(listed, &opened, in_headlines));
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Scores a matching object, and builds its hit with a snippet.
    fn build_ranked_hit(
        &self,
        listed: VisibleObject,
        opened: &AuthorisedView,
        in_headlines: bool,
    ) -> (Rank, ListedHit) {
        let context = self.scan.context;
        let schema = find_schema(context, opened);
        let units = opened.view().units();
        let (score, snippet) = compute_score_and_snippet(schema, units, &self.words);
        let snippet = snippet.or_else(|| Snippet::from_best_match(schema, units, &self.timeline.query.terms));
        let object = ObjectRow::from_view(context, opened);
        let rank =
            Rank { in_headlines, score, reported: object.reported_at, position: listed.handle.timeline_position() };
        (rank, (listed, ObjectSearchHit { object, snippet }))
    }
}

/// Restricts alternative terms to headlines. `None` if they have no words, or a prefix, for which headlines have no index.
fn restrict_to_headlines(terms: Vec<SearchTerm>) -> Option<Vec<SearchTerm>> {
    let mut has_words = false;
    let mut restricted = Vec::new();
    for term in terms {
        restricted.push(match term {
            SearchTerm::Words(phrase) if phrase.is_prefix() => return None,
            SearchTerm::Words(phrase) => {
                has_words = true;
                SearchTerm::Headline(HeadlineQuery::Words(phrase))
            }
            other => other,
        });
    }
    restricted.dedup();
    has_words.then_some(restricted)
}

// What a word is worth in each place.
const TITLE: u16 = 12;
const ACTOR_OR_MALWARE: u16 = 10;
const PART_OF_TITLE: u16 = 8;
const PART_OF_NAME: u16 = 7;
const OTHER_NAME_OR_TAG: u16 = 4;
const DESCRIPTION: u16 = 2;
const BACKGROUND: u16 = 1;

/// Adds up the best place of each word, and returns a snippet of the best place of all. Each word is a group of alternative terms.
///
/// Repetition adds nothing, so that long objects do not win by their length.
fn compute_score_and_snippet(schema: &dyn Schema, units: &Units, words: &[Vec<SearchTerm>]) -> (u16, Option<Snippet>) {
    let mut best = BestMatches { weights: vec![0; words.len()], snippet: None, snippet_weight: 0 };
    for unit in units.iter() {
        for passage in passages(schema, &unit) {
            best.add_passage(&passage, &PassageText::new(&unit, &passage), words);
        }

        // No place is worth more than the title.
        if best.weights.iter().all(|weight| *weight == TITLE) {
            break;
        }
    }
    (best.weights.iter().sum(), best.snippet)
}

/// The highest weight of each word so far, and a snippet of the highest of all.
struct BestMatches {
    weights: Vec<u16>,
    snippet: Option<Snippet>,
    snippet_weight: u16,
}

impl BestMatches {
    /// Searches a passage for each word, and keeps the matches that beat the earlier ones.
    fn add_passage(&mut self, passage: &Passage<'_>, text: &PassageText<'_>, words: &[Vec<SearchTerm>]) {
        for (terms, best) in words.iter().zip(&mut self.weights) {
            // Descriptions are long, so search one only if it could raise this word's weight.
            if passage.place == PassageKind::Description && *best >= DESCRIPTION {
                continue;
            }

            let Some(term) = text.find_first_term(terms) else { continue };
            let weight = weigh_match(passage, text, term);
            *best = weight.max(*best);
            if weight > self.snippet_weight {
                self.snippet_weight = weight;
                self.snippet = Some(Snippet::from_match_range(passage, text.locate_term(term)));
            }
        }
    }
}

fn weigh_match(passage: &Passage<'_>, text: &PassageText<'_>, term: &SearchTerm) -> u16 {
    let is_part = matches!(term, SearchTerm::Headline(_));
    match passage.place {
        PassageKind::Title if is_part => PART_OF_TITLE,
        PassageKind::Title => TITLE,
        PassageKind::Description if text.is_catalogue_description() => BACKGROUND,
        PassageKind::Description => DESCRIPTION,
        _ if is_part => PART_OF_NAME,
        _ if text.headline().is_some() => ACTOR_OR_MALWARE,
        _ => OTHER_NAME_OR_TAG,
    }
}
