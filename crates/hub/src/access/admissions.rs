//! When an object that was held for review became visible. Its record has only the time at which it was stored.

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::{Store, StoreError};

use super::reader::Reader;
use crate::tables::Table;

/// Records that a reviewer admits a version of an object at `time`.
pub fn record_admission(store: &Store, object: &ObjectUuid, time: UnixSeconds) -> Result<(), StoreError> {
    Table::Admissions.open(store).set_number(object.hyphenated(), time.0)
}

impl Reader<'_> {
    /// When a reviewer last admitted a version of an object.
    pub fn load_admission_time(&self, object: &ObjectUuid) -> Result<Option<UnixSeconds>, StoreError> {
        Ok(Table::Admissions.open(&self.access.log.store).get_number(object.hyphenated())?.map(UnixSeconds))
    }
}
