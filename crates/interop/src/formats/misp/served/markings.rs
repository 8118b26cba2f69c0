//! Converts the markings of a view to MISP labels for each element.
//!
//! MISP has one distribution for an element and all its fields. A reader who may see a title, comment or tag that is more
//! restricted gets the whole element under that restriction: otherwise that reader's server would pass the part on.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;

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

        // Most elements have one of a few markings, so convert each marking once and refer to it by index.
        let distinct = BTreeSet::from_iter(elements.values().chain(others.values()));
        let indices: BTreeMap<&Marking, usize> = distinct.into_iter().zip(0..).collect();
        let index_by_uuid = |markings: &HashMap<ObjectUuid, Marking>| {
            markings.iter().filter_map(|(uuid, marking)| Some((*uuid, *indices.get(marking)?))).collect()
        };

        Self {
            container: ElementLabels::from_marking(&event),
            without_uuid: ElementLabels::from_marking(&nameless),
            distinct: indices.keys().map(|marking| ElementLabels::from_marking(marking)).collect(),
            by_uuid: index_by_uuid(&elements),
            others: index_by_uuid(&others),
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

/// Tightens the marking (handling rules) of each MISP element with the audience limits of its title, comments and
/// tags, and returns the event's. The hub can restrict a comment by itself, but a MISP server forwards it with its
/// attribute. `container` is the event's marking so far. `elements` (attributes and objects), `others` (reports,
/// notes and the like) and `without_uuid` (shared by all elements without one) are updated in place.
fn tighten_markings_from_parts(
    units: &Units,
    container: &Marking,
    elements: &mut HashMap<ObjectUuid, Marking>,
    others: &mut HashMap<ObjectUuid, Marking>,
    without_uuid: &mut Marking,
) -> Marking {
    let mut event = container.clone();
    for unit in units.of_kind(UnitKind::Other).chain(units.of_kind(UnitKind::Tag)) {
        // Skip a part that is marked just like the event, or that MISP does not forward with its element.
        if unit.marking == *container || !is_forwarded_text_or_tag(&unit) {
            continue;
        }

        // Find the marking of the element that this part belongs to.
        let owner_marking = match find_ancestor_with_distribution(&unit) {
            None => Some(&mut event),
            Some(PathStep::Uuid(uuid)) => {
                let uuid = ObjectUuid(*uuid);
                elements.get_mut(&uuid).or_else(|| others.get_mut(&uuid))
            }
            Some(_) => Some(&mut *without_uuid),
        };

        // Take over only the limits on who may see it. A comment must not change how an indicator may be used.
        if let Some(marking) = owner_marking
            && *marking != unit.marking
        {
            *marking = marking.merge(&keep_audience_limits(&unit.marking));
        }
    }
    event
}

/// Fields that the detectors move out of their unit.
const TEXTS: [&str; 7] = ["info", "comment", "Orgc", "description", "content", "name", "note"];

fn is_forwarded_text_or_tag(unit: &Unit) -> bool {
    if unit.kind != UnitKind::Tag {
        let is_of_event = |name: &str| matches!(name, "info" | "Orgc");
        let name = unit.type_name.as_str();
        return unit.uuid.is_none()
            && TEXTS.contains(&name)
            && is_of_event(name) == find_ancestor_with_distribution(unit).is_none();
    }

    // MISP never forwards local and non-exportable tags.
    !unit.attributes.iter().any(|field| {
        let is_set = matches!(field.value.trim_matches('"'), "true" | "1");
        match field.path.last() {
            Some(PathStep::Key(key)) if key == "local" || key == "local_only" => is_set,
            Some(PathStep::Key(key)) => key == "exportable" && !is_set,
            _ => false,
        }
    })
}

/// The path step of the unit's nearest ancestor that has a distribution; `None` for the event.
fn find_ancestor_with_distribution(unit: &Unit) -> Option<&PathStep> {
    const WITHOUT_DISTRIBUTION: [&str; 6] =
        ["Tag", "EventTag", "AttributeTag", "GalaxyClusterRelationTag", "ObjectReference", "ShadowAttribute"];
    unit.attributes.first()?.path.windows(2).rev().find_map(|steps| match steps {
        [PathStep::Key(list), member @ (PathStep::Uuid(_) | PathStep::Ordinal(_))] => {
            (!WITHOUT_DISTRIBUTION.contains(&list.as_str())).then_some(member)
        }
        _ => None,
    })
}

/// Keeps a marking's audience limits but not its usage limits, so that a comment does not change its indicator's PAP.
fn keep_audience_limits(marking: &Marking) -> Marking {
    // An empty set of groups means "own organisation only". Use TLP:AMBER+STRICT for it, or it would be served as TLP:RED.
    let is_own = marking.groups.as_ref().is_some_and(|groups| groups.is_empty());
    let handling = HandlingRules {
        pap: Pap::Clear,
        groups: if is_own { None } else { marking.groups.clone() },
        releasable_to: marking.releasable_to.clone(),
        not_releasable_to: marking.not_releasable_to.clone(),
        releasable_to_hubs: marking.releasable_to_hubs.clone(),
        not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
        not_before: marking.not_before,
        identifier_role: marking.identifier_role,
        tlp_is_default: marking.tlp_is_default,
        ..HandlingRules::new(if is_own { marking.tlp.max(Tlp::AmberStrict) } else { marking.tlp })
    };
    Marking::stated(handling).unwrap_or_else(|_| marking.clone())
}
