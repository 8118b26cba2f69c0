//! Lists visible objects from the catalog's indexes and summaries: by query, by value, or by the time they were stored.

use std::collections::BTreeSet;

use cresset_interop::alert::{MESSAGE_MEDIA_TYPE, Message, MessageKind};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::{FormatCategory, category};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::{ReadExtent, Reader, ScanStep};
use crate::catalog::{
    BEGINNING_UNITS, CandidateOrder, Query, SearchTerm, TermMatcher, TimePosition, TimelineQuery, ValueMatches,
    is_leading_or_metadata_unit,
};

const BATCH_MIN: usize = 8;
const BATCH_MAX: usize = 128;

/// An object that a principal sees.
#[derive(Clone)]
pub struct VisibleObject {
    /// Its current version.
    pub handle: ObjectHandle,
    /// The parts that the principal may see.
    pub grant: ReadGrant,
}

/// Metadata that a principal may see without opening the object. Fields that policy hides or modifies are omitted.
#[derive(Debug, PartialEq, Eq)]
pub struct ObjectDescription<'a> {
    /// Its title, shortened.
    pub title: Option<&'a str>,
    /// Tags on the object as a whole.
    pub tags: Vec<&'a str>,
    /// Name and identifier of the creating organisation, if stated. `None` unless the whole object is visible.
    pub creator: Option<(&'a str, Option<&'a str>)>,
}

impl<'a> Reader<'a> {
    /// The objects that the principal sees and whose visible part matches a query, in UUID order. To page, continue after the last UUID.
    ///
    /// Objects are opened only to confirm the query's terms.
    pub fn list<'r>(
        &'r self,
        query: &'r Query,
    ) -> impl Iterator<Item = Result<VisibleObject, StoreError>> + use<'r, 'a> {
        let matcher = TermMatcher::new(&query.terms);
        let any_of = query.terms.concat();
        let check_candidate = move |handle: Result<ObjectHandle, StoreError>| {
            let handle = handle?;
            let Some(grant) = self.resolve_visibility(&handle)?.grant() else { return Ok(None) };

            // The index also matches hidden units and older versions, so confirm the match.
            let count = query.terms.len();
            if count > 0 {
                let Some(view) = self.open_matching_elements_unlogged(&handle, grant.clone(), &any_of)? else {
                    return Ok(None);
                };
                if self.find_matching_value_indexes(&view, &matcher, count).len() != count {
                    return Ok(None);
                }
            }
            Ok(Some(VisibleObject { handle, grant }))
        };

        self.scan_candidates(query).map(check_candidate).filter_map(Result::transpose)
    }

    /// The current version of each object that may match a query, in UUID order, for gateways that match on their own rendering.
    ///
    /// The result includes hidden objects and matches in hidden units, so check visibility before serving anything. It never falls
    /// back to an older version if the current one is withdrawn or marked more strictly.
    pub fn scan_candidates(
        &self,
        query: &Query,
    ) -> impl Iterator<Item = Result<ObjectHandle, StoreError>> + use<'_, 'a> {
        let mut query = query.clone();
        query.format = self.media_type.map(str::to_owned).or(query.format);
        let records = self.access.catalog.scan(&query).take_while(|_| !self.is_cancelled());
        let covered = records.filter(|record| !record.as_ref().is_ok_and(|record| !self.covers_format(record)));
        covered.map(|record| record.map(ObjectHandle::from))
    }

    /// Title, tags and creator from the object's summary. Logs the read if they are TLP:RED.
    pub fn describe_and_log_red_read<'g>(
        &self,
        handle: &ObjectHandle,
        grant: &'g ReadGrant,
    ) -> Result<ObjectDescription<'g>, StoreError> {
        let summary = &grant.profile.summary;
        let title = grant.shows_class_unredacted(summary.title_class).then_some(summary.title.as_str());
        let tags = summary.tags.iter().filter(|tag| tag.on_container && grant.shows_class_unredacted(tag.class));
        self.log_read_if_red(grant.shows_tlp_red_metadata(), handle)?;
        self.record_read(handle, grant, ReadExtent::Line);
        let creator = grant.shows_all_unchanged().then_some((summary.source_name.as_str(), summary.source.as_deref()));
        Ok(ObjectDescription { title, tags: tags.map(|tag| tag.name.as_str()).collect(), creator })
    }

    /// For each value, which is a group of alternative terms, up to `limit` results in UUID order. `match_view` returns one for each
    /// value that the visible part of an object has. A match says something about the content, so it is logged as a read if the
    /// object shows TLP:RED. The view may be [partial](Self::open_matching).
    pub fn find_with_matcher<T>(
        &self,
        values: &[Vec<SearchTerm>],
        limit: usize,
        match_view: impl FnMut(AuthorisedView, &TermMatcher<'_>) -> Result<Vec<(usize, T)>, StoreError>,
    ) -> Result<Vec<ValueMatches<T>>, StoreError> {
        self.find_others_with_matcher(values, limit, &BTreeSet::new(), match_view)
    }

    /// Like [`Self::find_with_matcher`], without the objects that are `known` already.
    pub fn find_others_with_matcher<T>(
        &self,
        values: &[Vec<SearchTerm>],
        limit: usize,
        known: &BTreeSet<ObjectUuid>,
        mut match_view: impl FnMut(AuthorisedView, &TermMatcher<'_>) -> Result<Vec<(usize, T)>, StoreError>,
    ) -> Result<Vec<ValueMatches<T>>, StoreError> {
        let any_of = values.concat();
        self.access.catalog.find_matches_per_value(values, limit, CandidateOrder::Uuid, |records, matcher| {
            let wanted =
                records.into_iter().filter(|record| self.covers_format(record) && !known.contains(&record.object.uuid));
            let handles = Vec::from_iter(wanted.map(ObjectHandle::from));

            let mut results = Vec::new();
            for (handle, mut opened) in handles.iter().zip(self.open_small_objects(&handles)?) {
                // The batch skips an object that is large or shows TLP:RED.
                if opened.is_none()
                    && let Some(grant) = self.resolve_visibility(handle)?.grant()
                {
                    opened = self.open_matching_elements_unlogged(handle, grant, &any_of)?;
                }
                let Some(authorised) = opened else { continue };

                let is_red = authorised.grant().strictest_tlp() == Tlp::Red;
                let matches = match_view(authorised, matcher)?;
                self.log_read_if_red(is_red && !matches.is_empty(), handle)?;
                results.extend(matches);
            }

            // `None` ends the search.
            if self.is_cancelled() { Ok(None) } else { Ok(Some(results)) }
        })
    }

    /// The indexes of the matcher's `count` values that occur in the visible units.
    pub fn find_matching_value_indexes(
        &self,
        authorised: &AuthorisedView,
        matcher: &TermMatcher<'_>,
        count: usize,
    ) -> BTreeSet<usize> {
        let schema = self.access.schema_of(authorised.view());
        let mut numbers = BTreeSet::new();
        for unit in authorised.view().units().iter() {
            numbers.extend(matcher.match_unit(schema, &unit));
            if numbers.len() == count {
                break;
            }
        }
        numbers
    }
}

/// A timeline query, with what is derived from it once for all objects.
struct TimelineSearch<'q> {
    timeline: &'q TimelineQuery,
    matcher: TermMatcher<'q>,
    /// The terms of all groups.
    any_of: Vec<SearchTerm>,
    /// The number of groups of alternative terms. An object must match each group.
    group_count: usize,
    seeks_value: bool,
    seeks_topic: bool,
    /// Whether a match in the first units of a large object saves opening the rest.
    tries_beginning: bool,
}

impl<'q> TimelineSearch<'q> {
    fn new(timeline: &'q TimelineQuery) -> Self {
        let groups = &timeline.query.terms;
        let any_of = groups.concat();
        Self {
            timeline,
            matcher: TermMatcher::new(groups),
            group_count: groups.len(),
            seeks_value: any_of.iter().any(|term| matches!(term, SearchTerm::Value(_))),
            seeks_topic: any_of.iter().any(|term| matches!(term, SearchTerm::Topic(_))),
            tries_beginning: timeline.accepts_beginning && !any_of.iter().all(SearchTerm::is_indexed_per_unit),
            any_of,
        }
    }

    fn has_terms(&self) -> bool {
        self.group_count > 0
    }

    /// Whether the beginning of an object is enough. Not for STIX: only the whole bundle tells if it is a catalogue.
    fn may_search_leading_units_only(&self, handle: &ObjectHandle) -> bool {
        self.tries_beginning && handle.media_type() != Some(STIX_MEDIA_TYPE)
    }
}

impl ObjectHandle {
    /// Its place in a [`TimelineQuery`].
    pub fn timeline_position(&self) -> TimePosition {
        TimePosition { stored: self.stored, uuid: self.object.uuid }
    }

    /// Whether the object is auxiliary (receipts, messages, sightings, private matching) rather than [content](FormatCategory::Content).
    pub fn is_auxiliary(&self) -> bool {
        self.media_type().is_some_and(|media_type| category(media_type) != FormatCategory::Content)
    }
}

impl Reader<'_> {
    /// Visits the visible objects that match, until `visit` breaks. `expected` is a hint for the batch size.
    /// [References](ObjectHandle::is_auxiliary) are skipped, except for [answers](Self::is_searchable_answer) in a query for a value.
    /// Anonymous objects never match an origin filter, and [catalogues](Self::detect_and_remember_catalogue) no query with a topic.
    ///
    /// Objects are opened only to confirm the query's terms, and `visit` then gets the view. Such a match is logged as a read if the
    /// object shows TLP:RED.
    pub fn visit_timeline(
        &self,
        timeline: &TimelineQuery,
        expected: usize,
        mut visit: impl FnMut(VisibleObject, Option<AuthorisedView>) -> ScanStep,
    ) -> Result<(), StoreError> {
        let search = TimelineSearch::new(timeline);
        let mut scan = self.access.catalog.scan_by_time(timeline)?;

        while !self.is_cancelled()
            && let Some(records) = scan.next_batch(expected.clamp(BATCH_MIN, BATCH_MAX))?
        {
            let handles = self.select_timeline_candidates(&search, records);

            // Read ahead for the whole batch: the small objects if there are terms to confirm, or else only the summaries.
            let (small_views, _prefetch) = if search.has_terms() {
                (self.open_small_objects(&handles)?, None)
            } else {
                let uuids = Vec::from_iter(handles.iter().map(|handle| handle.object.uuid));
                (Vec::new(), Some(self.access.prefetch_current_versions(&uuids)))
            };

            let mut small_views = small_views.into_iter();
            for handle in handles {
                let opened = small_views.next().flatten();
                let Some((object, view)) = self.match_candidate(&search, handle, opened)? else { continue };
                if visit(object, view)?.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Checks an object that the search index has suggested, since the index knows nothing about access rights.
    /// Returns the object if the reader may see it and it really matches, with its content if that was read. `view`
    /// is the content, if the caller has loaded it already.
    fn match_candidate(
        &self,
        search: &TimelineSearch<'_>,
        handle: ObjectHandle,
        mut view: Option<AuthorisedView>,
    ) -> Result<Option<(VisibleObject, Option<AuthorisedView>)>, StoreError> {
        // Find out which parts the reader may see (the grant). Content that was loaded ahead brings its grant
        // along.
        let grant = match &view {
            Some(view) => Some(view.grant().clone()),
            None => self.resolve_visibility(&handle)?.grant(),
        };
        let Some(grant) = grant else { return Ok(None) };
        if !self.passes_timeline_filters(search, &handle, &grant)? {
            return Ok(None);
        }

        // The index also matches hidden units and older versions, so confirm the match.
        if search.has_terms() {
            view = self.open_for_search(search, &handle, &grant, view)?;
            if !view.as_ref().is_some_and(|view| self.is_search_match(search, view)) {
                return Ok(None);
            }

            // Only a confirmed hit counts as a read, which for TLP:RED must be logged.
            self.log_read_if_red(grant.strictest_tlp() == Tlp::Red, &handle)?;
        }

        Ok(Some((VisibleObject { handle, grant }, view)))
    }

    /// Applies the filters that need only an object's record.
    fn select_timeline_candidates(&self, search: &TimelineSearch<'_>, records: Vec<ObjectRecord>) -> Vec<ObjectHandle> {
        let TimelineQuery { formats, skip, .. } = search.timeline;
        let mut handles = Vec::new();
        for record in records {
            let has_format = formats.is_empty() || formats.contains(&record.format);
            if !self.covers_format(&record) || !has_format {
                continue;
            }

            let handle = ObjectHandle::from(record);
            let is_listed = !handle.is_auxiliary() || (search.seeks_value && self.may_be_searchable_answer(&handle));
            if is_listed && !skip.contains(&handle.timeline_position()) {
                handles.push(handle);
            }
        }
        handles
    }

    /// Whether an object passes a search's filters for TLP label, origin, date and topic. They are judged by
    /// `grant`, the parts that this reader may see, so that a filter cannot reveal anything hidden.
    fn passes_timeline_filters(
        &self,
        search: &TimelineSearch<'_>,
        handle: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<bool, StoreError> {
        let TimelineQuery { query, tlps, reported, .. } = search.timeline;

        // An empty list accepts any label. Otherwise the strictest visible label must be listed.
        if !tlps.is_empty() && !tlps.contains(&grant.strictest_tlp()) {
            return Ok(false);
        }

        // Matching a filter by origin would reveal where an anonymous object comes from.
        if !query.origins.is_empty() && grant.is_anonymous() {
            return Ok(false);
        }

        if let Some(period) = reported
            && !period.contains(&self.load_times(handle, grant)?.reported)
        {
            return Ok(false);
        }

        // A search for a topic, such as a threat actor, skips reference catalogues, which list topics wholesale.
        let is_excluded_catalogue = search.seeks_topic && self.is_known_catalogue(grant);
        Ok(!is_excluded_catalogue)
    }

    /// Decrypts as little of an object as is needed to confirm a search hit, unless it is `opened` already. If a
    /// long report has the search terms in its first parts, and the search allows it, only that beginning is
    /// returned. `grant` says which parts the reader may see. The read is not logged.
    fn open_for_search(
        &self,
        search: &TimelineSearch<'_>,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        mut opened: Option<AuthorisedView>,
    ) -> Result<Option<AuthorisedView>, StoreError> {
        let tries_beginning = search.may_search_leading_units_only(handle);
        if opened.is_none() && tries_beginning {
            opened = self.open_leading_units_unlogged(handle, grant)?;
            opened = opened.filter(|beginning| self.leading_units_match_all_terms(search, beginning));
        }

        // Otherwise open the whole object if the query asks for that, or else only the elements that have a term.
        if opened.is_none() {
            let needs_whole =
                search.timeline.whole_units_max.is_some_and(|max| handle.units <= max || !grant.shows_all_unchanged());
            opened = if needs_whole {
                self.open_without_access_log(handle, grant.clone())?
            } else {
                self.open_matching_elements_unlogged(handle, grant.clone(), &search.any_of)?
            };
        }
        let Some(authorised) = opened else { return Ok(None) };

        // Cut a long view as if only its beginning had been opened. Otherwise differences in ranks and snippets would
        // tell the reader whether anything is hidden.
        let is_long = authorised.view().units().len() > BEGINNING_UNITS;
        if tries_beginning && is_long && self.leading_units_match_all_terms(search, &authorised) {
            let schema = self.access.schema_of(authorised.view());
            return Ok(Some(authorised.truncate_to_leading_units(schema)));
        }
        Ok(Some(authorised))
    }

    /// Whether the visible units match every group of terms, in an object that counts for this search.
    fn is_search_match(&self, search: &TimelineSearch<'_>, authorised: &AuthorisedView) -> bool {
        if search.seeks_topic && self.detect_and_remember_catalogue(authorised) {
            return false;
        }
        if self.find_matching_value_indexes(authorised, &search.matcher, search.group_count).len() < search.group_count
        {
            return false;
        }
        !authorised.handle().is_auxiliary() || self.is_searchable_answer(authorised)
    }

    /// Whether the beginning of a view matches every group of terms.
    fn leading_units_match_all_terms(&self, search: &TimelineSearch<'_>, authorised: &AuthorisedView) -> bool {
        let schema = self.access.schema_of(authorised.view());
        let units = authorised.view().units().iter().enumerate();
        let beginning = units.filter(|(position, unit)| is_leading_or_metadata_unit(schema, *position, unit));
        let matched = BTreeSet::from_iter(beginning.flat_map(|(_, unit)| search.matcher.match_unit(schema, &unit)));
        matched.len() == search.group_count
    }

    /// Whether an object is an answer that counts in this reader's look-ups of values.
    ///
    /// Answers are the only references that say something about their values: a request only asks, and a false-positive report
    /// disputes.
    pub fn is_searchable_answer(&self, authorised: &AuthorisedView) -> bool {
        self.may_be_searchable_answer(authorised.handle())
            && Message::from_view(authorised.view()).is_some_and(|message| message.kind == MessageKind::Answer)
    }

    /// Messages between hubs are for the hub's own organisation.
    fn may_be_searchable_answer(&self, handle: &ObjectHandle) -> bool {
        handle.media_type() == Some(MESSAGE_MEDIA_TYPE) && self.principal().client.kind.is_own()
    }
}
