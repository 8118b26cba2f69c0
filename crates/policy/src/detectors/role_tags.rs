//! Role tags, with which analysts state whether an element's otherwise unknown identifiers belong to an attacker or a victim.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::field::{common_prefix_len, iter_labels};

/// The role that each tagged element states, by element path.
pub(super) struct RoleTags(BTreeMap<Vec<PathStep>, IdentifierRole>);

impl RoleTags {
    pub(super) fn from_units(schema: &dyn Schema, units: &Units) -> Self {
        let mut roles: BTreeMap<Vec<PathStep>, IdentifierRole> = BTreeMap::new();
        for unit in units.of_kind(UnitKind::Tag) {
            for (tag, text) in iter_labels(schema, &unit) {
                let role = IdentifierRole::of_tag(&text.replace(char::is_whitespace, "").to_ascii_lowercase());
                if let (Some(role), Some(element)) = (role, find_tagged_element(&tag.path)) {
                    let element_role = roles.entry(element.to_vec()).or_default();
                    *element_role = role.max(*element_role);
                }
            }
        }
        Self(roles)
    }

    /// The role tagged on the unit's element, if any.
    pub(super) fn find_role(&self, unit: &Unit) -> Option<IdentifierRole> {
        if self.0.is_empty() {
            return None;
        }

        let first = unit.attributes.first()?;
        let element = answering_element(unit);
        if let Some(role) = self.0.get(element) {
            return Some(*role);
        }
        if !element.is_empty() {
            return None;
        }

        // A wrapped event, such as `{"Event": ...}`, has the wrapper's key as its path.
        let wrapper = first.path.get(..1)?;
        self.0.get(wrapper).copied()
    }
}

/// The path of the element, such as a MISP attribute, whose role tags apply to a unit. Empty if that is the whole object.
pub fn answering_element(unit: &Unit) -> &[PathStep] {
    let shared = unit.attributes.first().and_then(|first| first.path.get(..common_prefix_len(&unit.attributes)));
    let shared = shared.unwrap_or_default();
    // Data derived from an element is stored below a `PathStep::Tag` of that element.
    let shared = shared.split(|step| matches!(step, PathStep::Tag(_))).next().unwrap_or_default();
    let member = shared.iter().rposition(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)));
    member.and_then(|member| shared.get(..=member)).unwrap_or_default()
}

/// Replaces an unknown role with the tagged one, if any.
pub(super) fn resolve_unknown_role(role: IdentifierRole, tagged_role: Option<IdentifierRole>) -> IdentifierRole {
    if role == IdentifierRole::Unknown { tagged_role.unwrap_or(role) } else { role }
}

/// The path of the element that carries a tag: the parent of the tag's list.
fn find_tagged_element(tag: &[PathStep]) -> Option<&[PathStep]> {
    let member = tag.iter().rposition(|step| !matches!(step, PathStep::Key(_)))?;
    tag.get(..member.checked_sub(1)?)
}
