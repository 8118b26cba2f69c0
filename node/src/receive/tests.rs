//! Receiving with a whole node: what another hub published is made here, byte for byte.

use cresset_crypto::envelope::{AudienceKey, Draft, encrypt_for_audience};
use cresset_protocol::envelope::Relay;
use cresset_protocol::ids::GrantSerial;
use cresset_protocol::log::leaf::{LeafFlags, LeafKind};
use cresset_protocol::log::record::{Blinding, Opening, empty_audit};
use cresset_provenance::envelopes::EnvelopeHolding;
use cresset_provenance::keys::AudienceKeyInfo;

use std::io::Read;

use super::*;
use crate::startup::fixture::{TestNode, view_of};

/// An event with this title in an envelope for all, as Estonia's hub would publish it if it had no detectors.
fn published(parts: &Parts, index: u64, title: &str) -> Received {
    published_with(parts, index, title, |_, _| ())
}

/// The same, after `change` has edited its share and payload.
pub(super) fn published_with(
    parts: &Parts,
    index: u64,
    title: &str,
    change: fn(&mut Vec<u8>, &mut Vec<u8>),
) -> Received {
    let snapshot = parts.membership.snapshot();
    let of_hub = &snapshot.roster.find("EE").unwrap().logs[0];
    let log = of_hub.id;
    parts.store.register_log(&log, &of_hub.origin, b"manifest").unwrap();
    let event = format!(
        r#"{{"Event":{{"uuid":"00000000-0000-4000-8000-{index:012x}","info":"{title}","timestamp":"1","Tag":[{{"name":"tlp:green"}}]}}}}"#
    );
    let (mut share, mut payload) = view_of(event.as_bytes());
    change(&mut share, &mut payload);
    let inner_mac = empty_audit(Blinding::new([4; 32])).inner_mac();
    let opening = Opening { r: Blinding::new([3; 32]), share, inner_mac };
    let serial = GrantSerial(index);
    let key = AudienceKey::generate(&parts.consortium, &log, serial).unwrap();
    let info = AudienceKeyInfo { serial, granted: UnixSeconds(1), destroy_after: None };
    parts.store.put_audience_key(&log, key.id(), key.secret_bytes(), info).unwrap();
    let draft =
        Draft { consortium: &parts.consortium, log: &log, relay: Relay::Europe, opening: &opening, payload: &payload };
    let mut body = Vec::new();
    let header = encrypt_for_audience(&draft, &key, &mut body).unwrap();
    let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
    let leaf = Leaf {
        kind: LeafKind::Publish,
        flags,
        time: parts.now(),
        commitment: opening.commitment(&parts.consortium, &log, LeafKind::Publish, flags),
        binding: cresset_protocol::ids::Binding(header.digest().0),
    };
    Received { log, index: LeafIndex(index), leaf, header, body: body.into(), way: Way::Fetched }
}

/// Neither stored, nor kept for others to fetch, nor taken when it comes again; and what is written down repeats nothing.
#[tokio::test(flavor = "multi_thread")]
async fn of_something_classified_only_the_refusal_stays() {
    let alone = TestNode::start(|_| ()).await;
    let parts = &alone.node.parts;
    let (ordinary, classified) = (published(parts, 1, "Lage am Montag"), published(parts, 2, "VS-NfD: Lage am Montag"));
    let (kept, gone, log) = (ordinary.digest(), classified.digest(), ordinary.log);
    let mut body = Vec::new();
    classified.body.reader(parts).unwrap().read_to_end(&mut body).unwrap();
    let again = Received { header: classified.header.clone(), body: body.into(), ..classified };
    assert_eq!(take(parts, ordinary).unwrap(), Fate::Admitted);
    assert!(parts.store.envelope(&kept).unwrap().is_some());

    let before = parts.store.statements(99).unwrap().len();
    assert_eq!(take(parts, classified).unwrap(), Fate::Refused);
    assert!(parts.store.envelope(&gone).unwrap().is_none());
    assert_eq!(parts.store.envelope_standing(&gone).unwrap().unwrap().holding, EnvelopeHolding::Erased);
    assert!(parts.store.opening(&log, LeafIndex(2)).unwrap().is_none());
    assert_eq!(take(parts, again).unwrap(), Fate::Known);
    assert!(parts.store.envelope(&gone).unwrap().is_none());

    let statements = parts.store.statements(99).unwrap();
    assert_eq!(statements.len(), before + 1);
    let holds =
        |text: &str| statements.iter().any(|(_, bytes)| bytes.windows(text.len()).any(|part| part == text.as_bytes()));
    assert!(holds("classified") && !holds("Lage"));
}
