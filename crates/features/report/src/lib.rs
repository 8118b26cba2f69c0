//! Counts of what was shared, bursts and the situation report.
//!
//! [`activity`] keeps statistics about each recent object, per kind of viewer. A [`Report`] aggregates them for an [`Audience`],
//! and opens only the objects that it cites. Each count in a report has a [`Selection`] that lists the counted objects.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

pub mod activity;
mod audience;
mod bursts;
pub mod commands;
mod comparison;
mod compose;
mod control;
mod event;
mod html;
mod inputs;
mod listing;
mod model;
mod pages;
mod request;
mod routes;
mod selection;
mod service;
#[cfg(test)]
mod tests;
mod warnings;

pub use audience::Audience;
pub use bursts::{Burst, Bursts, HISTORY_WEEKS_MIN, Series};
pub use html::{OBJECTS_PATH, Sections};
pub use listing::{ListedObject, Listing, PAGE_SIZE};
pub use model::{Campaign, Named, Overlap, Report, Row, Section, Spread, Vulnerability, Warning, Withdrawal};
pub use pages::ReportPlanner;
pub use request::{ASSESSMENT_BYTES_MAX, DAYS_MAX, REQUEST_BYTES_MAX, ReportRequest};
pub use selection::{Figure, Selection};
pub use service::{COUNT_WAIT, Reports};
pub use warnings::open_warnings;
