//! Urgent objects one by one: from the publish call to the moment at which another hub has verified, opened and stored it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::answers::PublishOutput;
use crate::control::ControlConnection;
use crate::figures;
use crate::fixture;
use crate::network::Network;

/// 40 objects a second.
const INTERVAL: Duration = Duration::from_millis(25);
/// Objects left unmeasured, because the first ones also distribute the daily audience key.
const WARM_UP: usize = 5;

/// Latencies measured from the start of the publish call.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Latency {
    /// Samples: one per object and other hub.
    pub(crate) samples: usize,
    /// Signed, with proof, at the publisher.
    pub(crate) acknowledged_p50_ms: f64,
    /// Stored at another hub.
    pub(crate) stored_p50_ms: f64,
    pub(crate) stored_p99_ms: f64,
    /// The token's own part: both signatures of a checkpoint.
    pub(crate) sign_p50_ms: f64,
}

/// Publishes `count` urgent objects one by one, and times the acknowledgement and the arrival at every other hub.
pub(crate) fn measure_urgent_publish_latency(
    runtime: &Runtime,
    network: &Network<'_>,
    publisher: usize,
    count: usize,
) -> Result<Latency> {
    runtime.block_on(async {
        let mut receivers = connect_to_receivers(network, publisher).await?;
        let site = network.hub(publisher).site;
        let mut client = ControlConnection::connect(site).await?;

        let mut samples = LatencySamples::default();
        let mut ticks = tokio::time::interval(INTERVAL);
        for n in 0..WARM_UP + count {
            ticks.tick().await;
            let (acknowledged, stored) = time_publish(&mut client, &mut receivers, n).await?;
            if n >= WARM_UP {
                samples.acknowledged.push(acknowledged);
                samples.stored.extend(stored);
                samples
                    .signed
                    .extend(figures::read_last_signing_ms(site)?.map(|ms| Duration::from_secs_f64(ms / 1_000.0)));
            }
        }
        samples.into_percentiles()
    })
}

/// The times of all publishes after the warm-up.
#[derive(Default)]
struct LatencySamples {
    acknowledged: Vec<Duration>,
    stored: Vec<Duration>,
    signed: Vec<Duration>,
}

impl LatencySamples {
    fn into_percentiles(mut self) -> Result<Latency> {
        Ok(Latency {
            samples: self.stored.len(),
            acknowledged_p50_ms: compute_percentile_ms(&mut self.acknowledged, 50)?,
            stored_p50_ms: compute_percentile_ms(&mut self.stored, 50)?,
            stored_p99_ms: compute_percentile_ms(&mut self.stored, 99)?,
            sign_p50_ms: compute_percentile_ms(&mut self.signed, 50)?,
        })
    }
}

/// Connects to every hub but the publisher.
async fn connect_to_receivers(network: &Network<'_>, publisher: usize) -> Result<Vec<ControlConnection>> {
    let mut receivers = Vec::new();
    for (_, hub) in network.hubs().enumerate().filter(|(n, _)| *n != publisher) {
        receivers.push(ControlConnection::connect(hub.site).await?);
    }
    Ok(receivers)
}

/// Takes one latency sample: publishes a small event with urgent priority at one hub, and watches it arrive at the
/// others. `n` makes the event unique. Returns the time until the publisher acknowledged it, and the time until
/// each receiver had stored it.
async fn time_publish(
    publisher: &mut ControlConnection,
    receivers: &mut Vec<ControlConnection>,
    n: usize,
) -> Result<(Duration, Vec<Duration>)> {
    let (uuid, event) = fixture::small(&format!("urgent {n}"));
    let body = serde_json::to_vec(&event)?;
    let target = format!("/v1/objects/{uuid}?wait_s=60");

    // Ask the receivers for the object before it exists. `wait_s` makes each hold its answer until it has stored it.
    let began = Instant::now();
    let mut waiting = Vec::new();
    for receiver in receivers.drain(..) {
        waiting.push(tokio::spawn(time_arrival(receiver, target.clone(), began)));
    }

    let _: PublishOutput = publisher.post("/v1/publish?lane=urgent", body).await?;
    let acknowledged = began.elapsed();

    // Each task hands its connection back for the next object.
    let mut stored = Vec::new();
    for waiter in waiting {
        let (receiver, arrived) = waiter.await??;
        receivers.push(receiver);
        stored.push(arrived);
    }
    Ok((acknowledged, stored))
}

/// Waits for the response to `target`, and returns the connection with the time since `began`.
async fn time_arrival(
    mut receiver: ControlConnection,
    target: String,
    began: Instant,
) -> Result<(ControlConnection, Duration)> {
    let _: Value = receiver.get(&target).await?;
    Ok((receiver, began.elapsed()))
}

/// Returns a percentile in milliseconds.
pub(crate) fn compute_percentile_ms(samples: &mut [Duration], percent: usize) -> Result<f64> {
    samples.sort();
    let at = samples.len() * percent / 100;
    let sample = samples.get(at.min(samples.len().saturating_sub(1))).context("nothing was measured")?;
    Ok(sample.as_secs_f64() * 1_000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_of_the_sorted_samples() {
        let mut samples: Vec<Duration> = (1..=100).rev().map(Duration::from_millis).collect();
        assert_eq!(compute_percentile_ms(&mut samples, 50).unwrap(), 51.0);
        assert_eq!(compute_percentile_ms(&mut samples, 99).unwrap(), 100.0);
        assert!(compute_percentile_ms(&mut [], 50).is_err());
    }
}
