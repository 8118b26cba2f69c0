//! Generates traffic and records delivery times.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::MissedTickBehavior;

use crate::answers::PublishOutput;
use crate::control::ControlConnection;
use crate::fixture;
use crate::topology::HubSite;

/// An honest event counts as delivered to a hub if it arrives within this time, partitions included.
pub(super) const DELIVERY_DEADLINE: Duration = Duration::from_secs(120);

/// The record of a run, shared by its tasks.
#[derive(Clone, Default)]
pub(super) struct Traffic(Arc<Mutex<DeliveryStats>>);

#[derive(Default)]
pub(super) struct DeliveryStats {
    /// When each honest event was handed to its hub, accepted or not.
    submitted: HashMap<String, Instant>,
    /// Delivery latency of each event to each other honest hub.
    pub(super) arrivals: Vec<Duration>,
    /// How many objects each hub lists, by country.
    pub(super) held: HashMap<String, u64>,
    /// Events that their hubs acknowledged.
    pub(super) honest: u64,
    pub(super) flooded: u64,
    /// Publishes that failed, and why the last one did.
    pub(super) failures: u64,
    pub(super) last_failure: Option<String>,
}

/// Deliveries to the flooding hub are not counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Honest,
    Flooder,
}

#[derive(Deserialize)]
struct Page {
    objects: Vec<FeedListEntry>,
    latest: String,
}

#[derive(Deserialize)]
struct FeedListEntry {
    uuid: String,
    own: bool,
}

impl DeliveryStats {
    /// The number of deliveries expected among `hubs` honest hubs.
    pub(super) fn expected_deliveries(&self, hubs: usize) -> usize {
        self.submitted.len() * (hubs - 1)
    }

    pub(super) fn count_timely_deliveries(&self) -> usize {
        self.arrivals.iter().filter(|took| **took <= DELIVERY_DEADLINE).count()
    }
}

impl Traffic {
    pub(super) fn lock_stats(&self) -> MutexGuard<'_, DeliveryStats> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes one event in each period, from `first` until `end`.
    pub(super) async fn publish_periodically(self, site: HubSite, first: Instant, period: Duration, end: Instant) {
        let mut ticks = tokio::time::interval_at(first.into(), period);
        for number in 0_u64.. {
            // Use the scheduled time, so that a slow hub cannot reduce the expected load.
            let due = ticks.tick().await.into_std();
            if due >= end {
                return;
            }
            let (uuid, event) = fixture::small(&format!("{} {number}", site.country));
            self.lock_stats().submitted.insert(uuid, due);
            let published = self.take_count_or_record_failure(publish(&site, &event).await);
            self.lock_stats().honest += published;
        }
    }

    /// Publishes `rate` events each second until `end`, or as many as the hub takes.
    pub(super) async fn publish_at_rate_until(self, site: HubSite, rate: usize, end: Instant) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        for second in 0_u64.. {
            ticks.tick().await;
            if Instant::now() >= end {
                return;
            }
            let published =
                self.take_count_or_record_failure(publish(&site, &build_feed(&format!("flood {second}"), rate)).await);
            self.lock_stats().flooded += published;
        }
    }

    /// Records what a hub stores, until it is dropped.
    pub(super) async fn record_arrivals_until_dropped(self, site: HubSite, role: Role) {
        let mut cursor = "start".to_owned();
        while self.record_arrivals(&site, role, &mut cursor).await.is_err() {
            // What is missed meanwhile counts as late.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn record_arrivals(&self, site: &HubSite, role: Role, cursor: &mut String) -> Result<()> {
        let mut client = ControlConnection::connect(site).await?;
        loop {
            let page: Page = client.get(&format!("/v1/objects?after={cursor}&limit=1000&wait_s=10")).await?;
            *cursor = page.latest;
            let mut tally = self.lock_stats();
            *tally.held.entry(site.country.clone()).or_default() += page.objects.len() as u64;
            for object in page.objects.iter().filter(|object| !object.own && role == Role::Honest) {
                let took = tally.submitted.get(&object.uuid).map(Instant::elapsed);
                tally.arrivals.extend(took);
            }
        }
    }

    fn take_count_or_record_failure(&self, outcome: Result<u64>) -> u64 {
        outcome.unwrap_or_else(|error| {
            let mut tally = self.lock_stats();
            (tally.failures, tally.last_failure) = (tally.failures + 1, Some(format!("{error:#}")));
            0
        })
    }
}

pub(super) fn build_feed(name: &str, events: usize) -> Value {
    json!({ "response": Vec::from_iter((0..events).map(|number| fixture::small(&format!("{name} {number}")).1)) })
}

/// Returns how many objects were released.
pub(super) async fn publish(site: &HubSite, document: &Value) -> Result<u64> {
    let published: PublishOutput =
        ControlConnection::connect(site).await?.post("/v1/publish", serde_json::to_vec(document)?).await?;
    Ok(published.objects.iter().filter(|object| object.release.is_some()).count() as u64)
}
