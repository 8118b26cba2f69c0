//! What concerns a constituent: its registered networks, domains and products.
//!
//! An object is opened once for all accounts that policy treats alike, and what it is about is cached in sorted form. One matcher over
//! all assets finds the accounts to ask, and each of them then costs a few look-ups. TLP:RED is never matched.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod advisory;
mod audience;
pub mod commands;
mod control;
mod csv;
mod feed;
mod gateway;
mod item;
mod matcher;
mod news;
mod pages;
mod reason;
mod service;
mod subjects;
#[cfg(test)]
mod tests;
mod views;

pub use audience::{Audience, Constituent};
pub use csv::{audience_csv, items_csv};
pub use feed::{ITEMS_MAX, Items, Selection};
pub use gateway::ConstituentsGateway;
pub use item::{Item, ObjectHead, Readable};
pub use reason::{Fix, Reason, Status, Vulnerability};
pub use service::Concerns;
