//! Exhibits: one file that proves what hubs have logged about one object (`protocol-spec/25-exhibits.md`).
//!
//! [`build`] takes the records from replayed bundles. [`verify`] needs nothing but the file and the consortium id.

mod build;
mod verify;

pub use build::build;
pub use verify::{Fact, ProvenExhibit, verify};
