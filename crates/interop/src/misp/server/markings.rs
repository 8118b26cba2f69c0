//! Converts the markings of a view to MISP labels for each element.

use std::collections::{BTreeMap, HashMap};

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::restricted_parts::restrict_by_parts;
use crate::labelling::condition_tags;
use crate::misp::{Distribution, MispReceiver, write_labels};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ElementLabels {
    pub(super) tags: Vec<String>,
    distribution: Distribution,
    /// The marking that the labels express, for conversion to other formats.
    pub(super) marking: Marking,
}

impl ElementLabels {
    fn of(marking: &Marking) -> Self {
        let labels = write_labels(marking, MispReceiver::Pulls).labels;
        Self { tags: labels.tags, distribution: labels.distribution, marking: marking.clone() }
    }

    /// The MISP distribution level. Groups of hubs do not exist in MISP, so their content stays with the reader's organisation.
    pub(super) fn level(&self) -> String {
        match self.distribution {
            Distribution::SharingGroup(_) => Distribution::Organisation.text(),
            other => other.text(),
        }
    }

    pub(super) fn group(&self) -> Option<GroupId> {
        if let Distribution::SharingGroup(group) = self.distribution { Some(group) } else { None }
    }

    /// Tags that give an element elsewhere the same marking, embargo and terms of use included.
    pub(super) fn all_tags(&self) -> Vec<String> {
        [self.tags.clone(), condition_tags(&self.marking)].concat()
    }

    /// Whether these labels are at least as strict as `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.all_tags() == other.all_tags() && self.level() <= other.level()
            || self.marking.merge(&other.marking) == self.marking
    }

    /// The distribution level inside the parent `around`: "inherit" if both levels are equal.
    pub(super) fn level_inside(&self, around: &Self) -> String {
        if self.level() == around.level() { Distribution::Inherit.text() } else { self.level() }
    }
}

/// The labels of all elements; most have one of a few markings.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EventLabels {
    container: ElementLabels,
    /// The labels for elements without a UUID: the strictest among them.
    pub(super) nameless: ElementLabels,
    pub(super) written: Vec<ElementLabels>,
    by_uuid: HashMap<ObjectUuid, usize>,
    /// Indices into `written` for reports, notes and other elements with a UUID.
    others: HashMap<ObjectUuid, usize>,
}

impl EventLabels {
    /// `strictest` is used as the event's marking if the units have no container.
    pub(super) fn of(units: &Units, strictest: &Marking) -> Self {
        let container = units.iter().find(|unit| unit.kind == UnitKind::Container);
        let container = container.as_ref().map_or(strictest, |unit| &unit.marking);
        let mut elements = HashMap::<ObjectUuid, Marking>::new();
        let mut others = HashMap::new();
        let mut nameless = container.clone();
        for unit in units.iter() {
            let merged = match (unit.kind, unit.uuid) {
                (UnitKind::Attribute | UnitKind::Object, Some(_)) => &mut elements,
                (UnitKind::Attribute | UnitKind::Object, None) => {
                    nameless = nameless.merge(&unit.marking);
                    continue;
                }
                (UnitKind::Other, Some(_)) => &mut others,
                _ => continue,
            };
            // Elements with the same UUID get the stricter marking.
            merged.extend(unit.uuid.map(|uuid| (uuid, unit.marking.merge(merged.get(&uuid).unwrap_or(container)))));
        }
        let event = restrict_by_parts(units, container, &mut elements, &mut others, &mut nameless);
        let mut places = BTreeMap::new();
        places.extend(elements.values().chain(others.values()).map(|marking| (marking, 0)));
        places.values_mut().zip(0..).for_each(|(place, number)| *place = number);
        let written = places.keys().map(|marking| ElementLabels::of(marking)).collect();
        let [by_uuid, others] = [&elements, &others]
            .map(|marked| marked.iter().filter_map(|(uuid, marking)| Some((*uuid, *places.get(marking)?))).collect());
        Self { container: ElementLabels::of(&event), nameless: ElementLabels::of(&nameless), written, by_uuid, others }
    }

    pub(super) fn container(&self) -> &ElementLabels {
        &self.container
    }

    /// The labels of a report, note or other element, falling back to the attribute or object with that UUID.
    pub(super) fn of_other(&self, uuid: &ObjectUuid) -> Option<&ElementLabels> {
        self.written.get(*self.others.get(uuid).or_else(|| self.by_uuid.get(uuid))?)
    }

    pub(super) fn element(&self, uuid: Option<&ObjectUuid>) -> &ElementLabels {
        uuid.and_then(|uuid| self.written.get(*self.by_uuid.get(uuid)?)).unwrap_or(&self.nameless)
    }
}
