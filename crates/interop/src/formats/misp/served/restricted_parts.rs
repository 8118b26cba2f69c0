//! Titles, comments and tags that are more restricted than their element.
//!
//! MISP has one distribution for an element and all its fields. A reader who may see such a part gets the whole element under the
//! part's restriction: otherwise that reader's server would pass the part on.

use std::collections::HashMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;

/// Tightens the marking (handling rules) of each MISP element with the audience limits of its title, comments and
/// tags, and returns the event's. The hub can restrict a comment by itself, but a MISP server forwards it with its
/// attribute. `container` is the event's marking so far. `elements` (attributes and objects), `others` (reports,
/// notes and the like) and `without_uuid` (shared by all elements without one) are updated in place.
pub(super) fn tighten_markings_from_parts(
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
