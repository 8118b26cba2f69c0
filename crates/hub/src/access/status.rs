//! Why a version is no longer served. Its record says `Withdrawn` whatever the reason; the reason is stored when it arises.

use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;

use super::handle::ObjectHandle;
use super::reader::Reader;
use crate::catalog::superseded;
use crate::withdrawal::WithdrawalCase;

/// What has become of a version at this hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionStatus {
    /// Nothing has removed it. It need not be the current version.
    Kept,
    /// It is hidden because there is a later version.
    Superseded,
    /// It was destroyed as an outdated edition of a feed.
    Pruned,
    /// This hub removed its own copy, for example for a data subject or at its destroy-by time.
    ErasedHere,
    /// Its owner withdrew it.
    Withdrawn,
}

impl Reader<'_> {
    /// The status of a version, visible or not.
    pub fn load_version_status(&self, handle: &ObjectHandle) -> Result<VersionStatus, StoreError> {
        let record = match &handle.record {
            Some(record) if handle.is_withdrawn => record,
            _ => return Ok(VersionStatus::Kept),
        };
        let store = &self.access.log.store;
        let ObjectRef { uuid, version, log, index } = handle.object;

        // This comes first, because a pruned or superseded version can still be withdrawn.
        if WithdrawalCase::get(store, &log, index)?.is_some() {
            return Ok(VersionStatus::Withdrawn);
        }
        if superseded::is_hidden(store, record)? {
            return Ok(VersionStatus::Superseded);
        }
        if Some(version) <= self.last_pruned_version(&uuid)? {
            return Ok(VersionStatus::Pruned);
        }
        Ok(VersionStatus::ErasedHere)
    }
}
