//! Reads a stored object's explicit marking from its text, because the stored marking includes inherited restrictions.

use std::collections::BTreeMap;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::units::{UnitRef, Units};

use super::node::{ExplicitMarking, rebuild_object_json};
use super::{Graph, Node};
use crate::formats::format::{ParsedObject, Warning, new_intelligence_object};
use crate::formats::signs;
use crate::formats::stix::document::{ObjectEditor, read_string_list};
use crate::formats::stix::marking_definitions::MarkingDefinitions;
use crate::formats::stix::object_analysis::read_role_from_labels;
use crate::formats::stix::object_markings::ObjectMarkings;
use crate::formats::stix::validate::split_id;
use crate::formats::stix::{STIX_MEDIA_TYPE, StixFormat};
use crate::values::json;
use crate::values::labelling::StatedHandling;

impl ExplicitMarking {
    fn from_handling(mut stated: StatedHandling) -> Self {
        let tlp = stated.tlp.take();
        stated.terms.clear();
        stated.pap = stated.pap.filter(|pap| *pap >= Pap::Amber);
        if stated == StatedHandling::default() { tlp.map_or(Self::Nothing, Self::Tlp) } else { Self::Other }
    }
}

impl Graph {
    pub(super) fn explicit_marking(&self, node: &Node, units: &Units) -> ExplicitMarking {
        *node.statement.get_or_init(|| self.read_explicit_marking(node, units).unwrap_or(ExplicitMarking::Other))
    }

    /// Whether a copy has all of its marking from other objects or from the publisher.
    pub(super) fn has_only_inherited_marking(&self, node: &Node, units: &Units) -> bool {
        // A bundle's marking is explicit for its content, but not for reusable objects that all bundles repeat.
        let is_marked_by_bundle = self.has_bundle_marking && !self.is_background_knowledge_or_creator(node);
        let is_victim =
            node.marking.identifier_role == Some(IdentifierRole::Victim) && node.type_name() != "relationship";
        !node.is_definition()
            && !node.has_producer_tlp()
            && !is_marked_by_bundle
            && !is_victim
            && self.explicit_marking(node, units) == ExplicitMarking::Nothing
    }

    /// Finds which restriction the author of a stored STIX object wrote into it: nothing, a plain TLP level, or
    /// something else (`Other`). The stored marking cannot tell, because it includes what the object inherited from
    /// others. So the object's JSON is rebuilt from its stored pieces (`units`) and read again. Returns `None` if
    /// that fails.
    fn read_explicit_marking(&self, node: &Node, units: &Units) -> Option<ExplicitMarking> {
        let own_units = Vec::from_iter(units.at(node.units.iter().copied()).map(UnitRef::into_owned));
        let text = rebuild_object_json(own_units.iter().cloned())?;
        let object = json::parse_large(text.as_bytes()).ok()?;

        // For a marking definition, the answer is what it defines. The empty vectors discard warnings.
        let mut definitions = MarkingDefinitions::default();
        if node.is_definition() {
            definitions.add_if_marking_definition(&object, &mut Vec::new());
            return Some(ExplicitMarking::from_handling(
                definitions.resolve_and_track_unreadable(&node.id, &mut Vec::new()),
            ));
        }

        // Leave out the label that was added on publishing, and mere terms of use. Then read what remains.
        let producer_text = self.strip_publisher_label_and_terms(node, &object, units);
        let producer_object = json::parse_large(producer_text.as_bytes()).ok()?;
        let markings = ObjectMarkings::from_object(&producer_object, "", &mut definitions, &mut Vec::new());
        let tlp = markings.whole.tlp.unwrap_or(Tlp::Clear);

        // A restricted property, a role such as victim, or words such as "do not share" say more than a TLP can.
        let mut part_markings = markings.parts.into_values().map(ExplicitMarking::from_handling);
        let has_restricted_part =
            part_markings.any(|part| !matches!(part, ExplicitMarking::Nothing | ExplicitMarking::Tlp(Tlp::Clear)));
        if has_restricted_part
            || read_role_from_labels(&producer_object) > Some(IdentifierRole::Attacker)
            || has_restriction_in_text(units.first()?.into_owned(), own_units, tlp)?
        {
            return Some(ExplicitMarking::Other);
        }
        Some(ExplicitMarking::from_handling(markings.whole))
    }

    /// Returns the object's JSON without its references to the publisher's label and to mere terms of use.
    fn strip_publisher_label_and_terms(&self, node: &Node, object: &json::Value<'_>, units: &Units) -> String {
        let mut references = read_string_list(object, "object_marking_refs");
        let mut editor = ObjectEditor::from_object(object);
        if !references.is_empty() {
            // The publisher's label is always the last reference.
            if node.has_publisher_label {
                references.pop();
            }
            references.retain(|id| !split_id(id).is_some_and(|(_, uuid)| self.defines_only_terms(&uuid, units)));
            editor.set("object_marking_refs", serde_json::json!(references).to_string());
        }
        editor.finish()
    }

    fn defines_only_terms(&self, id: &ObjectUuid, units: &Units) -> bool {
        let mut versions = self.versions(id);
        let only = versions.next().filter(|node| node.is_definition() && versions.next().is_none());
        only.is_some_and(|node| self.explicit_marking(node, units) == ExplicitMarking::Nothing)
    }
}

/// Whether an object's text has a restriction, such as "do not share", that is stricter than `tlp`.
fn has_restriction_in_text(container: Unit, units: Vec<Unit>, tlp: Tlp) -> Option<bool> {
    let marking = Marking::new(tlp);
    let units = std::iter::once(Unit { attributes: Vec::new(), ..container }).chain(units);
    let units = units.map(|unit| Unit { marking: marking.clone(), ..unit }).collect();
    let object = new_intelligence_object(STIX_MEDIA_TYPE, ObjectUuid([0; 16]), ObjectVersion(0), marking, units, &[]);
    let mut parsed = ParsedObject { object, warnings: Vec::new() };
    signs::restrict(&StixFormat, &mut parsed, &BTreeMap::new()).ok()?;
    Some(parsed.warnings.iter().any(|warning| matches!(warning, Warning::Sign { .. })))
}
