//! Destroys expired audience keys, own and received.

use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_provenance::StoreError;

use crate::log::LocalLog;

/// One pass over all logs. An unreadable log keeps its keys and does not block the others.
pub fn destroy_expired_keys(local: &LocalLog) {
    for (log, known) in local.membership.snapshot().directory.logs() {
        match expire_keys_of_log(local, log, known.live) {
            Ok(0) | Err(StoreError::UnknownLog { .. }) => {}
            Ok(count) => tracing::info!(log = %known.origin, count, "expired audience keys are destroyed"),
            Err(error) => tracing::warn!(log = %known.origin, %error, "cannot expire audience keys"),
        }
    }
}

fn expire_keys_of_log(local: &LocalLog, log: &LogId, can_grow: bool) -> Result<usize, StoreError> {
    let now = local.confirmed_now();
    let size = local.store.logs.log_size(log)?;
    // Use the owner's clock, and only if the mirror is complete: a hub that was offline still has envelopes to decrypt.
    let followed = match local.store.logs.head(log)? {
        Some(head) if size < head.head.size => UnixSeconds(0),
        _ if *log == local.id || !can_grow => now,
        head => head.map_or(UnixSeconds(0), |head| head.timestamp.min(now)),
    };
    local.store.expire_audience_keys(&local.consortium, log, followed, now)
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::ObjectUuid;
    use cresset_provenance::keys::{AUDIENCE_GRACE_S, AUDIENCE_LIFE_S};
    use serde_json::json;

    use crate::publish::request::PublishQuery;
    use crate::startup::fixture::TestHub;

    const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";

    async fn publish(alone: &TestHub, timestamp: &str) {
        let event = json!({ "Event": {
            "uuid": EVENT, "info": "Beacons", "timestamp": timestamp, "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "type": "ip-dst", "category": "Network activity", "value": "203.0.114.7" }],
        } });
        let caller = Some(1_001);
        let event = event.to_string().into_bytes();
        alone.services.publisher.publish(caller, event, PublishQuery::default()).await.unwrap();
    }

    /// After a round of expiry: the serial of each own key, and whether it is retired.
    fn keys(alone: &TestHub) -> Vec<(u64, bool)> {
        let local = &alone.services.log;
        super::destroy_expired_keys(local);
        let held = local.store.keys.audiences(&local.id).unwrap();
        held.iter().map(|(_, info)| (info.serial.0, info.destroy_after.is_some())).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn own_keys_expire_while_objects_stay_and_serials_ascend() {
        let alone = TestHub::start(|_| ()).await;
        publish(&alone, "1").await;
        assert_eq!(keys(&alone), [(1, false)]);

        let jump_s = (AUDIENCE_LIFE_S + AUDIENCE_GRACE_S).cast_signed();
        alone.shift_wall_clock(jump_s);
        assert_eq!(keys(&alone), [(1, false)]);
        alone.shift_wall_clock(-jump_s);

        alone.pass(AUDIENCE_LIFE_S + AUDIENCE_GRACE_S - 1);
        assert_eq!(keys(&alone), [(1, true)]);
        alone.pass(1);
        assert_eq!(keys(&alone), []);

        let alone = alone.restart().await;
        let stored =
            alone.services.log.store.objects.object_versions(&ObjectUuid::parse_hyphenated(EVENT).unwrap()).unwrap();
        assert!(alone.services.catalog.open(&stored[0].object).unwrap().is_some());
        publish(&alone, "2").await;
        assert_eq!(keys(&alone), [(2, false)]);
    }
}
