//! Corrections that a reviewer makes to a document that is held for review.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use thiserror::Error;

use crate::values::json::JsonError;

/// A reviewer's correction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Correction {
    /// Sets the event's TLP if its label is missing or unreadable. Readable labels still apply.
    Label(Tlp),
    /// Sets the role of the identifiers in some elements, unless it is already stated.
    Role {
        /// UUIDs of attributes, objects, reports or other elements. The event's UUID selects its own texts.
        elements: BTreeSet<ObjectUuid>,
        /// The role to assign.
        role: IdentifierRole,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorrectedDocument {
    pub native: Vec<u8>,
    /// Instructions for making the same change at the source, so that later versions include it.
    pub at_the_source: String,
}

/// Why a correction has to be made at the source.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CorrectionError {
    /// The document does not parse.
    #[error("invalid JSON")]
    Json(#[from] JsonError),
    /// The event has a valid label, which cannot be overridden.
    #[error("the event already has a valid label; change it at the source")]
    Labelled,
    /// No label but TLP:RED can replace several unreadable ones.
    #[error("several labels cannot be read: `{0}`; replace each at the source")]
    SeveralLabels(String),
    /// The element is missing or its UUID is not unique.
    #[error("the event has no element with that uuid, or more than one")]
    NoElement,
    /// The element cannot have tags.
    #[error("no tag can be added there; add it at the source")]
    NoTags,
    /// The event has no timestamp from which to derive the next version.
    #[error("the event has no usable `timestamp`, so no later version can be created; correct it at the source")]
    NoVersion,
    /// The role `unknown` is not a valid correction.
    #[error("say whose identifier it is: the attacker's, a victim's or a bystander's")]
    NoRole,
    /// The format does not support corrections.
    #[error("documents of this format cannot be corrected here; correct it at the source")]
    Unsupported,
}

/// Continues the advice on replacing an unclear label. Without it, an author who follows that advice would drop these tags.
pub(crate) fn format_kept_tags_advice(kept: &BTreeSet<&str>) -> String {
    kept.iter().map(|tag| [", and add the tag `", tag, "`"].concat()).collect()
}
