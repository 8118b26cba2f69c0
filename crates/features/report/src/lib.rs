//! Counts of what was shared, bursts and the situation report.
//!
//! [`activity`] keeps statistics on each recent object, per kind of viewer. A [`Report`] aggregates them for a [`ReportAudience`],
//! and opens only the objects that it cites. Each count in a report has an [`ActivitySelection`] that lists the counted objects.
//! Analysts shape it through one stored draft, which holds their texts and decisions but no content of objects.
//!
//! The crate is internal to the node: its API may change in any release.

pub mod activity;
mod audience;
mod bursts;
pub mod commands;
mod compose;
mod control;
mod correlation;
mod developments;
mod draft;
mod entries;
mod event;
mod html;
mod inputs;
mod model;
mod pages;
mod request;
mod routes;
mod selection;
mod service;
#[cfg(test)]
mod tests;

pub use self::model::{
    Affected, AffectedSector, Campaign, CitedObject, ConstituentCount, CountRow, Development, KeyPoint, LabelOrigin,
    LabelledPart, Occurrences, Report, ReportedAlert, ReportedWithdrawal, TruncatedList, ValueOverlap, Vulnerability,
};
pub use self::selection::{ActivitySelection, LinkedCount, ListedObject, PAGE_SIZE, ReportObjectPage};
pub use audience::ReportAudience;
pub use bursts::{Burst, BurstDimension, Bursts, HISTORY_WEEKS_MIN};
pub use cresset_constituents::list_open_warnings;
pub use draft::{DraftChange, DraftView, EntryChange, EntryState, ReportEntry, TextChange};
pub use html::{OBJECTS_PATH, ReportSections};
pub use pages::ReportPlanner;
pub use request::{ASSESSMENT_BYTES_MAX, DAYS_MAX, REQUEST_BYTES_MAX, ReportRequest};
pub use service::{COUNT_WAIT, ReportService};
