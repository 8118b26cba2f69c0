//! Destroys the audience keys, own and received, whose time is over.

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_provenance::StoreError;

use crate::parts::Parts;

/// One round over all logs. A log that cannot be read keeps its keys and holds up no other.
pub(crate) fn run(parts: &Parts) {
    for (log, known) in parts.membership.snapshot().directory.logs() {
        match expire(parts, log, known.live) {
            Ok(0) | Err(StoreError::UnknownLog { .. }) => {}
            Ok(count) => tracing::info!(log = %known.origin, count, "expired audience keys are destroyed"),
            Err(error) => tracing::warn!(log = %known.origin, %error, "cannot expire audience keys"),
        }
    }
}

fn expire(parts: &Parts, log: &LogId, can_grow: bool) -> Result<usize, StoreError> {
    let (now, size) = (parts.now(), parts.store.log_size(log)?);
    // By the owner's clock, and only as far as its leaves are here: a hub that was away still has envelopes to fetch.
    let followed = match parts.store.head(log)? {
        Some(head) if size < head.head.size => UnixSeconds(0),
        _ if *log == parts.log || !can_grow => now,
        head => head.map_or(UnixSeconds(0), |head| head.timestamp.min(now)),
    };
    parts.store.expire_audience_keys(&parts.consortium, log, followed, now)
}

#[cfg(test)]
mod tests {
    use cresset_provenance::keys::{AUDIENCE_GRACE_S, AUDIENCE_LIFE_S};
    use serde_json::json;

    use crate::api::socket::Caller;
    use crate::api::types::{ObjectQuery, PublishQuery};
    use crate::startup::fixture::TestNode;

    const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

    async fn publish(alone: &TestNode, timestamp: &str) {
        let event = json!({ "Event": {
            "uuid": EVENT, "info": "Beacons", "timestamp": timestamp, "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "type": "ip-dst", "category": "Network activity", "value": "203.0.114.7" }],
        } });
        let (caller, event) = (Caller { uid: Some(1_001) }, event.to_string().into_bytes());
        alone.node.hub.publish(caller, event, PublishQuery::default()).await.unwrap();
    }

    /// After a round of expiry: the serial of each own key, and whether it is retired.
    fn keys(alone: &TestNode) -> Vec<(u64, bool)> {
        let parts = &alone.node.parts;
        super::run(parts);
        let held = parts.store.audiences(&parts.log).unwrap();
        held.iter().map(|(_, info)| (info.serial.0, info.destroy_after.is_some())).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn own_keys_expire_while_objects_stay_and_serials_ascend() {
        let alone = TestNode::start(|_| ()).await;
        publish(&alone, "1").await;
        assert_eq!(keys(&alone), [(1, false)]);
        alone.pass(AUDIENCE_LIFE_S + AUDIENCE_GRACE_S - 1);
        assert_eq!(keys(&alone), [(1, true)]);
        alone.pass(1);
        assert_eq!(keys(&alone), []);

        let alone = alone.restart().await;
        alone.node.hub.object(EVENT, ObjectQuery::default()).await.unwrap();
        publish(&alone, "2").await;
        assert_eq!(keys(&alone), [(2, false)]);
    }
}
