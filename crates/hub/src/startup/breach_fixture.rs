//! A breached member for tests, so that every output is checked against the same story.

use cresset_interop::Formats;
use cresset_protocol::ids::{HubId, LeafIndex, UnixSeconds};
use cresset_tasks::block_in_place;
use serde_json::json;

use super::HubServices;
use super::fixture::{TestConsortium, replicate};
use crate::quarantine::{QuarantineEffects, QuarantineService};
use crate::state::orders::OperatorDecision;

/// The values that were shared before the breach, sorted.
pub const GENUINE_VALUES: [&str; 3] = ["dropped.example", "genuine.example", "kept.example"];
/// The values after the intruder has changed that event and invented another, sorted.
pub const FORGED_VALUES: [&str; 4] = ["added.example", "invented.example", "kept.example", "planted.example"];

/// EE, after its breach.
pub struct BreachedHub {
    pub services: HubServices,
    /// When the breach began.
    pub since: UnixSeconds,
}

impl BreachedHub {
    /// Starts EE, which gives `holder` the [`GENUINE_VALUES`] and later the [`FORGED_VALUES`].
    pub async fn start(consortium: &TestConsortium, holder: &HubServices) -> Self {
        let services = consortium.start_peer("EE", Formats::default()).await;
        publish(&services, 1, 1, &[(1, "kept.example"), (2, "genuine.example"), (3, "dropped.example")]).await;
        mirror_and_replicate(&services, holder);

        consortium.pass(10);
        let since = holder.log.now();
        publish(&services, 1, 2, &[(1, "kept.example"), (2, "planted.example"), (4, "added.example")]).await;
        publish(&services, 2, 2, &[(1, "invented.example")]).await;
        mirror_and_replicate(&services, holder);
        Self { services, since }
    }

    /// Sets aside at `holder` what came since the breach.
    pub fn quarantine_at(&self, holder: &HubServices) -> QuarantineEffects {
        impose_quarantine(holder, &self.services.log.me, self.since)
    }

    /// Lifts that quarantine.
    pub fn lift_at(&self, holder: &HubServices) {
        lift_quarantine(holder, &self.services.log.me);
    }
}

/// The genuine and forged values that occur in a text, sorted.
pub fn find_breach_values(text: &str) -> Vec<&'static str> {
    let mut values: Vec<_> =
        GENUINE_VALUES.into_iter().chain(FORGED_VALUES).filter(|value| text.contains(value)).collect();
    values.sort_unstable();
    values.dedup();
    values
}

/// Sets aside at `holder` what `origin` has logged since a time.
pub fn impose_quarantine(holder: &HubServices, origin: &HubId, since: UnixSeconds) -> QuarantineEffects {
    let service = QuarantineService::new(holder.publisher.clone(), holder.withdrawals.clone());
    let snapshot = holder.log.membership.snapshot();
    let order = OperatorDecision { uid: 1_001, at: holder.log.now(), reason: "a breach".to_owned() };
    let quarantine = block_in_place(|| service.impose(snapshot.roster.hub(origin).unwrap(), since, order)).unwrap();
    block_in_place(|| service.measure_effects(&quarantine)).unwrap()
}

/// Lifts the quarantine of `origin` at `holder`.
pub fn lift_quarantine(holder: &HubServices, origin: &HubId) {
    let service = QuarantineService::new(holder.publisher.clone(), holder.withdrawals.clone());
    let snapshot = holder.log.membership.snapshot();
    block_in_place(|| service.lift(snapshot.quarantine_of(origin).unwrap())).unwrap();
}

async fn publish(hub: &HubServices, number: u8, version: u64, values: &[(u8, &str)]) {
    let uuid = |element: u8| format!("b4eac4ed-0000-4000-8000-{number:06}{element:06}");
    let timestamp = (1_780_000_000 + version).to_string();
    let attributes = values.iter().map(|(element, value)| {
        json!({ "uuid": uuid(*element), "type": "domain", "category": "Network activity", "to_ids": true,
            "value": value, "timestamp": timestamp, "distribution": "5" })
    });
    let event = json!({ "Event": {
        "uuid": uuid(0), "info": "Beacons", "timestamp": timestamp, "distribution": "3", "published": true,
        "Orgc": { "name": "CERT-EE", "uuid": "b4eac4ed-0000-4000-8000-0000000000ee" },
        "Tag": [{ "name": "tlp:green" }, { "name": "PAP:GREEN" }], "Attribute": Vec::from_iter(attributes),
    }});
    let query = serde_json::from_value(json!({ "lane": "urgent" })).unwrap();
    hub.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
}

fn mirror_and_replicate(from: &HubServices, to: &HubServices) {
    let log = from.log.id;
    to.store.logs.register_log(&log, from.log.origin.as_str(), b"manifest").unwrap();
    let size = to.store.logs.log_size(&log).unwrap().0;
    let entries = from.store.logs.entries(&log, size..u64::MAX).unwrap();
    to.store.logs.commit_mirror(&log, LeafIndex(size), &entries, None, &[]).unwrap();
    block_in_place(|| replicate(from, to));
}
