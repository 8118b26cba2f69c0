//! Continuous audit: verifies bundles as they arrive, and remembers every log (`protocol-spec/10-audit.md`, 10.9).
//!
//! Only new leaves are read. Checks that relate records far apart, such as receipts and audiences, need a whole
//! [replay](crate::replay).

mod decisions;
mod error;
mod intake;
mod leaves;
mod logs;
mod state;
mod status;
mod timeline;
mod tree;
mod watcher;

pub use self::status::{WatchLimits, WatchStatus};
pub use self::watcher::{Watcher, replace_file};
