//! Withdrawals from a sender that has lost track of what it sent (spec 18.7). Only a receiver with the object can match one.

use cresset_protocol::domain;
use cresset_protocol::ids::{NodeHash, ObjectRoot};
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

/// Identifies one publication of an object, without revealing its UUID or its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct PublicationDigest(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl PublicationDigest {
    /// For an object that the sender received under this leaf of another hub.
    pub fn of_leaf(leaf: &NodeHash) -> Self {
        Self(domain::TRANSFER.digest(&[&[4], &leaf.0]))
    }

    /// For an object of the sender itself, whose leaf the receiver never sees.
    pub fn of_root(root: &ObjectRoot) -> Self {
        Self(domain::TRANSFER.digest(&[&[5], &root.0]))
    }
}

/// Withdraws a publication if the receiver has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct BlindWithdrawal {
    /// The publication.
    #[n(0)]
    pub publication: PublicationDigest,
    /// The withdrawal class that the owner chose.
    #[n(1)]
    pub class: WithdrawCode,
}
