//! Tests for the order, retries and limits of envelope downloads.

use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId};
use cresset_protocol::limits::{ENVELOPE_RANGE_BYTES_MAX, ENVELOPE_RANGES_PER_REQUEST_MAX};
use cresset_protocol::sync::envelope_queue::{
    EnvelopeQueue, EnvelopeRequest, EnvelopeSource, LeafPosition, QUEUED_PER_ORIGIN_MAX, QueueInput,
    REQUESTS_PER_PEER_MAX, WantedEnvelope,
};

const A: HubId = HubId([1; 16]);
const B: HubId = HubId([2; 16]);

fn envelope(n: u64, bytes: u64) -> WantedEnvelope {
    let leaf = LeafPosition { log: LogId([9; 32]), index: LeafIndex(n) };
    WantedEnvelope { leaf, digest: HeaderDigest([n as u8; 32]), bytes }
}

fn from(origin: HubId) -> EnvelopeSource {
    EnvelopeSource { origin, others: true }
}

fn wanted(n: u64, origin: HubId) -> QueueInput {
    QueueInput::Wanted { envelope: envelope(n, 1_000), source: from(origin) }
}

fn indexes(request: &EnvelopeRequest) -> Vec<u64> {
    request.envelopes.iter().map(|envelope| envelope.leaf.index.0).collect()
}

/// A queue with peers, before anything is wanted.
fn queue(peers: &[HubId]) -> EnvelopeQueue {
    let mut queue = EnvelopeQueue::default();
    peers.iter().for_each(|peer| assert_eq!(queue.step(QueueInput::PeerUp(*peer)), []));
    queue
}

#[test]
fn the_origin_is_asked_first_and_others_after_it_failed() {
    let mut queue = queue(&[A, B]);
    let first = queue.step(wanted(1, B));
    assert_eq!(first, [EnvelopeRequest { peer: B, envelopes: vec![envelope(1, 1_000)] }]);
    let second = queue.step(QueueInput::Answered(first[0].clone()));
    assert_eq!(second, [EnvelopeRequest { peer: A, envelopes: vec![envelope(1, 1_000)] }]);
    assert_eq!(queue.step(QueueInput::Stored(envelope(1, 1_000).leaf)), []);
    assert!(queue.is_empty());
}

/// Envelopes that accumulate during other requests are batched in log order.
#[test]
fn a_request_takes_many_envelopes_in_log_order() {
    let mut queue = queue(&[A]);
    let mut under_way = Vec::new();
    for n in (0..1_000).rev() {
        under_way.extend(queue.step(wanted(n, A)));
    }
    assert_eq!(under_way.len(), REQUESTS_PER_PEER_MAX);
    let next = queue.step(QueueInput::Stored(envelope(999, 0).leaf));
    assert_eq!(next, []);
    for envelope in &under_way[0].envelopes {
        queue.step(QueueInput::Stored(envelope.leaf));
    }
    let next = queue.step(QueueInput::Answered(under_way[0].clone()));
    assert_eq!(indexes(&next[0]), (0..ENVELOPE_RANGES_PER_REQUEST_MAX as u64).collect::<Vec<_>>());
}

#[test]
fn envelopes_that_are_wanted_together_share_requests() {
    let mut queue = queue(&[A]);
    (0..300).for_each(|n| queue.apply(wanted(n, A)));
    let sizes: Vec<usize> = queue.due_requests().iter().map(|request| request.envelopes.len()).collect();
    assert_eq!(sizes, [ENVELOPE_RANGES_PER_REQUEST_MAX, 300 - ENVELOPE_RANGES_PER_REQUEST_MAX]);
    assert_eq!(queue.due_requests(), []);
}

#[test]
fn a_request_stays_within_its_bytes_and_a_large_envelope_is_alone() {
    let check = |sizes: &[u64], first: usize| {
        // Four small requests keep the peer busy while its queue fills.
        let mut queue = queue(&[A]);
        let busy: Vec<_> = (100..104).flat_map(|n| queue.step(wanted(n, A))).collect();
        for (n, bytes) in (0..).zip(sizes) {
            queue.step(QueueInput::Wanted { envelope: envelope(n, *bytes), source: from(A) });
        }
        let requests = queue.step(QueueInput::Answered(busy[0].clone()));
        assert_eq!(requests[0].envelopes.len(), first, "{sizes:?}");
    };
    let max = ENVELOPE_RANGE_BYTES_MAX;
    check(&[max / 2, max / 2, 1], 2);
    check(&[max / 2, max, 1], 1);
    check(&[max * 3, 1], 1);
    check(&[u64::MAX, u64::MAX], 1);
}

#[test]
fn what_everybody_failed_to_give_takes_nobodys_place() {
    let mut queue = queue(&[A, B]);
    let first = queue.step(wanted(1, A)).remove(0);
    let second = queue.step(QueueInput::Answered(first)).remove(0);
    assert_eq!((second.peer, queue.step(QueueInput::Answered(second.clone()))), (B, vec![]));
    assert!(queue.is_empty());
    // The inbox queues the envelope again.
    assert_eq!(queue.step(wanted(1, A)).len(), 1);
}

#[test]
fn an_envelope_that_nobody_may_relay_is_asked_of_its_origin_only() {
    let mut queue = queue(&[A, B]);
    let source = EnvelopeSource { origin: A, others: false };
    let request = queue.step(QueueInput::Wanted { envelope: envelope(1, 1), source }).remove(0);
    assert_eq!((request.peer, queue.step(QueueInput::Answered(request.clone()))), (A, vec![]));
    queue.step(QueueInput::PeerDown(A));
    queue.step(QueueInput::Wanted { envelope: envelope(1, 1), source });
    assert!(!queue.holds(&envelope(1, 1).leaf));
}

/// The origin is away, and one of the two others never answers.
#[test]
fn a_slow_peer_keeps_nothing_from_the_others() {
    let slow = A;
    let quick = B;
    let away = HubId([3; 16]);
    let mut queue = queue(&[slow, quick]);
    let mut asked_quick = 0;
    for n in 0..100 {
        for request in queue.step(wanted(n, away)).into_iter().filter(|request| request.peer == quick) {
            asked_quick += request.envelopes.len();
            request.envelopes.iter().for_each(|envelope| drop(queue.step(QueueInput::Stored(envelope.leaf))));
            queue.step(QueueInput::Answered(request));
        }
    }
    assert!(asked_quick >= 90, "{asked_quick}");
}

#[test]
fn what_a_peer_that_goes_was_asked_for_is_asked_of_others() {
    let mut queue = queue(&[A, B]);
    queue.step(wanted(1, A));
    let requests = queue.step(QueueInput::PeerDown(A));
    assert_eq!(requests, [EnvelopeRequest { peer: B, envelopes: vec![envelope(1, 1_000)] }]);
}

#[test]
fn one_origin_cannot_fill_the_queue() {
    let mut queue = queue(&[A, B]);
    for n in 0..2 * QUEUED_PER_ORIGIN_MAX as u64 {
        queue.step(wanted(n, A));
    }
    assert_eq!(queue.len(), QUEUED_PER_ORIGIN_MAX);
    let other = WantedEnvelope { leaf: LeafPosition { log: LogId([8; 32]), index: LeafIndex(0) }, ..envelope(0, 1) };
    queue.step(QueueInput::Wanted { envelope: other, source: from(B) });
    assert_eq!(queue.len(), QUEUED_PER_ORIGIN_MAX + 1);
}
