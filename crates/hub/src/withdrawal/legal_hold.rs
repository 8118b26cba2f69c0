//! Legal holds. A held object is never destroyed, but a withdrawal still stops it from being served.

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

use super::Withdrawals;
use crate::error::ServiceError;
use crate::tables::Table;

/// A legal hold on every version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LegalHold {
    #[n(0)]
    pub uuid: ObjectUuid,
    /// The law or order. The owner and the auditor read it.
    #[n(1)]
    pub ground: String,
    /// When it was placed.
    #[n(2)]
    pub since: UnixSeconds,
}

impl Withdrawals {
    pub fn find_legal_hold(&self, uuid: &ObjectUuid) -> Result<Option<LegalHold>, StoreError> {
        Table::LegalHolds.open(&self.store).get_cbor(uuid)
    }

    pub fn list_legal_holds(&self) -> Result<Vec<LegalHold>, StoreError> {
        Table::LegalHolds.open(&self.store).list_cbor("")
    }

    /// Places a hold on a stored object, or changes its ground.
    pub fn place_hold(&self, uuid: ObjectUuid, ground: &str) -> Result<LegalHold, ServiceError> {
        let ground = ground.trim();
        if ground.is_empty() || ground.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage_error(format!(
                "a legal hold needs a ground of 1 to {REASON_BYTES_MAX} bytes"
            )));
        }

        let _destroying = self.destroying.lock();
        if self.store.catalog.object_records(&uuid)?.iter().all(|record| record.data_key.is_none()) {
            let message = format!("this hub has no copy of object {}; it may have been destroyed", uuid.hyphenated());
            return Err(ServiceError::not_found_with_message(message));
        }

        let hold = LegalHold { uuid, ground: ground.to_owned(), since: self.log.now() };
        Table::LegalHolds.open(&self.store).commit_cbor(uuid, &hold)?;
        self.due.notify_one();
        Ok(hold)
    }

    /// Ends a hold. Copies that became due meanwhile are destroyed.
    pub fn release_hold(&self, uuid: &ObjectUuid) -> Result<LegalHold, ServiceError> {
        let hold = self.find_legal_hold(uuid)?.ok_or_else(|| {
            ServiceError::not_found_with_message(format!("object {} has no legal hold", uuid.hyphenated()))
                .with_hint("`cresset object legal-hold list` shows the holds")
        })?;

        Table::LegalHolds.open(&self.store).commit(uuid, None)?;
        self.due.notify_one();
        Ok(hold)
    }
}
