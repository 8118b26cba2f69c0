//! Private matching finds out which hubs have a value without revealing it (`protocol-spec/19-matching.md`).
//!
//! Offers, queries and answers are objects, so they are subject to policy and recorded in the log. As a holder, [`MatchingService`] keeps
//! an offer up to date and answers queries within quotas. As an asker, it blinds values and computes the results. Queried values
//! and reasons stay in this hub's encrypted storage, and never appear in errors or log lines.
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

mod answer;
mod ask;
mod background;
pub mod commands;
mod control;
mod offer;
pub mod oprf;
mod overview;
mod pages;
mod records;
mod reveal;
mod service;
#[cfg(test)]
mod tests;
mod values;
mod views;

pub use self::service::{ApprovalMode, MatchingConfig, MatchingService, ROLE};
pub use reveal::find_local_matches;
pub use values::{VALUES_MAX, ValueError, check_values};
pub use views::{
    HolderState, HolderView, IncomingReveal, LocalMatches, MatchQueryForm, MatchingOverview, OfferMetadata, OwnObject,
    OwnOffer, PeerOffer, QuerySummary, QueryView, ReceivedQuery, ReceivedState, RevealForm, RevealedValue, ValueView,
    Verdict,
};
