//! Strict JSON (RFC 8259) that keeps every scalar as the exact token of its source.
//!
//! Refused on top of what the grammar refuses: byte order marks, invalid UTF-8, duplicate keys, lone surrogates, depth
//! and counts beyond the protocol's limits. Every refusal names the byte offset.
//!
//! A JSON format [`cut`]s its documents into units by a rule of its own, and [`rebuild`]s them from any subset of those.

mod document;
mod in_order;
mod marks;
mod parser;
mod rebuild;
mod steps;
mod units;

pub use crate::error::{JsonError, JsonFault};
pub use document::DocumentBuilder;
pub(crate) use document::{quoted, write_key};
pub use marks::marks;
pub(crate) use parser::offset_in;
pub use parser::{Kind, LongArray, Value, bytes_parsed, parse, parse_large, parse_sequence};
pub use rebuild::{Member, each_member, generalised_losses, rebuild};
pub(crate) use steps::Steps;
pub use units::{Derived, Part, Step, cut, is_derived, keys};

#[cfg(test)]
mod tests;
