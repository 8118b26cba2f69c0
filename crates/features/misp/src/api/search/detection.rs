//! Applies the hub's decision on detection to the attributes of a search, and MISP's parameters for decaying scores.

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_hub::detection::{Decision, Detector, Exclusion, Model, RECOMMENDED_MIN_SCORE, SCORE_MAX};
use cresset_interop::indicator::Indicator;
use cresset_interop::misp::server::{Criteria, CriteriaError, Fields, Scope, ServedEvent, is_true};
use cresset_provenance::StoreError;
use serde_json::{Value, json};

use super::form::{Form, Format};
use crate::api::params::one_or_many;
use crate::reader::EventReader;

/// The parameters of [`Decay`].
pub(super) const PARAMETERS: [&str; 6] =
    ["includeDecayScore", "excludeDecayed", "decayingModel", "modelOverrides", "score", "includeFullModel"];

/// The only model.
const MODEL_ID: u64 = 1;
const MODEL_NAME: &str = "Cresset detection score";

/// What a search asks about scores.
pub(super) struct Decay {
    /// Whether attributes get a `decay_score`.
    pub(super) is_shown: bool,
    excludes_decayed: bool,
    with_full_model: bool,
    model: Model,
    threshold: f64,
}

impl Decay {
    pub(super) fn of(params: &Fields) -> Result<Self, CriteriaError> {
        let models = given(params, "decayingModel").map(one_or_many).unwrap_or_default();
        if !models.iter().all(|model| number(model).is_some_and(|id| id == 0.0 || id == MODEL_ID as f64)) {
            return Err(CriteriaError::Invalid(
                "decayingModel",
                "1, the only model here; change it with `modelOverrides`",
            ));
        }
        let mut model = Model::DEFAULT;
        let mut threshold = f64::from(RECOMMENDED_MIN_SCORE);
        let overrides =
            given(params, "modelOverrides").map(|it| it.as_object().ok_or_else(invalid_override)).transpose()?;
        let positive = |value: &Value| number(value).filter(|number| *number > 0.0).ok_or_else(invalid_override);
        for (name, value) in overrides.into_iter().flatten().filter(|(_, value)| !value.is_null()) {
            match name.as_str() {
                "lifetime" => model.lifetime_days = positive(value)?,
                "decay_speed" => model.decay_speed = positive(value)?,
                "default_base_score" => model.base_score = score(value).ok_or_else(invalid_override)?,
                "threshold" => threshold = score(value).ok_or_else(invalid_override)?,
                // MISP accepts it as an override and ignores it, too.
                "base_score_config" => {}
                _ => return Err(invalid_override()),
            }
        }
        if let Some(value) = given(params, "score") {
            threshold = score(value).ok_or(CriteriaError::Invalid("score", "a number from 0 to 100"))?;
        }
        let excludes_decayed = is_true(params.get("excludeDecayed"));
        Ok(Self {
            is_shown: excludes_decayed || is_true(params.get("includeDecayScore")),
            excludes_decayed,
            with_full_model: is_true(params.get("includeFullModel")),
            model,
            threshold,
        })
    }

    fn has_decayed(&self, decision: &Decision) -> bool {
        decision.assessment.exclusion(0).is_some() || decision.assessment.score_by(&self.model) < self.threshold
    }

    /// The `decay_score` of an attribute: a list with one entry for each model.
    fn shown(&self, decision: &Decision) -> Value {
        let Model { base_score, lifetime_days, decay_speed } = self.model;
        let id = MODEL_ID.to_string();
        let model = match self.with_full_model {
            true => json!({
                "id": id, "name": MODEL_NAME, "formula": "Polynomial", "enabled": true,
                "parameters": {
                    "lifetime": lifetime_days, "decay_speed": decay_speed, "threshold": self.threshold,
                    "default_base_score": base_score, "base_score_config": [],
                },
            }),
            false => json!({ "id": id, "name": MODEL_NAME }),
        };
        json!([{
            "score": decision.assessment.score_by(&self.model), "base_score": self.model.base(decision.assessment.hubs),
            "decayed": self.has_decayed(decision), "DecayingModel": model,
        }])
    }
}

/// A parameter, unless it has one of the values that clients send for "none".
fn given<'f>(params: &'f Fields, name: &str) -> Option<&'f Value> {
    params.get(name).filter(|value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        _ => true,
    })
}

fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().parse::<f64>().ok()).filter(|number| number.is_finite())
}

fn score(value: &Value) -> Option<f64> {
    number(value).filter(|score| (0.0..=f64::from(SCORE_MAX)).contains(score))
}

fn invalid_override() -> CriteriaError {
    let expected = "an object with `lifetime` in days and `decay_speed` above 0, `threshold` and `default_base_score` from 0 to 100";
    CriteriaError::Invalid("modelOverrides", expected)
}

/// Takes out of events what a search for detection must not find, and adds scores.
pub(super) struct Screen<'a> {
    reader: &'a EventReader<'a>,
    detector: Detector<'a>,
    criteria: &'a Criteria,
    form: &'a Form,
    feeds_detection: bool,
}

impl<'a> Screen<'a> {
    /// `None` if the search has no use for one.
    pub(super) fn new(
        reader: &'a EventReader<'a>,
        criteria: &'a Criteria,
        form: &'a Form,
    ) -> Result<Option<Self>, StoreError> {
        let feeds_detection = form.format.is_for_detection() || criteria.asks_for_indicators();
        if !(feeds_detection || form.without_listed || form.decay.is_shown) {
            return Ok(None);
        }
        let detector = if form.decay.is_shown { reader.detector()?.with_scores() } else { reader.detector()? };
        Ok(Some(Self { reader, detector, criteria, form, feeds_detection }))
    }

    /// Changes a portion of an event.
    pub(super) fn apply(&self, portion: &mut ServedEvent) -> Result<(), StoreError> {
        self.change(&self.decisions(portion)?, portion);
        Ok(())
    }

    /// The same, which copies a portion only if it changes.
    pub(super) fn applied<'e>(&self, mut portion: Cow<'e, ServedEvent>) -> Result<Cow<'e, ServedEvent>, StoreError> {
        let decisions = self.decisions(&portion)?;
        if decisions.values().any(|decision| self.has_scores() || self.leaves_out(decision)) {
            self.change(&decisions, portion.to_mut());
        }
        Ok(portion)
    }

    fn change(&self, decisions: &HashMap<String, Decision>, portion: &mut ServedEvent) {
        portion.retain(|element| !decisions.get(uuid_of(element)).is_some_and(|decision| self.leaves_out(decision)));
        if self.has_scores() {
            self.add_scores(portion.fields_mut(), decisions);
        }
    }

    fn has_scores(&self) -> bool {
        self.form.decay.is_shown && matches!(self.form.format, Format::Json | Format::Csv)
    }

    /// The decisions on the attributes that may be in the result, by UUID.
    fn decisions(&self, portion: &ServedEvent) -> Result<HashMap<String, Decision>, StoreError> {
        // An event or an object is returned with attributes that do not match.
        let is_whole = self.form.scope != Scope::Attributes;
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

    fn leaves_out(&self, decision: &Decision) -> bool {
        let is_unfit = match decision.exclusion {
            // Context is in a result only if the request asks for it.
            None | Some(Exclusion::NotForDetection) => false,
            Some(Exclusion::Benign) => self.feeds_detection || self.form.without_listed,
            Some(_) => self.feeds_detection,
        };
        is_unfit || (self.form.decay.excludes_decayed && self.form.decay.has_decayed(decision))
    }

    fn add_scores(&self, element: &mut Fields, decisions: &HashMap<String, Decision>) {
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
