//! The tables: their columns, the rows that an object has in them, and their encoding as Parquet.

mod rows;
mod schema;

pub(crate) use self::schema::{PartFiles, RowBatch, Table, encode_empty_file};
pub(crate) use rows::{LeafProvenance, ObjectRowBuilder, VersionProvenance};
