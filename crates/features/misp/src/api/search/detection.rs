//! Filters and scores search results by the hub's detection rules and MISP's decay parameters.

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_hub::access::ObjectHandle;
use cresset_hub::detection::{DetectionDecision, ExclusionReason, IndicatorAssessor};
use cresset_interop::indicator::Indicator;
use cresset_interop::misp::server::{Fields, RestSearchScope, SearchCriteria, ServedEvent};
use cresset_provenance::StoreError;
use serde_json::Value;

use super::output_options::{ReturnFormat, SearchOutputOptions};
use crate::reader::EventReader;

/// Removes attributes that are unfit for detection from search results, and adds decay scores.
pub(super) struct DetectionResultFilter<'a> {
    reader: &'a EventReader<'a>,
    detector: IndicatorAssessor<'a>,
    criteria: &'a SearchCriteria,
    form: &'a SearchOutputOptions,
    feeds_detection: bool,
}

impl<'a> DetectionResultFilter<'a> {
    /// Returns `None` if the search needs neither filtering nor scores.
    pub(super) fn new(
        reader: &'a EventReader<'a>,
        criteria: &'a SearchCriteria,
        form: &'a SearchOutputOptions,
    ) -> Result<Option<Self>, StoreError> {
        let feeds_detection = form.format.is_for_detection() || criteria.asks_for_indicators();
        if !(feeds_detection || form.without_listed || form.decay.is_shown) {
            return Ok(None);
        }
        let detector = if form.decay.is_shown { reader.detector()?.with_scores() } else { reader.detector()? };
        Ok(Some(Self { reader, detector, criteria, form, feeds_detection }))
    }

    /// Filters and scores a portion of an event in place.
    pub(super) fn apply(&self, portion: &mut ServedEvent) -> Result<(), StoreError> {
        self.change(&self.decisions(portion)?, portion);
        Ok(())
    }

    /// Like `apply`, but clones the portion only if it changes.
    pub(super) fn applied<'e>(&self, mut portion: Cow<'e, ServedEvent>) -> Result<Cow<'e, ServedEvent>, StoreError> {
        let decisions = self.decisions(&portion)?;
        if decisions.values().any(|decision| self.has_scores() || self.leaves_out(decision)) {
            self.change(&decisions, portion.to_mut());
        }
        Ok(portion)
    }

    /// Like `apply`, for attributes that were read without rendering their event.
    pub(super) fn retain(&self, handle: &ObjectHandle, found: &mut Vec<Indicator>) -> Result<(), StoreError> {
        let mut decisions = self.detector.decide_each(Some(handle), found)?.into_iter();
        found.retain(|_| decisions.next().is_some_and(|decision| !self.leaves_out(&decision)));
        Ok(())
    }

    fn change(&self, decisions: &HashMap<String, DetectionDecision>, portion: &mut ServedEvent) {
        portion.retain(|element| !decisions.get(uuid_of(element)).is_some_and(|decision| self.leaves_out(decision)));
        if self.has_scores() {
            self.add_scores(portion.fields_mut(), decisions);
        }
    }

    fn has_scores(&self) -> bool {
        self.form.decay.is_shown && matches!(self.form.format, ReturnFormat::Json | ReturnFormat::Csv)
    }

    /// Decides, by attribute UUID, whether each candidate attribute is fit for detection.
    fn decisions(&self, portion: &ServedEvent) -> Result<HashMap<String, DetectionDecision>, StoreError> {
        // Event and object results also include their non-matching attributes.
        let is_whole = self.form.scope != RestSearchScope::Attributes;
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
        let handle = self.reader.visible_handle(portion.uuid())?;
        Ok(uuids.into_iter().zip(self.detector.decide_each(handle.as_ref(), &indicators)?).collect())
    }

    fn leaves_out(&self, decision: &DetectionDecision) -> bool {
        let is_unfit = match decision.exclusion {
            // Attributes without `to_ids` are only in a result if the request asked for them, so keep them.
            None | Some(ExclusionReason::NotForDetection) => false,
            Some(ExclusionReason::Benign) => self.feeds_detection || self.form.without_listed,
            Some(_) => self.feeds_detection,
        };
        is_unfit || (self.form.decay.excludes_decayed && self.form.decay.has_decayed(decision))
    }

    fn add_scores(&self, element: &mut Fields, decisions: &HashMap<String, DetectionDecision>) {
        for object in members(element, "Object") {
            self.add_scores(object, decisions);
        }
        for attribute in members(element, "Attribute") {
            if let Some(decision) = decisions.get(uuid_of(attribute)) {
                attribute.insert("decay_score".to_owned(), self.form.decay.shown(decision));
            }
        }
    }
}

fn uuid_of(element: &Fields) -> &str {
    element.get("uuid").and_then(Value::as_str).unwrap_or_default()
}

fn members<'f>(element: &'f mut Fields, list: &str) -> impl Iterator<Item = &'f mut Fields> + use<'f> {
    element.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

#[cfg(test)]
mod tests;
