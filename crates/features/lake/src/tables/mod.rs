//! The tables: their columns, the rows that an object has in them, and their encoding as Parquet.

mod encode;
mod marking;
mod rows;
mod schema;

pub(crate) use encode::{PartFiles, RowBatch, encode_empty_file};
pub(crate) use rows::{LeafProvenance, ObjectRowBuilder, VersionProvenance};
pub(crate) use schema::Table;
