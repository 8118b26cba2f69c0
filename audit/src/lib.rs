//! Offline verifier of audit bundles. This is the library behind `cresset-audit`.
//!
//! [`replay::replay`] takes bundles, the consortium id and the required confirmations, and returns a [`report::Report`] with one
//! [`verdict::Verdict`]. [`replay::examine`] also retains the records for [`questions`] and the HTML [`page`].
//! [`watch`] verifies bundles incrementally.
//!
//! Invariants: no data is trusted before its digest, signature or commitment is verified; every read is bounded; the same input
//! produces identical JSON on every machine; data that could not be replayed never passes.
//!
//! By design, the crate uses no network, system clock, database, tokens or private keys. It decrypts nothing: an auditor sees the
//! commitment openings of log entries, never payloads.
//!
//! # Example
//!
//! Replay the bundle in a directory. This one is empty, so it does not pass.
//!
//! ```
//! use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
//! use cresset_audit::replay::{ReplayRequest, replay};
//! use cresset_audit::source::DirectoryBundle;
//! use cresset_audit::verdict::Verdict;
//!
//! let directory = tempfile::tempdir()?;
//! let bundle = DirectoryBundle::new(directory.path());
//! let report = replay(&ReplayRequest {
//!     sources: vec![&bundle],
//!     consortium: None, // In a real audit, give the id that you have from a trusted source.
//!     demand: ConfirmationRequirement::Fraction(QuorumFraction::Any),
//!     public_only: false,
//!     until: None,
//!     hubs: Vec::new(),
//! });
//! assert_eq!(report.verdict, Verdict::Incomplete);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod alerts;
pub mod anchor;
mod attachments;
pub mod bundle;
mod checkpoints;
mod context;
mod coverage;
pub mod demand;
pub mod departure;
mod directory;
mod events;
pub mod evidence;
pub mod exhibit;
mod exits;
mod facts;
mod formatting;
pub mod history;
pub mod journey;
pub mod keys;
mod log;
mod membership;
mod operations;
pub mod page;
mod parallel;
pub mod policy;
pub mod questions;
mod receipts;
mod records;
pub mod replay;
pub mod report;
pub mod request;
pub mod rule;
pub mod signature;
pub mod source;
pub mod static_log;
pub mod suspensions;
mod tiles;
pub mod timestamps;
mod titles;
mod transfer_checks;
mod transfers;
pub mod verdict;
mod views;
pub mod watch;
