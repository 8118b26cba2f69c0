//! Why bytes cannot be decoded.

use thiserror::Error;

/// Why bytes are not a canonical encoding.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CodecError {
    /// Larger than the named limit of this document.
    #[error("{len} bytes where at most {max} are allowed")]
    TooLarge {
        /// The input length.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// Not well-formed CBOR, or outside the deterministic profile.
    #[error("not deterministic CBOR at byte {offset}: {fault}")]
    NotCanonical {
        /// Offset of the offending item.
        offset: usize,
        /// What is wrong there.
        fault: CanonicalViolation,
    },
    /// Canonical, but not of the expected shape.
    #[error("unexpected CBOR shape: {0}")]
    Shape(String),
    /// Canonical and decodable, but with keys or members that this version does not know.
    #[error("unknown map key or surplus array member")]
    UnknownContent,
}

impl CodecError {
    /// Whether the bytes are canonical, but hold a key, variant or shape that this version does not know. A later version may read them.
    pub const fn is_unknown_content(&self) -> bool {
        matches!(self, Self::Shape(_) | Self::UnknownContent)
    }
}

/// A violation of the deterministic CBOR profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CanonicalViolation {
    /// Input ends inside an item.
    #[error("truncated")]
    Truncated,
    /// Bytes follow the item.
    #[error("trailing bytes")]
    TrailingBytes,
    /// A head that is longer than needed.
    #[error("head is not the shortest form")]
    NotShortest,
    /// Indefinite length or a stray break.
    #[error("indefinite length")]
    Indefinite,
    /// A reserved additional-information value.
    #[error("reserved additional information")]
    Reserved,
    #[error("tag")]
    Tag,
    /// A float, `undefined` or another simple value.
    #[error("float or unsupported simple value")]
    Simple,
    #[error("text is not UTF-8")]
    Utf8,
    #[error("map key is not an unsigned integer")]
    KeyType,
    #[error("map keys do not strictly ascend")]
    KeyOrder,
    /// Nested deeper than the limit.
    #[error("nested too deeply")]
    Depth,
    /// More items than the limit.
    #[error("too many items")]
    Items,
}
