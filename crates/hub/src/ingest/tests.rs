//! Tests ingest on a whole node, with hand-built envelopes of another hub.

use std::io::Read;
use std::sync::atomic::Ordering;

use cresset_crypto::envelope::{AudienceKey, EnvelopeDraft, encrypt_for_audience};
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{GrantSerial, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{LeafFlags, LeafKind};
use cresset_protocol::log::record::{Blinding, Opening, empty_audit};
use cresset_protocol::sync::envelope_queue::{EnvelopeQueue, QueueInput};
use cresset_provenance::envelopes::EnvelopeRetention;
use cresset_provenance::fsck::{FsckOptions, StorePart};
use cresset_provenance::keys::AudienceKeyInfo;
use cresset_provenance::queues::{InboxEntry, InboxWaitReason};

use super::*;
use crate::review::CASES_PER_LOG_MAX;
use crate::startup::fixture::{TestHub, view_of};

/// An event with this title in an envelope for all, as Estonia's hub would publish it if it had no detectors.
fn published(ingest: &IngestService, index: u64, title: &str) -> ReceivedEnvelope {
    published_with(ingest, index, title, |_, _| ())
}

/// Like `published`, but `change` edits the share and payload first.
pub(super) fn published_with(
    ingest: &IngestService,
    index: u64,
    title: &str,
    change: fn(&mut Vec<u8>, &mut Vec<u8>),
) -> ReceivedEnvelope {
    let snapshot = ingest.membership.snapshot();
    let of_hub = &snapshot.roster.find("EE").unwrap().logs[0];
    let log = of_hub.id;
    ingest.store.logs.register_log(&log, &of_hub.origin, b"manifest").unwrap();
    let event = format!(
        r#"{{"Event":{{"uuid":"00000000-0000-4000-8000-{index:012x}","info":"{title}","timestamp":"1","Tag":[{{"name":"tlp:green"}}]}}}}"#
    );
    let (mut share, mut payload) = view_of(event.as_bytes());
    change(&mut share, &mut payload);
    let inner_mac = empty_audit(Blinding::new([4; 32])).inner_mac();
    let opening = Opening { r: Blinding::new([3; 32]), share, inner_mac };
    let serial = GrantSerial(index);
    let key = AudienceKey::generate(&ingest.log.consortium, &log, serial).unwrap();
    let info = AudienceKeyInfo { serial, granted: UnixSeconds(1), destroy_after: None };
    ingest.store.keys.put_audience_key(&log, key.id(), key.secret_bytes(), info).unwrap();
    let draft = EnvelopeDraft {
        consortium: &ingest.log.consortium,
        log: &log,
        relay: RelayScope::Europe,
        opening: &opening,
        payload: &payload,
    };
    let mut body = Vec::new();
    let header = encrypt_for_audience(&draft, &key, &mut body).unwrap();
    let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
    let leaf = Leaf {
        kind: LeafKind::Publish,
        flags,
        time: ingest.log.now(),
        commitment: opening.commitment(&ingest.log.consortium, &log, LeafKind::Publish, flags),
        binding: cresset_protocol::ids::Binding(header.digest().0),
    };
    ReceivedEnvelope { log, index: LeafIndex(index), leaf, header, body: body.into(), arrival: ArrivalRoute::Fetched }
}

/// The same envelope, as another peer would give it.
fn copy(ingest: &IngestService, received: &ReceivedEnvelope) -> ReceivedEnvelope {
    let mut body = Vec::new();
    received.body.reader(ingest).unwrap().read_to_end(&mut body).unwrap();
    ReceivedEnvelope { header: received.header.clone(), body: body.into(), ..*received }
}

#[tokio::test(flavor = "multi_thread")]
async fn envelopes_overtake_a_batch_that_is_being_opened_and_the_batch_sees_what_changed() {
    let alone = TestHub::start(|_| ()).await;
    let ingest = &alone.services.ingest;
    let bulk: Vec<ReceivedEnvelope> = (1..=3).map(|index| published(ingest, index, "Feed")).collect();
    let duplicate = copy(ingest, &bulk[1]);
    let erased = bulk[2].digest();
    let opened = receive::DecryptedSlice::decrypt_and_verify(ingest, bulk);

    assert_eq!(receive_envelope(ingest, published(ingest, 4, "Alert")).unwrap(), IngestOutcome::Admitted);
    assert_eq!(receive_envelope(ingest, duplicate).unwrap(), IngestOutcome::Admitted);
    ingest.store.envelopes.erase_envelopes(&[erased]).unwrap();

    let taken: Vec<IngestOutcome> = admit_and_commit(ingest, opened).into_iter().map(Result::unwrap).collect();
    assert_eq!(taken, [IngestOutcome::Admitted, IngestOutcome::Known, IngestOutcome::Known]);
    assert_eq!(ingest.received.load(Ordering::Relaxed), 3);
}

/// A classified object is not stored, relayed or accepted later, and the record of its rejection quotes none of it.
#[tokio::test(flavor = "multi_thread")]
async fn of_something_classified_only_the_refusal_stays() {
    let alone = TestHub::start(|_| ()).await;
    let ingest = &alone.services.ingest;
    let ordinary = published(ingest, 1, "Lage am Montag");
    let classified = published(ingest, 2, "VS-NfD: Lage am Montag");
    let kept = ordinary.digest();
    let gone = classified.digest();
    let log = ordinary.log;
    let again = copy(ingest, &classified);
    assert_eq!(receive_envelope(ingest, ordinary).unwrap(), IngestOutcome::Admitted);
    assert!(ingest.store.envelopes.envelope(&kept).unwrap().is_some());

    let before = ingest.store.queues.statements(99).unwrap().len();
    assert_eq!(receive_envelope(ingest, classified).unwrap(), IngestOutcome::Refused);
    assert!(ingest.store.envelopes.envelope(&gone).unwrap().is_none());
    assert_eq!(ingest.store.envelopes.status(&gone).unwrap().unwrap().holding, EnvelopeRetention::Erased);
    assert!(ingest.store.logs.opening(&log, LeafIndex(2)).unwrap().is_none());
    assert_eq!(receive_envelope(ingest, again).unwrap(), IngestOutcome::Known);
    assert!(ingest.store.envelopes.envelope(&gone).unwrap().is_none());

    let statements = ingest.store.queues.statements(99).unwrap();
    assert_eq!(statements.len(), before + 1);
    let holds =
        |text: &str| statements.iter().any(|(_, bytes)| bytes.windows(text.len()).any(|part| part == text.as_bytes()));
    assert!(holds("classified") && !holds("Lage"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admitted_envelope_is_relayed_from_its_object_until_either_is_gone() {
    let alone = TestHub::start(|_| ()).await;
    let ingest = &alone.services.ingest;
    let Store { envelopes, logs, objects, .. } = &*ingest.store;
    let [of_erased_object, erased, expiring] = [0, 1, 2].map(|index| {
        let received = published(ingest, index, "relayed");
        let entry = Entry { leaf: received.leaf, header: Some(received.header.to_wire()), opening: None };
        logs.commit_mirror(&received.log, received.index, &[entry], None, &[]).unwrap();
        let digest = received.digest();
        let mut body = Vec::new();
        received.body.reader(ingest).unwrap().read_to_end(&mut body).unwrap();
        assert_eq!(receive_envelope(ingest, received).unwrap(), IngestOutcome::Admitted);
        assert_eq!(envelopes.envelope(&digest).unwrap(), Some(body));
        digest
    });
    let holding = |digest: &HeaderDigest| envelopes.status(digest).unwrap().map(|status| status.holding);

    let uuid = ObjectUuid::parse_hyphenated("00000000-0000-4000-8000-000000000000").unwrap();
    objects.erase_object(&objects.object_versions(&uuid).unwrap()[0].object).unwrap();
    assert!(!envelopes.holds_envelope(&of_erased_object).unwrap(), "no second copy is stored");
    let consortium = ingest.log.consortium;
    let own = ingest.log.id;
    let report =
        ingest.store.fsck(&FsckOptions { consortium, own, is_signed: &|_, _| true, progress: &|_| {} }).unwrap();
    assert!(
        report.findings.iter().all(|finding| finding.part != StorePart::Envelopes),
        "a repair would fetch it again"
    );

    envelopes.erase_envelopes(&[erased]).unwrap();
    assert_eq!(envelopes.envelope(&erased).unwrap(), None);
    assert_eq!(envelopes.expire_envelopes(ingest.log.now(), 0, 99).unwrap(), 0, "they take no room");
    assert!(envelopes.holds_envelope(&expiring).unwrap());

    let later = UnixSeconds(ingest.log.now().0 + ingest.relay_retention_s);
    assert_eq!(envelopes.expire_envelopes(later, u64::MAX, 99).unwrap(), 2);
    assert_eq!((envelopes.envelope(&expiring).unwrap(), holding(&expiring)), (None, None));
    assert_eq!(holding(&erased), Some(EnvelopeRetention::Erased));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pauses_for_a_missing_envelope_begin_anew_when_a_peer_connects() {
    let alone = TestHub::start(|_| ()).await;
    let ingest = &alone.services.ingest;
    let ReceivedEnvelope { log, index, leaf, header, .. } = published(ingest, 0, "missing");
    let entry = Entry { leaf, header: Some(header.to_wire()), opening: None };
    ingest.store.logs.commit_mirror(&log, index, &[entry], None, &[]).unwrap();
    let row = InboxEntry { awaits: InboxWaitReason::Envelope, attempts: 4, next_try: ingest.log.now() };
    ingest.store.queues.put_inbox(&[(log, index, row)]).unwrap();
    let origin = ingest.membership.snapshot().roster.find("EE").unwrap().id;
    let pause_after_asking = || {
        let mut queue = EnvelopeQueue::default();
        queue.apply(QueueInput::PeerUp(origin));
        retry_due_inbox_rows(ingest, &mut queue, drop).unwrap();
        assert_eq!(queue.len(), 1);
        ingest.store.queues.inbox_entry(&log, index).unwrap().unwrap().next_try.0 - ingest.log.now().0
    };

    assert_eq!(pause_after_asking(), 32);
    mark_missing_envelopes_due(ingest).unwrap();
    assert_eq!(pause_after_asking(), 2);
    alone.pass(2);
    assert_eq!(pause_after_asking(), 4);

    // A retry that is set while the clock is ahead must not stay in the future.
    alone.pass(4);
    alone.shift_wall_clock(86_400);
    let retry = inbox::build_next_retry_entry(ingest, &log, index, InboxWaitReason::Envelope).unwrap();
    assert!(retry.next_try < ingest.log.now());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_is_erased_while_a_batch_is_being_opened_is_not_stored() {
    let alone = TestHub::start(|_| ()).await;
    let ingest = &alone.services.ingest;
    let opened = receive::DecryptedSlice::decrypt_and_verify(
        ingest,
        vec![published(ingest, 1, "Kim Sample"), published(ingest, 2, "Feed")],
    );
    ingest.suppressions.suppress_value("Kim Sample", true).unwrap();
    let taken: Vec<IngestOutcome> = admit_and_commit(ingest, opened).into_iter().map(Result::unwrap).collect();
    assert_eq!(taken, [IngestOutcome::Refused, IngestOutcome::Admitted]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_envelope_with_an_erased_value_is_not_kept_for_its_retry() {
    const EVENT: &[u8] = br#"{"Event":{"uuid":"00000000-0000-4000-8000-000000000001","info":"Lures","timestamp":"1",
        "Tag":[{"name":"tlp:green"}],"Attribute":[
        {"uuid":"00000000-0000-4000-8000-000000000002","type":"domain","category":"Network activity","value":"kept.example"},
        {"uuid":"00000000-0000-4000-8000-000000000003","type":"domain","category":"Network activity","value":"lure.example",
         "comment":"Kim Sample"}]}}"#;

    let alone = TestHub::start(|config| config.review.units_max = 1).await;
    let ingest = &alone.services.ingest;
    let received = published_with(ingest, 1, "Lures", |share, payload| (*share, *payload) = view_of(EVENT));
    let digest = received.digest();
    let is_stored = || ingest.store.envelopes.envelope(&digest).unwrap().is_some();
    let receive_with_full_queue = || {
        let decrypted = receive::DecryptedSlice::decrypt_and_verify(ingest, vec![copy(ingest, &received)]);
        let mut batch = IngestBatch::new(ingest).unwrap();
        batch.in_review = Some(BTreeMap::from([(received.log, CASES_PER_LOG_MAX)]));
        let outcome = decrypted.decide_admission(&mut batch).remove(0);
        assert!(matches!(outcome, Err(ReceiveError::ReviewFull)), "{outcome:?}");
        batch.commit().unwrap();
    };

    receive_with_full_queue();
    assert!(is_stored());

    ingest.suppressions.suppress_value("Kim Sample", true).unwrap();
    receive_with_full_queue();
    assert!(!is_stored());
    assert!(ingest.store.queues.inbox_entry(&received.log, received.index).unwrap().is_some());

    // The rest of the object is not lost.
    assert_eq!(receive_envelope(ingest, received).unwrap(), IngestOutcome::Held);
    assert!(!is_stored());
}

fn admit_and_commit(
    ingest: &IngestService,
    decrypted: receive::DecryptedSlice<'_>,
) -> Vec<Result<IngestOutcome, ReceiveError>> {
    let mut batch = IngestBatch::new(ingest).unwrap();
    let results = decrypted.decide_admission(&mut batch);
    batch.commit().unwrap();
    results
}
