//! A whole node sends its card to hubs that do not run.

use cresset_protocol::ids::Binding;
use cresset_protocol::log::manifest::EndReason;
use cresset_protocol::log::public::{CloseShare, PublicShare};
use cresset_protocol::membership::roster::HubStatus;
use cresset_provenance::AppendResponse;

use super::*;
use crate::startup::fixture::TestHub;
use crate::state::orders::OperatorDecision;
use crate::sync::tests::change_roster_entry;
use crate::tables::Table;

/// Replaces the card without notifying the background task, so that only the test sends it.
fn put(sync: &Replicator, seconds: u64, card: &[u8]) {
    let now = sync.log.now();
    assert!(sync.store.put_contacts(&sync.me, UnixSeconds(now.0 + seconds), now, card).unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_releases_nothing_still_destroys_the_card_before() {
    let alone = TestHub::start(|_| ()).await;
    let sync = &alone.services.sync;
    put(sync, 0, b"call Alice");
    send_own_card(sync).unwrap();
    let sent = load_delivery_state(sync).unwrap().envelopes;
    let is_held = || sent.iter().any(|header| sync.store.envelopes.holds_envelope(header).unwrap());
    assert!(is_held());

    let order = OperatorDecision { uid: 1_000, at: sync.log.now(), reason: "odd traffic".into() };
    sync.membership.update_restrictions(sync.log.now(), |brake| brake.releases = Some(order)).unwrap();
    send_own_card(sync).unwrap();
    assert!(is_held(), "it is still the newest");
    put(sync, 1, b"call nobody");
    send_own_card(sync).unwrap();
    assert!(!is_held());
}

/// Regression: the list of envelopes doubled with each attempt, until it was too long to read.
#[tokio::test(flavor = "multi_thread")]
async fn a_try_that_fails_adds_its_own_envelopes_only() {
    let alone = TestHub::start(|_| ()).await;
    let sync = &alone.services.sync;
    put(sync, 0, b"call Alice");
    send_own_card(sync).unwrap();
    // Pretend that the other hubs have just joined, and close the log so that appends fail.
    let nobody = ContactCardDeliveryState { to: BTreeSet::new(), ..load_delivery_state(sync).unwrap() };
    Table::ContactCards.open(&sync.store).set_cbor("", &nobody).unwrap();
    let maker = LeafMaker { consortium: &sync.log.consortium, log: &sync.log.id, time: sync.log.now(), urgent: false };
    let kind = KindTag;
    let suite = Suite::Hybrid2026;
    let reason = EndReason::Planned;
    let close = PublicShare::Close(CloseShare { kind, suite, reason, successor: None, destruction: None });
    let end =
        sync.log.writer.append_and_wait(vec![maker.build_public_leaf(&close, Binding([0; 32])).unwrap()], Lane::Normal);
    assert!(matches!(end, AppendResponse::Signed { .. } | AppendResponse::Pending { .. }), "{end:?}");

    for tries in 1..=8 {
        assert!(matches!(send_own_card(sync), Err(ContactsError::NotWritten(_))));
        assert_eq!(load_delivery_state(sync).unwrap().envelopes.len(), 1 + tries);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_card_is_destroyed_after_sixty_days_or_when_its_hub_leaves() {
    let alone = TestHub::start(|_| ()).await;
    let sync = &alone.services.sync;
    let roster = sync.membership.snapshot().roster.clone();
    let [silent, leaving] = ["EE", "LU"].map(|country| roster.find(country).unwrap().id);
    let now = sync.log.now();
    for (hub, days) in [(silent, 61), (leaving, 59)] {
        let issued = UnixSeconds(now.0 - days * SECONDS_PER_DAY);
        assert!(sync.store.put_contacts(&hub, issued, now, b"call Alice").unwrap());
    }
    let holders = || -> Vec<HubId> { sync.store.contacts().unwrap().iter().map(|held| held.hub).collect() };

    erase_stale_cards(sync).unwrap();
    assert_eq!(holders(), [leaving]);

    change_roster_entry(&alone, leaving, |entry| entry.status = HubStatus::Left);
    erase_stale_cards(sync).unwrap();
    assert!(holders().is_empty());
}
