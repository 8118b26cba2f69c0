//! Contributions: the drafts that accounts write, and the events that they submit for publishing.
//!
//! There is one entry for each event and organisation. It outlives publication, because only the organisation that submitted an event
//! may change it. A draft reserves nothing: the first to publish a UUID owns it.

mod authors;
mod contribution;
mod documents;
mod head;
mod lifecycle;
mod lock;
mod lookup;
mod owners;
mod patch;
mod queue;
mod removal;
mod review;
mod terms;
#[cfg(test)]
mod tests;

pub(crate) use contribution::Result;
pub use contribution::{Contribution, ContributionEntry, ContributionError, ContributionStatus, DraftLayout};
pub(crate) use documents::DraftPart;
pub use lifecycle::{Contributions, PublishedDocument};
pub(crate) use lock::EventLock;
pub use lookup::DraftLookup;
pub(crate) use owners::ownership_claim;
pub(crate) use patch::DraftPatch;
pub use queue::ContributionQueue;
pub use review::{ContributionList, ContributionSummary, PublishContribution, RefuseContribution};
