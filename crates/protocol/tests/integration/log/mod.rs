//! A log's entries and its writer.

mod entry;
mod package;
mod public;
mod writer;
