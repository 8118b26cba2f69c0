//! The restrictions on one element: its labels, its identifier role, and MISP's flags that prevent synchronisation.

use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::IdentifierRole;

use crate::formats::format::{ParseError, Warning};
use crate::formats::misp::foreign::{EventIdentity, ForeignReason};
use crate::formats::misp::labels::{self, is_true, tag_names};
use crate::formats::misp::roles::{
    UNKNOWN_ROLE_TAG, combine_with_tagged_role, derive_role, is_malicious_social_account,
};
use crate::formats::misp::schema::MispModel;
use crate::formats::misp::victims::AttackTargets;
use crate::values::json::{Kind, Value};
use crate::values::labelling::{StatedHandling, lowercase_and_remove_whitespace};

/// The context that the members of a list inherit.
pub(super) struct ListContext<'o> {
    pub(super) element: &'o Value<'o>,
    /// The combined labels of that element and its ancestors.
    pub(super) labels: &'o StatedHandling,
    /// The victims that the event names.
    pub(super) attack_targets: &'o AttackTargets,
    /// The event's identity, if the list belongs directly to the event.
    pub(super) event: Option<&'o EventIdentity>,
}

impl ListContext<'_> {
    /// The reason, if any, why the event's marking does not apply to a member.
    pub(super) fn find_foreign_reason(&self, member: &Value<'_>, model: MispModel) -> Option<ForeignReason> {
        self.event?.find_marking_exclusion_reason(member, model)
    }
}

pub(super) const fn unit_kind(model: MispModel) -> UnitKind {
    match model {
        MispModel::Attribute => UnitKind::Attribute,
        MispModel::Object => UnitKind::Object,
        MispModel::Tag => UnitKind::Tag,
        _ => UnitKind::Other,
    }
}

/// Works out the sharing restrictions of one member of a list in a MISP event, such as an attribute or a tag. They
/// combine its own labels, such as `tlp:amber`, with those of the `parent` that contains it. `model` is the kind of
/// member, and `place` names it in `warnings`.
pub(super) fn read_member_labels(
    member: &Value<'_>,
    model: MispModel,
    place: &str,
    parent: &ListContext<'_>,
    warnings: &mut Vec<Warning>,
) -> Result<StatedHandling, ParseError> {
    let mut labels = match (model, &member.kind) {
        // A tag starts with the labels of the element that it is attached to.
        (MispModel::Tag, _) => parent.labels.clone(),
        (_, Kind::Object(_)) => labels::read_element_labels(member, place, parent.labels, warnings)?,
        _ => {
            // A member that is not a JSON object has no readable labels, so it is held for review.
            warnings.push(Warning::NoElement { place: place.to_owned() });
            parent.labels.merge(&StatedHandling::held_for_review())
        }
    };

    // The role says whose value this is. The more protected one wins, such as victim over attacker.
    labels.role = labels.role.max(find_member_role(member, model, parent));

    // A galaxy is a catalogue, and clusters are its entries. MISP shows it only to those who see one of them.
    if model == MispModel::Galaxy {
        let galaxy = ListContext { element: member, labels: &labels, event: None, ..*parent };
        if let Some(cluster_labels) = find_common_cluster_labels(&galaxy)? {
            labels = cluster_labels;
        }
    }

    // Do not share what MISP itself never sends to other servers, or what does not belong to this event.
    let is_local = is_never_synchronised(member, model) || parent.find_foreign_reason(member, model).is_some();
    Ok(if is_local { labels.limit_to_own_organisation() } else { labels })
}

/// Says whom a list member identifies, such as an attacker or a victim.
fn find_member_role(member: &Value<'_>, model: MispModel, parent: &ListContext<'_>) -> Option<IdentifierRole> {
    match model {
        MispModel::Object => parent.attack_targets.infer_object_role(member),
        MispModel::Attribute | MispModel::Proposal => Some(derive_attribute_role(member, parent)),
        _ => None,
    }
}

/// The labels that all clusters of a galaxy have. MISP shows a galaxy only to those who see one of its clusters.
fn find_common_cluster_labels(galaxy: &ListContext<'_>) -> Result<Option<StatedHandling>, ParseError> {
    let mut shared: Option<StatedHandling> = None;
    for cluster in galaxy.element.get("GalaxyCluster").into_iter().flat_map(Value::members) {
        // The clusters raise their own warnings.
        let labels = read_member_labels(&cluster, MispModel::Cluster, "", galaxy, &mut Vec::new())?;
        match &shared {
            Some(first) if first.to_marking()? != labels.to_marking()? => return Ok(None),
            _ => shared = Some(labels),
        }
    }
    Ok(shared)
}

fn derive_attribute_role(attribute: &Value<'_>, around: &ListContext<'_>) -> IdentifierRole {
    let text = |field: &str| attribute.text_at(field).unwrap_or_default();
    let category = text("category");
    let type_name = text("type");

    let by_type = if is_malicious_social_account(&category, &type_name, is_true(attribute.get("to_ids"))) {
        IdentifierRole::Attacker
    } else {
        derive_role(&category, &type_name)
    };

    let is_open = tag_names(attribute).any(|tag| tag == UNKNOWN_ROLE_TAG);
    let by_type = if is_open { by_type.max(IdentifierRole::Unknown) } else { by_type };
    let stated =
        tag_names(attribute).filter_map(|tag| IdentifierRole::of_tag(&lowercase_and_remove_whitespace(&tag))).max();
    combine_with_tagged_role(by_type.max(around.attack_targets.infer_attribute_role(around.element, attribute)), stated)
}

/// Whether MISP itself keeps an element from other servers, whatever its distribution.
fn is_never_synchronised(element: &Value<'_>, model: MispModel) -> bool {
    let is_local = |element: &Value<'_>| is_true(element.get("local")) || is_true(element.get("local_only"));
    match model {
        MispModel::Local => true,
        // Older MISP versions nest the tag in a link record; check the flags on both.
        MispModel::Tag => [Some(element), element.get("Tag")]
            .into_iter()
            .flatten()
            .any(|tag| is_local(tag) || is_false(tag.get("exportable"))),
        // Clusters that ship with MISP are never published, and are public all the same.
        MispModel::Cluster => {
            is_local(element) || is_false(element.get("default")) && is_false(element.get("published"))
        }
        MispModel::Galaxy => is_local(element),
        _ => false,
    }
}

fn is_false(flag: Option<&Value<'_>>) -> bool {
    flag.is_some_and(|flag| matches!(flag.raw, "false" | "0" | "\"0\"" | "\"false\""))
}
