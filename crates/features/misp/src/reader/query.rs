//! Turns the conditions of a MISP request into a query for the hub's indexes.

use std::collections::BTreeSet;

use cresset_hub::access::{Query, SearchTerm};
use cresset_interop::misp::server::{EventName, IndexFeature, IndexSelection, SearchCriteria};
use cresset_interop::words::NormalisedWords;
use cresset_provenance::StoreError;

use super::EventReader;

impl EventReader<'_> {
    /// Builds a query that returns at least every published event whose visible parts match `selection`.
    pub(crate) fn build_query(&self, selection: &IndexSelection) -> Result<Query, StoreError> {
        // An event must have at least one term of each group.
        let mut terms = Vec::new();
        for features in &selection.required {
            terms.push(self.build_term_group(features)?);
        }

        Ok(Query {
            terms,
            stored: selection.stored_from.map_or(0, |from| from.0)..=selection.stored_to.map_or(u64::MAX, |to| to.0),
            modified_since: selection.modified_from.map_or(0, |from| from.0),
            ..Query::default()
        })
    }

    /// Lists the search terms of which an event has at least one if it has any of `features`.
    fn build_term_group(&self, features: &BTreeSet<IndexFeature>) -> Result<Vec<SearchTerm>, StoreError> {
        let mut group = Vec::new();
        for feature in features {
            self.append_search_terms_for_feature(feature, &mut group)?;
        }

        // Local tags are not indexed, so add their events by UUID.
        let is_wanted = |tag: &String| features.contains(&IndexFeature::Tag(tag.to_lowercase()));
        if features.iter().any(|feature| matches!(feature, IndexFeature::Tag(_))) {
            let tagged = self.local_tags.iter().filter(|(_, tags)| tags.iter().any(is_wanted));
            group.extend(tagged.map(|(event, _)| SearchTerm::Element(*event)));
        }
        Ok(group)
    }

    /// Like [`Self::build_query`], for all filters of a search. Text filters use the word index.
    pub(crate) fn build_search_query(&self, criteria: &SearchCriteria) -> Result<Query, StoreError> {
        let mut query = self.build_query(&criteria.selection())?;
        for phrases in criteria.required_words() {
            // Local tags are not indexed, so add their events by UUID.
            let is_wanted = |tag: &String| phrases.iter().any(|phrase| NormalisedWords::of(tag).contain(phrase));
            let tagged = self.local_tags.iter().filter(|(_, tags)| tags.iter().any(is_wanted));
            let tagged = tagged.map(|(event, _)| SearchTerm::Element(*event));
            query.terms.push(phrases.iter().cloned().map(SearchTerm::Words).chain(tagged).collect());
        }
        Ok(query)
    }

    /// A reader that needs to open only the elements with the values or UUIDs that a search names.
    pub(crate) fn for_attribute_search(&self, criteria: &SearchCriteria) -> Result<Self, StoreError> {
        let Some(features) = criteria.attribute_features() else { return Ok(self.clone()) };
        let mut terms = Vec::new();
        features.iter().try_for_each(|feature| self.append_search_terms_for_feature(feature, &mut terms))?;
        Ok(self.with_element_filter(terms))
    }

    fn append_search_terms_for_feature(
        &self,
        feature: &IndexFeature,
        terms: &mut Vec<SearchTerm>,
    ) -> Result<(), StoreError> {
        match feature {
            IndexFeature::Value(text) => terms.push(SearchTerm::Exact(text.clone())),
            IndexFeature::Tag(name) => terms.push(SearchTerm::Tag(name.clone())),
            IndexFeature::Tlp(tlp) => terms.push(SearchTerm::Tlp(*tlp)),
            IndexFeature::Type(name) => terms.push(SearchTerm::Type(name.clone())),
            IndexFeature::Element(name) => {
                // A number that was never served names nothing.
                if let EventName::Uuid(uuid) = self.events.ids.resolve(*name)? {
                    terms.push(SearchTerm::Element(uuid));
                }
            }
        }
        Ok(())
    }
}
