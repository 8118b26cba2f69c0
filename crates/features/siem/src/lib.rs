//! Streams of indicators, and of the activity record, to OpenSearch, Elasticsearch, Splunk and syslog.
//!
//! A stream keeps a target in sync with the indicators that one account may use for detection. It stores no queue or content, only
//! which records the target has for each object. Every attempt rereads the objects, so withdrawals also apply to data that was
//! pending while the target was unreachable.
//!
//! The crate is internal to the node: its API may change in any release.

mod activity_stream;
pub mod commands;
mod config;
mod error;
mod gateway;
mod record;
mod search;
mod selector;
mod sink;
mod status;
mod stream;
#[cfg(test)]
mod tests;

pub use config::{SiemConfig, StreamContent, validate_names_and_indexes};
pub use error::SiemError;
pub use gateway::SiemGateway;
pub use sink::{probe, validate_config};
pub use status::{StreamList, StreamStatus};
