//! Two consortia, each with Luxembourg as its bridge. The north sends, and the south imports.

use cresset_audit::source::InMemoryBundle;
use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_federation::{
    BRIDGE_ROLE, ClosedTransfer, ImportContext, LogState, LoggedLeaf, OriginProof, Partner, PartnerLinkKind,
    PartnerLogHeads, Partners, ReceiverKeyPair, ReceivingHub, TransferDraft, TransferHeader, Withdrawal,
    append_imported_share, verify,
};
use cresset_policy::Engine;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::leaf::{LeafKind, WithdrawReason};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::PublishShare;

use super::hub_id;
use super::log::{Log, START};
use super::story::{Event, plan_event};
use super::traffic::{SharedTestObject, TrafficFixture};

pub const BRIDGE: usize = 1;
/// The first second after both agreements have expired.
pub const END: u64 = START + 5_000;

pub struct Bridge {
    pub north: TrafficFixture,
    pub south: TrafficFixture,
    /// The kind of link that the north's transfer files state.
    pub link: PartnerLinkKind,
    key: ReceiverKeyPair,
    files: u64,
}

/// An entry for a bridge up to TLP:GREEN.
pub fn entry(name: &str, partner: &TrafficFixture) -> Partner {
    Partner {
        name: name.to_owned(),
        consortium: partner.story.consortium.id,
        hub: hub_id(BRIDGE as u8),
        link: PartnerLinkKind::Bridge,
        agreement: [8; 32],
        ceiling: Tlp::Green,
        until: UnixSeconds(END),
        sender: None,
    }
}

/// Issues the next roster with these partners.
pub fn agree(traffic: &mut TrafficFixture, partners: Vec<Partner>) {
    traffic.story.consortium.change_with(&Partners::new(partners).unwrap(), |body| {
        body.hubs[BRIDGE].roles.insert(BRIDGE_ROLE.to_owned());
    });
    traffic.follow_roster();
}

impl Bridge {
    pub fn build() -> Self {
        Self::build_with(|_, _| ())
    }

    /// `terms` changes the north's entry for the south, and the south's for the north.
    pub fn build_with(terms: impl FnOnce(&mut Partner, &mut Partner)) -> Self {
        let mut north = TrafficFixture::begin();
        let mut south = TrafficFixture::begin();
        let mut outward = entry("south", &south);
        let mut inward = entry("north", &north);
        terms(&mut outward, &mut inward);
        agree(&mut north, vec![outward]);
        agree(&mut south, vec![inward]);
        Self::between(north, south)
    }

    /// The same consortia, with the south as the sender.
    pub fn reversed(self) -> Self {
        Self::between(self.south, self.north)
    }

    fn between(north: TrafficFixture, south: TrafficFixture) -> Self {
        let receiver = ReceivingHub { consortium: south.story.consortium.id, hub: hub_id(BRIDGE as u8) };
        let key = ReceiverKeyPair { receiver, pair: EncryptionKeyPair::generate().unwrap() };
        let mut bridge = Self { north, south, link: PartnerLinkKind::Bridge, key, files: 0 };
        bridge.set_clocks(START + 1_000);
        bridge
    }

    pub fn set_clocks(&mut self, now: u64) {
        self.north.set_clocks(now);
        self.south.set_clocks(now);
    }

    /// A hub of the north shares an object with the bridge, or the bridge with Austria.
    pub fn share(&mut self, sender: usize, tlp: Tlp) -> SharedTestObject {
        self.north.share(sender, &[Marking::new(tlp)], &[u8::from(sender != BRIDGE)])
    }

    /// Sends an object, and returns the proof that the south gets with it.
    pub fn send(&mut self, shared: &SharedTestObject) -> OriginProof {
        let (closed, records) = self.log_file(self.draft_of(shared));
        let logs = &mut self.north.story.logs;
        logs.iter_mut().for_each(Log::checkpoint);
        let states: Vec<LogState<'_>> = logs.iter().map(state).collect();
        let mut file = Vec::new();
        closed.write_encrypted(&records, &states, &mut file).unwrap();
        let partner = entry("north", &self.north);
        let heads = PartnerLogHeads::default();
        let now = UnixSeconds(self.north.now);
        let known = ImportContext { partner: &partner, chain: None, heads: &heads, now, verifier: &Verifier };
        verify(file.as_slice(), &self.key, &known).unwrap().objects[0].origin_proof()
    }

    /// Returns a valid origin proof for another hub's object, without leaving a Transfer record in the bridge's log.
    pub fn proof_without_a_record(&mut self, shared: &SharedTestObject) -> OriginProof {
        let size = self.north.story.logs[BRIDGE].size();
        let proof = self.send(shared);
        self.north.story.logs[BRIDGE].truncate(size);
        proof
    }

    pub fn draft_of(&self, shared: &SharedTestObject) -> TransferDraft {
        let mut draft = TransferDraft::default();
        draft.add_rosters(self.north.story.consortium.chain().iter().cloned()).unwrap();
        let view = logged(&self.north.story.logs[shared.sender], shared.views[0].0.index.0);
        let share = PublishShare::from_bytes(&view.opening.share).unwrap();
        let origin = if shared.sender == BRIDGE { None } else { Some(view) };
        draft.add_object(share, b"a view".to_vec(), origin).unwrap();
        draft
    }

    pub fn send_withdrawal(&mut self, object: ObjectUuid, class: WithdrawReason) {
        let mut draft = TransferDraft::default();
        draft.add_withdrawal(Withdrawal::new(object, ObjectVersion(1), class)).unwrap();
        self.log_file(draft);
    }

    /// The north's bridge logs the records of a file.
    pub fn log_file(&mut self, draft: TransferDraft) -> (ClosedTransfer, Vec<LoggedLeaf>) {
        self.files += 1;
        let to = self.key.public_key();
        let roster = self.north.story.roster();
        let time = UnixSeconds(self.north.now);
        let header =
            TransferHeader { to: &to, link: self.link, roster: &roster, number: self.files, time, fills: None };
        let closed = draft.finalise_with_log_records(&header).unwrap();
        let mut records = Vec::new();
        for record in closed.records() {
            let index = self.north.story.record(BRIDGE, LeafKind::Private, &record.share, &record.audit);
            records.push(logged(&self.north.story.logs[BRIDGE], index));
        }
        (closed, records)
    }

    /// A hub of the south publishes an object with a proof of origin.
    pub fn import(&mut self, hub: usize, object: ObjectUuid, tlp: Tlp, proof: &OriginProof) -> SharedTestObject {
        self.south.story.origin_proof = Some(proof.clone());
        let shared = self.south.share_as(hub, object, &[Marking::new(tlp)], &[0]);
        self.south.story.origin_proof = None;
        shared
    }

    /// The south's bridge imports an object that no other hub receives. It logs a `PublishShare` for the object `share_of`.
    pub fn keep(&mut self, object: ObjectUuid, share_of: ObjectUuid, tlp: Tlp, proof: &OriginProof) {
        let story = &mut self.south.story;
        let marking = Marking::new(tlp);
        (story.sender, story.object) = (BRIDGE, object);
        let markings = std::slice::from_ref(&marking);
        let event = Event { sender: BRIDGE, object, markings, named: &[], time: self.south.now };
        let roster = story.roster();
        let engine = Engine::baseline().unwrap();
        let plan = plan_event(&engine, &roster, &event);
        assert!(plan.views.is_empty());
        let mut table = plan.audit.to_bytes().unwrap();
        append_imported_share(&mut table, &proof.attach(story.share_of(share_of, &marking)).unwrap());
        story.decide(&plan, &table, 0, &roster);
    }

    /// Transfers an object of Finland with this label. Returns the north's and the south's copy.
    pub fn cross(&mut self, tlp: Tlp) -> (SharedTestObject, SharedTestObject) {
        let shared = self.share(3, tlp);
        let proof = self.send(&shared);
        let imported = self.import(BRIDGE, shared.object, tlp, &proof);
        (shared, imported)
    }

    pub fn heartbeat(&mut self) {
        self.north.heartbeat();
        self.south.heartbeat();
    }

    pub fn north_roster_file(&self) -> Vec<u8> {
        self.north.story.consortium.chain().to_file().to_bytes()
    }

    pub fn north_roster_path(&self) -> String {
        format!("partners/{}.cbor", self.north.story.consortium.id)
    }

    /// The bundle of a hub of the south, with the north's roster chain.
    pub fn export_south(&self, hub: usize) -> InMemoryBundle {
        let mut bundle = self.south.export(hub);
        bundle.0.insert(self.north_roster_path(), self.north_roster_file());
        bundle
    }
}

fn logged(log: &Log, index: u64) -> LoggedLeaf {
    let opening = log.beside[&index].opening.clone().unwrap();
    LoggedLeaf { log: log.id, index: LeafIndex(index), leaf: log.leaves[index as usize], opening }
}

fn state(log: &Log) -> LogState<'_> {
    LogState { log: log.id, note: log.notes[&log.size()].clone(), nodes: &log.tree, earlier: &[] }
}
