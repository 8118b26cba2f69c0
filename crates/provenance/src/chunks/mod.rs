//! Stores large views in immutable chunks, which the versions of an object share (`protocol-spec/08-storage.md`, 8.14).
//!
//! The units that a version adds form a *segment*: chunks in which each unit is encrypted under its own key. The version's *manifest*,
//! encrypted under its data key, lists ranges of its own and earlier segments, and holds the keys of exactly those units.
//! Destroying the data key therefore erases every unit that no other version has, and nothing has to be copied.

mod reader;
mod segment;
mod writer;

#[cfg(test)]
pub(crate) mod tests;

pub use self::reader::{BaseUnits, ChunkedView};
pub use self::writer::element_path;
pub use segment::{ChunkId, ChunkLayout, FRONT_BYTES_MAX, parse_front, write_front};
pub(crate) use writer::{UNITS_MIN, ViewSurvey};
