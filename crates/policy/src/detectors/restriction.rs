//! The restrictions that a unit inherits when it repeats another unit's value.

use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};

/// Distribution limits and an identifier role. They are separate because a review resolves only the role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Restriction {
    pub(super) limits: Option<Marking>,
    pub(super) role: IdentifierRole,
}

impl Restriction {
    /// The restrictions that a unit has beyond those of its object, such as TLP:RED in a TLP:GREEN event. `None` if there are none.
    pub(super) fn beyond(marking: &Marking, container: &Marking) -> Option<Self> {
        let limits = HandlingRules {
            pap: if marking.pap > container.pap { marking.pap } else { Pap::Clear },
            releasable_to: marking.releasable_to.clone(),
            not_releasable_to: marking.not_releasable_to.clone(),
            releasable_to_hubs: marking.releasable_to_hubs.clone(),
            not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
            groups: marking.groups.clone(),
            purposes: marking.purposes.clone(),
            lawful_bases: marking.lawful_bases.clone(),
            exercise: marking.exercise,
            not_before: marking.not_before,
            destroy_by: marking.destroy_by,
            licences: marking.licences.clone(),
            tlp_is_default: marking.tlp_is_default,
            held: marking.held,
            ..HandlingRules::new(marking.tlp)
        };
        let limits = Marking::stated(limits).unwrap_or_else(|_| marking.clone());
        let restriction = Self {
            limits: (!container.at_least_as_strict_as(&limits)).then_some(limits),
            role: marking.identifier_role.unwrap_or_default(),
        };
        (!restriction.is_none()).then_some(restriction)
    }

    pub(super) fn own_organisation() -> Self {
        let limits = only(HandlingRules { groups: Some([].into()), ..HandlingRules::new(Tlp::Clear) });
        Self { limits: Some(limits), ..Self::default() }
    }

    pub(super) fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Combines two restrictions into one that is at least as strict as each.
    pub(super) fn and(&self, other: &Self) -> Self {
        let limits = match (&self.limits, &other.limits) {
            (Some(one), Some(other)) => Some(both(one, other)),
            (one, other) => one.clone().or_else(|| other.clone()),
        };
        Self { limits, role: self.role.max(other.role) }
    }

    pub(super) fn applied_to(&self, marking: &Marking) -> Marking {
        let limited = self.limits.as_ref().map_or_else(|| marking.clone(), |limits| both(marking, limits));
        if self.role <= limited.identifier_role.unwrap_or_default() {
            return limited;
        }
        limited.merge(&only(HandlingRules { identifier_role: Some(self.role), ..HandlingRules::new(Tlp::Clear) }))
    }

    pub(super) fn tightens(&self, marking: &Marking) -> bool {
        !self.is_none() && self.applied_to(marking) != *marking
    }

    /// A short description for the publisher.
    pub(super) fn describe(&self) -> String {
        let mut words = Vec::new();
        if let Some(limits) = &self.limits {
            words.extend((limits.tlp > Tlp::Clear).then(|| limits.tlp.label()));
            words.extend((limits.pap > Pap::Clear).then(|| limits.pap.label()));
            let is_own = limits.groups.as_ref().map(|groups| groups.is_empty());
            words.extend(is_own.map(|is_own| if is_own { "own organisation only" } else { "sharing group" }));
            words.extend(limits.not_before.map(|_| "embargo"));
            words.extend(limits.held.map(|_| "held for review"));
        }
        words.extend(match self.role {
            IdentifierRole::Attacker => None,
            IdentifierRole::Unknown => Some("role unknown"),
            IdentifierRole::Bystander => Some("bystander"),
            IdentifierRole::Victim => Some("victim"),
        });
        if words.is_empty() { "restricted".to_owned() } else { words.join(", ") }
    }
}

/// Merges two markings so that only recipients allowed by both remain.
fn both(one: &Marking, other: &Marking) -> Marking {
    let merged = one.merge(other);
    // TLP:AMBER without a group must not gain recipients from the other marking's group, so tighten it to AMBER+STRICT.
    let is_unaddressed = |marking: &Marking| marking.tlp == Tlp::Amber && marking.groups.is_none();
    let has_group = merged.groups.as_ref().is_some_and(|groups| !groups.is_empty());
    if has_group && (is_unaddressed(one) || is_unaddressed(other)) {
        return merged.merge(&only(HandlingRules::new(Tlp::AmberStrict)));
    }
    merged
}

/// A marking with PAP:CLEAR, so that merging it does not change the PAP.
fn only(handling: HandlingRules) -> Marking {
    Marking::stated(HandlingRules { pap: Pap::Clear, ..handling })
        .expect("it has no list or text that could be too long")
}
