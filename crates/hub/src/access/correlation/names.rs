//! Finds the newest visible objects that name the same actors, campaigns or malware, under any alias.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_interop::feature::ObjectFeature;
use cresset_interop::topic::Topic;
use cresset_provenance::StoreError;

use super::fingerprint::FeatureKey;
use super::holders::{FeatureHolder, compute_fingerprint};
use crate::access::handle::ObjectHandle;
use crate::access::list::VisibleObject;
use crate::access::open::AuthorisedView;
use crate::access::reader::Reader;
use crate::catalog::{Query, SearchTerm, TimePosition, TimelineQuery};

/// Maximum number of names that are looked up, and of objects that are read for each.
const NAMES_MAX: usize = 16;
const OBJECTS_PER_NAME_MAX: usize = 50;
/// No further object is read once all names together have yielded this many objects or visible units.
const OBJECTS_MAX: usize = 100;
const UNITS_MAX: usize = 20_000;

/// An actor, campaign or malware with the ways in which objects name it.
pub struct EntityTerms {
    /// Its preferred name.
    pub topic: Topic,
    /// Alternatives that find the objects about it.
    pub terms: Vec<SearchTerm>,
}

/// What the names of two objects say about them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameMatch {
    /// Both are about the same actor, campaign or malware.
    SameSubject,
    /// They share no name, or only one that either mentions in passing.
    Inconclusive,
    /// Their actors are known to be different.
    DifferentActors,
    /// Only values are compared, so every shared indicator relates the objects.
    NotCompared,
}

/// The objects that were found by names.
#[derive(Default)]
pub(super) struct NameHolders {
    /// Each with the number of the name that found it.
    pub(super) found: Vec<(FeatureHolder, usize)>,
    pub(super) looked_up: usize,
    /// Whether a limit left out names or objects.
    pub(super) is_cut: bool,
}

impl EntityTerms {
    /// The keys of its spellings.
    pub(super) fn topic_feature_keys(&self) -> Vec<FeatureKey> {
        let key = |term: &SearchTerm| match term {
            SearchTerm::Topic(topic) => Some(FeatureKey::from_feature(&ObjectFeature::Topic(topic.clone()))),
            _ => None,
        };
        self.terms.iter().filter_map(key).collect()
    }
}

impl NameHolders {
    /// Finds the newest visible objects for each name in turn, until a limit on names, objects or units is reached.
    pub(super) fn find(reader: &Reader<'_>, subject: &ObjectHandle, names: &[EntityTerms]) -> Result<Self, StoreError> {
        let visited = BTreeSet::from([subject.timeline_position()]);
        let mut search = NameSearch { reader, subject, holders: Self::default(), visited, units_read: 0 };

        for (number, name) in names.iter().enumerate() {
            let limit = OBJECTS_MAX.min(search.holders.found.len() + OBJECTS_PER_NAME_MAX);
            if number >= NAMES_MAX || search.has_reached_limit(limit) {
                search.holders.is_cut = true;
                break;
            }
            search.add_objects_with_name(number, name, limit)?;
            search.holders.looked_up += 1;
        }
        Ok(search.holders)
    }
}

/// A search in progress, with how much it has read.
struct NameSearch<'r, 'a> {
    reader: &'r Reader<'a>,
    subject: &'r ObjectHandle,
    holders: NameHolders,
    visited: BTreeSet<TimePosition>,
    units_read: usize,
}

impl NameSearch<'_, '_> {
    /// Whether `limit` objects have been found, or too many units read.
    fn has_reached_limit(&self, limit: usize) -> bool {
        self.holders.found.len() >= limit || self.units_read >= UNITS_MAX
    }

    /// Adds the newest objects that have one name, until there are `limit` in all.
    fn add_objects_with_name(&mut self, number: usize, name: &EntityTerms, limit: usize) -> Result<(), StoreError> {
        let timeline = self.build_query(name);
        self.reader.visit_timeline(&timeline, OBJECTS_PER_NAME_MAX, |object, authorised| {
            let Some(authorised) = authorised else { return Ok(ControlFlow::Continue(())) };
            if object.handle.object.uuid == self.subject.object.uuid {
                return Ok(ControlFlow::Continue(()));
            }
            if self.has_reached_limit(limit) {
                self.holders.is_cut = true;
                return Ok(ControlFlow::Break(()));
            }

            self.add_holder(number, object, &authorised);
            Ok(ControlFlow::Continue(()))
        })
    }

    /// The query for whole objects that have a name, except those that an earlier name has found.
    fn build_query(&self, name: &EntityTerms) -> TimelineQuery {
        let query = Query { terms: vec![name.terms.clone()], ..Query::default() };
        TimelineQuery { query, skip: self.visited.clone(), whole_units_max: Some(u64::MAX), ..TimelineQuery::default() }
    }

    /// Records an object that has the name with this number.
    fn add_holder(&mut self, number: usize, object: VisibleObject, authorised: &AuthorisedView) {
        let signature = match self.reader.find_memo(&object.grant) {
            Some(cached) => cached,
            None => Arc::new(compute_fingerprint(self.reader, authorised)),
        };

        self.units_read += authorised.view().units().len();
        self.visited.insert(object.handle.timeline_position());
        self.holders.found.push((FeatureHolder { object, signature }, number));
    }
}
