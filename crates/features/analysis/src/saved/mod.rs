//! Saved searches, which belong to one account, and their new hits.
//!
//! No hit is stored. A search runs whenever its owner looks, with the rights that the owner has then.

pub(crate) mod routes;
mod service;
mod store;

pub use self::service::{SaveRequest, SavedSearch, SavedSearches};
