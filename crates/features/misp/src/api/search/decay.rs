//! MISP's search parameters for decaying scores.

use cresset_hub::detection::{DecayModel, DetectionDecision, RECOMMENDED_MIN_SCORE, SCORE_MAX};
use cresset_interop::misp::server::{CriteriaError, Fields, is_true};
use serde_json::{Value, json};

use crate::api::params::as_value_list;

pub(super) const PARAMETERS: [&str; 7] = [
    "includeDecayScore",
    "excludeDecayed",
    "decayingModel",
    "modelOverrides",
    "score",
    "includeFullModel",
    "min_score",
];

/// The id of this server's only decay model.
const MODEL_ID: u64 = 1;

const MODEL_NAME: &str = "Cresset detection score";

pub(super) struct DecayOptions {
    /// Whether attributes get a `decay_score`.
    pub(super) is_shown: bool,
    pub(super) excludes_decayed: bool,
    /// Replaces the rule that a text export leaves out stale values.
    pub(super) min_score: Option<u8>,
    with_full_model: bool,
    model: DecayModel,
    threshold: f64,
}

impl DecayOptions {
    /// Parses the decay parameters of a search. They adjust the default model, which is the only one.
    pub(super) fn from_params(params: &Fields) -> Result<Self, CriteriaError> {
        check_model_ids(params)?;
        let excludes_decayed = is_true(params.get("excludeDecayed"));
        let mut options = Self {
            is_shown: excludes_decayed || is_true(params.get("includeDecayScore")),
            excludes_decayed,
            // Such a request brings its own model and threshold.
            min_score: excludes_decayed.then_some(0),
            with_full_model: is_true(params.get("includeFullModel")),
            model: DecayModel::DEFAULT,
            threshold: f64::from(RECOMMENDED_MIN_SCORE),
        };

        if let Some(overrides) = get_non_empty_parameter(params, "modelOverrides") {
            options.apply_overrides(overrides).ok_or_else(invalid_override_error)?;
        }

        // `score` takes precedence over a threshold in the overrides.
        if let Some(value) = get_non_empty_parameter(params, "score") {
            options.threshold = parse_score(value).ok_or(CriteriaError::Invalid("score", "a number from 0 to 100"))?;
        }
        if let Some(value) = get_non_empty_parameter(params, "min_score") {
            let score = parse_score(value).ok_or(CriteriaError::Invalid("min_score", "a number from 0 to 100"))?;
            options.min_score = Some(score.ceil() as u8);
        }
        Ok(options)
    }

    /// Applies `modelOverrides`. Returns `None` if one is unknown or invalid.
    fn apply_overrides(&mut self, overrides: &Value) -> Option<()> {
        let parse_positive = |value: &Value| parse_number(value).filter(|number| *number > 0.0);
        for (name, value) in overrides.as_object()?.iter().filter(|(_, value)| !value.is_null()) {
            match name.as_str() {
                "lifetime" => self.model.lifetime_days = parse_positive(value)?,
                "decay_speed" => self.model.decay_speed = parse_positive(value)?,
                "default_base_score" => self.model.base_score = parse_score(value)?,
                "threshold" => self.threshold = parse_score(value)?,
                // MISP accepts it as an override and ignores it, too.
                "base_score_config" => {}
                _ => return None,
            }
        }
        Some(())
    }

    pub(super) fn has_decayed(&self, decision: &DetectionDecision) -> bool {
        decision.assessment.exclusion_reason(0).is_some()
            || decision.assessment.score_with_model(&self.model) < self.threshold
    }

    /// The `decay_score` of an attribute: a list with one entry for each model.
    pub(super) fn score_to_json(&self, decision: &DetectionDecision) -> Value {
        let DecayModel { base_score, lifetime_days, decay_speed } = self.model;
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
            "score": decision.assessment.score_with_model(&self.model), "base_score": self.model.base_score_for_sources(decision.assessment.sources),
            "decayed": self.has_decayed(decision), "DecayingModel": model,
        }])
    }
}

/// Refuses a search that names a model other than the only one.
fn check_model_ids(params: &Fields) -> Result<(), CriteriaError> {
    let models = get_non_empty_parameter(params, "decayingModel").map(as_value_list).unwrap_or_default();
    if models.iter().all(|model| parse_number(model).is_some_and(|id| id == 0.0 || id == MODEL_ID as f64)) {
        return Ok(());
    }
    Err(CriteriaError::Invalid("decayingModel", "1, the only model here; change it with `modelOverrides`"))
}

/// A parameter, unless it has one of the values that clients send for "none".
fn get_non_empty_parameter<'f>(params: &'f Fields, name: &str) -> Option<&'f Value> {
    params.get(name).filter(|value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        _ => true,
    })
}

fn parse_number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_str()?.trim().parse::<f64>().ok()).filter(|number| number.is_finite())
}

fn parse_score(value: &Value) -> Option<f64> {
    parse_number(value).filter(|score| (0.0..=f64::from(SCORE_MAX)).contains(score))
}

fn invalid_override_error() -> CriteriaError {
    let expected = "an object with `lifetime` in days and `decay_speed` above 0, `threshold` and `default_base_score` from 0 to 100";
    CriteriaError::Invalid("modelOverrides", expected)
}
