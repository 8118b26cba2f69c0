//! Offline verifier of provenance bundles: what `cresset-audit` does, as a library for its tests and benches.
//!
//! [`replay::replay`] takes bundles, the consortium id and the demand on confirmations, and gives a [`report::Report`] with
//! one [`verdict::Verdict`]. [`replay::examine`] also keeps what the records say, for [`questions`] and the [`page`].
//! [`replay::examine_across`] adds the rosters and bundles of other consortia.
//!
//! Invariants: nothing in a bundle is believed before it is digested, signed or committed to; every read is bounded; the
//! same bundles and demands give the same bytes of JSON on every machine; what could not be replayed is never a pass.
//!
//! Deliberately absent: network, clock (a bundle's own time stamps are all there is), database, tokens, private keys, and
//! decryption: an auditor sees openings, never payloads.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod alerts;
pub mod anchor;
pub mod archive;
mod attachments;
mod audience;
pub mod bundle;
mod context;
mod coverage;
mod crossings;
pub mod demand;
pub mod departure;
pub mod evidence;
mod facts;
mod fetches;
pub mod finding;
pub mod flip;
pub mod history;
pub mod journey;
pub mod keys;
mod log;
mod matching;
mod membership;
mod names;
pub mod page;
mod partners;
pub mod policy;
pub mod progress;
pub mod questions;
mod receipts;
mod records;
mod release;
pub mod replay;
mod replicas;
pub mod report;
mod request;
mod scope;
pub mod signature;
pub mod source;
pub mod static_log;
pub mod suspensions;
mod terms;
mod tiles;
pub mod timestamps;
mod titles;
mod transfers;
pub mod verdict;
mod views;
mod vkey;
mod words;
