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

mod budget;
mod client_copy;
mod comparison;
mod ledger;
mod rows;
mod types;

pub use client_copy::ClientCopy;
pub use ledger::EndingLedger;
pub use types::{CurrentView, Location, Notice, ServedElement};
