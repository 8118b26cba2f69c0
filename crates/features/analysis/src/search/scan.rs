//! Lists the objects that match a request, in the order of their arrival.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{
    AuthorisedView, Reader, ScanDirection, ScanStep, SearchTerm, TermMatcher, TimePosition, TimelineQuery,
    VisibleObject,
};
use cresset_hub::catalog::PREFIX_CHARS_INDEXED;
use cresset_interop::observable::SearchValue;
use cresset_provenance::StoreError;

use super::cursor::MatchMode;
use super::page::{ObjectSearchHit, Snippet};
use super::request::SearchRequest;
use super::text::{self, CONDITIONS_MAX, SearchTextCondition, TEXT_BYTES_MAX};
use crate::error::{AnalysisError, QueryError};
use crate::pasted::find_typed_values;
use crate::reference::{ReferenceCatalogue, ReferenceStore};
use crate::resolve::resolve_values;
use crate::row::{ObjectRow, find_schema};

/// Maximum number of candidate objects examined to decide whether a prefix search would match.
const SIMILAR_MAX: usize = 200;
/// Objects that decide by which host or parent domain a value is known.
const RESOLVED_OBJECTS_MAX: usize = 100;

/// A parsed request, and the reader that runs it.
pub(crate) struct ObjectScan<'s, 'a> {
    pub(super) context: &'s GatewayContext,
    pub(super) reader: Reader<'a>,
    request: &'s SearchRequest,
    catalogue: Arc<ReferenceCatalogue>,
    conditions: Vec<Vec<SearchTextCondition>>,
    /// The published catalogues that matched and were left out. They are large, so each is opened only once.
    skipped_catalogues: RefCell<BTreeSet<TimePosition>>,
}

/// A hit, with what is needed to add its origin.
pub(crate) type ListedHit = (VisibleObject, ObjectSearchHit);

impl<'s, 'a> ObjectScan<'s, 'a> {
    pub(crate) fn new(
        context: &'s GatewayContext,
        reader: &Reader<'a>,
        request: &'s SearchRequest,
    ) -> Result<Self, AnalysisError> {
        let catalogue = ReferenceStore::new(context).load_catalogue()?;
        let mut conditions = parse_values_or_words(context, reader, &request.text)?;
        text::add_names_of_several_words(&mut conditions, |name| catalogue.find_entity_by_name(name).is_some());

        Ok(Self {
            context,
            reader: reader.clone(),
            request,
            conditions,
            catalogue,
            skipped_catalogues: RefCell::default(),
        })
    }

    /// The query for all conditions of the request.
    pub(crate) fn build_timeline_query(&self, mode: MatchMode) -> Result<TimelineQuery, QueryError> {
        self.request.to_timeline_query(self.context, &self.catalogue, self.build_text_terms(mode, usize::MAX))
    }

    /// Collects up to `limit` hits of `timeline`, and returns whether there are more.
    ///
    /// `timeline` is an index query that yields objects in order of arrival, and `mode` says whether words match
    /// whole or as prefixes. Each hit pairs the object with what the result list shows of it.
    pub(crate) fn collect_hits(
        &self,
        mode: MatchMode,
        timeline: TimelineQuery,
        limit: usize,
    ) -> Result<(Vec<ListedHit>, bool), StoreError> {
        // The scan consumes the query, so keep its terms for the excerpts that show where each object matched.
        let terms = timeline.query.terms.clone();
        let mut found = Vec::new();
        let mut has_more = false;

        // Reading the beginning of an object may be enough here. Ask for one hit beyond the limit, to learn whether
        // there are more.
        let timeline = TimelineQuery { accepts_beginning: true, ..timeline };
        self.visit_matches(mode, timeline, limit + 1, |listed, opened| {
            if found.len() == limit {
                has_more = true;
                return Ok(ControlFlow::Break(()));
            }

            // Only an object that was opened for matching has a snippet.
            let (row, snippet) = match &opened {
                Some(opened) => {
                    let schema = find_schema(self.context, opened);
                    (
                        Some(ObjectRow::from_view(self.context, opened)),
                        Snippet::from_best_match(schema, opened.view().units(), &terms),
                    )
                }
                None => (ObjectRow::load_for_visible_object(self.context, &self.reader, &listed)?, None),
            };
            found.extend(row.map(|object| (listed, ObjectSearchHit { object, snippet })));
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((found, has_more))
    }

    /// Adds the origin of each imported object.
    pub(crate) fn load_import_origins_for_hits(
        &self,
        found: Vec<ListedHit>,
    ) -> Result<Vec<ObjectSearchHit>, StoreError> {
        let complete = |(VisibleObject { handle, grant }, ObjectSearchHit { object, snippet }): ListedHit| {
            Ok(ObjectSearchHit { object: object.load_import_origin(&self.reader, &handle, &grant)?, snippet })
        };
        found.into_iter().map(complete).collect()
    }

    /// Whether any object matches when the plain words are treated as prefixes and endings.
    ///
    /// The index has only the first letters of a prefix, so the typo `ransomwre` would open every object with `ransomware`.
    /// So this searches for those first letters, and tries the whole prefix on at most [`SIMILAR_MAX`] visible hits.
    pub(crate) fn has_prefix_matches(&self) -> Result<bool, AnalysisError> {
        if !self.conditions.iter().flatten().any(|condition| matches!(condition, SearchTextCondition::Plain(_))) {
            return Ok(false);
        }

        let shortened = self.build_text_terms(MatchMode::Prefixes, PREFIX_CHARS_INDEXED);
        let similar = self.request.to_timeline_query(self.context, &self.catalogue, shortened)?;
        let similar = TimelineQuery { direction: ScanDirection::NewestFirst, ..similar };
        let prefixes = self.build_text_terms(MatchMode::Prefixes, usize::MAX);
        let matcher = TermMatcher::new(&prefixes);
        let count = prefixes.len();

        let mut seen = 0;
        let mut is_found = false;
        self.visit_matches(MatchMode::Prefixes, similar, 1, |_, opened| {
            is_found = opened
                .is_some_and(|opened| self.reader.find_matching_value_indexes(&opened, &matcher, count).len() == count);
            seen += 1;
            Ok(if is_found || seen == SIMILAR_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(is_found)
    }

    /// [`Reader::visit_timeline`], without the published catalogues that words find: they mention every actor, and report on none.
    pub(super) fn visit_matches(
        &self,
        mode: MatchMode,
        mut timeline: TimelineQuery,
        expected: usize,
        mut visit: impl FnMut(VisibleObject, Option<AuthorisedView>) -> ScanStep,
    ) -> Result<(), StoreError> {
        let wants_reports = mode != MatchMode::Catalogues && self.has_words();
        if wants_reports {
            timeline.skip.extend(self.skipped_catalogues.borrow().iter().copied());
        }
        self.reader.visit_timeline(&timeline, expected, |listed, opened| {
            if wants_reports && opened.as_ref().is_some_and(|opened| self.reader.detect_and_remember_catalogue(opened))
            {
                self.skipped_catalogues.borrow_mut().insert(listed.handle.timeline_position());
                return Ok(ControlFlow::Continue(()));
            }
            visit(listed, opened)
        })
    }

    pub(super) fn has_left_out_catalogues(&self) -> bool {
        !self.skipped_catalogues.borrow().is_empty()
    }

    /// Whether the text has more than values.
    pub(super) fn has_words(&self) -> bool {
        let mut terms = self.conditions.iter().flatten().flat_map(|condition| condition.to_search_terms(None));
        terms.any(|term| matches!(term, SearchTerm::Words(_)))
    }

    /// The alternative terms of each word, phrase or value of the text, whether or not `OR` joins them.
    pub(super) fn list_terms_by_word(&self, mode: MatchMode) -> Vec<Vec<SearchTerm>> {
        self.conditions
            .iter()
            .flatten()
            .map(|condition| self.build_condition_terms(condition, mode, usize::MAX))
            .collect()
    }

    /// The groups of alternative terms that the text requires. Prefixes and endings are cut to `part_chars`.
    pub(super) fn build_text_terms(&self, mode: MatchMode, part_chars: usize) -> Vec<Vec<SearchTerm>> {
        let group = |alternatives: &Vec<SearchTextCondition>| {
            Vec::from_iter(
                alternatives.iter().flat_map(|condition| self.build_condition_terms(condition, mode, part_chars)),
            )
        };
        self.conditions.iter().map(group).collect()
    }

    fn build_condition_terms(
        &self,
        condition: &SearchTextCondition,
        mode: MatchMode,
        part_chars: usize,
    ) -> Vec<SearchTerm> {
        let mut terms = condition.to_search_terms((mode == MatchMode::Prefixes).then_some(part_chars));
        // The reader lists no catalogue for a query with topics.
        if mode != MatchMode::Catalogues
            && let Some(name) = condition.to_entity_name()
        {
            terms.extend(self.catalogue.build_search_terms_for_name(&name));
        }
        terms
    }
}

/// Parses the search text. A value or a pasted line finds any of its values, and the host or parent domain by which each is known.
fn parse_values_or_words(
    context: &GatewayContext,
    reader: &Reader<'_>,
    typed: &str,
) -> Result<Vec<Vec<SearchTextCondition>>, AnalysisError> {
    let values = if typed.len() <= TEXT_BYTES_MAX { find_typed_values(typed) } else { Vec::new() };
    if values.is_empty() || typed.ends_with('*') {
        return Ok(text::parse_search_text(typed)?);
    }
    if values.len() > CONDITIONS_MAX {
        return Err(QueryError::new(
            "text",
            format!("it has more than {CONDITIONS_MAX} values; look up a list instead"),
        )
        .into());
    }

    let resolutions = resolve_values(context, reader, &values, RESOLVED_OBJECTS_MAX)?;
    let wider = resolutions.into_iter().filter_map(|resolution| resolution.matched);
    let wider =
        wider.map(|matched| SearchTextCondition::Fixed(vec![SearchTerm::Value(SearchValue::read(&matched.value))]));
    Ok(vec![values.iter().map(|value| text::build_value_condition(value)).chain(wider).collect()])
}
