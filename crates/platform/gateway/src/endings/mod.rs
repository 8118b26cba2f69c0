//! Tells polling clients what has ended, whatever the protocol and whatever the cause.
//!
//! The ledger records the ids that each account was served. At the account's next request it compares them with what the account
//! sees now, and turns each difference into a [`Notice`]. Hence:
//!
//! - Finding an ending does not depend on its cause, so no cause can be forgotten.
//! - A notice names only an id that this account already has. The ledger holds no values.
//! - It needs no earlier version of a document, and publishing and receiving never touch it.
//!
//! A request calls [`ClientCopy::reconcile`], reads notices and objects, and calls [`ClientCopy::record_served`] before it responds.
//!
//! Times and versions are microseconds since 1970.

mod ledger;
mod rows;

use cresset_hub::access::ObjectHandle;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};

pub use ledger::{ClientCopy, EndingLedger};

/// A part of a document that a client keeps under an id, such as a STIX object or a MISP attribute.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ServedElement {
    /// Its id in the protocol.
    #[n(0)]
    pub id: String,
    /// The time by which the client orders its versions; 0 if that is the time of the document. Each increase costs a write.
    #[n(1)]
    pub version: u64,
    /// What the protocol needs to write the ending. It outlives an erasure, so it must hold no content.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub note: Vec<u8>,
}

/// Says that an element has ended, or must be served again. An id has at most one notice.
#[derive(Clone, Debug, Encode, Decode)]
pub struct Notice {
    /// Its unique place in the order in which the client polls.
    #[n(0)]
    pub at: u64,
    /// When the hub found the difference.
    #[n(1)]
    pub noticed: u64,
    /// The document that has or had the element.
    #[n(2)]
    pub document: ObjectUuid,
    /// The element, with the least version that replaces the client's copy; 0 if its own version does.
    #[n(3)]
    pub element: ServedElement,
    /// Whether it has ended. Otherwise it has returned, moved to another document, or fallen back to an older version.
    #[n(4)]
    pub is_ended: bool,
    /// Whether its document was withdrawn or destroyed, so that no return is expected.
    #[n(5)]
    pub is_final: bool,
}

/// Where an account finds an element now.
#[derive(Clone, Copy, Debug)]
pub struct Location {
    /// The document from which it is served.
    pub document: ObjectUuid,
    /// Its version there.
    pub version: u64,
}

/// What a protocol would serve to an account now.
pub trait CurrentView {
    /// Finds each of the elements that were served from `document`; `None` for one that has ended. `visible` is the document's
    /// current version, if the account sees one.
    fn locate(
        &mut self,
        document: &ObjectUuid,
        visible: Option<&ObjectHandle>,
        elements: &[ServedElement],
    ) -> Result<Vec<Option<Location>>, StoreError>;

    /// Reserves `count` consecutive microseconds that no client's cursor has passed, and returns the last. For a count of 0, returns
    /// a time that all later reservations exceed.
    fn reserve_times(&mut self, count: u64) -> Result<u64, StoreError>;
}
