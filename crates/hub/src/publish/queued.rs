//! The recipients that a release has not reached. Every report of a publish, alert or attachment takes them from here.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::attachment::ATTACHMENT_MEDIA_TYPE;
use cresset_policy::DeliveryMode;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::queues::Delivery;
use serde::{Deserialize, Serialize};

use super::{PlannedPublish, Publisher};
use crate::log::outbox;

/// Failed attempts that are normal, because a delivery can overtake its leaf.
const USUAL_ATTEMPTS: u32 = 3;

crate::states! {
    /// Why a recipient may not have an object yet.
    QueueReason {
        /// It has no session with this hub, and no other hub can pass the object on.
        NotConnected = "not-connected",
        /// It has no session with this hub, but may fetch the object from another one.
        Indirect = "indirect",
        /// It is connected, and the delivery is under way.
        Sending = "sending",
        /// It is connected, but has rejected the delivery or repeatedly failed to acknowledge it.
        NotAccepted = "not-accepted",
        /// This hub has not signed the release yet.
        Unsigned = "unsigned",
    }
}

/// A recipient for which an object is queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedRecipient {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Why it waits.
    pub reason: QueueReason,
}

/// One clause for each reason, such as `queued for LU, which is not connected`.
pub fn describe_recipients(queued: &[QueuedRecipient]) -> Vec<String> {
    let reasons = [
        (QueueReason::NotConnected, "not connected"),
        (QueueReason::Indirect, "not connected; another hub may pass it on"),
        (QueueReason::Sending, "yet to acknowledge it"),
        (QueueReason::NotAccepted, "connected, but not accepting the delivery"),
        (QueueReason::Unsigned, "not getting it until this hub signs its log; see `cresset status`"),
    ];
    let clause = |(reason, text): (QueueReason, &str)| {
        let hubs = queued.iter().filter(|hub| hub.reason == reason);
        let mut countries: Vec<&str> = hubs.map(|hub| hub.country.as_str()).collect();
        countries.sort_unstable();
        let verb = if countries.len() == 1 { "is" } else { "are" };
        (!countries.is_empty()).then(|| format!("queued for {}, which {verb} {text}", countries.join(", ")))
    };
    reasons.into_iter().filter_map(clause).collect()
}

impl Publisher {
    /// The recipients of a plan that are not connected now.
    pub(super) fn find_disconnected_recipients(&self, planned: &PlannedPublish) -> Vec<QueuedRecipient> {
        let connected = self.connected_hubs();
        // The content of an attachment comes only from its origin.
        let has_relay = !connected.is_empty() && planned.parsed.object.media_type != ATTACHMENT_MEDIA_TYPE;
        let away = planned.plan.hubs.iter().filter(|hub| !connected.contains(&hub.hub));
        away.filter_map(|hub| {
            let view = planned.plan.views.get(hub.view?)?;
            let is_relayed = has_relay && view.carriage == DeliveryMode::Audience;
            let reason = if is_relayed { QueueReason::Indirect } else { QueueReason::NotConnected };
            Some(QueuedRecipient { country: hub.country.to_string(), domain: hub.domain.clone(), reason })
        })
        .collect()
    }

    /// Lists the objects sent directly to a hub (TLP:RED) that it has not acknowledged yet, so that operators can
    /// see who is still missing them. There is one entry for each hub and reason, such as "not connected". Former
    /// members are left out.
    pub fn list_waiting_deliveries(&self) -> Result<Vec<(QueuedRecipient, BTreeSet<ObjectUuid>)>, StoreError> {
        let connected = self.connected_hubs();
        let snapshot = self.membership.snapshot();
        let mut waiting = BTreeMap::new();
        let mut indexes = self.outbox_indexes.lock();

        // A cached index for each hub saves rereading its outbox. It is used only once the log is open for signing,
        // because until then recovery may cut the log and renumber the deliveries.
        let is_numbering_stable = self.log.is_gate_open();

        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.status.in_standing()) {
            let deliveries = self.list_deliveries_with_cache(&mut indexes, hub.id, is_numbering_stable)?;

            // Group the hub's objects by the reason why they wait.
            for (object, delivery) in deliveries {
                let reason = classify_delivery(&delivery, connected.contains(&hub.id));
                let (_, objects) = waiting.entry((hub.domain.clone(), reason.name())).or_insert_with(|| {
                    let country = hub.country.to_string();
                    (QueuedRecipient { country, domain: hub.domain.clone(), reason }, BTreeSet::new())
                });
                objects.insert(object);
            }
        }
        Ok(waiting.into_values().collect())
    }

    /// Lists the deliveries in a hub's outbox. Its cached index is kept only while their numbering is stable.
    fn list_deliveries_with_cache(
        &self,
        indexes: &mut BTreeMap<HubId, outbox::OutboxIndex>,
        hub: HubId,
        is_numbering_stable: bool,
    ) -> Result<Vec<(ObjectUuid, Delivery)>, StoreError> {
        let cached = indexes.remove(&hub);
        if !is_numbering_stable {
            return outbox::OutboxIndex::default().refresh_and_list_object_deliveries(&self.log, &hub);
        }

        let mut index = cached.unwrap_or_default();
        let deliveries = index.refresh_and_list_object_deliveries(&self.log, &hub)?;
        indexes.insert(hub, index);
        Ok(deliveries)
    }

    /// The recipients that have not acknowledged the direct delivery of some version of an object.
    pub fn find_unacknowledged_recipients(&self, object: &ObjectUuid) -> Result<Vec<QueuedRecipient>, StoreError> {
        let waiting = self.list_waiting_deliveries()?.into_iter();
        Ok(waiting.filter(|(_, objects)| objects.contains(object)).map(|(hub, _)| hub).collect())
    }

    /// A limited session carries only rosters, so it does not count.
    fn connected_hubs(&self) -> BTreeSet<HubId> {
        self.network.full_peers().into_iter().map(|peer| peer.hub).collect()
    }
}

/// Why a direct delivery is still waiting.
fn classify_delivery(delivery: &Delivery, is_connected: bool) -> QueueReason {
    if !is_connected {
        QueueReason::NotConnected
    } else if delivery.next_try == outbox::NEVER || delivery.attempts > USUAL_ATTEMPTS {
        QueueReason::NotAccepted
    } else {
        QueueReason::Sending
    }
}
