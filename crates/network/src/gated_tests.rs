use std::sync::Arc;

use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion};
use cresset_protocol::membership::roster::HubStatus;
use tokio::sync::watch;

use super::{Behaviour, *};
use crate::transport::fixture::Consortium;
use crate::transport::{AuthenticatedPeer, Membership, RosterRelation, Serial, peer_id};

fn hello(consortium: &Consortium) -> AuthenticatedPeer {
    let membership = consortium.membership();
    let hub = &consortium.roster.hubs[1];
    AuthenticatedPeer {
        hub: hub.id,
        key: hub.tls_keys[0],
        certificate: Serial::default(),
        version: membership.versions.max,
        roster: RosterRelation::Same,
        roster_version: membership.version,
        roster_digest: membership.digest,
        authentication_key: hub.authentication_key.clone(),
        limited: false,
    }
}

/// A distinct inbound route for each `number`.
fn route(number: usize) -> ConnectionRoute {
    let address = |port| format!("/ip4/192.0.2.1/tcp/{port}").parse().unwrap();
    ConnectionRoute::Accepted { local: address(1), remote: address(number + 2) }
}

fn gated(membership: Membership, hellos: &[&AuthenticatedPeer]) -> (FullSessionsOnly<dummy::Behaviour>, PeerId) {
    let sessions = CompletedHellos::default();
    for (number, hello) in hellos.iter().enumerate() {
        sessions.insert(route(number), (*hello).clone());
    }
    let (_sender, reader) = watch::channel(Arc::new(membership));
    (FullSessionsOnly::new(dummy::Behaviour, sessions, reader), peer_id(&hellos[0].key))
}

/// The hello ended under one roster, and the node has another when the connection is established.
#[test]
fn a_finished_hello_is_judged_by_the_roster_of_its_admission() {
    let mut consortium = Consortium::found(3);
    let before = hello(&consortium);
    let mut admit = |change: &mut dyn FnMut(&mut Consortium)| {
        consortium.roster.version.0 += 1;
        change(&mut consortium);
        let (mut gated, peer) = gated(consortium.membership(), &[&before]);
        gated.admit_connection(peer, ConnectionId::new_unchecked(1), &route(0)).ok()
    };
    assert!(admit(&mut |_| {}) == Some(SessionAccess::Full), "a mere advance ends nothing");
    assert!(admit(&mut |c| c.roster.hubs[1].status = HubStatus::Suspended).is_none());
    assert!(admit(&mut |c| c.roster.hubs[1].status = HubStatus::Removed).is_none());
    assert!(admit(&mut |c| c.roster.hubs[1].status = HubStatus::Active) == Some(SessionAccess::Full));
    let own = consortium.roster.hubs[1].clone();
    let other = consortium.roster.hubs[2].clone();
    let mut with = |change: &dyn Fn(&mut Consortium)| {
        change(&mut consortium);
        let (mut gated, peer) = gated(consortium.membership(), &[&before]);
        let gate = gated.admit_connection(peer, ConnectionId::new_unchecked(1), &route(0)).ok();
        consortium.roster.hubs[1] = own.clone();
        gate
    };
    assert!(with(&|c| c.roster.hubs[1].authentication_key = other.authentication_key.clone()).is_none());
    assert!(with(&|c| c.roster.hubs[1].tls_keys = vec![cresset_protocol::ids::SpkiDigest([1; 32])]).is_none());
    assert!(with(&|c| c.roster.hubs[1].id = HubId([0xee; 16])).is_none());
    assert!(with(&|_| {}) == Some(SessionAccess::Full));
    // After a rollback to an older roster, as in a roster conflict, the session no longer matches.
    assert!(with(&|c| c.roster.version = RosterVersion(before.roster_version.0 - 1)).is_none());
}

#[test]
fn a_limited_session_ends_when_a_new_hello_would_be_full() {
    let mut consortium = Consortium::found(2);
    let full = hello(&consortium);
    let suspended = AuthenticatedPeer { limited: true, ..full.clone() };
    assert!(!suspended.stands(&consortium.membership()), "reinstated");
    let ahead = AuthenticatedPeer {
        roster: RosterRelation::PeerAhead,
        roster_version: RosterVersion(full.roster_version.0 + 1),
        ..suspended.clone()
    };
    assert!(ahead.stands(&consortium.membership()), "we have not caught up");
    consortium.roster.version.0 += 1;
    let caught_up = consortium.membership();
    let disputed = AuthenticatedPeer { roster_digest: RosterDigest([0xdd; 32]), ..ahead.clone() };
    assert!(disputed.stands(&caught_up), "a twin stays limited");
    let same = AuthenticatedPeer { roster_digest: caught_up.digest, ..ahead };
    assert!(!same.stands(&caught_up));
    consortium.roster.version.0 += 1;
    assert!(!same.stands(&consortium.membership()), "suspended by the peer's roster, and reinstated by the next");
}

/// An attacker with a hub's TLS key and its replaced authentication key connects at the same time as the hub.
#[test]
fn each_connection_is_judged_by_its_own_hello() {
    let consortium = Consortium::found(3);
    let full = hello(&consortium);
    let roster_version = RosterVersion(full.roster_version.0 - 1);
    let thief = AuthenticatedPeer { limited: true, roster: RosterRelation::PeerBehind, roster_version, ..full.clone() };
    for (first, gates) in [
        (&thief, [SessionAccess::Limited, SessionAccess::Full]),
        (&full, [SessionAccess::Full, SessionAccess::Limited]),
    ] {
        let second = if first == &thief { &full } else { &thief };
        let (mut gated, peer) = gated(consortium.membership(), &[first, second]);
        let mut admit =
            |number| gated.admit_connection(peer, ConnectionId::new_unchecked(number), &route(number)).unwrap();
        assert_eq!([admit(0), admit(1)], gates);
        let denied = gated.admit_connection(peer, ConnectionId::new_unchecked(2), &route(0)).unwrap_err();
        assert!(denied.downcast_ref::<OutdatedHelloError>().is_some(), "a hello counts once");
    }
}

/// `request_response` may route a request to any connection that it has seen.
#[tokio::test]
async fn a_refused_connection_takes_no_requests() {
    let mut consortium = Consortium::found(2);
    let known = hello(&consortium);
    let peer = peer_id(&known.key);
    let consortium_id = consortium.membership().consortium;
    for is_refused in [false, true] {
        if is_refused {
            consortium.roster.hubs[1].status = HubStatus::Suspended;
            consortium.roster.version.0 += 1;
        }
        let sessions = CompletedHellos::default();
        sessions.insert(route(0), known.clone());
        let (_sender, reader) = watch::channel(Arc::new(consortium.membership()));
        let mut all = Behaviour::new(&consortium_id, sessions, reader).unwrap();
        all.allowed.allow_peer(peer);
        let ConnectionRoute::Accepted { local, remote } = route(0) else { unreachable!() };
        let id = ConnectionId::new_unchecked(1);
        match all.handle_established_inbound_connection(id, peer, &local, &remote) {
            Ok(_) => assert!(!is_refused),
            Err(denied) => assert!(is_refused && denied.downcast_ref::<OutdatedHelloError>().is_some()),
        }
        assert_eq!(all.roster.is_connected(&peer), !is_refused);
    }
}
