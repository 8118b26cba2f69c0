//! Strict JSON (RFC 8259) that keeps every scalar as the exact token of its source.
//!
//! The parser also rejects byte order marks, invalid UTF-8, duplicate keys, lone surrogates, and depths and counts above the
//! protocol's limits. Every error includes the byte offset.
//!
//! Each JSON format [`cut`]s its documents into units with its own rule, and [`rebuild`]s them from any subset of the units.

mod parser;
mod rebuild;
mod units;

pub use self::parser::{Kind, LongArray, Value, bytes_parsed, marks, parse, parse_large, parse_sequence};
pub(crate) use self::units::PathStepAllocator;
pub use super::error::{JsonError, JsonErrorKind};
pub(crate) use parser::{find_token_offset, is_unescaped, parse_record_sequence};
pub use rebuild::{
    DocumentBuilder, RebuiltMember, each_member, generalised_losses, quote_json_string, rebuild, write_key,
};
pub use units::{DerivedUnit, Step, UnitSpec, cut, is_derived, keys};

#[cfg(test)]
mod tests;
