//! Names a version of an object without disclosing its content.

use std::sync::Arc;

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use crate::catalog::has_purpose;
use crate::catalog::ownership::is_locally_redacted_copy;

/// Identifies an object version for a [`Reader`](super::Reader). A handle does not imply permission to read the object.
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
    /// The stored record; `None` for a draft.
    pub(super) record: Option<Arc<ObjectRecord>>,
}

impl From<ObjectRecord> for ObjectHandle {
    fn from(record: ObjectRecord) -> Self {
        Self {
            object: record.object,
            origin: record.origin,
            stored: record.stored,
            units: record.units,
            is_withdrawn: record.standing == ObjectStatus::Withdrawn || record.is_content_lost(),
            record: Some(Arc::new(record)),
        }
    }
}

impl ObjectHandle {
    /// Whether the destroy-by time of any of its units has come.
    pub fn has_expired_unit(&self, now: UnixSeconds) -> bool {
        self.record.as_ref().and_then(|record| record.retain_until).is_some_and(|time| time <= now)
    }

    /// The media type of the object; `None` for a draft.
    pub fn media_type(&self) -> Option<&str> {
        self.record.as_ref().map(|record| record.format.as_str())
    }

    /// Whether any of its units is marked with a purpose, hidden ones included.
    pub fn has_purpose(&self, purpose: &str) -> bool {
        self.record.as_deref().is_some_and(|record| has_purpose(record, purpose))
    }

    /// Distinguishes the redacted copies of one version. Each partial erasure creates a copy with a new data key.
    pub fn redaction_id(&self) -> Option<u64> {
        Some(self.record.as_deref().filter(|record| is_locally_redacted_copy(record))?.data_key?.0)
    }

    pub(super) fn is_draft(&self) -> bool {
        self.record.is_none()
    }
}
