//! The activity record: who read, wrote and changed what at this hub (`protocol-spec/11-control-api.md`, 11.5).
//!
//! # The way of a record
//!
//! 1. The middleware of each listener runs the handler under a [`Requester`], which follows the request into its tasks.
//! 2. Readers, the publisher and the withdrawal service report what they do to the [`ActivityLog`].
//! 3. A buffer drops repeated reads and merges repeated requests. It is written once a second; a gateway process hands it to
//!    the writer. Orders and entries of the access log are written at once.
//! 4. Before each slot leaf, the new records are sealed: their digest goes into this hub's signed log.
//! 5. A sealed range is deleted as a whole when its time is over.
//!
//! # Invariants
//!
//! - Only a read of TLP:RED and a two-person override fail if they cannot be recorded.
//! - Memory is bounded. What does not fit is counted, and recorded as a gap.
//! - A stored record never changes, and holds no content and no search term.

mod buffer;
mod record;
mod rows;
mod service;
#[cfg(test)]
mod tests;
mod upkeep;

pub use self::record::{
    AccessAction, AccessRecord, AccountId, Activity, ActivityRecord, Actor, Credential, GapCause, KeyId, ObjectRead,
    Subject, UNKNOWN_USER, WriteAction,
};
pub use record::Requester;
pub use rows::RecordIndex;
pub use service::{ActivityCounts, ActivityLog, NumberedRecord, record_offline_action};
pub use upkeep::RangeDigest;
