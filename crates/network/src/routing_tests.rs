//! Carriers, dial reports and clock offsets between real swarms.

use std::num::NonZeroU32;
use std::sync::atomic::AtomicBool;

use cresset_protocol::ids::Country;
use cresset_protocol::limits::STREAMS_PER_PEER_MAX;

use super::*;
use crate::transport::CARRIER_ROLE;
use crate::transport::fixture::NOW;

const CARRIER: usize = 2;

async fn until(what: &str, holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("no {what}"));
}

async fn dial_fails(node: &RunningNetwork, hub: HubId, cause: &str) {
    let failure = || node.network.handle.last_dial(&hub).and_then(|dial| dial.failure);
    until(cause, || failure().is_some_and(|failure| failure.contains(cause))).await;
}

/// Two hubs that only dial, and a carrier. `routing` applies to the second hub and the carrier.
fn behind_firewalls(routing: &Routing) -> (Consortium, Vec<RunningNetwork>) {
    let (mut consortium, addresses) = on_loopback(3);
    consortium.roster.hubs[CARRIER].roles.insert(CARRIER_ROLE.to_owned());
    let routed =
        |hub, listen| start_with(consortium.identity(hub), listen, consortium.membership(), clock(), routing.clone());
    let carrier = routed(CARRIER, vec![addresses[CARRIER]]);
    let nodes = vec![start(&consortium, 0, vec![], consortium.membership()), routed(1, vec![]), carrier];
    (consortium, nodes)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_carried_session_delivers_within_its_budget_and_ends_with_the_role() {
    const BYTES_PER_S: u32 = 256 << 10;
    let began = std::time::Instant::now();
    let routing = Routing { carrier_bytes_per_s: NonZeroU32::new(BYTES_PER_S).unwrap(), ..Routing::default() };
    let (mut consortium, nodes) = behind_firewalls(&routing);
    let [first, second, carrier] = [0, 1, CARRIER].map(|hub| consortium.hubs[hub].id);
    let me = &nodes[0].network.handle;
    let other = &nodes[1].network.handle;
    until("carried session", || me.peers().len() == 2 && other.peers().len() == 2).await;
    assert_eq!(
        (me.carrier(&second), other.carrier(&first), me.carrier(&carrier)),
        (Some(carrier), Some(carrier), None)
    );
    let sent = delivery(vec![6; 3 * BYTES_PER_S as usize]);
    assert_eq!(me.deliver(second, &sent).await.unwrap(), DeliveryAck::Stored);
    assert!(began.elapsed() >= Duration::from_secs(2), "only one second's budget is available at once");

    // One end's roster is enough, although the carrier is still willing.
    consortium.roster.version.0 += 1;
    consortium.roster.hubs[CARRIER].roles.clear();
    nodes[1].membership.send_replace(Arc::new(consortium.membership()));
    dial_fails(&nodes[0], second, "its role has not reached").await;
    assert_eq!(me.carrier(&second), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_refuses_carriers_neither_uses_nor_accepts_one() {
    let (consortium, nodes) = behind_firewalls(&Routing { use_carriers: false, ..Routing::default() });
    dial_fails(&nodes[0], consortium.hubs[1].id, "refuses carriers").await;
    dial_fails(&nodes[1], consortium.hubs[0].id, "connection refused").await;
    assert_eq!(nodes[1].network.handle.peers().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_circuit_needs_the_role_and_two_direct_sessions() {
    let (mut consortium, nodes) = behind_firewalls(&Routing::default());
    let [first, second, carrier] = [0, 1, CARRIER].map(|hub| consortium.hubs[hub].id);
    until("sessions", || nodes.iter().all(|node| node.network.handle.peers().len() == 2)).await;
    let refusal = async |from: usize, through: HubId, to: HubId| {
        crate::carrier::request_circuit(&nodes[from].network.handle, through, to).await.unwrap_err().to_string()
    };
    assert!(refusal(CARRIER, second, first).await.contains("its role"));
    consortium.roster.hubs[1].roles.insert(CARRIER_ROLE.to_owned());
    for node in &nodes {
        node.membership.send_replace(Arc::new(consortium.membership()));
    }
    assert!(refusal(CARRIER, second, first).await.contains("not connected"), "the second leg is carried");
    assert!(refusal(0, second, carrier).await.contains("did not open"), "the first leg is carried");
}

#[test]
fn a_carrier_must_be_active_and_in_the_eea() {
    let mut consortium = Consortium::found(4);
    for hub in &mut consortium.roster.hubs[1..] {
        hub.roles.insert(CARRIER_ROLE.to_owned());
    }
    consortium.roster.hubs[1].status = HubStatus::Suspended;
    consortium.roster.hubs[2].jurisdiction = Country::parse("CH").unwrap();
    let membership = consortium.membership();
    assert_eq!([0, 1, 2, 3].map(|hub| membership.may_carry(&consortium.hubs[hub].id)), [false, false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_dial_and_the_clock_offset_are_reported() {
    let (consortium, addresses) = on_loopback(2);
    let [first, second] = [0, 1].map(|hub| consortium.hubs[hub].id);
    let node = start(&consortium, 0, vec![], consortium.membership());
    let me = &node.network.handle;
    dial_fails(&node, second, "connection refused").await;
    let ahead: Clock = Arc::new(|| UnixSeconds(NOW.0 + 1_200));
    let other =
        start_with(consortium.identity(1), vec![addresses[1]], consortium.membership(), ahead, Routing::default());
    until("offsets", || {
        me.clock_offset(&second) == Some(1_200) && other.network.handle.clock_offset(&first) == Some(-1_200)
    })
    .await;
    assert_eq!(
        me.last_dial(&second),
        Some(DialAttempt { address: addresses[1].to_string(), time: NOW, failure: None })
    );
    drop(other);
    until("end of the offset", || me.clock_offset(&second).is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ends_of_an_expired_certificate_name_it() {
    let (consortium, addresses) = on_loopback(2);
    let late: Clock = Arc::new(|| UnixSeconds(NOW.0 + 1_000 * 86_400));
    let other =
        start_with(consortium.identity(1), vec![addresses[1]], consortium.membership(), late, Routing::default());
    let node = start(&consortium, 0, vec![addresses[0]], consortium.membership());
    dial_fails(&node, consortium.hubs[1].id, "refuses this hub's certificate").await;
    dial_fails(&other, consortium.hubs[0].id, "expired or not yet valid").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_task_that_panics_frees_its_slot() {
    static IS_BROKEN: AtomicBool = AtomicBool::new(false);
    let clock: Clock = Arc::new(|| {
        assert!(!IS_BROKEN.load(Ordering::SeqCst), "the test breaks this clock");
        NOW
    });
    let (consortium, addresses) = on_loopback(2);
    let hub = consortium.hubs[1].id;
    let _other =
        start_with(consortium.identity(1), vec![addresses[1]], consortium.membership(), clock, Routing::default());
    let node = start(&consortium, 0, vec![], consortium.membership());
    let me = &node.network.handle;
    until("session", || me.clock_offset(&hub).is_some()).await;
    IS_BROKEN.store(true, Ordering::SeqCst);
    for _ in 0..STREAMS_PER_PEER_MAX {
        // The reset may arrive while the stream is still being opened.
        let error = crate::clocks::request_time(me, hub).await.unwrap_err();
        assert!(matches!(error, RequestError::Stream(FrameError::Io(_)) | RequestError::NotConnected), "{error:?}");
    }
    IS_BROKEN.store(false, Ordering::SeqCst);
    assert_eq!(crate::clocks::request_time(me, hub).await.unwrap(), NOW);
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_direct_path_replaces_the_carrier_without_ending_the_session() {
        let (mut consortium, addresses) = on_loopback(3);
        consortium.roster.hubs[CARRIER].roles.insert(CARRIER_ROLE.to_owned());
        consortium.roster.hubs[0].endpoints.clear();
        consortium.roster.hubs[1].endpoints.clear();
        let mut nodes = start_all(&consortium, &addresses);
        let me = nodes[0].network.handle.clone();
        let other = consortium.hubs[1].id;
        until("carried session", || me.carrier(&other).is_some()).await;
        consortium.set_endpoint(1, addresses[1]);
        nodes[0].membership.send_replace(Arc::new(consortium.membership()));
        until("direct session", || me.carrier(&other).is_none()).await;
        assert_eq!(me.deliver(other, &delivery(vec![1])).await.unwrap(), DeliveryAck::Stored);
        while let Ok(event) = nodes[0].network.events.try_recv() {
            assert_ne!(event, NetworkEvent::PeerDown(other));
        }
    }
}
