//! Labels for elements that refer to others. MISP embeds a copy of the target, with its value but without its tags, so a reference
//! could otherwise bypass the target's labels.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;

use crate::formats::format::ParseError;
use crate::formats::misp::element_labels::{ListContext, read_member_labels};
use crate::formats::misp::labels::uuid_at;
use crate::formats::misp::schema::MispModel;
use crate::values::json::Value;
use crate::values::labelling::StatedHandling;

/// The labels of an event's referenced elements, by UUID.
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
