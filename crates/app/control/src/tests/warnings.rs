//! What a hub without connections says about its releases and deadlines.

use cresset_api::output::publish::PublishText;
use cresset_cli::deadlines::DeadlineKind;
use cresset_crypto::Verifier;
use cresset_hub::lifecycle::renewal::request::{RenewalOptions, prepare_renewal};
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::RosterBody;
use cresset_tasks::block_in_place;

use super::intake::{EVENT, event, publish};
use crate::fixture::TestNode;
use crate::objects;

#[tokio::test(flavor = "multi_thread")]
async fn a_release_to_an_absent_hub_is_reported_as_queued() {
    const QUEUED: &str = "queued for LU, which is not connected";
    let hub = TestNode::start(|_| ()).await;
    for (line, verb) in [("--to LU --dry-run", "would be"), ("--to LU --hold 0", "is"), ("--to LU --hold 0", "is")] {
        let text = PublishText::default()
            .format_object(&publish(&hub.control, event(1_700_000_000, "tlp:red", 3), line).await);
        assert!(text.contains(&format!("It {verb} {QUEUED}.")), "{text}");
    }
    // Entries without an object fill more than the first page of the outbox.
    for (_, mut filler) in hub.services.store.queues.deliveries(100).unwrap().into_iter().cycle().take(200) {
        filler.index = None;
        hub.services.store.queues.put_delivery(&filler).unwrap();
    }
    let hub = hub.restart().await;
    let shown = objects::commands::render_object(
        &hub.control.objects.wait_for_and_load_object(EVENT, Default::default()).await.unwrap(),
        false,
    );
    assert!(shown.contains(&format!("NOT DELIVERED: {QUEUED}")), "{shown}");
    let warnings = hub.control.status.collect_status().await.unwrap().warnings.join("\n");
    assert!(warnings.contains(&format!("1 object {QUEUED}: {EVENT}")), "{warnings}");
    assert!(warnings.contains("EE ee.hub.example is not connected"), "{warnings}");

    let queues = &hub.services.store.queues;
    for (number, delivery) in queues.deliveries(1_000).unwrap() {
        queues.finish_delivery(&delivery.to, number).unwrap();
    }
    assert!(hub.control.objects.wait_for_and_load_object(EVENT, Default::default()).await.unwrap().queued.is_empty());

    // The recipient may have lost its copy since, so the same file is delivered again.
    assert_eq!(publish(&hub.control, event(1_700_000_000, "tlp:red", 3), "--to LU --hold 0").await.queued.len(), 1);
    for (number, delivery) in queues.deliveries(1_000).unwrap() {
        queues.finish_delivery(&delivery.to, number).unwrap();
    }
    assert!(hub.control.objects.wait_for_and_load_object(EVENT, Default::default()).await.unwrap().queued.is_empty());

    // A new entry is found after the earlier ones were examined.
    publish(&hub.control, event(1_700_000_100, "tlp:red", 3), "--to LU --hold 0").await;
    assert_eq!(hub.control.objects.wait_for_and_load_object(EVENT, Default::default()).await.unwrap().queued.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_warns_before_and_after_the_roster_expires() {
    let hub = TestNode::start(|_| ()).await;
    let status = &hub.control.status;
    let left = status.collect_status().await.unwrap().roster_expires - status.log.now().0;
    for (seconds, text) in [(left - 3_600, "the roster expires on"), (20 * 86_400, "the roster expired on")] {
        hub.pass(seconds);
        let warnings = status.collect_status().await.unwrap().warnings;
        assert!(warnings.iter().any(|warning| warning.starts_with(text)), "{warnings:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_listed_key_falls_due_at_the_end_of_its_lifetime() {
    use DeadlineKind::{AuthenticationKey, EncryptionKeys, LogKeyPair, RecoveryKey, TlsKey};

    let hub = TestNode::start(|_| ()).await;
    let log = &hub.services.log;
    let founded = log.now().0;
    let list_days = || {
        let deadlines = hub.control.status.collect_deadlines();
        [LogKeyPair, AuthenticationKey, TlsKey, EncryptionKeys, RecoveryKey].map(|kind| {
            let deadline = deadlines.iter().find(|deadline| deadline.kind == kind).unwrap();
            (deadline.at - founded + SECONDS_PER_DAY / 2) / SECONDS_PER_DAY
        })
    };
    assert_eq!(list_days(), [366, 366, 366, 366, 1_830]);

    hub.pass(10 * SECONDS_PER_DAY);
    let options = RenewalOptions { log: true, encryption: true, tls: true, ..Default::default() };
    let prepared = block_in_place(|| prepare_renewal(&hub.services.lifecycle, &options)).unwrap();
    let roster = log.membership.snapshot().roster.clone();
    let request = RenewalRequest::from_bytes(&prepared.request).unwrap();
    let renewal = request.check(&roster, log.now(), &Verifier).unwrap();
    let mut body = RosterBody { predecessors: vec![roster.digest()], issued: log.now(), ..roster.body().clone() };
    body.version.0 += 1;
    let entry = body.hubs.iter_mut().find(|entry| entry.id == log.me).unwrap();
    renewal.apply(entry, UnixSeconds(log.now().0 + 7 * SECONDS_PER_DAY));
    assert!(hub.adopt_roster(&hub.signed_roster(&body)).unwrap());

    // Twelve months follow the first, and the keys that stayed keep their dates.
    assert_eq!(list_days(), [383, 366, 376, 13 * 31, 1_830]);
}
