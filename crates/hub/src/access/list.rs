//! Lists of objects, answered from the catalog's indexes and summaries.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::grant::ReadGrant;
use super::handle::ObjectHandle;
use super::open::AuthorisedView;
use super::reader::{ReadExtent, Reader};
use crate::catalog::{CandidateOrder, Query, SearchTerm, TermMatcher, ValueMatches};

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
