//! The restrictions on one element: its labels and role, those of the elements that it refers to, and MISP's flags.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::IdentifierRole;

use super::labels::{self, is_empty_value, is_true, tag_name, tag_names, uuid_at};
use super::roles::{
    AttackTargets, UNKNOWN_ROLE_TAG, combine_with_tagged_role, derive_role, is_malicious_social_account,
};
use super::schema::MispModel;
use crate::formats::format::{ParseError, Warning};
use crate::values::json::{Kind, Value};
use crate::values::labelling::{Label, StatedHandling, lowercase_and_remove_whitespace};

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
    for cluster in galaxy.element.members_at("GalaxyCluster") {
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

/// The labels of an event's referenced elements, by UUID.
///
/// MISP embeds a copy of a reference's target, with its value but without its tags, so a reference could otherwise bypass
/// them.
#[derive(Default)]
pub(super) struct ReferencedLabels {
    referenced_uuids: BTreeSet<ObjectUuid>,
    labels: BTreeMap<ObjectUuid, StatedHandling>,
}

/// Fields that name another element: of references, relationships, sightings, proposals and notes.
const NAMES: [&str; 5] = ["referenced_uuid", "related_object_uuid", "attribute_uuid", "old_uuid", "object_uuid"];
/// The reference fields whose target may be embedded. `COPIES` lists the keys of the embedded copies.
const COPIED: [&str; 2] = ["referenced_uuid", "related_object_uuid"];
pub const COPIES: [&str; 3] = ["Attribute", "Object", "related_object"];

impl ReferencedLabels {
    pub(super) fn from_event(event: &ListContext<'_>) -> Result<Self, ParseError> {
        let mut referenced = Self::default();

        // Each of the `NAMES` ends in this way unless it is escaped, and a long list would be parsed again to look for them.
        let text = event.element.raw;
        if !text.contains("_uuid\"") && !text.contains("\\u") {
            return Ok(referenced);
        }

        collect_referenced_uuids(event.element, &mut referenced.referenced_uuids);
        if !referenced.referenced_uuids.is_empty() {
            referenced.record_referenced_member_labels(event)?;
        }
        Ok(referenced)
    }

    fn record_referenced_member_labels(&mut self, around: &ListContext<'_>) -> Result<(), ParseError> {
        for (key, field) in around.element.fields() {
            let Some(model) = MispModel::from_list_key(key) else { continue };
            for member in field.members() {
                let member = &*member;
                // Discard warnings, because the main traversal reports them.
                let labels = read_member_labels(member, model, "", around, &mut Vec::new())?;
                self.record_referenced_member_labels(&ListContext {
                    element: member,
                    labels: &labels,
                    event: None,
                    ..*around
                })?;
                if let Some(uuid) = uuid_at(member, "uuid").filter(|uuid| self.referenced_uuids.contains(uuid)) {
                    let known = self.labels.entry(uuid).or_default();
                    *known = known.merge(&labels);
                }
            }
        }
        Ok(())
    }

    /// Adds the labels of an element's targets. A copy from another event has unknown labels, so it is not shared.
    pub(super) fn merge_target_labels(&self, labels: StatedHandling, element: &Value<'_>) -> StatedHandling {
        let target_labels = |name: &&str| self.labels.get(&uuid_at(element, name)?);
        let all = NAMES.iter().filter_map(target_labels).fold(labels, |all, target_labels| all.merge(target_labels));
        let holds_copy = COPIES.iter().any(|copy| element.get(copy).is_some_and(Value::is_object));
        if holds_copy && COPIED.iter().find_map(target_labels).is_none() {
            all.limit_to_own_organisation()
        } else {
            all
        }
    }
}

fn collect_referenced_uuids(value: &Value<'_>, named: &mut BTreeSet<ObjectUuid>) {
    if value.is_object() {
        named.extend(NAMES.iter().filter_map(|name| uuid_at(value, name)));
        value.fields().for_each(|(_, field)| collect_referenced_uuids(field, named));
    } else if value.is_array() {
        value.members().for_each(|member| collect_referenced_uuids(&member, named));
    }
}

/// The UUIDs of the elements that may be embedded in this one.
pub fn embedded_uuids(element: &Value<'_>) -> impl Iterator<Item = ObjectUuid> {
    COPIED.iter().filter_map(|name| uuid_at(element, name))
}

/// Why the enclosing event's marking does not apply to an element.
///
/// MISP's extended view merges the attributes, objects, reports, proposals, galaxies and tags of other events into one,
/// without the distribution of those events (`Event::__mergeExtensions`). A flattened export lists the attributes of
/// objects without the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ForeignReason {
    /// It belongs, or may belong, to another event.
    OtherEvent,
    /// It belongs to an object or attribute, but is listed outside it.
    Detached,
}

/// How the elements of one event refer to it.
#[derive(Default)]
pub(super) struct EventIdentity {
    uuid: Option<ObjectUuid>,
    /// The event's ID on the server that exported it.
    id: Option<String>,
    /// The event's ID at this hub, which clients send back with new elements.
    served_id: String,
    is_extended_view: bool,
}

impl EventIdentity {
    pub(super) fn from_event(event: &Value<'_>, served_id: String) -> Self {
        Self {
            uuid: uuid_at(event, "uuid"),
            id: read_database_id(event, "id").filter(|id| *id != served_id),
            served_id,
            is_extended_view: event.get("extensionEvents").is_some_and(|events| !is_empty_value(events)),
        }
    }

    /// Says why the event's marking does not apply to a member of one of its own lists, or returns `None` if it
    /// does.
    fn find_marking_exclusion_reason(&self, element: &Value<'_>, model: MispModel) -> Option<ForeignReason> {
        if self.may_belong_to_other_event(element, model) {
            return Some(ForeignReason::OtherEvent);
        }

        let is_detached = match model {
            MispModel::Attribute => read_database_id(element, "object_id").is_some(),
            MispModel::Proposal => {
                read_database_id(element, "old_id").is_some() && uuid_at(element, "old_uuid").is_none()
            }
            _ => false,
        };
        is_detached.then_some(ForeignReason::Detached)
    }

    fn may_belong_to_other_event(&self, element: &Value<'_>, model: MispModel) -> bool {
        match model {
            // Galaxies and tags do not name their source event. Labels are kept, because they apply to the whole view.
            MispModel::Galaxy => self.is_extended_view,
            MispModel::Tag => {
                self.is_extended_view && tag_name(element).is_none_or(|name| Label::from_tag(&name) == Label::Other)
            }
            MispModel::Proposal => self.may_have_other_event_id(element),
            MispModel::Attribute | MispModel::Object | MispModel::Report => {
                let nested = element.get("Event").and_then(|event| uuid_at(event, "uuid"));
                let named = nested.or_else(|| uuid_at(element, "event_uuid"));
                self.may_have_other_event_id(element) || named.is_some_and(|uuid| Some(uuid) != self.uuid)
            }
            _ => false,
        }
    }

    fn may_have_other_event_id(&self, element: &Value<'_>) -> bool {
        match (read_database_id(element, "event_id"), &self.id) {
            (Some(stated), _) if stated == self.served_id => false,
            (Some(stated), Some(id)) => stated != *id,
            _ => self.is_extended_view,
        }
    }
}

/// A database id; MISP writes 0 for none.
fn read_database_id(element: &Value<'_>, field: &str) -> Option<String> {
    element.get(field)?.text_or_number().filter(|number| !matches!(number.as_ref(), "" | "0")).map(Into::into)
}
