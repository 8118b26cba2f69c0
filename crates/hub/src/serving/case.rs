//! What is left to do about one withdrawn leaf.

use cresset_protocol::ids::{HubId, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::private::WithdrawCode;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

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
    pub(crate) fn lacks_copy(&self) -> bool {
        self.object.is_none() || self.destroyed.is_some()
    }

    /// The record of the withdrawn copy, if this hub has one.
    pub(crate) fn load_copy(&self, store: &Store) -> Result<Option<ObjectRecord>, StoreError> {
        match &self.object {
            Some(object) => store.objects.object(object),
            None => Ok(None),
        }
    }

    /// Whether the owner asks for the destruction of a remaining copy or envelope, and nobody here has confirmed that.
    pub(crate) fn is_unconfirmed_destruction(&self) -> bool {
        // Without a copy, the envelope is all there is, and every class deletes it.
        let destroys = self.object.is_none() || self.class.0 != WithdrawReason::Error;
        destroys && self.destroyed.is_none() && !self.is_confirmed
    }

    /// Whether nothing may be deleted until a person confirms it.
    pub(crate) fn awaits_confirmation(&self) -> bool {
        self.is_mass && !self.is_confirmed
    }
}

/// Whether the owner has withdrawn a leaf, so that its envelope is neither opened nor relayed.
pub fn is_withdrawn(store: &Store, log: &LogId, index: LeafIndex) -> Result<bool, StoreError> {
    Table::WithdrawalCases.open(store).contains(leaf_name(log, index))
}
