//! What a hub does to a submitted document before it is parsed: [`decode`], then the format's
//! [`normalise`](crate::Format::normalise), [`summarise`](crate::Format::summarise) and [`amend`](crate::Format::amend).

mod encoding;
mod sample;
mod summary;

use cresset_protocol::ids::GroupId;

pub use crate::values::intake_error::{IntakeError, Position};
pub use encoding::{decode, into_text};
pub(crate) use encoding::{is_gzip, is_tar};
pub use sample::FileSample;
pub(crate) use sample::is_blank_or_json_or_xml;
pub use summary::{Amendment, IntakeSummary, StatedLabel};

/// A document that is ready for parsing. It may hold several objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NormalisedDocument {
    /// Its bytes.
    pub document: Vec<u8>,
    /// Whether an object has no version until it is [amended](crate::Format::amend).
    pub lacks_timestamp: bool,
}

/// The hub's data that a format needs to normalise a document.
#[derive(Clone, Copy)]
pub struct IntakeContext<'a> {
    /// A secret for deriving missing UUIDs, so that a UUID cannot be used to confirm a guess about the content.
    pub secret: &'a [u8; 32],
    /// The sharing groups that the hub knows.
    pub groups: &'a [GroupId],
}
