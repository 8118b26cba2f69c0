//! Why a document cannot be parsed or rebuilt, and what a rebuilt one lacks.

use cresset_protocol::limits::{ATTRIBUTES_MAX, NESTING_DEPTH_MAX, OBJECT_BYTES_MAX};
use thiserror::Error;

/// Members of one object: they are looked up one by one.
pub(crate) const KEYS_MAX: usize = 1_024;

/// Something that a rebuilt document lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// What it was, without values.
    pub what: String,
}

/// Why bytes are no document of a format.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ParseError {
    /// Not strict JSON within limits.
    #[error("not acceptable as JSON")]
    Json(#[from] JsonError),
    /// JSON, but no document of this format.
    #[error("no {format} document: {reason}")]
    NotThisFormat {
        /// The format.
        format: &'static str,
        /// What is missing or different.
        reason: &'static str,
    },
    /// Not exactly one object.
    #[error("document holds {0} objects where one is expected")]
    Several(usize),
    /// An object without identity.
    #[error("{0} has no usable `uuid`")]
    NoUuid(&'static str),
    /// More in one element, or in all together, than a hub holds in memory.
    #[error("an element holds too much, or its keys are too long")]
    Overfull,
    /// More of something in one STIX document than a hub takes.
    #[error("more than {max} {what} in one document: divide it into several")]
    TooMany {
        /// What is counted.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// A label that is longer than any real one.
    #[error("label of {0} bytes")]
    LabelTooLong(usize),
    /// More sharing groups than a marking can hold.
    #[error("object is beyond the limits of a marking")]
    Marking(#[from] cresset_protocol::object::marking::MarkingError),
}

/// Why a view makes no document.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// A view of another format.
    #[error("view of media type `{0}`")]
    MediaType(String),
    /// A value that is no JSON scalar or empty container.
    #[error("value of an attribute is not a JSON scalar")]
    Value(#[source] JsonError),
    /// A value that is a container with content.
    #[error("value of an attribute is a container with content")]
    Container,
    /// Paths that contradict each other.
    #[error("paths of two attributes contradict each other")]
    Conflict,
    /// A unit with parts of several elements.
    #[error("a unit stands in several elements")]
    Astride,
    /// More units in one element than a hub holds in memory.
    #[error("an element holds too much")]
    Overfull,
    /// A number that most readers of JSON cannot hold.
    #[error("a number is out of range")]
    Number,
    /// A batch of sightings with something else in it, or with too many.
    #[error("a batch of sightings holds something else, or too much")]
    NoSighting,
    /// An invalid message of private matching.
    #[error("no message of private matching: {0}")]
    Match(&'static str),
}

/// Where and why a document is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("{fault} at byte {offset}")]
pub struct JsonError {
    /// Byte offset in the document.
    pub offset: usize,
    /// What is wrong there.
    pub fault: JsonFault,
}

/// The ways to be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JsonFault {
    /// Larger than an object may be.
    #[error("document beyond {OBJECT_BYTES_MAX} bytes")]
    TooLarge,
    /// A byte order mark.
    #[error("byte order mark")]
    ByteOrderMark,
    /// Not UTF-8.
    #[error("invalid UTF-8")]
    Utf8,
    /// The document ends inside a value.
    #[error("unexpected end")]
    End,
    /// A byte that cannot stand here.
    #[error("unexpected character")]
    Unexpected,
    /// Content after the document.
    #[error("content after the document")]
    Trailing,
    /// A number that the grammar does not know.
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
