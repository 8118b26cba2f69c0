//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod alert;
mod assets;
mod attachment;
mod benign;
mod convert;
mod csaf;
mod dates;
mod extract;
mod files;
mod fingerprint;
mod intelmq;
mod labels_page;
mod list;
mod markings;
mod matching;
mod misp;
mod never_wider;
mod parser;
mod registry;
mod samples;
mod sectors;
mod signs;
mod stays_home;
mod stix;
mod topic;
mod traps;
