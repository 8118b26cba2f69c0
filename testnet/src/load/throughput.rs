//! Bulk: a feed of small objects published while one hub is away, which then catches up.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::answers::PublishOutput;
use crate::control::ControlConnection;
use crate::eventually::poll_until_some;
use crate::figures;
use crate::fixture;
use crate::network::Network;
use crate::topology::HubSite;

/// Objects in one document, as a feed brings them.
const PER_DOCUMENT: usize = 10_000;
/// How long catching up may take.
const DEADLINE: Duration = Duration::from_secs(300);

/// Objects per second.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Throughput {
    pub(crate) objects: usize,
    /// Parsed, decided, encrypted, logged and signed at the publisher.
    pub(crate) published_per_s: f64,
    /// Verified, fetched, opened, decided on and stored at the hub that came back.
    pub(crate) received_per_s: f64,
    /// Its resident memory afterwards, in MiB.
    pub(crate) resident_mib: u64,
}

/// Stops a hub, publishes, starts it again and watches it catch up.
pub(crate) fn measure_publish_and_catch_up(
    runtime: &Runtime,
    network: &mut Network<'_>,
    publisher: usize,
    away: usize,
    count: usize,
) -> Result<Throughput> {
    network.stop_hub(away)?;
    let publish_time = time_bulk_publish(runtime, network, publisher, count)?;
    network.start_stopped_hub(away)?;

    Ok(Throughput {
        objects: count,
        published_per_s: count as f64 / publish_time.as_secs_f64(),
        received_per_s: measure_catch_up(network.hub(away).site, count)?,
        resident_mib: network.pid(away).and_then(figures::read_resident_mib).unwrap_or(0),
    })
}

/// Waits until a hub has received `count` objects, and returns the objects per second.
fn measure_catch_up(site: &HubSite, count: usize) -> Result<f64> {
    // Start timing at the first object, to exclude start-up and connection time.
    let received = || figures::read_received_object_count(site);
    let (first_count, began) = poll_until_some("the first objects", DEADLINE, || match received()? {
        Some(objects) if objects > 0 => Ok(Some((objects, Instant::now()))),
        _ => Ok(None),
    })?;

    let final_count = poll_until_some("all objects", DEADLINE, || match received()? {
        Some(received) if received >= count as u64 => Ok(Some(received)),
        Some(received) => bail!("{received} of {count} objects came"),
        None => Ok(None),
    })?;
    Ok((final_count - first_count) as f64 / began.elapsed().as_secs_f64())
}

/// Publishes `count` objects, and returns the time that the hub took.
pub(super) fn time_bulk_publish(
    runtime: &Runtime,
    network: &Network<'_>,
    publisher: usize,
    count: usize,
) -> Result<Duration> {
    runtime.block_on(async {
        let mut client = ControlConnection::connect(network.hub(publisher).site).await?;
        let mut spent = Duration::ZERO;
        for first in (0..count).step_by(PER_DOCUMENT) {
            let events = (first..count.min(first + PER_DOCUMENT)).map(|n| fixture::small(&format!("bulk {n}")).1);
            let document = serde_json::to_vec(&json!({ "response": events.collect::<Vec<Value>>() }))?;
            let began = Instant::now();
            let _: PublishOutput = client.post("/v1/publish", document).await?;
            spent += began.elapsed();
        }
        Ok(spent)
    })
}
