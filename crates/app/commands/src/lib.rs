//! The commands of `cresset` that need no more of a hub than its control API, with their arguments and output.
//!
//! The crate is internal to the node: its API may change in any release.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

pub mod output;
