//! Converts the markings of a view to MISP labels for each element.

use std::collections::{BTreeMap, HashMap};

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::restricted_parts::tighten_markings_from_parts;
use crate::formats::misp::{Distribution, MispReceiver, write_labels};
use crate::values::labelling::format_condition_tags;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElementLabels {
    pub(super) tags: Vec<String>,
    distribution: Distribution,
    /// The marking that the labels express, for conversion to other formats.
    pub(super) marking: Marking,
}

impl ElementLabels {
    fn from_marking(marking: &Marking) -> Self {
        let labels = write_labels(marking, MispReceiver::Pulls).labels;
        Self { tags: labels.tags, distribution: labels.distribution, marking: marking.clone() }
    }

    /// The MISP distribution level. Groups of hubs do not exist in MISP, so their content stays with the reader's organisation.
    pub fn distribution_level(&self) -> String {
        match self.distribution {
            Distribution::SharingGroup(_) => Distribution::Organisation.to_level_string(),
            other => other.to_level_string(),
        }
    }

    pub(super) fn group(&self) -> Option<GroupId> {
        if let Distribution::SharingGroup(group) = self.distribution { Some(group) } else { None }
    }

    /// Tags that give an element elsewhere the same marking, embargo and terms of use included.
    pub fn all_tags(&self) -> Vec<String> {
        [self.tags.clone(), format_condition_tags(&self.marking)].concat()
    }

    /// Whether these labels are at least as strict as `other`.
    pub fn is_at_least_as_strict_as(&self, other: &Self) -> bool {
        self.all_tags() == other.all_tags() && self.distribution_level() <= other.distribution_level()
            || self.marking.merge(&other.marking) == self.marking
    }

    /// The distribution level inside the parent `around`: "inherit" if both levels are equal.
    pub fn distribution_level_within_parent(&self, around: &Self) -> String {
        if self.distribution_level() == around.distribution_level() {
            Distribution::Inherit.to_level_string()
        } else {
            self.distribution_level()
        }
    }
}

/// The labels of all elements; most have one of a few markings.
#[derive(Clone, Debug, PartialEq)]
pub struct EventLabels {
    container: ElementLabels,
    /// The labels for elements without a UUID: the strictest among them.
    pub(super) without_uuid: ElementLabels,
    pub(super) distinct: Vec<ElementLabels>,
    by_uuid: HashMap<ObjectUuid, usize>,
    /// Indices into `distinct` for reports, notes and other elements with a UUID.
    others: HashMap<ObjectUuid, usize>,
}

impl EventLabels {
    /// Works out the MISP labels of an event and of each of its elements from the markings of its units.
    ///
    /// `strictest` is used as the event's marking if the units have no container.
    pub(super) fn from_units(units: &Units, strictest: &Marking) -> Self {
        let container = units.iter().find(|unit| unit.kind == UnitKind::Container);
        let container = container.as_ref().map_or(strictest, |unit| &unit.marking);

        // No element is less restricted than its event. Elements without a UUID cannot be told apart, and share one
        // marking.
        let mut elements = HashMap::<ObjectUuid, Marking>::new();
        let mut others = HashMap::new();
        let mut nameless = container.clone();
        for unit in units.iter() {
            match (unit.kind, unit.uuid) {
                (UnitKind::Attribute | UnitKind::Object, Some(uuid)) => {
                    merge_marking(&mut elements, uuid, &unit.marking, container)
                }
                (UnitKind::Attribute | UnitKind::Object, None) => nameless = nameless.merge(&unit.marking),
                (UnitKind::Other, Some(uuid)) => merge_marking(&mut others, uuid, &unit.marking, container),
                _ => {}
            }
        }

        // MISP cannot label a title, comment or tag separately, so a restricted one restricts its whole element.
        let event = tighten_markings_from_parts(units, container, &mut elements, &mut others, &mut nameless);
        Self::from_markings(&event, &nameless, &elements, &others)
    }

    /// Most elements have one of a few markings, so this converts each marking once and refers to it by index.
    fn from_markings(
        event: &Marking,
        without_uuid: &Marking,
        elements: &HashMap<ObjectUuid, Marking>,
        others: &HashMap<ObjectUuid, Marking>,
    ) -> Self {
        let mut indices = BTreeMap::new();
        for marking in elements.values().chain(others.values()) {
            indices.insert(marking, 0);
        }
        for (position, index) in indices.values_mut().enumerate() {
            *index = position;
        }

        Self {
            container: ElementLabels::from_marking(event),
            without_uuid: ElementLabels::from_marking(without_uuid),
            distinct: indices.keys().map(|marking| ElementLabels::from_marking(marking)).collect(),
            by_uuid: map_uuids_to_marking_indices(elements, &indices),
            others: map_uuids_to_marking_indices(others, &indices),
        }
    }

    pub fn container(&self) -> &ElementLabels {
        &self.container
    }

    /// The labels of a report, note or other element, falling back to the attribute or object with that UUID.
    pub fn find_labels_by_uuid(&self, uuid: &ObjectUuid) -> Option<&ElementLabels> {
        self.distinct.get(*self.others.get(uuid).or_else(|| self.by_uuid.get(uuid))?)
    }

    pub(super) fn get_for_attribute_or_object(&self, uuid: Option<&ObjectUuid>) -> &ElementLabels {
        uuid.and_then(|uuid| self.distinct.get(*self.by_uuid.get(uuid)?)).unwrap_or(&self.without_uuid)
    }
}

/// Records an element's marking, merged with that of an earlier element with the same UUID, or else with the event's.
fn merge_marking(markings: &mut HashMap<ObjectUuid, Marking>, uuid: ObjectUuid, marking: &Marking, event: &Marking) {
    let merged = marking.merge(markings.get(&uuid).unwrap_or(event));
    markings.insert(uuid, merged);
}

fn map_uuids_to_marking_indices(
    markings: &HashMap<ObjectUuid, Marking>,
    indices: &BTreeMap<&Marking, usize>,
) -> HashMap<ObjectUuid, usize> {
    markings.iter().filter_map(|(uuid, marking)| Some((*uuid, *indices.get(marking)?))).collect()
}
