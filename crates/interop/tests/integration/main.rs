//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod labels_page;
mod markings;
mod misp;
mod never_wider;
mod signs;
mod stays_home;
mod traps;
