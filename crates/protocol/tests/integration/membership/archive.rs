//! Tests that an abridged chain decides and answers like a complete one, and that its stored form is not trusted.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use cresset_protocol::codec;
use cresset_protocol::ids::{GroupId, HubId, KeyPeriod, RosterDigest, RosterVersion, SpkiDigest, UnixSeconds};
use cresset_protocol::limits::ROSTER_CHAIN_MAX;
use cresset_protocol::membership::chain::{ChainError, RosterAcceptance, RosterArchive};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::group::document_len;
use cresset_protocol::membership::roster::{EncryptionKeyEntry, GroupEntry, RosterBody, SignedRoster};
use cresset_protocol::membership::summary::RosterSummary;
use cresset_protocol::membership::suspension::{SuspensionBody, SuspensionError};
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use super::fixtures::*;

const SUCCESSORS: [&str; 3] = ["officer-4", "officer-5", "officer-6"];
const LATE_HUB: HubId = HubId([4; 16]);

#[derive(Default)]
pub(super) struct MemoryArchive {
    rosters: RefCell<BTreeMap<RosterDigest, SignedRoster>>,
    loads: Cell<usize>,
}

impl RosterArchive for MemoryArchive {
    type Error = ChainError;

    fn store(&self, roster: &VerifiedRoster) -> Result<(), ChainError> {
        self.rosters.borrow_mut().insert(roster.digest(), roster.signed().clone());
        Ok(())
    }

    fn load(&self, summary: &RosterSummary) -> Result<SignedRoster, ChainError> {
        self.loads.set(self.loads.get() + 1);
        self.rosters.borrow().get(&summary.digest).cloned().ok_or(ChainError::Archive(summary.version))
    }
}

/// Abridges `chain`, and reads it back as after a restart.
pub(super) fn abridge_and_reload(chain: &RosterChain, archive: &MemoryArchive) -> RosterChain {
    let mut chain = chain.clone();
    chain.abridge(archive).unwrap();
    RosterChain::from_stored(&chain.founding().consortium(), &chain.to_stored(), archive, NOW, &FakeVerifier).unwrap()
}

/// The next version, signed by the first two officers in force.
pub(super) fn sign_next(chain: &RosterChain, change: impl FnOnce(&mut RosterBody)) -> SignedRoster {
    let mut body = chain.draft();
    change(&mut body);
    let in_force = chain.effective();
    sign(&body, &Vec::from_iter(in_force.body().officers.iter().take(2).map(|officer| officer.role.as_str())))
}

/// A complete chain and an abridged one, which get the same rosters.
struct Pair {
    complete: RosterChain,
    abridged: RosterChain,
    archive: MemoryArchive,
}

impl Pair {
    fn new() -> Self {
        let founding = founding();
        let chain = RosterChain::found(&founding.consortium(), founding.signed(), &FakeVerifier).unwrap();
        let mut pair = Self { complete: chain.clone(), abridged: chain, archive: MemoryArchive::default() };
        pair.accept(&sign(&with_hubs(&founding), &OFFICERS[..2]));
        pair
    }

    fn accept(&mut self, signed: &SignedRoster) {
        self.complete.accept(signed, NOW, &FakeVerifier).unwrap();
        self.abridged.accept(signed, NOW, &FakeVerifier).unwrap();
        self.abridged = abridge_and_reload(&self.abridged, &self.archive);

        assert_eq!(self.abridged.list_summaries(), self.complete.list_summaries());
        assert_eq!(self.abridged.effective().digest(), self.complete.effective().digest());
        assert_eq!(self.abridged.has_unconfirmed_authority(), self.complete.has_unconfirmed_authority());
    }

    fn extend(&mut self, change: impl FnOnce(&mut RosterBody)) -> RosterDigest {
        let signed = sign_next(&self.complete, change);
        self.accept(&signed);
        roster_digest(&signed.body)
    }

    fn extend_to(&mut self, version: u64) {
        while self.complete.current().version().0 < version {
            self.extend(|_| {});
        }
    }

    /// Thirty versions: new keys in 2, twins in 4, a late hub in 7, and other officers from 9 on.
    fn with_history() -> Self {
        let mut pair = Self::new();
        pair.extend(|body| body.hubs[0].tls_keys = vec![SpkiDigest([8; 32])]);
        pair.extend_to(3);
        let twin = sign_next(&pair.complete, |body| body.name = "Twin".to_owned());
        pair.extend(|_| {});
        pair.accept(&twin);
        pair.extend_to(6);
        pair.extend(|body| body.hubs.push(hub(4, "PT")));
        pair.extend_to(8);
        pair.extend(|body| body.officers = SUCCESSORS.map(officer).to_vec());
        assert!(pair.abridged.has_unconfirmed_authority());
        pair.extend_to(30);
        assert!(!pair.abridged.has_unconfirmed_authority());
        pair
    }

    fn digest_of(&self, version: u64) -> RosterDigest {
        self.complete.version(RosterVersion(version)).unwrap().digest()
    }
}

#[test]
fn an_abridged_chain_has_the_same_past_and_starts_from_its_milestones() {
    let pair = Pair::with_history();
    assert!(pair.abridged.iter().count() <= 13);

    let listed = |hub| Vec::from_iter(pair.abridged.list_hub_key_history(&hub).iter().map(|listing| listing.version.0));
    assert_eq!((listed(HubId([1; 16])), listed(LATE_HUB)), (vec![1, 2], vec![7]));
    for roster in pair.complete.iter() {
        let loaded = pair.abridged.load_roster(&roster.digest(), &pair.archive, &FakeVerifier).unwrap().unwrap();
        assert_eq!(loaded.signed(), roster.signed());
    }

    // Only the version that changed the officers is read.
    pair.archive.loads.set(0);
    abridge_and_reload(&pair.abridged, &pair.archive);
    assert_eq!(pair.archive.loads.get(), 1);
}

#[test]
fn a_short_chain_is_stored_as_a_roster_file() {
    let pair = Pair::new();
    assert_eq!(pair.abridged.to_stored(), pair.complete.to_file().to_bytes());
}

#[test]
fn a_rival_of_an_archived_version_is_verified_with_an_excerpt() {
    let mut pair = Pair::with_history();
    for version in [1, 4, 5, 9, 10] {
        let own = pair.complete.version(RosterVersion(version)).unwrap();
        let body = RosterBody { name: "Rival".to_owned(), ..own.body().clone() };
        let (signers, others) = if version <= 9 { (OFFICERS, SUCCESSORS) } else { (SUCCESSORS, OFFICERS) };
        let rival = sign(&body, &signers[..2]);

        let refused = pair.abridged.accept(&rival, NOW, &FakeVerifier).unwrap_err();
        assert_eq!(refused, RosterError::Archived(body.version));

        let mut excerpt = pair.abridged.load_excerpt(body.version, &pair.archive, &FakeVerifier).unwrap();
        assert!(excerpt.accept(&sign(&body, &others[..2]), NOW, &FakeVerifier).is_err());
        assert!(matches!(excerpt.accept(&rival, NOW, &FakeVerifier), Ok(RosterAcceptance::Twin(_))), "{version}");
    }
}

#[test]
fn a_suspension_may_name_an_archived_version() {
    let pair = Pair::with_history();
    let verify = |version, hub, role: &str| {
        let body = SuspensionBody {
            consortium: founding().consortium(),
            roster: pair.digest_of(version),
            hub,
            issued: NOW,
            until: UnixSeconds(NOW.0 + 60),
            reason: "breach".to_owned(),
            role: role.to_owned(),
        };
        let signed = body.clone().sign_with(officer_signatures(role, &body.signing_bytes()));
        let outcome = signed.verify(&pair.abridged, NOW, &FakeVerifier).map(drop);
        assert_eq!(outcome, signed.verify(&pair.complete, NOW, &FakeVerifier).map(drop));
        outcome
    };

    assert_eq!(verify(9, LATE_HUB, SUCCESSORS[0]), Ok(()));
    assert_eq!(verify(12, LATE_HUB, SUCCESSORS[0]), Ok(()));
    assert!(verify(8, LATE_HUB, SUCCESSORS[0]).is_err());
    assert!(verify(8, LATE_HUB, OFFICERS[0]).is_err());
    assert_eq!(verify(6, LATE_HUB, OFFICERS[0]), Err(SuspensionError::UnknownHub(LATE_HUB)));
}

/// Somebody who can write a hub's files, but has no officer's keys, tries to add a hub.
#[test]
fn a_stored_chain_needs_the_officers_signatures() {
    let pair = Pair::with_history();
    let stored = pair.abridged.to_stored();
    let mut fields = codec::map_entries(&stored).unwrap();
    let summaries: Vec<RosterSummary> = codec::decode(fields[&1], usize::MAX).unwrap();

    let base = pair.complete.version(summaries.last().unwrap().version).unwrap();
    let mut body = base.body().clone();
    body.hubs.push(hub(5, "FI"));
    body.officers = vec![officer("intruder")];
    body.quorum = 1;
    let forged = sign(&body, &["intruder"]);

    let mut forged_summaries = summaries.clone();
    forged_summaries.last_mut().unwrap().digest = roster_digest(&forged.body);
    let rosters = codec::encode(&vec![founding().signed().clone(), forged]);
    let forged_summaries = codec::encode(&forged_summaries);
    fields.extend([(0, rosters.as_slice()), (1, forged_summaries.as_slice())]);

    let read = |bytes: &[u8]| {
        RosterChain::from_stored(&founding().consortium(), bytes, &pair.archive, NOW, &FakeVerifier).unwrap_err()
    };
    assert_eq!(read(&codec::encode_map_entries(&fields)), ChainError::Archive(body.version));

    // The version that appointed the officers needs its signatures too.
    pair.archive.rosters.borrow_mut().get_mut(&pair.digest_of(9)).unwrap().signatures.pop();
    assert_eq!(read(&stored), ChainError::Archive(RosterVersion(9)));
}

#[test]
fn a_renewal_drops_spent_keys_unless_a_group_needs_them() {
    const MONTH: u64 = 31 * 86_400;
    let month = |number: u64| UnixSeconds(NOW.0 + number * MONTH);
    let keys = |count: u64| {
        let key = |number| EncryptionKeyEntry {
            period: KeyPeriod(number),
            active_from: month(number),
            key: [0; 1665].into(),
        };
        Vec::from_iter((0..count).map(key))
    };

    let mut before = with_hubs(&founding());
    before.hubs.iter_mut().for_each(|hub| hub.encryption_keys = keys(10));
    let mut body = RosterBody { issued: UnixSeconds(month(8).0 + 1), ..before.clone() };
    body.hubs[0].encryption_keys = keys(12);

    // A document without stanzas, encrypted in the third month.
    let mut document = vec![0; document_len(0)];
    document[..8].copy_from_slice(&(month(2).0 + 5).to_be_bytes());
    body.groups = vec![GroupEntry { id: GroupId([1; 16]), version: 1, commitment: [0; 32], document }];

    body.drop_spent_keys(&before);
    let periods = Vec::from_iter(body.hubs[0].encryption_keys.iter().map(|key| key.period.0));
    assert_eq!(periods, [2, 7, 8, 9, 10, 11]);
    assert_eq!(body.hubs[1..], before.hubs[1..]);
}

mod slow {
    use super::*;

    #[test]
    fn final_versions_do_not_fill_the_chain() {
        let mut chain = RosterChain::found(&founding().consortium(), founding().signed(), &FakeVerifier).unwrap();
        let archive = MemoryArchive::default();
        for _ in 0..ROSTER_CHAIN_MAX + 2 {
            chain.accept(&sign_next(&chain, |_| {}), NOW, &FakeVerifier).unwrap();
            chain.abridge(&archive).unwrap();
        }
        assert!(abridge_and_reload(&chain, &archive).list_summaries().len() > ROSTER_CHAIN_MAX);
    }
}
