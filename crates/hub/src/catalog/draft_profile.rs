//! What must be known about a whole draft to serve only a part of it.

use std::collections::BTreeSet;

use cresset_policy::MarkingClass;
use cresset_policy::detectors::{DETECTORS_VERSION, Detectors};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};

use super::summary::CatalogSummary;

/// The markings of a draft, without its content.
///
/// Only restricted units, whose marking is stricter than the object's, restrict other units. A part that contains them all is therefore
/// marked like the whole if it has the same restrictions, which [`Self::merge_part`] checks.
#[derive(Clone, Debug, Encode, Decode)]
pub struct DraftProfile {
    /// Policy is asked about every class, because its decision about one can affect the whole object.
    #[n(0)]
    pub(crate) classes: BTreeSet<MarkingClass>,
    /// A digest of the object's marking, those of its restricted units, and the settings that produced them.
    #[cbor(n(1), with = "minicbor::bytes")]
    restrictions: [u8; 32],
}

impl DraftProfile {
    pub(crate) fn new(
        detectors: &Detectors,
        summary: CatalogSummary,
        marking: &Marking,
        mut restricted: Vec<Marking>,
    ) -> Self {
        restricted.sort_unstable();
        let settings = format!("{} {DETECTORS_VERSION} {:?}", env!("CARGO_PKG_VERSION"), detectors.internal);
        let container = summary.classes.get(summary.container);
        let encoded =
            codec::encode(&(settings, summary.kind, container, apply_default_attacker_role(marking), restricted));
        Self {
            classes: summary.classes.into_iter().collect(),
            restrictions: domain::NATIVE.digest(&[encoded.as_slice()]),
        }
    }

    /// The markings that restrict nothing in an object with this marking: its own, and that of an attacker's identifier.
    pub fn unrestricted_markings(object: &Marking) -> [Marking; 2] {
        [object.clone(), apply_default_attacker_role(object)]
    }

    /// Adds the classes of a part, which may have new units. `None` if its restrictions differ, so that the whole must be marked.
    pub fn merge_part(mut self, part: Self) -> Option<Self> {
        self.classes.extend(part.classes);
        (self.restrictions == part.restrictions).then_some(self)
    }
}

/// States the role that a marking without one implies.
fn apply_default_attacker_role(marking: &Marking) -> Marking {
    let identifier_role = Some(IdentifierRole::Attacker);
    let role = Marking::stated(HandlingRules { identifier_role, pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) });
    role.map_or_else(|_| marking.clone(), |role| marking.merge(&role))
}
