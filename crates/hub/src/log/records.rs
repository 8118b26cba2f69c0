//! Builds log leaves, and reads them back. Each commits to a blinded record with a part for recipients (the share) and a part for the auditor.

use cresset_crypto::envelope::{EnvelopeDraft, Payload};
use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::envelope::{EnvelopeHeader, RelayScope};
use cresset_protocol::ids::{Binding, ConsortiumId, HubId, LeafIndex, LogId, NodeHash, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind, WithdrawReason};
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::log::record::{AuditPart, Blinding, Opening};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::queues::Delivery;
use cresset_provenance::{NewLeaf, SpooledBytes, Store, StoreError};

/// The log and time that leaves are built for.
#[derive(Clone, Copy)]
pub struct LeafMaker<'a> {
    pub consortium: &'a ConsortiumId,
    pub log: &'a LogId,
    /// Time stamp of the leaves.
    pub time: UnixSeconds,
    /// The URGENT lane.
    pub urgent: bool,
}

/// A commitment opening and its audit part, before the leaf is built.
pub struct BlindedRecord {
    /// The commitment opening: the data for recipients, the blinding value and the inner MAC.
    pub opening: Opening,
    /// The part for the auditor.
    pub audit: AuditPart,
}

impl BlindedRecord {
    fn into_leaf(self, entry: Entry) -> NewLeaf {
        NewLeaf { opening: Some(self.opening), audit: Some(self.audit), ..NewLeaf::bare(entry) }
    }
}

/// Builds a blinded record from the data for recipients (`share`) and for the auditor (`audit`, which may be empty).
pub fn build_blinded_record(share: Vec<u8>, audit: Vec<u8>) -> Result<BlindedRecord, RandomnessError> {
    let audit = AuditPart { r2: Blinding::new(random_bytes()?), audit };
    let opening = Opening { r: Blinding::new(random_bytes()?), share, inner_mac: audit.inner_mac() };
    Ok(BlindedRecord { opening, audit })
}

impl<'a> LeafMaker<'a> {
    pub(crate) fn draft_envelope(
        self,
        relay: RelayScope,
        opening: &'a Opening,
        payload: &'a dyn Payload,
    ) -> EnvelopeDraft<'a> {
        EnvelopeDraft { consortium: self.consortium, log: self.log, relay, opening, payload }
    }

    /// Builds a public leaf, whose commitment opening is replicated to all hubs.
    pub fn build_public_leaf(&self, share: &PublicShare, binding: Binding) -> Result<NewLeaf, RandomnessError> {
        let record = build_blinded_record(share.to_bytes(), Vec::new())?;
        let leaf = self.build_leaf(share.leaf_kind(), &record.opening, binding, None);
        let entry = Entry { leaf, header: None, opening: Some(record.opening) };
        Ok(NewLeaf { audit: Some(record.audit), ..NewLeaf::bare(entry) })
    }

    /// A leaf with an envelope that is announced: PUBLISH or KEYGRANT.
    pub(crate) fn build_announced_leaf(
        &self,
        kind: LeafKind,
        record: BlindedRecord,
        header: &EnvelopeHeader,
        body: impl Into<SpooledBytes>,
    ) -> NewLeaf {
        let leaf = self.build_leaf(kind, &record.opening, Binding(header.digest().0), None);
        let entry = Entry { leaf, header: Some(header.to_wire()), opening: None };
        NewLeaf { envelope: Some(body.into()), ..record.into_leaf(entry) }
    }

    /// A PRIVATE leaf. `binding` is the header digest of a directly delivered envelope, or random bytes.
    pub fn build_private_leaf(&self, record: BlindedRecord, binding: Binding) -> NewLeaf {
        let leaf = self.build_leaf(LeafKind::Private, &record.opening, binding, None);
        record.into_leaf(Entry::bare(leaf))
    }

    /// A PRIVATE leaf whose envelope is delivered to these hubs.
    pub(crate) fn build_direct_leaf(
        &self,
        record: BlindedRecord,
        header: &EnvelopeHeader,
        body: Vec<u8>,
        hubs: &[HubId],
    ) -> NewLeaf {
        let delivery =
            |to: &HubId| Delivery { to: *to, index: None, body: header.to_wire(), attempts: 0, next_try: self.time };
        let leaf = self.build_private_leaf(record, Binding(header.digest().0));
        NewLeaf { envelope: Some(body.into()), deliveries: hubs.iter().map(delivery).collect(), ..leaf }
    }

    pub(crate) fn build_withdraw_leaf(
        &self,
        record: BlindedRecord,
        target: NodeHash,
        reason: WithdrawReason,
    ) -> NewLeaf {
        let leaf = self.build_leaf(LeafKind::Withdraw, &record.opening, Binding(target.0), Some(reason));
        record.into_leaf(Entry::bare(leaf))
    }

    fn build_leaf(
        &self,
        kind: LeafKind,
        opening: &Opening,
        binding: Binding,
        withdraw: Option<WithdrawReason>,
    ) -> Leaf {
        let flags = LeafFlags { header_follows: kind.has_header(), urgent: self.urgent, withdraw };
        let commitment = opening.commitment(self.consortium, self.log, kind, flags);
        Leaf { kind, flags, time: self.time, commitment, binding }
    }
}

/// The entry at `index`, or `None` if it is not mirrored yet or lies in a damaged range.
pub(crate) fn find_entry(store: &Store, log: &LogId, index: LeafIndex) -> Result<Option<Entry>, StoreError> {
    match store.logs.entry(log, index) {
        Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => Ok(None),
        entry => entry.map(Some),
    }
}

/// The publication record of the view at a leaf. `None` if this hub lacks the opening, or the leaf is not a view.
pub(crate) fn load_publish_share(
    store: &Store,
    log: &LogId,
    index: LeafIndex,
) -> Result<Option<PublishShare>, StoreError> {
    let opening = store.logs.opening(log, index)?;
    Ok(opening.and_then(|opening| PublishShare::from_bytes(&opening.share).ok()))
}
