//! The data lake: what one account may see as Parquet tables, and the hub's log as static tiles, in a directory or on S3.
//!
//! The hub is the only source of truth. Each lake is reconciled with it periodically, so an unreachable or full target loses no
//! data and never blocks the hub. Querying is left to existing engines: this crate has no table format, catalogue or query code.
//!
//! The crate is internal to the node: its API may change in any release.

pub mod commands;
mod config;
mod error;
mod export;
mod job;
mod service;
mod static_log;
mod tables;
mod target;
#[cfg(test)]
mod tests;

pub use config::{ConfigError, LakeConfig, LakeContent, check_config};
pub use export::LakeSummary;
pub use job::LakeStatus;
pub use service::{ExportRequest, LakeService};
