//! Names a version of an object without disclosing its content.

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStanding};

/// A version of an object, to be passed to a [`Reader`](super::Reader). Having one says nothing about who may see it.
#[derive(Clone, Debug)]
pub struct ObjectHandle {
    /// Its UUID, version and leaf.
    pub object: ObjectRef,
    /// The hub that published it.
    pub origin: HubId,
    /// When it was stored here.
    pub stored: UnixSeconds,
    /// Its size in units; 0 for a draft.
    pub units: u64,
    /// Whether its owner withdrew it.
    pub is_withdrawn: bool,
    pub(super) is_draft: bool,
}

impl From<&ObjectRecord> for ObjectHandle {
    fn from(record: &ObjectRecord) -> Self {
        Self {
            object: record.object,
            origin: record.origin,
            stored: record.stored,
            units: record.units,
            is_withdrawn: record.standing == ObjectStanding::Withdrawn,
            is_draft: false,
        }
    }
}

impl ObjectHandle {
    /// Orders the records of one object: the highest is current. A withdrawal outranks the version that it withdraws. After a restore,
    /// a local object may be stored as the views that other hubs had of it, and the fullest one wins.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        (self.object.version, self.is_withdrawn, self.units, self.object.index)
    }
}
