//! Analysis of stored objects: search, related objects, value look-ups and exploited vulnerabilities.
//!
//! The crate is internal to the node: its API may change in any release.

mod body;
pub mod commands;
pub mod control;
mod error;
pub mod exploited;
pub mod export;
pub mod logs;
pub mod lookup;
pub mod pages;
pub mod pasted;
pub mod profile;
pub mod reference;
pub mod related;
pub mod resolve;
mod routes;
mod row;
pub mod saved;
pub mod search;
pub mod sightings;
mod source_section;
#[cfg(test)]
mod tests;

pub use self::row::{MESSAGE_TITLE, Mention, ObjectRow, ObservedPeriod, find_schema, find_visible_origin_country};
pub use error::{AnalysisError, QueryError};
pub use routes::AnalysisGateway;
pub use source_section::SourceSection;
