//! The store of a hub: everything it keeps on disk, and the thread that executes the log writer.
//!
//! Invariants: one synced atomic batch per commit; a head is stored before it is used; no commit leaves a log without a
//! frontier that its tiles confirm; what a WITHDRAW or ERASE destroyed is never served or stored again; data keys of
//! opened objects live in `erase/`, outside the database; a large value is there as a whole or not at all; no title or
//! value reaches the disk in the clear.
//!
//! Every method that returns a `Result` can fail with a database or I/O error. `Errors` sections list any other [`StoreError`].
//!
//! This crate does not verify peers' data (`cresset_protocol` does that first), apply policy, talk to peers or parse CTI. Its
//! public interface exposes no RocksDB or PostgreSQL client type.
//!
//! # Example
//!
//! Create a store, and keep a connector's position across a restart.
//!
//! ```
//! use cresset_provenance::{Store, StoreOptions};
//!
//! let directory = tempfile::tempdir()?;
//! let path = directory.path().join("db");
//!
//! let store = Store::create(&path, &StoreOptions::default())?;
//! store.cursors.set_cursor("example/position", &42_u64.to_be_bytes())?;
//! drop(store);
//!
//! let store = Store::open(&path, &StoreOptions::default())?;
//! assert_eq!(store.cursors.number("example/position")?, Some(42));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod backup;
pub mod catalog;
pub mod chunks;
pub mod contacts;
pub mod cursors;
pub mod envelopes;
pub mod erasure;
pub mod error;
pub mod export;
pub mod fence;
pub mod foreign;
pub mod fsck;
pub mod keys;
pub mod large;
pub mod log_writer;
pub mod logs;
pub mod objects;
pub mod own_log;

pub mod policies;
pub mod postgres;
pub mod queues;
pub mod reception;
pub mod restored;
pub mod sightings;
pub mod store;
pub mod tiles;
pub mod transfer;
pub mod unreadable;
pub mod withdrawal;

mod db;
mod files;
mod key_expiry;
mod open;
mod prefetch;
mod progress;
mod rebuilt;
mod record;
mod rot;
mod schema;

// Shared with the integration tests, which know this crate by its name.
#[cfg(test)]
extern crate self as cresset_provenance;
#[cfg(test)]
#[path = "../tests/support/backend.rs"]
mod test_backend;

pub use db::{Prefetch, StorageProblem, StoreCounts};
pub use error::StoreError;
pub use large::{NewPayload, SpooledBytes};
pub use log_writer::{AppendResponse, LogWriter, NewLeaf, WriterEvent};
pub use reception::ProcessedLeaf;
pub use rot::CorrectedByte;
pub use schema::SCHEMA_VERSION;
pub use store::{Store, StoreOptions};
