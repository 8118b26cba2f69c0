//! One-way transfers to and from hubs of other consortia (`protocol-spec/18-transfers.md`).
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

pub mod commands;
mod config;
mod control;
pub mod export;
mod feature;
pub mod import;
mod key;
mod pages;
mod service;

pub use config::{ImportConfig, ImportConfigError, validate_import_configs};
pub use service::{PartnerStatus, TransferService, TransferStatus};
