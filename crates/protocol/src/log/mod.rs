//! The append-only Merkle log of a hub (`protocol-spec/02-log.md`).

pub mod alert;
pub mod audit_fetch;
pub mod backup;
pub mod bundle;
pub mod bundle_signature;
pub mod checkpoint;
pub mod entry;
pub mod events;
pub mod evidence;
pub mod exhibit;
pub mod fetch;
pub mod heads;
pub mod key_period;
pub mod manifest;
pub mod merkle;
pub mod package;
pub mod private;
pub mod proof_file;
pub mod public;
pub mod slot;
pub mod tile;
pub mod writer;

pub use crate::leaves::{kinds, leaf, record};
