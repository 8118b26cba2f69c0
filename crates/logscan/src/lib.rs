//! Finds the addresses, names, URLs and hashes in a text log of any layout and size.
//!
//! A [`LogScanner`] reads the log once, and asks its caller about each distinct value in batches. Its memory does not grow with
//! the log. This code runs for every byte, so it has a crate of its own that every profile optimises.
//!
//! The crate is internal to the node: its API may change in any release.

mod input;
mod scanner;
#[cfg(test)]
mod tests;
mod unescape;
mod values;

pub use self::input::LogError;
pub use self::scanner::{LogScanner, LogStatistics, Occurrences, find_values};
