//! Withdrawals one by one: from the owner's call until the last of the other hubs has stopped serving the object.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde::Serialize;
use serde_json::{Value, json};

use super::compute_percentile_ms;
use crate::control::{ControlConnection, HubErrorResponse};
use crate::fixture;
use crate::network::Network;

pub(super) const HUBS: usize = 10;
const POLL_PERIOD: Duration = Duration::from_millis(20);
const DEADLINE: Duration = Duration::from_secs(60);

/// Milliseconds until every other hub has acted.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct WithdrawalBenchResults {
    pub(super) samples: usize,
    pub(super) hidden_p50_ms: f64,
    pub(super) hidden_p99_ms: f64,
    /// The urgent publish of the same objects.
    pub(super) stored_p50_ms: f64,
    pub(super) stored_p99_ms: f64,
}

/// Publishes and withdraws `count` objects at the first hub, and times how long each takes to reach all others.
pub(super) async fn measure_publish_and_withdrawal_latency(
    network: &Network<'_>,
    count: usize,
) -> Result<WithdrawalBenchResults> {
    let mut others = try_join_all(network.hubs().skip(1).map(|hub| ControlConnection::connect(hub.site))).await?;
    let mut owner = ControlConnection::connect(network.hub(0).site).await?;

    let mut stored = Vec::new();
    let mut hidden = Vec::new();
    for n in 0..count {
        let (uuid, event) = fixture::small(&format!("withdrawn {n}"));
        stored.push(time_publish(&mut owner, &mut others, &uuid, &event).await?);
        hidden.push(time_withdrawal(&mut owner, &mut others, &uuid).await?);
    }

    Ok(WithdrawalBenchResults {
        samples: count,
        hidden_p50_ms: compute_percentile_ms(&mut hidden, 50)?,
        hidden_p99_ms: compute_percentile_ms(&mut hidden, 99)?,
        stored_p50_ms: compute_percentile_ms(&mut stored, 50)?,
        stored_p99_ms: compute_percentile_ms(&mut stored, 99)?,
    })
}

/// Publishes an event, and returns the time until every other hub serves it.
async fn time_publish(
    owner: &mut ControlConnection,
    others: &mut [ControlConnection],
    uuid: &str,
    event: &Value,
) -> Result<Duration> {
    let target = format!("/v1/objects/{uuid}");

    let began = Instant::now();
    owner.post::<Value>("/v1/publish?lane=urgent", serde_json::to_vec(event)?).await?;
    try_join_all(others.iter_mut().map(|hub| wait_for_served_state(hub, &target, true))).await?;
    Ok(began.elapsed())
}

/// Withdraws an object, and returns the time until no other hub serves it.
async fn time_withdrawal(
    owner: &mut ControlConnection,
    others: &mut [ControlConnection],
    uuid: &str,
) -> Result<Duration> {
    let target = format!("/v1/objects/{uuid}");
    let withdrawal = json!({ "object": uuid, "class": "personal-data", "reason": "a benchmark" });

    let began = Instant::now();
    owner.post::<Value>("/v1/withdraw", serde_json::to_vec(&withdrawal)?).await?;
    try_join_all(others.iter_mut().map(|hub| wait_for_served_state(hub, &target, false))).await?;
    Ok(began.elapsed())
}

pub(super) async fn wait_for_served_state(hub: &mut ControlConnection, target: &str, expected: bool) -> Result<()> {
    let began = Instant::now();
    loop {
        let is_served = match hub.get::<Value>(target).await {
            Ok(_) => true,
            Err(error)
                if error.downcast_ref::<HubErrorResponse>().is_some_and(|refusal| refusal.code == "not-found") =>
            {
                false
            }
            Err(error) => return Err(error),
        };
        if is_served == expected {
            return Ok(());
        }
        ensure!(began.elapsed() < DEADLINE, "{target} is still served: {is_served}");
        tokio::time::sleep(POLL_PERIOD).await;
    }
}
