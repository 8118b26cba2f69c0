//! Stored extracts: what a feature needs of every object, kept so that it need not open them all after a start.
//!
//! A feature declares an [`Extract`], which turns a view into rows. One follower stores the rows of each object's newest
//! version, each with the marking class of its unit and without any decision. A [`Reader`](super::Reader) asks policy on every
//! read and returns the rows of the visible classes. If that could differ from the rows of the redacted object, or nothing is
//! stored yet, it opens the object instead. A lagging follower therefore costs time, but changes no result.

mod definition;
mod follower;
mod read;

#[cfg(test)]
pub(crate) use definition::load_decryptable_layer_rows;
pub use definition::{Extract, ExtractKind, Extractor, RowWriter};
pub use read::{Extracted, ScannedObject};
