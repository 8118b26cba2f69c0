//! What the markings of a view come to in MISP's words, element by element.

use std::collections::{BTreeMap, HashMap};

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::fields::uuid_of;
use super::restricted_parts::restrict_by_parts;
use super::{Fields, ServedEvent};
use crate::labelling::condition_tags;
use crate::misp::{Distribution, Receiver, write_labels};

/// Labels of one element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ElementLabels {
    pub(super) tags: Vec<String>,
    distribution: Distribution,
    /// What they say in MISP's words; other formats have more, or fewer.
    marking: Marking,
}

impl ElementLabels {
    fn of(marking: &Marking) -> Self {
        let labels = write_labels(marking, Receiver::Pulls).labels;
        Self { tags: labels.tags, distribution: labels.distribution, marking: marking.clone() }
    }

    /// MISP's number for how far it may go. Sharing groups of hubs are none of MISP's: their content stays with whoever gets it.
    pub(super) fn level(&self) -> String {
        match self.distribution {
            Distribution::SharingGroup(_) => Distribution::Organisation.text(),
            other => other.text(),
        }
    }

    /// The one sharing group that it may go to.
    pub(super) fn group(&self) -> Option<GroupId> {
        match self.distribution {
            Distribution::SharingGroup(group) => Some(group),
            _ => None,
        }
    }

    /// Tags that give an element elsewhere the same marking, embargo and terms of use included.
    pub(super) fn all_tags(&self) -> Vec<String> {
        [self.tags.clone(), condition_tags(&self.marking)].concat()
    }

    /// Whether they restrict at least as much as others do.
    pub(super) fn covers(&self, other: &Self) -> bool {
        self.all_tags() == other.all_tags() && self.level() <= other.level()
            || self.marking.merge(&other.marking) == self.marking
    }

    /// The number inside another element: "as around it" where that is true.
    pub(super) fn level_inside(&self, around: &Self) -> String {
        if self.level() == around.level() { Distribution::Inherit.text() } else { self.level() }
    }
}

/// The labels of all elements; most have one of a few markings.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Markings {
    container: ElementLabels,
    /// Of elements that have no UUID to be found by: as strict as any of them.
    nameless: ElementLabels,
    written: Vec<ElementLabels>,
    by_uuid: HashMap<ObjectUuid, usize>,
    /// Of reports, notes and whatever else has a UUID.
    others: HashMap<ObjectUuid, usize>,
}

impl Markings {
    /// `strictest` stands in where the units have no container.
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
            // Elements of one UUID share what is stricter.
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

    /// Of an element that is no attribute or object of the event, or repeats one.
    pub(super) fn of_other(&self, uuid: &ObjectUuid) -> Option<&ElementLabels> {
        self.written.get(*self.others.get(uuid).or_else(|| self.by_uuid.get(uuid))?)
    }

    pub(super) fn element(&self, uuid: Option<&ObjectUuid>) -> &ElementLabels {
        uuid.and_then(|uuid| self.written.get(*self.by_uuid.get(uuid)?)).unwrap_or(&self.nameless)
    }
}

impl ServedEvent {
    /// Effective marking of the event itself.
    pub(crate) fn marking(&self) -> &Marking {
        &self.markings.container.marking
    }

    /// Effective marking of an attribute or object in it.
    pub(crate) fn marking_of(&self, element: &Fields) -> &Marking {
        &self.markings.element(uuid_of(element).as_ref()).marking
    }

    /// As strict as anything in it.
    pub(crate) fn strictest_marking(&self) -> Marking {
        let nameless = self.markings.nameless.marking.clone();
        self.markings.written.iter().fold(nameless, |strictest, labels| strictest.merge(&labels.marking))
    }
}
