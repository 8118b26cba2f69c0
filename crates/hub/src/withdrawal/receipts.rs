//! This hub's withdrawal cases, and the receipt that it gives the owner for each.

use cresset_network::Receipt;
use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use super::{Class, WithdrawalCase, Withdrawals};
use crate::log::erasures::find_version_at_leaf;
use crate::tables::Table;

impl Withdrawals {
    pub fn list_cases(&self) -> Result<Vec<WithdrawalCase>, StoreError> {
        Table::WithdrawalCases.open(&self.store).list_cbor("")
    }

    /// The withdrawal cases in which something is still to be destroyed.
    pub fn list_open_cases(&self) -> Result<Vec<WithdrawalCase>, StoreError> {
        let names = Table::OpenCases.open(&self.store).list_names("")?;
        names.iter().filter_map(|name| Table::WithdrawalCases.open(&self.store).get_cbor(name).transpose()).collect()
    }

    /// The withdrawal cases of an object's stored versions, oldest version first.
    pub fn list_cases_of_object(&self, uuid: &ObjectUuid) -> Result<Vec<WithdrawalCase>, StoreError> {
        let mut cases = Vec::new();
        for record in self.store.catalog.object_records(uuid)? {
            cases.extend(WithdrawalCase::get(&self.store, &record.object.log, record.object.index)?);
        }
        Ok(cases)
    }

    /// The class with which the newest withdrawn version of an object was withdrawn.
    pub fn latest_withdrawal_class(&self, uuid: &ObjectUuid) -> Result<Option<Class>, StoreError> {
        Ok(self.list_cases_of_object(uuid)?.pop().map(|case| case.class.0))
    }

    /// The receipt that this hub gives the owner of a leaf. What is served counts first, whatever the case says.
    pub(crate) fn receipt_for_leaf(&self, log: &LogId, index: LeafIndex) -> Result<Receipt, StoreError> {
        if self.serves_version_or_earlier(log, index)? {
            return Ok(Receipt::Unaware);
        }
        if let Some(case) = WithdrawalCase::get(&self.store, log, index)? {
            return self.receipt_for_case(&case);
        }

        // A hub that never received a TLP:RED delivery cannot recognise its withdrawal, and has nothing to delete.
        let is_direct = self.store.logs.entry(log, index).is_ok_and(|entry| entry.header.is_none());
        Ok(if is_direct && self.find_copy_at_leaf(log, index)?.is_none() { Receipt::NoCopy } else { Receipt::Unaware })
    }

    /// The status of the copy in a withdrawal case.
    pub fn receipt_for_case(&self, case: &WithdrawalCase) -> Result<Receipt, StoreError> {
        // The content can still be read from a kept envelope.
        if case.lacks_copy() && self.keeps_envelope(case)? {
            return Ok(Receipt::AwaitsPerson);
        }

        let Some(object) = &case.object else { return Ok(Receipt::NoCopy) };
        if let Some(at) = case.destroyed {
            return Ok(Receipt::Destroyed(at));
        }
        if let Some(hold) = self.find_legal_hold(&object.uuid)? {
            return Ok(Receipt::Held(hold.ground));
        }

        Ok(match case.class.0 {
            _ if case.is_confirmed => Receipt::Scheduled(case.since),
            Class::Error => Receipt::Revoked,
            Class::LegalOrder => Receipt::AwaitsPerson,
            _ if self.is_destruction_paused(case) => Receipt::AwaitsPerson,
            _ => Receipt::Scheduled(UnixSeconds(case.since.0.saturating_add(self.destroy_after_s))),
        })
    }

    /// The stored copy of the object that another hub's leaf published.
    pub(super) fn find_copy_at_leaf(&self, log: &LogId, index: LeafIndex) -> Result<Option<ObjectRecord>, StoreError> {
        let Some((uuid, version)) = find_version_at_leaf(&self.store, log, index)? else { return Ok(None) };
        self.store.objects.object(&ObjectRef { uuid, version, log: *log, index })
    }
}
