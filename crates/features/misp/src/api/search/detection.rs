//! Filters and scores search results by the hub's detection rules and MISP's decay parameters.

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_hub::access::ObjectHandle;
use cresset_hub::detection::{DetectionDecision, ExclusionReason, IndicatorAssessor, Use};
use cresset_interop::indicator::Indicator;
use cresset_interop::misp::served::{Fields, ServedEvent};
use cresset_misp_events::{RestSearchScope, SearchCriteria};
use cresset_provenance::StoreError;
use serde_json::Value;

use super::output_options::{ReturnFormat, SearchOutputOptions};
use crate::reader::EventReader;

/// Removes attributes that are unfit for detection from search results, and adds decay scores.
pub(super) struct DetectionResultFilter<'a> {
    reader: &'a EventReader<'a>,
    detector: IndicatorAssessor<'a>,
    criteria: &'a SearchCriteria,
    options: &'a SearchOutputOptions,
    feeds_detection: bool,
}

impl<'a> DetectionResultFilter<'a> {
    /// Returns `None` if the search needs neither filtering nor scores.
    pub(super) fn new(
        reader: &'a EventReader<'a>,
        criteria: &'a SearchCriteria,
        form: &'a SearchOutputOptions,
    ) -> Result<Option<Self>, StoreError> {
        let has_minimum = form.decay.min_score.is_some_and(|score| score > 0);
        let feeds_detection = form.format.is_for_detection() || criteria.asks_for_indicators() || has_minimum;
        if !(feeds_detection || form.without_listed || form.decay.is_shown) {
            return Ok(None);
        }
        let usage = if form.format == ReturnFormat::Text { Use::Block } else { Use::Detect };
        let detector = reader.create_indicator_assessor(usage, form.decay.min_score)?;
        let detector = if form.decay.is_shown { detector.with_scores() } else { detector };
        Ok(Some(Self { reader, detector, criteria, options: form, feeds_detection }))
    }

    /// Whether it can remove attributes, and not only add scores.
    pub(super) fn may_exclude(&self) -> bool {
        self.feeds_detection || self.options.without_listed || self.options.decay.excludes_decayed
    }

    /// Filters and scores a portion of an event in place.
    pub(super) fn filter_and_score(&self, portion: &mut ServedEvent) -> Result<(), StoreError> {
        self.remove_excluded_and_add_scores(&self.assess_attributes(portion)?, portion);
        Ok(())
    }

    /// Like [`Self::filter_and_score`], but clones the portion only if it changes.
    pub(super) fn filter_and_score_cow<'e>(
        &self,
        mut portion: Cow<'e, ServedEvent>,
    ) -> Result<Cow<'e, ServedEvent>, StoreError> {
        let decisions = self.assess_attributes(&portion)?;
        if decisions.values().any(|decision| self.should_add_scores() || self.is_excluded(decision)) {
            self.remove_excluded_and_add_scores(&decisions, portion.to_mut());
        }
        Ok(portion)
    }

    /// Removes the excluded indicators, for attributes that were read without rendering their event.
    pub(super) fn remove_excluded_indicators(
        &self,
        handle: &ObjectHandle,
        found: &mut Vec<Indicator>,
    ) -> Result<(), StoreError> {
        let mut decisions = self.detector.assess_indicators(Some(handle), found)?.into_iter();
        found.retain(|_| decisions.next().is_some_and(|decision| !self.is_excluded(&decision)));
        Ok(())
    }

    fn remove_excluded_and_add_scores(
        &self,
        decisions: &HashMap<String, DetectionDecision>,
        portion: &mut ServedEvent,
    ) {
        portion.retain(|element| !decisions.get(uuid_of(element)).is_some_and(|decision| self.is_excluded(decision)));
        if self.should_add_scores() {
            self.add_scores(portion.fields_mut(), decisions);
        }
    }

    fn should_add_scores(&self) -> bool {
        self.options.decay.is_shown && matches!(self.options.format, ReturnFormat::Json | ReturnFormat::Csv)
    }

    /// Decides, by attribute UUID, whether each candidate attribute is fit for detection.
    fn assess_attributes(&self, portion: &ServedEvent) -> Result<HashMap<String, DetectionDecision>, StoreError> {
        // Event and object results also include their non-matching attributes.
        let is_whole = self.options.scope != RestSearchScope::Attributes;
        let relevant = portion
            .attributes()
            .filter(|(object, attribute)| is_whole || self.criteria.accept_attribute(portion, *object, attribute));
        let (uuids, indicators): (Vec<String>, Vec<Indicator>) = relevant
            .filter_map(|(object, attribute)| {
                Some((uuid_of(attribute).to_owned(), Indicator::of_misp_attribute(object, attribute)?))
            })
            .unzip();

        if indicators.is_empty() {
            return Ok(HashMap::new());
        }
        let handle = self.reader.find_visible_handle(portion.uuid())?;
        Ok(uuids.into_iter().zip(self.detector.assess_indicators(handle.as_ref(), &indicators)?).collect())
    }

    fn is_excluded(&self, decision: &DetectionDecision) -> bool {
        let is_unfit = match decision.exclusion {
            // Attributes without `to_ids` are only in a result if the request asked for them, so keep them.
            None | Some(ExclusionReason::NotForDetection) => false,
            Some(ExclusionReason::Benign) => self.feeds_detection || self.options.without_listed,
            Some(_) => self.feeds_detection,
        };
        is_unfit || (self.options.decay.excludes_decayed && self.options.decay.has_decayed(decision))
    }

    fn add_scores(&self, element: &mut Fields, decisions: &HashMap<String, DetectionDecision>) {
        for object in list_items_mut(element, "Object") {
            self.add_scores(object, decisions);
        }
        for attribute in list_items_mut(element, "Attribute") {
            if let Some(decision) = decisions.get(uuid_of(attribute)) {
                attribute.insert("decay_score".to_owned(), self.options.decay.score_to_json(decision));
            }
        }
    }
}

fn uuid_of(element: &Fields) -> &str {
    element.get("uuid").and_then(Value::as_str).unwrap_or_default()
}

fn list_items_mut<'f>(element: &'f mut Fields, list: &str) -> impl Iterator<Item = &'f mut Fields> + use<'f> {
    element.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests;
