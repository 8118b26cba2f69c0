//! Serves a page from the keys that earlier pages of the same search have left.
//!
//! Each request first brings the keys up to date with the hub's changes. Events are searched only as far as the page needs.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use cresset_interop::misp::server::{Fields, RestSearchScope, SearchCriteria};
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use super::detection::DetectionResultFilter;
use super::execution::RestSearch;
use super::keyed_results::RenderedKeys;
use super::results::RestSearchPage;
use crate::api::error::{ApiError, Result};
use crate::result_keys::{CachedSearch, ResultKeys};

/// How often a page is begun again because its results changed while they were read.
const ATTEMPTS_MAX: usize = 32;
/// How long later pages keep the first page's meaning of a span such as `7d`.
const CRITERIA_AGE_MAX_S: u64 = 3_600;
/// With more changed events than this, one scan is cheaper than a look-up of each.
const LOOKUPS_MAX: usize = 1_000;

/// What all pages of one search have in common.
#[derive(Clone, Copy)]
pub(super) struct RequestDigest {
    digest: [u8; 32],
    bytes: usize,
}

pub(super) enum PageOutcome {
    Complete(Box<RestSearchPage>),
    /// The page has an arrival time that later arrivals could still get, or a concurrent request has seen newer times.
    NeedsFinalTimes,
}

impl RequestDigest {
    pub(super) fn new(mut params: Fields, scope: RestSearchScope) -> Self {
        params.remove("page");
        params.sort_keys();
        let text = format!("{scope:?} {}", Value::Object(params));
        Self { digest: domain::NATIVE.digest(&[text.as_bytes()]), bytes: text.len() }
    }
}

impl RestSearch<'_, '_> {
    /// Collects the requested page, from keys if that saves work.
    pub(super) fn collect_page(&self, request: RequestDigest) -> Result<PageOutcome> {
        let cache = &self.reader.events.searches;
        let id = (self.reader.account.id, request.digest);
        if (self.needs_keys() || (cache.contains(&id) && !self.may_exclude_matches()))
            && let Some(outcome) = cache.update(id, request.bytes, |cached| self.collect_cached_page(cached))?
        {
            return Ok(outcome);
        }

        // The later pages must not come from the keys of an earlier download.
        if !self.needs_keys() {
            cache.remove(&id);
        }
        if self.records_results() {
            return Err(ApiError::too_many_results());
        }
        if self.criteria.page.before > 0 && !self.reader.are_all_arrival_times_final() {
            return Ok(PageOutcome::NeedsFinalTimes);
        }
        Ok(PageOutcome::Complete(Box::new(self.collect_result_page()?)))
    }

    /// The first page in the order of events is cheaper without keys, and often the only one that is requested.
    fn needs_keys(&self) -> bool {
        let page = self.criteria.page;
        let is_worthwhile = page.before > 0 || self.sorts_elements() || self.reader.has_arrival_times();
        self.records_results() || (page.limit.is_some() && is_worthwhile)
    }

    /// Returns `None` if the search has too many results to keep their keys.
    fn collect_cached_page(&self, cached: &mut CachedSearch) -> Result<Option<PageOutcome>> {
        if cached.arrivals_revision > self.reader.arrivals_revision() {
            return Ok(Some(PageOutcome::NeedsFinalTimes));
        }

        let is_unknown = cached.criteria.is_none() && !cached.keys.has_bookmarks();
        if is_unknown && self.criteria.page.before > 0 && self.reader.may_have_changed_over_restart() {
            return Err(ApiError::lost_place());
        }

        let criteria = self.choose_criteria(cached);
        if criteria.has_same_times(self.criteria) {
            return self.collect_page_from_keys(cached);
        }

        let query = self.reader.build_search_query(&criteria)?;
        let filter = DetectionResultFilter::new(self.reader, &criteria, self.options)?;
        RestSearch { criteria: &criteria, query: &query, detection_filter: filter.as_ref(), ..*self }
            .collect_page_from_keys(cached)
    }

    /// Returns the criteria of the search's first page. A first page drops keys that may be outdated by time alone.
    fn choose_criteria(&self, cached: &mut CachedSearch) -> SearchCriteria {
        let now = self.reader.now();
        let page = self.criteria.page;
        if let Some((first, since)) = &cached.criteria {
            let is_continued = page.before > 0 && now.0.abs_diff(since.0) < CRITERIA_AGE_MAX_S;
            let is_stable = first.has_same_times(self.criteria) && !self.may_exclude_matches() && !cached.is_too_large;
            if is_continued || is_stable {
                let mut criteria = first.clone();
                criteria.page = page;
                return criteria;
            }
        }

        cached.invalidate();
        cached.is_too_large = false;
        cached.criteria = Some((self.criteria.clone(), now));
        self.criteria.clone()
    }

    fn collect_page_from_keys(&self, cached: &mut CachedSearch) -> Result<Option<PageOutcome>> {
        if cached.is_too_large {
            return Ok(None);
        }

        for attempt in 0..ATTEMPTS_MAX {
            self.apply_changes(cached)?;
            let Some(results) = self.search_up_to_page(&mut cached.keys)? else {
                cached.keys = ResultKeys::default();
                cached.is_too_large = true;
                return Ok(None);
            };

            let mut keys = cached.keys.list_keys(results.clone());
            if self.criteria.page.before > 0 && !keys.iter().all(|key| self.reader.is_arrival_time_final(&key.event)) {
                return Ok(Some(PageOutcome::NeedsFinalTimes));
            }

            let rendered = self.render_keys(&keys, &cached.keys)?;
            self.ensure_not_cancelled()?;
            match rendered {
                RenderedKeys::Page(mut page) => {
                    page.count_before_page = results.start;
                    page.skipped = cached.keys.count_skipped_before(results.end);
                    if self.reader.has_arrival_times()
                        && let Some(last) = keys.pop()
                    {
                        cached.keys.set_bookmark(self.criteria.page, last);
                    }
                    return Ok(Some(PageOutcome::Complete(page)));
                }
                // A value has expired or was disputed, as others may be. A short page would look like the last.
                RenderedKeys::Missing(_) if attempt == 0 && self.may_exclude_matches() => cached.invalidate(),
                RenderedKeys::Missing(missing) => cached.keys.remove_keys(|key| missing.contains(key)),
            }
        }
        Err(ApiError::interrupted())
    }

    /// Drops the keys of the events that have changed since the last page, and lists those events again.
    fn apply_changes(&self, cached: &mut CachedSearch) -> Result<()> {
        let reader = self.reader;
        let (checkpoint, mut changed) = reader.find_changes_since(cached.checkpoint.as_ref())?;
        let has_same_rights = cached.checkpoint.as_ref().is_some_and(|last| last.has_same_access_inputs(&checkpoint));
        if !has_same_rights || cached.local_tags != reader.local_tags {
            cached.invalidate();
            changed = None;
        }

        // The hub's changes include neither drafts nor the moments at which arrivals got their times.
        let drafts = reader.list_drafted_events(self.listing_scope())?;
        if let Some(changed) = &mut changed {
            changed.extend(drafts.iter().chain(&cached.drafts));
            changed.extend(reader.list_arrivals_after_revision(cached.arrivals_revision));
        }
        self.list_events_again(changed.filter(|changed| changed.len() <= LOOKUPS_MAX), &mut cached.keys)?;

        cached.checkpoint = Some(checkpoint);
        cached.local_tags = reader.local_tags.clone();
        cached.drafts = drafts;
        cached.arrivals_revision = reader.arrivals_revision();
        Ok(())
    }

    /// Lists the `changed` events, or all. One that is listed as before keeps its keys.
    fn list_events_again(&self, changed: Option<BTreeSet<ObjectUuid>>, keys: &mut ResultKeys) -> Result<()> {
        let listed = self.list_candidates(changed.as_ref())?;
        self.ensure_not_cancelled()?;

        let mut outdated: HashSet<ObjectUuid> = match changed {
            Some(changed) => changed.into_iter().filter(|event| keys.events.contains_key(event)).collect(),
            None => keys.events.keys().copied().collect(),
        };
        outdated.retain(|event| keys.events.get(event) != listed.get(event).map(|(_, state)| state));
        keys.remove_events(&outdated);

        for (event, (first, state)) in listed {
            if !keys.events.contains_key(&event) {
                keys.add_event(first, state);
            }
        }
        Ok(())
    }

    /// Searches pending events until the page is known. Returns `None` if the keys take too much memory.
    fn search_up_to_page(&self, keys: &mut ResultKeys) -> Result<Option<Range<usize>>> {
        loop {
            if let Some(results) = keys.locate_page(self.criteria.page) {
                return Ok(Some(results));
            }

            // Growing by a share keeps the cost of all sorting linear in the number of pages.
            let wanted = keys.key_count() + keys.key_count() / 4 + 1;
            while keys.key_count() < wanted
                && let Some(first) = keys.next_pending()
            {
                let found = self.find_keys_of_event(&first)?;
                self.ensure_not_cancelled()?;
                keys.complete_event(&first, found);
                if keys.is_too_large() {
                    return Ok(None);
                }
            }
        }
    }

    /// The scans of a cancelled request end early, so what they found must not be kept.
    fn ensure_not_cancelled(&self) -> Result<()> {
        if self.reader.is_cancelled() { Err(ApiError::interrupted()) } else { Ok(()) }
    }
}
