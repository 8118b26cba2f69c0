//! Handling labels of every language: how a document's labels are read, element by element, and how a marking is written.
//!
//! Reading never widens: an element has the strictest of what it and everything around it state, and a label that cannot
//! be trusted holds the element for review as TLP:RED. Writing never widens either: what a language cannot say becomes a
//! stricter label, or a [`Loss`](crate::Loss) where no label covers it.

mod conditions;
mod document;
mod label;
mod stated;
mod written;

use cresset_protocol::object::marking::Marking;

pub(crate) use conditions::condition_tags;
pub use document::read_labels;
pub(crate) use label::{Label, is_invisible, look_alike, without_case_and_spaces};
pub(crate) use stated::{Reading, Stated, is_restriction, printable};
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
