//! What the formats share to read and write handling labels. [`crate::labels`] has the rules and the public paths.

mod conditions;
mod iep_terms;
mod label;
mod stated;
mod stated_pap;
mod written;

use cresset_protocol::object::marking::Marking;

pub(crate) use conditions::condition_tags;
pub(crate) use iep_terms::LIMITS;
pub(crate) use label::{Label, is_invisible, look_alike, without_case_and_spaces};
pub(crate) use stated::{Reading, Stated, is_restriction, printable, read_term};
pub use stated_pap::states_pap_amber;
pub use written::{Part, Written};
pub(crate) use written::{colour_loss, four_colours, losses, narrowest_tlp};

use crate::format::Warning;

/// How the labels of one document were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedDocument {
    /// The language: `MISP`, `STIX`, `CSAF`, `IntelMQ`, `IEP`.
    pub format: &'static str,
    /// Type and identity, never content.
    pub name: String,
    /// Marking of the document itself. `None` where it cannot have one and each element counts for itself: a STIX bundle,
    /// a list of IntelMQ events.
    pub marking: Option<Marking>,
    /// Everything inside that can have a marking of its own, in document order.
    pub elements: Vec<MarkedElement>,
    /// What a person should put right, in document order.
    pub warnings: Vec<Warning>,
}

/// An element of a document and its effective marking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedElement {
    /// Type and identity, never content.
    pub name: String,
    /// The strictest of its own labels and those around it.
    pub marking: Marking,
}
