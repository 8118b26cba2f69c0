//! Identifiers and records shared by all parts of the store.

use cresset_protocol::ids::{
    ConsortiumId, HeaderDigest, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
};
use minicbor::{Decode, Encode};

use crate::erasure::DataKeyId;
use crate::schema::Key;

/// Key of the [`StoreIdentity`] in the family `meta`.
pub(crate) const IDENTITY_KEY: &[u8] = b"identity";

/// The hub that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct StoreIdentity {
    #[n(0)]
    pub consortium: ConsortiumId,
    #[n(1)]
    pub hub: HubId,
    /// The hub's current log.
    #[n(2)]
    pub log: LogId,
}

/// Identifies a stored copy of an object version, including the log leaf that published it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct ObjectRef {
    #[n(0)]
    pub uuid: ObjectUuid,
    #[n(1)]
    pub version: ObjectVersion,
    /// Log of the PUBLISH leaf.
    #[n(2)]
    pub log: LogId,
    /// Index of the PUBLISH leaf.
    #[n(3)]
    pub index: LeafIndex,
}

/// Status of an object at this hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum ObjectStatus {
    /// Published here.
    #[n(0)]
    Own,
    /// Passed the ingress policy.
    #[n(1)]
    Admitted,
    /// Held for review.
    #[n(2)]
    Held,
    /// Withdrawn by its owner; not served, destroyed under national rules.
    #[n(3)]
    Withdrawn,
    /// Rejected by a reviewer, or replaced by a later view of the same version. Never the current version.
    #[n(4)]
    Dropped,
}

/// An object's metadata, which is available without decrypting its payload.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ObjectRecord {
    /// The object's identifier in this store.
    #[n(0)]
    pub object: ObjectRef,
    /// The hub that published it.
    #[n(1)]
    pub origin: HubId,
    /// The object's status at this hub.
    #[n(2)]
    pub standing: ObjectStatus,
    /// When it was stored.
    #[n(3)]
    pub stored: UnixSeconds,
    /// Root of its attribute tree.
    #[n(4)]
    pub object_root: ObjectRoot,
    /// Header of the envelope it came in.
    #[n(5)]
    pub header: Option<HeaderDigest>,
    /// Format, for example `misp`.
    #[n(6)]
    pub format: String,
    /// Title for lists. Stored encrypted; empty in records that come from the catalog.
    #[n(7)]
    pub title: String,
    /// The strictest marking in this hub's copy of the object, canonically encoded.
    #[cbor(n(8), with = "minicbor::bytes")]
    pub marking: Vec<u8>,
    /// The number of the object's parts (units) that were disclosed to this hub.
    #[n(9)]
    pub units: u64,
    /// The payload's data key; set by the store.
    #[n(10)]
    pub data_key: Option<DataKeyId>,
    /// Its main values, stored encrypted; set by the store.
    #[n(11)]
    pub observables: Vec<String>,
    /// End of retention, if the publisher set one.
    #[n(12)]
    pub retain_until: Option<UnixSeconds>,
    /// The terms under which this hub published it, as the hub encodes them. They outlast an erasure, for the next version.
    #[cbor(n(13), with = "minicbor::bytes")]
    pub terms: Option<Vec<u8>>,
}

impl ObjectRecord {
    /// Whether this hub published the version, and a restore brought back only the record of that. It is not withdrawn, so other
    /// hubs may hold it. Neither it nor an earlier version is served here.
    pub fn is_content_lost(&self) -> bool {
        self.standing == ObjectStatus::Own && self.data_key.is_none()
    }
}

/// Two fields of an [`ObjectRecord`], for passes over the whole store. Decoding skips the others.
#[derive(Decode)]
#[cbor(map)]
pub(crate) struct ObjectKeyRecord {
    #[n(0)]
    pub(crate) object: ObjectRef,
    #[n(10)]
    pub(crate) data_key: Option<DataKeyId>,
}

/// A queue of entries that await a deadline or a person's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    /// Items that await a reviewer's decision.
    Review,
    /// Publishes that are released at a set time unless cancelled.
    Hold,
    /// Drafts and submitted documents of this hub's accounts.
    Contribution,
}

/// Number of a delivery, of a statement, or of an entry in a [`Queue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueNumber(pub u64);

/// An object or document that has its own data key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EncryptedItem {
    Object(ObjectRef),
    Document(Queue, QueueNumber),
}

/// Key of [`Cf::ObjectByTime`](crate::schema::Cf::ObjectByTime).
pub(crate) fn object_time_index_key(key: &Key, record: &ObjectRecord) -> Key {
    Key::from_number(record.stored.0).append(key.as_ref())
}
