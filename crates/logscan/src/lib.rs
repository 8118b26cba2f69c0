//! Finds the addresses, names, URLs and hashes in a text log.
//!
//! The crate is internal to the node: its API may change in any release.
