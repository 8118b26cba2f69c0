//! Compares each peer's clock with ours. A peer's time never replaces ours: it can only confirm it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cresset_protocol::ids::{HubId, UnixSeconds};
use futures::future::join_all;

use crate::behaviour::TIME_PROTOCOL;
use crate::frame;
use crate::handle::{NetworkHandle, RequestError};
use crate::transport::Clock;

const TICK: Duration = Duration::from_millis(500);
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A slower response is discarded, because its delay would look like an offset.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps the offsets in the peer table current until the future is dropped.
pub(crate) async fn track_clock_offsets(network: NetworkHandle, clock: Clock) {
    let mut last_requests = BTreeMap::<HubId, Instant>::new();
    loop {
        tokio::time::sleep(TICK).await;

        // A hub without an entry is due for a measurement.
        last_requests.retain(|hub, requested_at| {
            let interval = if network.clock_offset(hub).is_some() { REFRESH_INTERVAL } else { RETRY_INTERVAL };
            network.peers.get(hub).is_some() && requested_at.elapsed() < interval
        });

        let mut measurements = Vec::new();
        for peer in network.peers() {
            if !peer.limited && !last_requests.contains_key(&peer.hub) {
                last_requests.insert(peer.hub, Instant::now());
                measurements.push(network.fetch_time(peer.hub, &clock));
            }
        }
        join_all(measurements).await;
    }
}

impl NetworkHandle {
    /// Asks `hub` for its time now, and updates [`Self::clock_offset`] by comparing it with `clock`.
    pub async fn fetch_time(&self, hub: HubId, clock: &Clock) -> Result<UnixSeconds, RequestError> {
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, request_time(self, hub)).await;
        let peer_time = response.map_err(|_| RequestError::TimedOut)??;

        let offset = i64::try_from(peer_time.0).unwrap_or(i64::MAX).saturating_sub_unsigned(clock().0);
        self.peers.update_details(hub, |details| details.clock_offset = Some(offset));
        Ok(peer_time)
    }
}

pub(crate) async fn request_time(network: &NetworkHandle, hub: HubId) -> Result<UnixSeconds, RequestError> {
    let mut stream = network.open_stream(hub, TIME_PROTOCOL).await?;
    Ok(frame::read_message(&mut stream).await?)
}
