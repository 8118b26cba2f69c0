//! Errors and losses in parsing and rebuilding documents.

use cresset_protocol::limits::{ATTRIBUTES_MAX, NESTING_DEPTH_MAX, OBJECT_BYTES_MAX};
use thiserror::Error;

/// Maximum keys in a JSON object. Key lookup is linear.
pub(crate) const KEYS_MAX: usize = 1_024;

/// Something that a rebuilt document lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// A description of the missing content, without any values.
    pub what: String,
}

/// An error in parsing a document.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseError {
    /// The input is not strict JSON, or exceeds a limit.
    #[error("invalid JSON")]
    Json(#[from] JsonError),
    /// The input is not a document of this format.
    #[error("invalid {format} document: {reason}")]
    NotThisFormat {
        format: &'static str,
        /// What is missing or different.
        reason: &'static str,
    },
    /// Not exactly one object.
    #[error("document holds {0} objects where one is expected")]
    Several(usize),
    /// An object has no valid UUID.
    #[error("{0} has no usable `uuid`")]
    NoUuid(&'static str),
    /// An element, or the whole document, exceeds the memory limits.
    #[error("an element is too large, or its keys are too long")]
    Overfull,
    /// A STIX document exceeds a count limit.
    #[error("more than {max} {what} in one document: divide it into several")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// A label exceeds the length limit.
    #[error("label of {0} bytes is too long")]
    LabelTooLong(usize),
    /// More sharing groups than a marking can hold.
    #[error("the object's marking exceeds a limit")]
    Marking(#[from] cresset_protocol::object::marking::MarkingError),
}

/// An error in rebuilding a document from a view.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// A view of another format.
    #[error("cannot rebuild a view of media type `{0}`")]
    MediaType(String),
    /// A value is neither a JSON scalar nor an empty array or object.
    #[error("value of an attribute is not a JSON scalar")]
    Value(#[source] JsonError),
    #[error("value of an attribute is a non-empty array or object")]
    Container,
    #[error("paths of two attributes contradict each other")]
    Conflict,
    /// A unit with parts of several elements.
    #[error("a unit spans several elements")]
    Astride,
    /// An element has too many units.
    #[error("an element is too large")]
    Overfull,
    /// A number that most readers of JSON cannot hold.
    #[error("a number is out of range")]
    Number,
    #[error("a batch of sightings is too large or has other content")]
    NoSighting,
    #[error("invalid private matching message: {0}")]
    Match(&'static str),
}

/// A JSON parse error and its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{fault} at byte {offset}")]
pub struct JsonError {
    /// Byte offset in the document.
    pub offset: usize,
    pub fault: JsonErrorKind,
}

/// The kind of a JSON parse error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JsonErrorKind {
    /// The document exceeds the object size limit.
    #[error("document exceeds {OBJECT_BYTES_MAX} bytes")]
    TooLarge,
    #[error("byte order mark")]
    ByteOrderMark,
    /// Not UTF-8.
    #[error("invalid UTF-8")]
    Utf8,
    /// The document ends inside a value.
    #[error("unexpected end")]
    End,
    /// An unexpected byte.
    #[error("unexpected character")]
    Unexpected,
    #[error("content after the document")]
    Trailing,
    #[error("malformed number")]
    Number,
    /// A raw control character in a string.
    #[error("control character in a string")]
    Control,
    /// An unknown escape.
    #[error("malformed escape")]
    Escape,
    /// Half a surrogate pair.
    #[error("lone surrogate")]
    Surrogate,
    /// A key that the object already has.
    #[error("duplicate key")]
    DuplicateKey,
    /// Nested too deeply.
    #[error("nested deeper than {NESTING_DEPTH_MAX}")]
    Depth,
    /// Too many values.
    #[error("more than {ATTRIBUTES_MAX} values")]
    Count,
    /// Too many members in one object.
    #[error("more than {KEYS_MAX} keys in one object")]
    Keys,
}
