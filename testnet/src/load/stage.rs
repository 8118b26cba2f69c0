//! The figures of a benchmark that runs in stages.

use std::time::Instant;

use anyhow::Result;
use serde::Serialize;

/// The results of one stage at one size.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StageResults {
    pub(crate) stage: String,
    pub(crate) figures: Vec<Figure>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
    /// A measurement of the same run or a target, in the same unit, and its description.
    pub(crate) reference: Option<(f64, &'static str)>,
}

impl Figure {
    pub(super) fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Self {
        Self { name: name.into(), value, unit, reference: None }
    }

    pub(super) fn with_reference(self, reference: f64, description: &'static str) -> Self {
        Self { reference: Some((reference, description)), ..self }
    }
}

/// Milliseconds that `work` takes.
pub(super) fn time_ms<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed().as_secs_f64() * 1e3)
}

pub(super) fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples.get(samples.len() / 2).copied().unwrap_or(f64::NAN)
}
