//! The tags of a source object that its converted event keeps.

use std::collections::{BTreeMap, HashMap};

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;

use crate::values::fields::texts;
use crate::values::labelling::Label;

/// Maximum number of tags that values inherit from their element.
const TAGS_MAX: usize = 32;

/// Descriptive tags. Handling tags are left out, because markings carry that information.
#[derive(Default)]
pub(super) struct DescriptiveTags {
    pub(super) of_object: BTreeMap<String, Marking>,
    /// Keyed by the path of the outermost list element that contains the tag.
    of_elements: HashMap<Vec<PathStep>, BTreeMap<String, Marking>>,
}

impl DescriptiveTags {
    pub(super) fn from_view(schema: &dyn Schema, view: &VerifiedView) -> Self {
        let mut tags = Self::default();
        for unit in view.units().of_kind(UnitKind::Tag) {
            let is_of_object = texts(schema, &unit, FieldRoles::OBJECT_LABEL).next().is_some();
            let known = match outermost_element_path(&unit) {
                Some(element) if !is_of_object => tags.of_elements.entry(element.to_vec()).or_default(),
                _ => &mut tags.of_object,
            };
            for name in texts(schema, &unit, FieldRoles::LABEL).filter(|name| Label::from_tag(name) == Label::Other) {
                if is_of_object || known.len() < TAGS_MAX {
                    known.entry(name.into_owned()).or_insert_with(|| unit.marking.clone());
                }
            }
        }
        tags
    }

    pub(super) fn find_for_unit(&self, unit: &Unit) -> impl Iterator<Item = (&String, &Marking)> + use<'_> {
        outermost_element_path(unit).and_then(|element| self.of_elements.get(element)).into_iter().flatten()
    }
}

fn outermost_element_path(unit: &Unit) -> Option<&[PathStep]> {
    let path = &unit.attributes.first()?.path;
    path.get(..=path.iter().position(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)))?)
}
