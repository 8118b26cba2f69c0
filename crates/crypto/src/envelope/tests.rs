use std::collections::BTreeSet;
use std::io::{self, Cursor};

use cresset_protocol::codec;
use cresset_protocol::envelope::{
    EnvelopeHeader, HeaderError, HeaderParams, KeyGrantShare, LayoutError, RelayScope, STANZA_BYTES, SegmentDigests,
};
use cresset_protocol::ids::{
    Binding, ConsortiumId, GrantSerial, HubId, KeyCommitment, KeyPeriod, LogId, RosterDigest, RosterVersion,
    SegmentRoot, UnixSeconds,
};
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::record::{Blinding, Opening};

use super::*;
use crate::kem::EncryptionKeyPair;

mod streams;

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);
const LOG: LogId = LogId([2; 32]);
const SERIAL: GrantSerial = GrantSerial(5);
const ROSTER: RosterKeyContext =
    RosterKeyContext { version: RosterVersion(3), digest: RosterDigest([4; 32]), period: KeyPeriod(6) };

fn opening(share: &[u8]) -> Opening {
    Opening { r: Blinding::new([7; 32]), share: share.to_vec(), inner_mac: [8; 32] }
}

fn draft<'a>(opening: &'a Opening, payload: &'a dyn Payload) -> EnvelopeDraft<'a> {
    EnvelopeDraft { consortium: &CONSORTIUM, log: &LOG, relay: RelayScope::Europe, opening, payload }
}

fn leaf(kind: LeafKind, header: &EnvelopeHeader, opening: &Opening) -> Leaf {
    let flags = LeafFlags { header_follows: kind.has_header(), ..LeafFlags::default() };
    Leaf {
        kind,
        flags,
        time: UnixSeconds(1_790_000_000),
        commitment: opening.commitment(&CONSORTIUM, &LOG, kind, flags),
        binding: Binding(header.digest().0),
    }
}

fn audience() -> AudienceKey {
    AudienceKey::generate(&CONSORTIUM, &LOG, SERIAL).unwrap()
}

struct Sample {
    audience: AudienceKey,
    header: EnvelopeHeader,
    body: Vec<u8>,
    leaf: Leaf,
}

fn sample(payload: &[u8]) -> Sample {
    let audience = audience();
    let opening = opening(b"share");
    let mut body = Vec::new();
    let header = encrypt_for_audience(&draft(&opening, &payload), &audience, &mut body).unwrap();
    let leaf = leaf(LeafKind::Publish, &header, &opening);
    Sample { audience, header, body, leaf }
}

impl Sample {
    fn open(&self) -> Result<OpenedEnvelope<Cursor<&[u8]>>, OpenError> {
        open_for_audience(&self.header, &self.leaf, Cursor::new(&self.body), &self.audience)
    }

    /// Replaces the header and updates the leaf's binding to match.
    fn rebind(&mut self, terms: HeaderParams, commitment: KeyCommitment, root: SegmentRoot) {
        self.header = terms.complete(commitment, root).unwrap();
        self.leaf.binding = Binding(self.header.digest().0);
    }
}

#[test]
fn an_audience_opens_what_was_encrypted_for_it() {
    for len in [0, 1, 1000, 65_000, 70_000, 300_000] {
        let payload = vec![9; len];
        let sample = sample(&payload);
        let opened = sample.open().unwrap();
        assert_eq!(opened.opening, opening(b"share"));
        assert_eq!(opened.payload.len(), len as u64);
        assert!(opened.payload.into_vec().unwrap().as_slice() == payload, "{len}");
        assert_eq!(sample.body.len() as u64, sample.header.terms().layout().body_bytes());
    }
}

#[test]
fn reencryption_gives_the_same_body_or_none() {
    for len in [1, 1000, 65_000, 70_000, 300_000] {
        let mut payload = vec![9; len];
        let Sample { audience, header, body, .. } = sample(&payload);
        let key = audience.object_key(&header).unwrap();
        assert!(reencrypt(&header, &key, &opening(b"share"), &payload) == Some(body), "{len}");
        assert!(reencrypt(&header, &key, &opening(b"other"), &payload).is_none(), "{len}");
        assert!(reencrypt(&header, &ObjectKey::from_revealed_bytes([1; 32]), &opening(b"share"), &payload).is_none());
        payload[0] ^= 1;
        assert!(reencrypt(&header, &key, &opening(b"share"), &payload).is_none(), "{len}");
    }
}

#[test]
fn a_header_that_travelled_opens_the_same() {
    let mut sample = sample(b"payload");
    sample.header = EnvelopeHeader::from_wire(&sample.header.to_wire(), &CONSORTIUM, &LOG).unwrap();
    assert!(sample.open().is_ok());
}

#[test]
fn two_encryptions_of_one_content_share_nothing() {
    let audience = audience();
    let opening = opening(b"share");
    let mut bodies = [Vec::new(), Vec::new()];
    let [a, b] =
        bodies.each_mut().map(|body| encrypt_for_audience(&draft(&opening, b"payload"), &audience, body).unwrap());
    assert_ne!(a.terms().salt, b.terms().salt);
    assert_ne!(a.commitment(), b.commitment());
    assert_ne!(bodies[0], bodies[1]);
}

#[test]
fn unknown_suite_is_refused_on_opening() {
    let mut sample = sample(b"payload");
    let terms = HeaderParams { suite: 999, ..sample.header.terms().clone() };
    let commitment = *sample.header.commitment();
    let root = *sample.header.segment_root();
    sample.rebind(terms, commitment, root);
    assert_eq!(sample.open().unwrap_err(), OpenError::Header(HeaderError::UnknownSuite(999)));
}

#[test]
fn a_leaf_of_another_log_or_consortium_opens_nothing() {
    let original = sample(b"payload");
    for (consortium, log) in [(ConsortiumId([9; 32]), LOG), (CONSORTIUM, LogId([9; 32]))] {
        // Leaf, header and body copied as they are.
        let header = EnvelopeHeader::from_wire(&original.header.to_wire(), &consortium, &log).unwrap();
        let refused =
            open_for_audience(&header, &original.leaf, Cursor::new(&original.body), &original.audience).unwrap_err();
        assert_eq!(refused, OpenError::Header(HeaderError::NotBound));
        // The thief writes a leaf of its own around the copied header and body.
        let leaf = Leaf { binding: Binding(header.digest().0), ..original.leaf };
        let refused = open_for_audience(&header, &leaf, Cursor::new(&original.body), &original.audience).unwrap_err();
        assert_eq!(refused, OpenError::KeyCommitment);
    }
}

#[test]
fn a_foreign_record_under_an_own_leaf_is_refused() {
    let sample = sample(b"payload");
    for leaf in [
        Leaf { commitment: cresset_protocol::ids::Commitment([0; 32]), ..sample.leaf },
        Leaf { kind: LeafKind::Private, flags: LeafFlags::default(), ..sample.leaf },
        Leaf { flags: LeafFlags { urgent: true, ..sample.leaf.flags }, ..sample.leaf },
    ] {
        let refused =
            open_for_audience(&sample.header, &leaf, Cursor::new(&sample.body), &sample.audience).unwrap_err();
        assert_eq!(refused, OpenError::Commitment);
    }
}

#[test]
fn every_flipped_byte_of_the_body_is_found_before_decryption() {
    let mut sample = sample(&[3; 70_000]);
    for at in (0..sample.body.len()).step_by(97).chain([sample.body.len() - 1]) {
        sample.body[at] ^= 1;
        assert_eq!(sample.open().unwrap_err(), OpenError::Layout(LayoutError::Root), "byte {at}");
        sample.body[at] ^= 1;
    }
    assert!(sample.open().is_ok());
}

#[test]
fn wrong_lengths_are_refused() {
    let mut sample = sample(b"payload");
    sample.body.push(0);
    assert!(matches!(sample.open().unwrap_err(), OpenError::Layout(LayoutError::Length { .. })));
    sample.body.truncate(100);
    assert!(matches!(sample.open().unwrap_err(), OpenError::Layout(LayoutError::Length { .. })));
}

/// A dishonest origin binds a header to a body that does not fit its key.
#[test]
fn reordered_segments_do_not_decrypt_even_if_the_header_names_them() {
    let mut sample = sample(&[3; 130_000]);
    let step = 65_536 + 16;
    let (first, rest) = sample.body.split_at_mut(step);
    first.swap_with_slice(&mut rest[..step]);
    let layout = sample.header.terms().layout();
    let root = SegmentDigests::of_body(&layout, &sample.body).unwrap().root();
    let terms = sample.header.terms().clone();
    let commitment = *sample.header.commitment();
    sample.rebind(terms, commitment, root);
    assert_eq!(sample.open().unwrap_err(), OpenError::Decrypt);
}

#[test]
fn a_false_key_commitment_is_found_before_decryption() {
    let mut sample = sample(b"payload");
    let terms = sample.header.terms().clone();
    let root = *sample.header.segment_root();
    sample.rebind(terms, KeyCommitment([0; 32]), root);
    assert_eq!(sample.open().unwrap_err(), OpenError::KeyCommitment);
}

#[test]
fn every_changed_term_changes_the_key() {
    let original = sample(b"payload");
    let terms = original.header.terms();
    let mut salted = terms.salt;
    salted[0] ^= 1;
    for changed in [
        HeaderParams { relay: RelayScope::Members, ..terms.clone() },
        HeaderParams { salt: salted, ..terms.clone() },
        HeaderParams { log: LogId([3; 32]), ..terms.clone() },
    ] {
        let mut sample = sample(b"payload");
        sample.audience = original.audience.clone();
        sample.body.clone_from(&original.body);
        sample.rebind(changed, *original.header.commitment(), *original.header.segment_root());
        assert_eq!(sample.open().unwrap_err(), OpenError::KeyCommitment);
    }
}

#[test]
fn another_audience_key_is_refused_by_name() {
    let mut sample = sample(b"payload");
    let id = *sample.audience.id();
    sample.audience = audience();
    assert_eq!(sample.open().unwrap_err(), OpenError::OtherAudience(id));
}

#[test]
fn an_audience_id_depends_on_consortium_log_and_serial() {
    let key = audience();
    let restore = |consortium, log, serial| {
        *AudienceKey::from_secret_bytes(key.secret_bytes(), &consortium, &log, serial).unwrap().id()
    };
    assert_eq!(restore(CONSORTIUM, LOG, SERIAL), *key.id());
    assert_ne!(restore(ConsortiumId([9; 32]), LOG, SERIAL), *key.id());
    assert_ne!(restore(CONSORTIUM, LogId([9; 32]), SERIAL), *key.id());
    assert_ne!(restore(CONSORTIUM, LOG, GrantSerial(6)), *key.id());
    assert_eq!(
        AudienceKey::from_secret_bytes(&[0; 31], &CONSORTIUM, &LOG, SERIAL).unwrap_err(),
        KeyDerivationError::Length
    );
}

/// Four hubs: 1 (origin) and 2 are members, 3 is not, 4 is suspended.
struct Hubs {
    ids: [HubId; 4],
    pairs: [EncryptionKeyPair; 4],
}

impl Hubs {
    fn new() -> Self {
        Self {
            ids: [1, 2, 3, 4].map(|n| HubId([n; 16])),
            pairs: [0; 4].map(|_| EncryptionKeyPair::generate().unwrap()),
        }
    }

    fn recipients(&self) -> Vec<Recipient<'_>> {
        let hub = |n: usize| Recipient { hub: self.ids[n], key: self.pairs[n].public(), member: n < 2 };
        (0..4).map(hub).collect()
    }
}

fn grant_share(audience: &AudienceKey) -> KeyGrantShare {
    KeyGrantShare {
        kind: cresset_protocol::log::kinds::KindTag,
        suite: 1,
        audience: *audience.id(),
        serial: SERIAL,
        roster_version: ROSTER.version,
        members: BTreeSet::from([HubId([1; 16]), HubId([2; 16])]),
        use_until: UnixSeconds(1_790_086_400),
        replaces: None,
    }
}

struct Grant {
    hubs: Hubs,
    audience: AudienceKey,
    header: EnvelopeHeader,
    body: Vec<u8>,
    leaf: Leaf,
}

fn grant() -> Grant {
    let hubs = Hubs::new();
    let audience = audience();
    let mut body = Vec::new();
    let opening = opening(&codec::encode(&grant_share(&audience)));
    let header = encrypt_grant(&draft(&opening, b""), &ROSTER, &hubs.recipients(), &audience, &mut body).unwrap();
    let leaf = leaf(LeafKind::KeyGrant, &header, &opening);
    Grant { hubs, audience, header, body, leaf }
}

impl Grant {
    fn open(&self, n: usize) -> Result<OpenedGrant, OpenError> {
        let hubs = &self.hubs;
        let body = Cursor::new(&self.body);
        open_grant(&self.header, &self.leaf, body, &hubs.ids, &hubs.ids[n], &hubs.pairs[n])
    }
}

#[test]
fn members_get_the_key_and_nobody_else() {
    let grant = grant();
    for member in 0..2 {
        let opened = grant.open(member).unwrap();
        assert_eq!(opened.audience.secret_bytes(), grant.audience.secret_bytes());
        assert_eq!(opened.share, grant_share(&grant.audience));
    }
    for outside in 2..4 {
        assert_eq!(grant.open(outside).unwrap_err(), OpenError::NotAddressed);
    }
    let hubs = &grant.hubs;
    let body = Cursor::new(&grant.body);
    let stranger = open_grant(&grant.header, &grant.leaf, body, &hubs.ids, &HubId([9; 16]), &hubs.pairs[0]);
    assert_eq!(stranger.unwrap_err(), OpenError::NotAddressed);
}

#[test]
fn all_stanzas_look_alike() {
    let grant = grant();
    assert_eq!(grant.header.terms().layout().stanza_block_bytes(), 4 * STANZA_BYTES as u64);
    assert_eq!(STANZA_BYTES, 1713);
}

#[test]
fn a_wrong_key_or_position_is_a_failure_and_not_an_exclusion() {
    let grant = grant();
    let ids = &grant.hubs.ids;
    let pairs = &grant.hubs.pairs;
    let open = |hubs: &[HubId], me: &HubId, pair| {
        open_grant(&grant.header, &grant.leaf, Cursor::new(&grant.body), hubs, me, pair)
    };
    assert_eq!(open(ids, &ids[0], &pairs[1]).unwrap_err(), OpenError::Stanza);
    assert_eq!(open(ids, &ids[1], &pairs[0]).unwrap_err(), OpenError::Stanza);
    // Another roster version has another number of hubs.
    assert_eq!(open(&ids[..3], &ids[0], &pairs[0]).unwrap_err(), OpenError::StanzaCount { found: 4, hubs: 3 });
}

#[test]
fn a_changed_stanza_is_found_before_decapsulation() {
    let mut grant = grant();
    grant.body[STANZA_BYTES / 2] ^= 1;
    assert_eq!(grant.open(0).unwrap_err(), OpenError::Layout(LayoutError::Root));
}

/// A dishonest origin issues a header that matches the corrupted stanza.
#[test]
fn a_broken_stanza_that_the_header_names_is_the_origins_fault() {
    let mut grant = grant();
    grant.body[STANZA_BYTES - 1] ^= 1;
    let layout = grant.header.terms().layout();
    let root = SegmentDigests::of_body(&layout, &grant.body).unwrap().root();
    grant.header = grant.header.terms().clone().complete(*grant.header.commitment(), root).unwrap();
    grant.leaf.binding = Binding(grant.header.digest().0);
    assert_eq!(grant.open(0).unwrap_err(), OpenError::Stanza);
    assert!(grant.open(1).is_ok(), "the others are not harmed");
}

#[test]
fn a_grant_counts_only_in_a_keygrant_leaf() {
    let mut grant = grant();
    grant.leaf.kind = LeafKind::Publish;
    assert_eq!(grant.open(0).unwrap_err(), OpenError::LeafKind(LeafKind::Publish));
}

#[test]
fn a_grant_does_not_open_as_anything_else() {
    let grant = grant();
    let kind = OpenError::Kind(grant.header.kind());
    let body = || Cursor::new(&grant.body);
    assert_eq!(open_for_audience(&grant.header, &grant.leaf, body(), &grant.audience).unwrap_err(), kind);
    let direct = open_direct(&grant.header, &grant.leaf, body(), StanzaChoice::Search, &grant.hubs.pairs[0]);
    assert_eq!(direct.unwrap_err(), kind);
    let sample = sample(b"payload");
    let hubs = &grant.hubs;
    let body = Cursor::new(&sample.body);
    let opened = open_grant(&sample.header, &sample.leaf, body, &hubs.ids, &hubs.ids[0], &hubs.pairs[0]);
    assert_eq!(opened.unwrap_err(), OpenError::Kind(sample.header.kind()));
}

#[test]
fn a_grant_is_made_only_as_its_share_says() {
    let hubs = Hubs::new();
    let audience = audience();
    let make = |share: KeyGrantShare, recipients: &[Recipient<'_>]| {
        let opening = opening(&codec::encode(&share));
        encrypt_grant(&draft(&opening, b""), &ROSTER, recipients, &audience, &mut io::sink()).map(drop)
    };
    let share = grant_share(&audience);
    let recipients = hubs.recipients();
    assert_eq!(
        make(KeyGrantShare { serial: GrantSerial(6), ..share.clone() }, &recipients),
        Err(EncryptError::GrantShare)
    );
    assert_eq!(
        make(KeyGrantShare { members: BTreeSet::new(), ..share.clone() }, &recipients),
        Err(EncryptError::GrantShare)
    );
    let reversed: Vec<_> = recipients.iter().rev().copied().collect();
    assert_eq!(make(share.clone(), &reversed), Err(EncryptError::Order));
    assert_eq!(make(share.clone(), &[recipients[0], recipients[0]]), Err(EncryptError::Order));
    assert_eq!(make(share.clone(), &[]), Err(EncryptError::Recipients(0)));
    assert_eq!(make(share.clone(), &vec![recipients[0]; 257]), Err(EncryptError::Recipients(257)));
    let opening = opening(&codec::encode(&share));
    let loaded = encrypt_grant(&draft(&opening, b"view"), &ROSTER, &recipients, &audience, &mut io::sink());
    assert_eq!(loaded, Err(EncryptError::GrantPayload));
}

struct Direct {
    header: EnvelopeHeader,
    body: Vec<u8>,
    leaf: Leaf,
}

fn direct(recipients: DirectRecipients<'_>) -> Direct {
    let opening = opening(b"share");
    let mut body = Vec::new();
    let header = encrypt_direct(&draft(&opening, b"red"), &ROSTER, recipients, &mut body).unwrap();
    let leaf = leaf(LeafKind::Private, &header, &opening);
    Direct { header, body, leaf }
}

impl Direct {
    fn open(
        &self,
        choice: StanzaChoice<'_>,
        pair: &EncryptionKeyPair,
    ) -> Result<OpenedEnvelope<Cursor<&[u8]>>, OpenError> {
        open_direct(&self.header, &self.leaf, Cursor::new(&self.body), choice, pair)
    }
}

#[test]
fn a_padded_direct_envelope_opens_for_members_only() {
    let hubs = Hubs::new();
    let envelope = direct(DirectRecipients::Padded(&hubs.recipients()));
    let open = |n: usize| envelope.open(StanzaChoice::Roster { hubs: &hubs.ids, me: &hubs.ids[n] }, &hubs.pairs[n]);
    assert_eq!(open(0).unwrap().payload.into_vec().unwrap().as_slice(), b"red");
    assert_eq!(open(1).unwrap().payload.into_vec().unwrap().as_slice(), b"red");
    assert_eq!(open(2).unwrap_err(), OpenError::NotAddressed);
    assert_eq!(open(3).unwrap_err(), OpenError::NotAddressed);
}

#[test]
fn a_named_direct_envelope_has_no_other_stanza() {
    let hubs = Hubs::new();
    let keys = [hubs.pairs[2].public().clone(), hubs.pairs[0].public().clone()];
    let envelope = direct(DirectRecipients::Named(&keys));
    let open = |n: usize| envelope.open(StanzaChoice::Search, &hubs.pairs[n]);
    assert_eq!(open(0).unwrap().payload.into_vec().unwrap().as_slice(), b"red");
    assert_eq!(open(2).unwrap().opening, opening(b"share"));
    assert_eq!(open(1).unwrap_err(), OpenError::NotAddressed);
    assert_eq!(envelope.header.terms().layout().stanzas(), 2);
}

#[test]
fn a_stanza_moved_into_another_envelope_opens_nothing() {
    let hubs = Hubs::new();
    let keys = [hubs.pairs[0].public().clone()];
    let victim = direct(DirectRecipients::Named(&keys));
    let mut forged = direct(DirectRecipients::Named(&keys));
    forged.body[..STANZA_BYTES].copy_from_slice(&victim.body[..STANZA_BYTES]);
    let layout = forged.header.terms().layout();
    let root = SegmentDigests::of_body(&layout, &forged.body).unwrap().root();
    forged.header = forged.header.terms().clone().complete(*forged.header.commitment(), root).unwrap();
    forged.leaf.binding = Binding(forged.header.digest().0);
    assert_eq!(forged.open(StanzaChoice::Search, &hubs.pairs[0]).unwrap_err(), OpenError::KeyCommitment);
}

#[test]
fn a_complaint_shows_what_the_origin_did() {
    let sample = sample(b"payload");
    let revealed = sample.audience.object_key(&sample.header).unwrap();
    let revealed = ObjectKey::from_revealed_bytes(*revealed.reveal());
    let body = || Cursor::new(&sample.body);
    let finding = examine(&sample.header, &sample.leaf, body(), &revealed).unwrap();
    let ComplaintFinding::InOrder(opened) = finding else { panic!("{finding:?}") };
    assert_eq!(opened.payload.into_vec().unwrap().as_slice(), b"payload");
    // A false key proves nothing.
    let lie = ObjectKey::from_revealed_bytes([0; 32]);
    assert!(matches!(examine(&sample.header, &sample.leaf, body(), &lie).unwrap(), ComplaintFinding::NoEvidence));
    // An origin that put a false record inside.
    let leaf = Leaf { commitment: cresset_protocol::ids::Commitment([0; 32]), ..sample.leaf };
    assert!(matches!(examine(&sample.header, &leaf, body(), &revealed).unwrap(), ComplaintFinding::FalseRecord));
    // A body that does not match the header cannot be examined.
    assert!(matches!(
        examine(&sample.header, &sample.leaf, Cursor::new(&sample.body[1..]), &revealed),
        Err(OpenError::Layout(LayoutError::Length { .. }))
    ));
}

#[test]
fn a_direct_envelope_can_be_complained_about_too() {
    let hubs = Hubs::new();
    let keys = [hubs.pairs[0].public().clone()];
    let Direct { header, body, leaf } = direct(DirectRecipients::Named(&keys));
    let body = || Cursor::new(&body);
    let revealed = direct_object_key(&header, &leaf, body(), StanzaChoice::Search, &hubs.pairs[0]).unwrap();
    assert!(matches!(examine(&header, &leaf, body(), &revealed).unwrap(), ComplaintFinding::InOrder(_)));
}

/// The worked example of chapter 3, computed anew.
#[test]
fn the_specification_example_holds() {
    let audience = AudienceKey::from_secret_bytes(&[0x0b; 32], &CONSORTIUM, &LOG, SERIAL).unwrap();
    let opening = opening(b"share");
    let addressing = cresset_protocol::envelope::Addressing::Audience { audience: *audience.id() };
    let draft = draft(&opening, b"view");
    let key = audience.secret_bytes();
    let mut body = Vec::new();
    let header =
        super::encrypt::encrypt_and_write_envelope(&draft, addressing, key, &[0x0c; 32], &mut body, |_| Ok(Vec::new()))
            .unwrap();
    let object_key = audience.object_key(&header).unwrap();
    let keys = object_key.derive_envelope_keys().unwrap();
    let chapter = include_str!("../../../../protocol-spec/03-envelope.md");
    for (name, bytes) in [
        ("audience id", audience.id().as_bytes().as_slice()),
        ("salt", &header.terms().salt),
        ("prefix", &header.prefix()),
        ("K_obj", object_key.reveal()),
        ("K_env", keys.key.as_slice()),
        ("commitment", keys.commitment.as_bytes()),
        ("first bytes", &body[..32]),
        ("tag", &body[body.len() - 16..]),
        ("segment root", header.segment_root().as_bytes()),
        ("wire form", &header.to_wire()),
        ("X", header.digest().as_bytes()),
    ] {
        let line = format!("{name:<13}{}\n", data_encoding::HEXLOWER.encode(bytes));
        assert!(chapter.contains(&line), "chapter 3 lacks this line:\n{line}");
    }
}

#[test]
fn debug_shows_no_secret() {
    let key = AudienceKey::from_secret_bytes(&[0xab; 32], &CONSORTIUM, &LOG, SERIAL).unwrap();
    let object_key = ObjectKey::from_revealed_bytes([0xab; 32]);
    for shown in [format!("{key:?}"), format!("{object_key:?}")] {
        assert!(!shown.contains("abab") && !shown.contains("171, 171"), "{shown}");
    }
    let sample = sample(b"secret view");
    let opened = sample.open().unwrap();
    assert!(!format!("{opened:?}").contains("115, 101"));
}
