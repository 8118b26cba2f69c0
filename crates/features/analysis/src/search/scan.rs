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
use cresset_provenance::StoreError;

use super::cursor::MatchMode;
use super::page::ObjectSearchHit;
use super::request::SearchRequest;
use super::snippet::Snippet;
use super::text::{self, SearchTextCondition};
use crate::error::{AnalysisError, QueryError};
use crate::reference::{ReferenceCatalogue, ReferenceStore};
use crate::row::ObjectRow;

/// Maximum number of candidate objects examined to decide whether a prefix search would match.
const SIMILAR_MAX: usize = 200;

/// A parsed request, and the reader that runs it.
pub(crate) struct ObjectScan<'s, 'a> {
    pub(super) context: &'s GatewayContext,
    pub(super) reader: Reader<'a>,
    request: &'s SearchRequest,
    catalogue: Arc<ReferenceCatalogue>,
    conditions: Vec<Vec<SearchTextCondition>>,
    /// The published catalogues that matched and were left out. They are large, so each is opened only once.
    left_out: RefCell<BTreeSet<TimePosition>>,
}

/// A hit, with what is needed to add its origin.
pub(crate) type ListedHit = (VisibleObject, ObjectSearchHit);

impl<'s, 'a> ObjectScan<'s, 'a> {
    pub(crate) fn new(
        context: &'s GatewayContext,
        reader: &Reader<'a>,
        request: &'s SearchRequest,
    ) -> Result<Self, AnalysisError> {
        Ok(Self {
            context,
            reader: reader.clone(),
            request,
            conditions: text::read(&request.text)?,
            catalogue: ReferenceStore::new(context).catalogue()?,
            left_out: RefCell::default(),
        })
    }

    /// The query for all conditions of the request.
    pub(crate) fn timeline(&self, mode: MatchMode) -> Result<TimelineQuery, QueryError> {
        self.request.timeline(self.context, &self.catalogue, self.text_terms(mode, usize::MAX))
    }

    /// Collects up to `limit` hits of `timeline`, and returns whether there are more.
    pub(crate) fn hits(
        &self,
        mode: MatchMode,
        timeline: TimelineQuery,
        limit: usize,
    ) -> Result<(Vec<ListedHit>, bool), StoreError> {
        let terms = timeline.query.terms.clone();
        let mut found = Vec::new();
        let mut has_more = false;

        // Ask for one hit beyond the limit, to learn whether there are more.
        self.visit(mode, TimelineQuery { accepts_beginning: true, ..timeline }, limit + 1, |listed, opened| {
            if found.len() == limit {
                has_more = true;
                return Ok(ControlFlow::Break(()));
            }

            // Only an object that was opened for matching has a snippet.
            if let Some(opened) = opened {
                let schema = self.context.access.formats().schema(&opened.view().share().media_type);
                let snippet = Snippet::of(schema, opened.view().units(), &terms);
                let object = ObjectRow::of_view(self.context, &opened);
                found.push((listed, ObjectSearchHit { object, snippet }));
            } else if let Some(object) = ObjectRow::of(self.context, &self.reader, &listed)? {
                found.push((listed, ObjectSearchHit { object, snippet: None }));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((found, has_more))
    }

    /// Adds the origin of each imported object.
    pub(crate) fn with_origins(&self, found: Vec<ListedHit>) -> Result<Vec<ObjectSearchHit>, StoreError> {
        let complete = |(VisibleObject { handle, grant }, ObjectSearchHit { object, snippet }): ListedHit| {
            Ok(ObjectSearchHit { object: object.with_origin(&self.reader, &handle, &grant)?, snippet })
        };
        found.into_iter().map(complete).collect()
    }

    /// Whether any object matches when the plain words are treated as prefixes and endings.
    ///
    /// The index has only the first letters of a prefix, so the typo `ransomwre` would open every object with `ransomware`.
    /// So this searches for those first letters, and tries the whole prefix on at most [`SIMILAR_MAX`] visible hits.
    pub(crate) fn finds_prefixes(&self) -> Result<bool, AnalysisError> {
        if !self.conditions.iter().flatten().any(|condition| matches!(condition, SearchTextCondition::Plain(_))) {
            return Ok(false);
        }

        let shortened = self.text_terms(MatchMode::Prefixes, PREFIX_CHARS_INDEXED);
        let similar = self.request.timeline(self.context, &self.catalogue, shortened)?;
        let similar = TimelineQuery { direction: ScanDirection::NewestFirst, ..similar };
        let prefixes = self.text_terms(MatchMode::Prefixes, usize::MAX);
        let matcher = TermMatcher::new(&prefixes);
        let count = prefixes.len();

        let mut seen = 0;
        let mut is_found = false;
        self.visit(MatchMode::Prefixes, similar, 1, |_, opened| {
            is_found = opened.is_some_and(|opened| self.reader.values_of(&opened, &matcher, count).len() == count);
            seen += 1;
            Ok(if is_found || seen == SIMILAR_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        Ok(is_found)
    }

    /// [`Reader::timeline`], without the published catalogues that words find: they mention every actor, and report on none.
    pub(super) fn visit(
        &self,
        mode: MatchMode,
        mut timeline: TimelineQuery,
        expected: usize,
        mut visit: impl FnMut(VisibleObject, Option<AuthorisedView>) -> ScanStep,
    ) -> Result<(), StoreError> {
        let wants_reports = mode != MatchMode::Catalogues && self.has_words();
        if wants_reports {
            timeline.skip.extend(self.left_out.borrow().iter().copied());
        }
        self.reader.timeline(&timeline, expected, |listed, opened| {
            if wants_reports && opened.as_ref().is_some_and(|opened| self.reader.is_catalogue(opened)) {
                self.left_out.borrow_mut().insert(listed.handle.position());
                return Ok(ControlFlow::Continue(()));
            }
            visit(listed, opened)
        })
    }

    pub(super) fn has_left_out_catalogues(&self) -> bool {
        !self.left_out.borrow().is_empty()
    }

    /// Whether the text has more than values.
    pub(super) fn has_words(&self) -> bool {
        let mut terms = self.conditions.iter().flatten().flat_map(|condition| condition.terms(None));
        terms.any(|term| matches!(term, SearchTerm::Words(_)))
    }

    /// The alternative terms of each word, phrase or value of the text, whether or not `OR` joins them.
    pub(super) fn each_word(&self, mode: MatchMode) -> Vec<Vec<SearchTerm>> {
        self.conditions.iter().flatten().map(|condition| self.terms_of(condition, mode, usize::MAX)).collect()
    }

    /// The groups of alternative terms that the text requires. Prefixes and endings are cut to `part_chars`.
    pub(super) fn text_terms(&self, mode: MatchMode, part_chars: usize) -> Vec<Vec<SearchTerm>> {
        let group = |alternatives: &Vec<SearchTextCondition>| {
            Vec::from_iter(alternatives.iter().flat_map(|condition| self.terms_of(condition, mode, part_chars)))
        };
        self.conditions.iter().map(group).collect()
    }

    fn terms_of(&self, condition: &SearchTextCondition, mode: MatchMode, part_chars: usize) -> Vec<SearchTerm> {
        let mut terms = condition.terms((mode == MatchMode::Prefixes).then_some(part_chars));
        // The reader lists no catalogue for a query with topics.
        if mode != MatchMode::Catalogues
            && let Some(name) = condition.name()
        {
            terms.extend(self.catalogue.terms_of_name(&name));
        }
        terms
    }
}
