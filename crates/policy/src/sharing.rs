//! The sharing table, `sharing.toml`: where a hub's own objects go by default, and where they may never go.
//!
//! A national bundle carries the table in comment lines of its policy text, followed by the Cedar rules of its limits. So the
//! bundle's digest covers the table, and an auditor needs only Cedar to replay a decision.

mod compile;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use self::compile::{LINE_PREFIX, compile, read_embedded};
pub use self::table::{Destination, Limit, NOTICES, OPERATORS, Share, SharingError, SharingTable, group_alias};
