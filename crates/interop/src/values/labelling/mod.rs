//! Shared code for reading and writing handling labels. See [`crate::labels`] for the rules and the public API.

mod label;
mod stated;
mod written;

use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};

use super::warning::Warning;

pub use self::label::states_pap_amber;
pub(crate) use self::stated::{
    HELD, LIMITS, LabelCollector, StatedHandling, add_iep_term, escape_for_display, format_condition_tags,
};
pub(crate) use label::{Label, fold_look_alike, is_invisible, lowercase_and_remove_whitespace};
pub use stated::is_stricter_than_green;
pub use written::{MarkingPart, WrittenLabels};
pub(crate) use written::{choose_tlp_to_write, describe_four_level_tlp_loss, list_marking_losses, to_four_level_tlp};

/// Handling rules that restrict nothing, as a base for a single restriction.
pub(crate) fn unrestricted_handling_rules() -> HandlingRules {
    HandlingRules { pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) }
}

/// How the labels of one document were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedDocument {
    /// The format: `MISP`, `STIX`, `CSAF`, `IntelMQ` or `IEP`.
    pub format: &'static str,
    /// The document's type and id. It never includes content.
    pub name: String,
    /// The document's marking. `None` for a STIX bundle or a list of IntelMQ events, where only elements have markings.
    pub marking: Option<Marking>,
    /// Everything inside that can have a marking of its own, in document order.
    pub elements: Vec<MarkedElement>,
    /// Warnings for the publisher, in document order.
    pub warnings: Vec<Warning>,
}

/// An element of a document and its effective marking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedElement {
    /// The element's type and id. It never includes content.
    pub name: String,
    /// The strictest of its own labels and those around it.
    pub marking: Marking,
}
