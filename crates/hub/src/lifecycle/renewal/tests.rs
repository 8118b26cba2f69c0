//! Which keys a renewal replaces, and what a copy of the hub from before it can still open.

use std::process::Command;

use cresset_crypto::Verifier;
use cresset_interop::Formats;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::renewal::{CheckedRenewal, RenewalRequest};
use cresset_protocol::membership::roster::{HubEntry, RosterBody};
use cresset_tasks::block_in_place;
use cresset_token::{FileConfig, KeyStoreConfig};
use serde_json::json;

use super::RenewalError;
use super::request::{RenewalOptions, prepare_renewal};
use crate::config::HubConfig;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::withdrawal::tests::{event, id, replicate};

const ENCRYPTION: RenewalOptions = RenewalOptions {
    log: false,
    encryption: true,
    tls: false,
    authentication: false,
    at_once: false,
    recovery_key: None,
    after_leak: false,
    discard_waiting_keys: false,
};
const ALL: RenewalOptions = RenewalOptions { log: true, tls: true, authentication: true, ..ENCRYPTION };
const AFTER_LEAK: RenewalOptions = RenewalOptions { after_leak: true, ..ALL };

/// Makes a request, and checks it as the officers do.
fn request(hub: &TestHub, options: &RenewalOptions) -> Result<CheckedRenewal, RenewalError> {
    let prepared = block_in_place(|| prepare_renewal(&hub.services.lifecycle, options))?;
    let log = &hub.services.log;
    let request = RenewalRequest::from_bytes(&prepared.request).unwrap();
    Ok(request.check(&log.membership.snapshot().roster, log.now(), &Verifier).unwrap())
}

/// Lists the request's keys in the next roster, which `hub` and `others` adopt.
fn list(hub: &TestHub, renewal: &CheckedRenewal, others: &[&HubServices]) {
    let log = &hub.services.log;
    let roster = log.membership.snapshot().roster.clone();
    let mut body = RosterBody {
        predecessors: vec![roster.digest()],
        issued: log.now(),
        expires: in_days(hub, 300),
        ..roster.body().clone()
    };
    body.version.0 += 1;
    let entry = body.hubs.iter_mut().find(|entry| entry.id == log.me).unwrap();
    renewal.apply(entry, in_days(hub, 7));

    let file = RosterFile::from_bytes(&hub.signed_roster(&body)).unwrap();
    for services in others.iter().copied().chain([&hub.services]) {
        assert!(services.log.membership.verify_and_apply_rosters(&file.rosters, log.now()).unwrap());
    }
}

fn own_entry(hub: &TestHub) -> HubEntry {
    let log = &hub.services.log;
    log.membership.snapshot().roster.hub(&log.me).unwrap().clone()
}

fn in_days(hub: &TestHub, days: u64) -> UnixSeconds {
    UnixSeconds(hub.services.log.now().0 + days * SECONDS_PER_DAY)
}

/// The days of the coming year on which senders encrypt to a key that `holder` has.
fn list_readable_days(hub: &TestHub, holder: &HubServices) -> Vec<u64> {
    let held = holder.log.membership.encryption_keys();
    let entry = own_entry(hub);
    let is_readable = |day: &u64| {
        let key = &entry.encryption_key_at(in_days(hub, *day)).unwrap().key;
        held.values().any(|pair| pair.public() == key)
    };
    (0..366).filter(is_readable).collect()
}

/// Copies the hub's data directory and its key store, and runs that copy.
async fn copy_hub(hub: TestHub) -> (TestHub, HubServices) {
    let original = hub.config.clone();
    let KeyStoreConfig::File(token) = &original.keys else { panic!("the fixture has key files") };
    let data_copy = original.data_dir.with_file_name("copy");
    let token_copy = original.data_dir.with_file_name("copy-keys");
    let hub = hub
        .restart_after(|| {
            for (from, to) in [(&original.data_dir, &data_copy), (&token.directory, &token_copy)] {
                assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
            }
        })
        .await;

    let mut config = HubConfig::new(data_copy, KeyStoreConfig::File(FileConfig { directory: token_copy }));
    config.network.listen.clear();
    let copy = hub.start_with_config(&config).await;
    (hub, copy)
}

async fn send(sender: &HubServices, number: u8, label: &str) {
    let recipient = (label == "tlp:red").then_some("AT");
    let query = serde_json::from_value(json!({ "to": recipient, "lane": "urgent" })).unwrap();
    sender.publisher.publish(Some(1_001), event(number, 100, label, label), query).await.unwrap();
}

/// Gives `receiver` all envelopes of `sender`, and returns the numbers of the events that it could open.
fn receive(sender: &HubServices, receiver: &HubServices) -> Vec<u8> {
    replicate(sender, receiver);
    (1..10).filter(|number| !receiver.store.catalog.object_records(&id(*number)).unwrap().is_empty()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_renewal_replaces_the_keys_of_all_later_months() {
    let hub = TestHub::start(|_| ()).await;
    list(&hub, &request(&hub, &ENCRYPTION).unwrap(), &[]);
    hub.pass(40 * SECONDS_PER_DAY);
    let (hub, copy) = copy_hub(hub).await;

    let renewal = request(&hub, &ENCRYPTION).unwrap();
    assert_eq!(request(&hub, &ENCRYPTION).unwrap().body().encryption_keys, renewal.body().encryption_keys);
    list(&hub, &renewal, &[]);

    // The second month ends on day 62.
    assert_eq!(list_readable_days(&hub, &copy), Vec::from_iter(0..22));
    assert_eq!(list_readable_days(&hub, &hub.services).len(), 366);
    assert!(own_entry(&hub).encryption_keys.last().unwrap().active_from >= in_days(&hub, 366 - 31));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_ordinary_renewal_takes_the_place_of_one_after_a_leak() {
    let hub = TestHub::start(|_| ()).await;
    let after_leak = request(&hub, &AFTER_LEAK).unwrap();
    assert!(matches!(request(&hub, &ENCRYPTION), Err(RenewalError::LeakPending)));

    list(&hub, &after_leak, &[]);
    assert!(!request(&hub, &ENCRYPTION).unwrap().body().encryption_keys.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_renewal_begins_now() {
    let hub = TestHub::start(|_| ()).await;
    hub.pass(40 * SECONDS_PER_DAY);
    let renewal = request(&hub, &ENCRYPTION).unwrap();
    assert_eq!(renewal.body().encryption_keys[0].active_from, hub.services.log.now());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_from_before_a_renewal_after_a_leak_opens_nothing_that_is_sent_after_the_roster() {
    let hub = TestHub::start(|_| ()).await;
    let sender = hub.start_peer("EE", Formats::default()).await;

    // The copy gets a year of listed keys, a TLS key that waits for its certificate, the keys of a request that waits
    // for the officers, and the sender's audience key of today.
    list(&hub, &request(&hub, &RenewalOptions { tls: true, ..ENCRYPTION }).unwrap(), &[&sender]);
    let listed = own_entry(&hub);
    let waiting = request(&hub, &ALL).unwrap();
    send(&sender, 1, "tlp:green").await;
    assert_eq!(receive(&sender, &hub.services), [1]);
    let (hub, copy) = copy_hub(hub).await;

    hub.pass(60);
    assert!(matches!(request(&hub, &AFTER_LEAK), Err(RenewalError::KeysWait)));
    let renewal = request(&hub, &RenewalOptions { discard_waiting_keys: true, ..AFTER_LEAK }).unwrap();
    let new = renewal.body();
    let old = waiting.body();
    assert!(new.log.is_some() && new.log != old.log);
    assert!(new.next_tls_key.is_some() && new.next_tls_key != old.next_tls_key);
    assert!(new.next_authentication_key.is_some() && new.next_authentication_key != old.next_authentication_key);

    // Until the roster changes, the copy reads along.
    send(&sender, 2, "tlp:green").await;
    send(&sender, 3, "tlp:red").await;
    assert_eq!(receive(&sender, &copy), [1, 2, 3]);

    list(&hub, &renewal, &[&sender, &copy]);
    assert_ne!(own_entry(&hub).tls_keys, listed.tls_keys);
    assert_eq!(list_readable_days(&hub, &copy), [0; 0]);
    send(&sender, 4, "tlp:green").await;
    send(&sender, 5, "tlp:red").await;
    assert_eq!(receive(&sender, &hub.services), [1, 2, 3, 4, 5]);

    hub.pass(40 * SECONDS_PER_DAY);
    send(&sender, 6, "tlp:green").await;
    assert_eq!(receive(&sender, &hub.services), [1, 2, 3, 4, 5, 6]);
    assert_eq!(receive(&sender, &copy), [1, 2, 3]);
}
