//! Message catalogues, and dates in a reader's language and time zone.
//!
//! The crate is internal to the node: its API may change in any release.
