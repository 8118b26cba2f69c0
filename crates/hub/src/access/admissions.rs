//! When an object that was held for review became visible. Its record has only the time at which it was stored.

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::{Store, StoreError};

use super::reader::Reader;

/// Records that a reviewer admits a version of an object at `time`.
pub fn record_admission(store: &Store, object: &ObjectUuid, time: UnixSeconds) -> Result<(), StoreError> {
    store.cursors.set_cursor(&admission_row_name(object), &time.0.to_be_bytes())
}

impl Reader<'_> {
    /// When a reviewer last admitted a version of an object.
    pub fn load_admission_time(&self, object: &ObjectUuid) -> Result<Option<UnixSeconds>, StoreError> {
        Ok(self.access.log.store.cursors.number(&admission_row_name(object))?.map(UnixSeconds))
    }
}

fn admission_row_name(object: &ObjectUuid) -> String {
    format!("review-admitted/{}", object.hyphenated())
}
