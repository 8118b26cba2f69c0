//! The restrictions that a unit inherits when it repeats another unit's value.

use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};

/// Distribution limits and an identifier role. They are separate because a review resolves only the role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Restriction {
    pub(super) limits: Option<Marking>,
    pub(super) role: IdentifierRole,
}

impl Restriction {
    /// Returns the restriction that any text must inherit if it quotes a value from one part of a document.
    /// `marking` holds that part's handling rules, and `container` those of the whole document. A TLP:RED address
    /// in a TLP:GREEN report yields a restriction; a part that needs no more protection than its document yields
    /// `None`.
    pub(super) fn from_stricter_marking(marking: &Marking, container: &Marking) -> Option<Self> {
        // Copy the rules that limit distribution.
        let rules = HandlingRules {
            // PAP limits what readers may do. Inherit it only if it is stricter than the document's.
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
        // If these rules are not valid on their own, the whole marking is the safe choice.
        let limits = Marking::stated(rules).unwrap_or_else(|_| marking.clone());

        // Drop the limits if the document imposes them anyway. The role (whom the value identifies, such as a
        // victim) is kept apart, because a reviewer can resolve it alone.
        let restriction = Self {
            limits: if container.at_least_as_strict_as(&limits) { None } else { Some(limits) },
            role: marking.identifier_role.unwrap_or_default(),
        };
        if restriction.is_empty() { None } else { Some(restriction) }
    }

    pub(super) fn own_organisation_only() -> Self {
        let limits =
            build_pap_clear_marking(HandlingRules { groups: Some([].into()), ..HandlingRules::new(Tlp::Clear) });
        Self { limits: Some(limits), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Combines two restrictions into one that is at least as strict as each.
    pub(super) fn merge(&self, other: &Self) -> Self {
        let limits = match (&self.limits, &other.limits) {
            (Some(one), Some(other)) => Some(merge_markings(one, other)),
            (one, other) => one.clone().or_else(|| other.clone()),
        };
        Self { limits, role: self.role.max(other.role) }
    }

    pub(super) fn apply_to(&self, marking: &Marking) -> Marking {
        let limited = match &self.limits {
            Some(limits) => merge_markings(marking, limits),
            None => marking.clone(),
        };
        if self.role <= limited.identifier_role.unwrap_or_default() {
            return limited;
        }
        limited.merge(&build_pap_clear_marking(HandlingRules {
            identifier_role: Some(self.role),
            ..HandlingRules::new(Tlp::Clear)
        }))
    }

    pub(super) fn tightens(&self, marking: &Marking) -> bool {
        !self.is_empty() && self.apply_to(marking) != *marking
    }

    /// A short description for the publisher.
    pub(super) fn describe(&self) -> String {
        let mut parts = self.limits.as_ref().map(describe_limits).unwrap_or_default();

        match self.role {
            IdentifierRole::Attacker => {}
            IdentifierRole::Unknown => parts.push("role unknown"),
            IdentifierRole::Bystander => parts.push("bystander"),
            IdentifierRole::Victim => parts.push("victim"),
        }

        if parts.is_empty() { "restricted".to_owned() } else { parts.join(", ") }
    }
}

/// Names the main ways in which a marking limits distribution.
fn describe_limits(limits: &Marking) -> Vec<&'static str> {
    let mut parts = Vec::new();
    if limits.tlp > Tlp::Clear {
        parts.push(limits.tlp.label());
    }
    if limits.pap > Pap::Clear {
        parts.push(limits.pap.label());
    }
    if let Some(groups) = &limits.groups {
        parts.push(if groups.is_empty() { "own organisation only" } else { "sharing group" });
    }
    if limits.not_before.is_some() {
        parts.push("embargo");
    }
    if limits.held.is_some() {
        parts.push("held for review");
    }
    parts
}

/// Merges two markings so that only recipients allowed by both remain.
fn merge_markings(one: &Marking, other: &Marking) -> Marking {
    let merged = one.merge(other);
    // TLP:AMBER without a group must not gain recipients from the other marking's group, so tighten it to AMBER+STRICT.
    let is_unaddressed = |marking: &Marking| marking.tlp == Tlp::Amber && marking.groups.is_none();
    let has_group = merged.groups.as_ref().is_some_and(|groups| !groups.is_empty());
    if has_group && (is_unaddressed(one) || is_unaddressed(other)) {
        return merged.merge(&build_pap_clear_marking(HandlingRules::new(Tlp::AmberStrict)));
    }
    merged
}

/// A marking with PAP:CLEAR, so that merging it does not change the PAP.
fn build_pap_clear_marking(handling: HandlingRules) -> Marking {
    Marking::stated(HandlingRules { pap: Pap::Clear, ..handling })
        .expect("it has no list or text that could be too long")
}
