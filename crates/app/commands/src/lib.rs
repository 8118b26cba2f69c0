//! The commands of `cresset` that need no more of a hub than its control API, with their arguments and output.
//!
//! The crate is internal to the node: its API may change in any release.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

pub mod account;
pub mod alert;
pub mod attachment;
pub mod benign;
pub mod blocklist;
pub mod concerns;
pub mod consent;
pub mod console;
pub mod contacts;
pub mod contribution;
pub mod documents;
pub mod evidence;
pub mod exploited;
pub mod export;
mod folder;
pub mod gate;
pub mod generation;
pub mod impact;
pub mod lake;
pub mod leaving;
pub mod legal_hold;
pub mod list;
pub mod lookup;
pub mod marking;
pub mod matching;
pub mod misp;
pub mod notify;
pub mod orders;
pub mod output;
pub mod plan;
pub mod policy;
pub mod publish;
pub mod query;
pub mod related;
pub mod renew;
pub mod report;
pub mod review;
pub mod roster;
pub mod search;
pub mod siem;
pub mod sites;
pub mod static_log;
pub mod subject;
pub mod taxii;
pub mod transfer;
mod unread;
pub mod withdraw;
