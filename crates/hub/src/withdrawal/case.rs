//! This hub's obligations for one withdrawn leaf, and the receipt that it gives the owner.

use cresset_network::Receipt;
use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::private::WithdrawCode;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::{Class, Withdrawals};
use crate::log::erasures::find_version_at_leaf;
use crate::tables::{Table, leaf_name};

/// A withdrawn view, or this hub's own copy of a withdrawn version.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct WithdrawalCase {
    /// The hub that withdrew it.
    #[n(0)]
    pub origin: HubId,
    /// The log of the withdrawn leaf.
    #[n(1)]
    pub log: LogId,
    #[n(2)]
    pub index: LeafIndex,
    /// The copy; `None` if this hub has at most the envelope.
    #[n(3)]
    pub object: Option<ObjectRef>,
    /// Why it was withdrawn.
    #[n(4)]
    pub class: WithdrawCode,
    /// The time of the withdrawal by the owner's clock, so that an offline or restored hub keeps the same deadline.
    #[n(5)]
    pub since: UnixSeconds,
    /// Whether destruction needs confirmation: in a mass withdrawal or a quarantine, or for a local copy whose withdrawal request was lost.
    #[n(6)]
    pub is_mass: bool,
    /// A person here confirmed the destruction.
    #[n(7)]
    pub is_confirmed: bool,
    /// When the copy was destroyed.
    #[n(8)]
    pub destroyed: Option<UnixSeconds>,
}

impl WithdrawalCase {
    pub(crate) fn get(store: &Store, log: &LogId, index: LeafIndex) -> Result<Option<Self>, StoreError> {
        Table::WithdrawalCases.open(store).get_cbor(leaf_name(log, index))
    }

    /// Whether this hub never had a copy, or has destroyed it.
    pub(super) fn lacks_copy(&self) -> bool {
        self.object.is_none() || self.destroyed.is_some()
    }

    /// The record of the withdrawn copy, if this hub has one.
    pub(crate) fn load_copy(&self, store: &Store) -> Result<Option<ObjectRecord>, StoreError> {
        match &self.object {
            Some(object) => store.objects.object(object),
            None => Ok(None),
        }
    }

    /// Stores the case as one with data still to be destroyed.
    pub(super) fn save_as_open(&self, update: &mut WithdrawalBatch) {
        update.cursors.push(Table::WithdrawalCases.cbor_row(leaf_name(&self.log, self.index), self));
        update.cursors.push(Table::OpenCases.empty_row(leaf_name(&self.log, self.index)));
    }

    /// Stores the case as one in which nothing is left to do.
    pub(super) fn save_as_closed(&self, update: &mut WithdrawalBatch) {
        update.cursors.push(Table::WithdrawalCases.cbor_row(leaf_name(&self.log, self.index), self));
        update.cursors.push(Table::OpenCases.removal(leaf_name(&self.log, self.index)));
    }

    /// Whether the owner asks for the destruction of a remaining copy or envelope, and nobody here has confirmed that.
    pub(super) fn is_unconfirmed_destruction(&self) -> bool {
        // Without a copy, the envelope is all there is, and every class deletes it.
        let destroys = self.object.is_none() || self.class.0 != Class::Error;
        destroys && self.destroyed.is_none() && !self.is_confirmed
    }

    /// Whether nothing may be deleted until a person confirms it.
    pub(super) fn awaits_confirmation(&self) -> bool {
        self.is_mass && !self.is_confirmed
    }
}

/// Whether the owner has withdrawn a leaf, so that its envelope is neither opened nor relayed.
pub fn is_withdrawn(store: &Store, log: &LogId, index: LeafIndex) -> Result<bool, StoreError> {
    Table::WithdrawalCases.open(store).contains(leaf_name(log, index))
}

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
