//! Contributions: the drafts that accounts write, and the events that they submit for publishing.
//!
//! There is one entry for each event and organisation. It outlives publication, because only the organisation that submitted an event
//! may change it. A draft reserves nothing: the first to publish a UUID owns it.

mod documents;
mod head;
mod lifecycle;
mod queue;
mod review;
#[cfg(test)]
mod tests;

pub(crate) use self::documents::DraftPart;
pub(crate) use self::lifecycle::EventLock;
pub use self::lifecycle::{Contributions, PublishedDocument};
pub(crate) use queue::Result;
pub use queue::{
    Contribution, ContributionEntry, ContributionError, ContributionQueue, ContributionStatus, DraftLayout,
};
pub(crate) use review::ownership_claim;
