//! Private matching: which hubs hold a value, without showing it (`protocol-spec/19-matching.md`).
//!
//! Offers, queries and answers are objects, so policy decides who gets them and the log proves them. As a holder, [`Matching`] keeps an
//! offer up to date and answers within quotas. As an asker, it blinds values and works out the results. Asked values and reasons stay
//! in this hub's encrypted storage: no error and no log line has them.
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod answer;
mod ask;
mod background;
pub mod commands;
mod config;
mod control;
mod entry;
mod offer;
pub mod oprf;
mod overview;
mod pages;
mod records;
mod results;
mod reveal;
mod secrets;
mod send;
mod service;
mod sources;
#[cfg(test)]
mod tests;
mod values;
mod views;

pub use config::{Consent, MatchingConfig};
pub use reveal::holding;
pub use service::{Matching, ROLE};
pub use values::{VALUES_MAX, ValueError, check_values};
pub use views::{
    AskForm, HolderState, HolderView, Holding, OfferTerms, Overview, OwnObject, OwnOffer, PeerOffer, QuerySummary,
    QueryView, ReceivedQuery, ReceivedState, RevealForm, Revealed, RevealedHere, ValueView, Verdict,
};
