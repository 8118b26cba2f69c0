//! Benchmarks submitting one large event over HTTPS against parsing and serialising its JSON.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Serialize;
use serde_json::Value;

use super::{compute_percentile_ms, events};
use crate::misp::client::Client;

const ROUNDS: usize = 3;
/// Chosen not to collide with the event numbers of other benchmarks.
const FIRST_EVENT: usize = 10_000_000;

/// Medians.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct LargeEventBenchResults {
    pub(crate) attributes: usize,
    /// Until the hub has signed it and responded.
    pub(crate) published_ms: f64,
    pub(crate) json_ms: f64,
}

pub(super) async fn measure_large_event_publishing(
    client: &Client,
    attributes: usize,
) -> Result<LargeEventBenchResults> {
    let mut published = Vec::<Duration>::new();
    let mut json = Vec::new();
    for round in 0..ROUNDS {
        let event = events::build_event(FIRST_EVENT + round, attributes, None);
        let began = Instant::now();
        std::hint::black_box(serde_json::to_vec(&serde_json::from_str::<Value>(&event)?)?);
        json.push(began.elapsed());
        let began = Instant::now();
        client.push_event(event).await?;
        published.push(began.elapsed());
    }
    Ok(LargeEventBenchResults {
        attributes,
        published_ms: compute_percentile_ms(&mut published, 50)?,
        json_ms: compute_percentile_ms(&mut json, 50)?,
    })
}
