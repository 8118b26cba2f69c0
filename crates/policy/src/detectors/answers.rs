//! Answers of people: a tag on an element says whose the identifiers in its texts are, where nothing else does.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::field::{common_steps, labels};

/// Elements with such a tag, by their path.
pub(super) struct Answers(BTreeMap<Vec<PathStep>, IdentifierRole>);

impl Answers {
    pub(super) fn of(schema: &dyn Schema, units: &Units) -> Self {
        let mut answers: BTreeMap<Vec<PathStep>, IdentifierRole> = BTreeMap::new();
        for unit in units.of_kind(UnitKind::Tag) {
            for (tag, text) in labels(schema, &unit) {
                let role = IdentifierRole::of_tag(&text.replace(char::is_whitespace, "").to_ascii_lowercase());
                if let (Some(role), Some(element)) = (role, owner(&tag.path)) {
                    let said = answers.entry(element.to_vec()).or_default();
                    *said = role.max(*said);
                }
            }
        }
        Self(answers)
    }

    /// The answer for a unit.
    pub(super) fn on(&self, unit: &Unit) -> Option<IdentifierRole> {
        if self.0.is_empty() {
            return None;
        }
        let element = answering_element(unit);
        // The path of a wrapped event is its one key.
        let wrapper = unit.attributes.first()?.path.get(..1).filter(|_| element.is_empty());
        self.0.get(element).or_else(|| self.0.get(wrapper?)).copied()
    }
}

/// The path of the element whose tags answer for a unit: the innermost member of a list that is not a tag. Empty for the object itself.
pub fn answering_element(unit: &Unit) -> &[PathStep] {
    let shared = unit.attributes.first().and_then(|first| first.path.get(..common_steps(&unit.attributes)));
    let shared = shared.unwrap_or_default();
    // What a format derives from an element stands under a named step of it.
    let shared = shared.split(|step| matches!(step, PathStep::Tag(_))).next().unwrap_or_default();
    let member = shared.iter().rposition(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)));
    member.and_then(|member| shared.get(..=member)).unwrap_or_default()
}

/// What a role comes to with an answer: the answer where it is open, and itself otherwise.
pub(super) fn settled(role: IdentifierRole, answer: Option<IdentifierRole>) -> IdentifierRole {
    if role == IdentifierRole::Unknown { answer.unwrap_or(role) } else { role }
}

/// The element that a tag is on: what stands before the last list on the way to it.
fn owner(tag: &[PathStep]) -> Option<&[PathStep]> {
    let member = tag.iter().rposition(|step| !matches!(step, PathStep::Key(_)))?;
    tag.get(..member.checked_sub(1)?)
}
