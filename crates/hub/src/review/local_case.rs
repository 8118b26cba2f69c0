//! A review case about an object of this hub.

use std::collections::BTreeSet;

use cresset_policy::Overrides;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::IdentifierRole;
use minicbor::{Decode, Encode};

use crate::order::PublishParameters;

/// Pseudo rule id for the question about a MISP distribution level.
pub(super) const DISTRIBUTION: &str = "misp-distribution";

/// A local object with open questions. Its document is stored separately.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct LocalReviewCase {
    #[n(0)]
    pub uuid: ObjectUuid,
    #[n(1)]
    pub version: ObjectVersion,
    #[n(2)]
    pub title: String,
    /// The organisation that created the object and can answer. Empty if the document does not say.
    #[n(3)]
    pub source: String,
    /// The open questions.
    #[n(4)]
    pub questions: Vec<RuleQuestion>,
    /// To whom it was published.
    #[n(5)]
    pub order: PublishParameters,
    /// When the review case was opened; later versions do not reset it.
    #[n(6)]
    pub since: UnixSeconds,
    /// What the operator has overridden in the document so far.
    #[n(7)]
    pub overrides: Option<Overrides>,
}

/// A review question that a policy rule raises about some units.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct RuleQuestion {
    /// The rule's id.
    #[n(0)]
    pub rule: String,
    /// The rule's text.
    #[n(1)]
    pub words: String,
    /// Indices of the units.
    #[n(2)]
    pub units: Vec<u32>,
}

impl LocalReviewCase {
    /// Whether the review case is an operator's file that is held because of its MISP distribution.
    pub fn has_distribution_question(&self) -> bool {
        self.questions.iter().any(|question| question.rule == DISTRIBUTION)
    }

    /// The units that any question refers to.
    pub fn questioned_units(&self) -> BTreeSet<u32> {
        self.questions.iter().flat_map(|question| &question.units).copied().collect()
    }

    /// The units with an unknown identifier role.
    pub fn units_of_unknown_role(&self, object: &CtiObject) -> BTreeSet<u32> {
        let in_question = self.questioned_units();
        let unknown = Some(IdentifierRole::Unknown);
        let open = object.units.numbered(&in_question).filter(|(_, unit)| unit.marking.identifier_role == unknown);
        open.map(|(position, _)| position).collect()
    }
}
