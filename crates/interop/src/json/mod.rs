//! Strict JSON (RFC 8259) that keeps every scalar as the exact token of its source.
//!
//! Refused on top of what the grammar refuses: byte order marks, invalid UTF-8, duplicate keys, lone surrogates, depth
//! and counts beyond the protocol's limits. Every refusal names the byte offset.

mod document;
mod marks;
mod parser;

pub use document::DocumentBuilder;
pub(crate) use document::write_key;
pub use marks::marks;
pub use parser::{JsonError, JsonFault, Kind, LongArray, Value, parse, parse_large, parse_sequence};

#[cfg(test)]
mod tests;
