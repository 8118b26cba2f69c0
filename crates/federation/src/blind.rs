//! Withdrawals by digest, for a sender restored from backup that cannot tell which objects it had sent (spec 18.7).

use cresset_protocol::domain;
use cresset_protocol::ids::{NodeHash, ObjectRoot};
use cresset_protocol::log::private::WithdrawCode;
use minicbor::{Decode, Encode};

/// Identifies one publication of an object, without revealing its UUID or its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct PublicationDigest(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl PublicationDigest {
    /// Identifies an object that the sender forwards, by the hash of its origin's PUBLISH leaf.
    pub fn from_leaf(leaf: &NodeHash) -> Self {
        Self(domain::TRANSFER.digest(&[&[4], &leaf.0]))
    }

    /// Identifies the sender's own object by its Merkle root, because the receiver never sees its PUBLISH leaf.
    pub fn from_root(root: &ObjectRoot) -> Self {
        Self(domain::TRANSFER.digest(&[&[5], &root.0]))
    }
}

/// Withdraws a publication if the receiver has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct BlindWithdrawal {
    #[n(0)]
    pub publication: PublicationDigest,
    /// The withdrawal class that the owner chose.
    #[n(1)]
    pub class: WithdrawCode,
}
