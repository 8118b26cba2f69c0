//! A reviewer's answers about an object, which its format writes into the document.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use thiserror::Error;

use crate::json::JsonError;

/// What somebody found out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Correction {
    /// How the event is marked, where it has no label or one that cannot be read. Labels that can be read stay and count.
    Label(Tlp),
    /// Whose identifiers these elements hold, as far as nothing else says.
    Role {
        /// Attributes, objects, reports and other elements, and the event for its own texts.
        elements: BTreeSet<ObjectUuid>,
        /// Whose.
        role: IdentifierRole,
    },
}

/// A corrected document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corrected {
    /// The document.
    pub native: Vec<u8>,
    /// What to change at the source, so that its next version has it too.
    pub at_the_source: String,
}

/// Why a correction has to be made at the source.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CorrectError {
    /// The document does not parse.
    #[error("not acceptable as JSON")]
    Json(#[from] JsonError),
    /// A stated label is not overruled.
    #[error("the event is labelled, and a label that can be read is changed at the source only")]
    Labelled,
    /// One answer cannot mean several labels.
    #[error("several labels cannot be read: `{0}`; replace each at the source")]
    SeveralLabels(String),
    /// An element that is not there, or twice.
    #[error("an element with that uuid is not in the event, or more than once")]
    NoElement,
    /// Nothing that a tag can be added to.
    #[error("no tag can be added there; add it at the source")]
    NoTags,
    /// No version to follow.
    #[error("the event has no usable `timestamp`, so that nothing can follow this version; correct it at the source")]
    NoVersion,
    /// Not knowing is no answer.
    #[error("say whose identifier it is: the attacker's, a victim's or a bystander's")]
    NoRole,
    /// A format that takes no corrections.
    #[error("documents of this format cannot be corrected here; correct it at the source")]
    Unsupported,
}
