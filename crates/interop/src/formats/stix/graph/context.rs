//! The stored objects related to a document, and their effect on its markings.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem::take;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::{UnitRef, Units};

use super::class::is_marking_provisional;
use super::node::{hash_field, is_extracted_value_unit, original_fields, rebuild_object_json};
use super::scope::{IgnoredParts, InheritanceScope};
use super::{Graph, Link, Node};
use crate::formats::format::{ParseError, ParsedObject, Warning, new_unit};
use crate::formats::stix::definition::tlp_marking_ref;
use crate::formats::stix::document::parse_header;
use crate::formats::stix::lattice::{merge_strictest, restricting_tlp};
use crate::formats::stix::units::REFERENCE;
use crate::formats::stix::validate::split_id;
use crate::formats::stix::{StixFormat, StoredDependencies, StoredObject, references, skipped};
use crate::values::fields::text;

/// How a stored object may affect a document's markings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredObjectTrust {
    /// The stored object's owner may edit the document, so the object is treated as part of the document.
    Trusted,
    /// The object has a different owner than the document. It can only restrict, and is not checked for repeated values.
    Foreign,
    /// It is from the stored version of the document being re-marked. Its restrictions are kept, as their cause may have been
    /// erased.
    Previous,
}

/// The stored objects that a document depends on.
pub struct MarkingContext<'g> {
    own: &'g Graph,
    stored: StoredDependencies,
    scope: InheritanceScope<'g>,
    /// The digest, marking and ignored references of each object in `stored`, for deduplication.
    seen: HashSet<(u64, Option<Marking>, BTreeSet<ObjectUuid>)>,
    /// The units of restricted objects, whose values the document must not repeat.
    restricted: Vec<Unit>,
    /// The markings of properties that are stricter than their object in another version, by id and digest of the field.
    property_markings: HashMap<(ObjectUuid, u64), Marking>,
    /// The digests of own indicators that a later version has revoked or corrected.
    corrected: HashSet<u64>,
}

impl<'g> MarkingContext<'g> {
    /// An empty context for a document that was parsed by itself.
    pub fn new(own: &'g Graph) -> Self {
        let (seen, parts, corrected) = Default::default();
        let scope = InheritanceScope::new(own);
        Self {
            own,
            stored: StoredDependencies::default(),
            scope,
            seen,
            restricted: Vec::new(),
            property_markings: parts,
            corrected,
        }
    }

    /// Adds a reviewer's answer about a marking definition.
    pub fn add_answer(&mut self, definition: &ObjectUuid, tlp: Tlp) {
        self.stored.answers.insert(format!("marking-definition--{}", definition.hyphenated()), tlp);
    }

    /// Uses only the explicit markings of other copies of the document's objects. Otherwise, copies restricted by the same cause
    /// would keep each other restricted.
    pub fn reassess(&mut self) {
        self.scope.is_reassessing = true;
    }

    /// Whether trusted stored documents found under this index key must be passed to [`Self::observe`].
    pub fn compares(&self, link: Link) -> bool {
        self.scope.may_link_reveal_wider_release(link)
    }

    /// Records the least strict marking that a trusted document gives an id. Call for all of them before adding objects.
    pub fn observe(&mut self, graph: &Graph, link: Link) {
        if self.scope.may_link_reveal_wider_release(link) {
            self.scope.record_least_restrictive_marking(graph, link);
        }
    }

    /// Adds an object from another document, ignoring markings and references that apply only within that document.
    pub fn add_from(&mut self, graph: &Graph, node: &Node, units: &Units, standing: StoredObjectTrust) {
        match self.scope.find_ignored_parts(graph, node, units) {
            Some(ignored) => self.add_stored_object(node, units, standing, ignored),
            None if standing == StoredObjectTrust::Trusted => self.record_corrected_indicators(node),
            None => {}
        }
    }

    /// Like [`Self::add_outline`], but skips a marking that applies only to the copy in `graph`.
    pub fn add_outline_from(&mut self, graph: &Graph, node: &Node, units: &Units) {
        if !self.scope.should_ignore_stored_copy(graph, node, units) {
            self.add_outline(node);
        }
    }

    /// Adds a stored object with its full stored marking. `units` are those of its document.
    pub fn add(&mut self, node: &Node, units: &Units, standing: StoredObjectTrust) {
        self.add_stored_object(node, units, standing, IgnoredParts::default());
    }

    fn record_corrected_indicators(&mut self, node: &Node) {
        let corrected = self.own.versions(&node.uuid).filter(|version| node.is_correction_of(version));
        self.corrected.extend(corrected.map(|version| version.digest));
    }

    /// Takes a STIX object that the hub already stores (`node`, with its content in `units`) into account for a
    /// document that is being marked. A new relationship to a stored TLP:RED object, for example, must be
    /// restricted too. The object is added to the context, without its `ignored` parts, if it can affect the
    /// document's markings (handling rules). If `trust` says that it has another owner, it can only restrict.
    fn add_stored_object(&mut self, node: &Node, units: &Units, trust: StoredObjectTrust, ignored: IgnoredParts) {
        let is_foreign = trust == StoredObjectTrust::Foreign;
        let units_of_node = || units.at(node.units.iter().copied()).map(UnitRef::into_owned);

        // The document may have its own version of this object. Stricter markings of single properties carry over to
        // that version, unless it is newer, or the stored one has another owner or its marking is ignored.
        let is_superseded = self.has_only_newer_versions(node);
        let is_current_version = self.own.versions(&node.uuid).next().is_some() && !is_superseded;
        if is_current_version && !node.is_definition() && !is_foreign && !ignored.marking {
            self.add_property_markings(node, units_of_node(), trust);
        }

        // Update which of the document's indicators count as corrected. A foreign object corrects none.
        match trust {
            StoredObjectTrust::Trusted => self.record_corrected_indicators(node),
            StoredObjectTrust::Foreign => {}
            StoredObjectTrust::Previous => {
                // If a document has identical copies, only the last has value units.
                self.corrected.remove(&node.digest);
                if node.is_indicator() && !node.has_values {
                    self.corrected.insert(node.digest);
                }
            }
        }
        if !can_affect_markings(node, trust) {
            return;
        }

        // `floor` is the least restriction that the object imposes. Many stored documents repeat an object, and one
        // copy under each marking is enough.
        let floor = if ignored.marking { None } else { self.imposed_minimum_marking(node) };
        if !self.seen.insert((node.digest, floor.clone(), ignored.references.clone())) {
            return;
        }

        // Keep the values of a restricted object, so that detectors notice if the document repeats them.
        let is_trusted_limit = trust == StoredObjectTrust::Trusted && floor.is_some();
        if is_trusted_limit && !is_superseded && node.marking_class().is_restricted() {
            self.restricted.extend(units_of_node().filter(is_neither_tag_nor_reference));
        }

        // Add the object as JSON. If it cannot be rebuilt, fall back to its id, version and marking.
        let has_publisher_label = node.has_publisher_label;
        match rebuild_object_json(units_of_node().map(|unit| blank_references(unit, &ignored.references))) {
            Some(json) => self.stored.objects.push(StoredObject { json, floor, has_publisher_label, is_foreign }),
            None => self.add_outline(node),
        }
    }

    /// Whether the document has the stored object too, and only in later versions.
    fn has_only_newer_versions(&self, node: &Node) -> bool {
        let mut versions = self.own.versions(&node.uuid).peekable();
        versions.peek().is_some() && versions.all(|version| version.modified > node.modified)
    }

    /// The marking that a stored object imposes as a minimum, if any.
    fn imposed_minimum_marking(&self, node: &Node) -> Option<Marking> {
        if node.is_definition() {
            return None;
        }

        // A pending review propagates only to dependents. Otherwise two objects would hold each other forever.
        let is_version = self.own.versions(&node.uuid).next().is_some();
        let is_upstream = if is_version {
            self.own.versions(&node.uuid).any(|version| version.modified < node.modified)
        } else {
            self.own.referrers.contains_key(&node.uuid)
        };
        if is_marking_provisional(&node.marking) && !is_upstream {
            return None;
        }
        Some(node.marking.clone())
    }

    /// Adds only the id, version and marking of an object, without its references.
    pub fn add_outline(&mut self, node: &Node) {
        if node.marking.tlp_is_default {
            return;
        }
        let floor = Some(node.marking.clone());
        let colour = tlp_marking_ref(node.marking.tlp, true);
        let mut outline =
            serde_json::json!({ "type": node.type_name(), "id": node.id, "object_marking_refs": [colour] });
        if let (Some(members), Some(modified)) = (outline.as_object_mut(), node.modified) {
            members.insert("modified".to_owned(), modified.to_string().into());
        }
        let json = outline.to_string();
        self.stored.objects.push(StoredObject { json, floor, has_publisher_label: false, is_foreign: false });
    }

    fn add_property_markings(&mut self, node: &Node, units: impl Iterator<Item = Unit>, trust: StoredObjectTrust) {
        let is_relevant = |unit: &Unit| trust == StoredObjectTrust::Previous || unit.type_name != REFERENCE;
        for unit in units
            .filter(|unit| unit.marking != node.marking && !is_marking_provisional(&unit.marking))
            .filter(is_relevant)
        {
            for field in original_fields(&unit) {
                let known = self
                    .property_markings
                    .entry((node.uuid, hash_field(field)))
                    .or_insert_with(|| unit.marking.clone());
                *known = merge_strictest(known, &unit.marking);
            }
        }
    }

    /// Parses the document. `alone` is the result without a context.
    ///
    /// # Errors
    /// As [`Format::parse_all`](crate::Format::parse_all).
    pub fn parse(&self, document: &[u8], alone: ParsedObject) -> Result<ParsedObject, ParseError> {
        if self.stored == StoredDependencies::default() && self.corrected.is_empty() {
            return Ok(alone);
        }

        // Free the first result before parsing again, because a document can be large.
        drop(alone);
        let mut parsed = StixFormat.parse_with(document, &self.stored)?.pop().ok_or(ParseError::Several(0))?;

        if !self.corrected.is_empty() {
            self.remove_corrected_values(&mut parsed.object.units);
        }
        if !self.stored.objects.is_empty() && self.has_tightened_object(&parsed.object.units) {
            parsed.warnings.push(Warning::RestrictedByStored);
        }
        Ok(parsed)
    }

    /// Removes the values of indicators that a later version has revoked or corrected.
    fn remove_corrected_values(&self, units: &mut Units) {
        let graph = Graph::of(units);
        let is_corrected =
            |unit: &Unit| graph.find_node_for_unit(unit).is_some_and(|node| self.corrected.contains(&node.digest));
        let remaining = take(units).into_iter().filter(|unit| !(is_extracted_value_unit(unit) && is_corrected(unit)));
        units.extend(remaining);
    }

    /// Whether an object in `units` is restricted more than when its document was parsed by itself.
    fn has_tightened_object(&self, units: &Units) -> bool {
        let graph = Graph::of(units);
        let mut pairs = graph.nodes.iter().zip(&self.own.nodes);
        pairs.any(|(now, alone)| !alone.marking.at_least_as_strict_as(&now.marking) && now.is_explicitly_restricted())
    }

    /// Runs `examine` on the document plus the related restricted objects, so that it detects repeats of their values.
    pub fn examine<E>(
        &self,
        parsed: &mut ParsedObject,
        examine: impl FnOnce(&mut ParsedObject) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.restricted.is_empty() {
            return examine(parsed);
        }

        // Detectors split units, so only a marker shows where the document ends. No document has a second container.
        let mut marker = new_unit(UnitKind::Container, "context", &parsed.object.marking);
        marker.attributes.push(Attribute { path: vec![PathStep::Key("type".into())], value: "null".to_owned() });
        parsed.object.units.extend([marker].into_iter().chain(self.restricted.iter().cloned()));

        examine(parsed)?;

        // Remove the marker, which is the second container, and the stored units after it.
        for (number, unit) in take(&mut parsed.object.units).into_iter().enumerate() {
            if number > 0 && unit.kind == UnitKind::Container {
                break;
            }
            parsed.object.units.push(unit);
        }
        replace_warnings_about_stored_units(parsed);
        Ok(())
    }

    /// Propagates restrictions from detectors and other versions, as
    /// [`Format::restrict_dependents`](crate::Format::restrict_dependents) does within one document.
    ///
    /// # Errors
    /// Fails if a merged marking exceeds its size limits.
    pub fn restrict_dependents(&self, document: &[u8], parsed: &mut ParsedObject) -> Result<(), ParseError> {
        if !self.property_markings.is_empty() {
            // Make each unit at least as strict as its fields are in other versions of their object.
            let graph = Graph::of(&parsed.object.units);
            parsed.object.units.change(|unit| {
                let Some(id) = graph.find_node_for_unit(unit).map(|node| node.uuid) else { return };
                let floors =
                    original_fields(unit).filter_map(|field| self.property_markings.get(&(id, hash_field(field))));
                unit.marking = floors.fold(unit.marking.clone(), |all, floor| merge_strictest(&all, floor));
            });
        }

        // Fast path: without restrictions, stored objects or skipped objects, the document need not be parsed again.
        if self.stored.objects.is_empty()
            && parsed.object.units.markings().all(|marking| restricting_tlp(marking).is_none())
            && parse_header(document).is_none_or(|header| header.get(skipped::MEMBER).is_none())
        {
            return references::restrict_dependent_units(&mut parsed.object.units);
        }
        StixFormat.restrict_with(document, &self.stored, std::slice::from_mut(parsed))
    }
}

/// Whether a stored object with this trust can change the markings of a document.
fn can_affect_markings(node: &Node, trust: StoredObjectTrust) -> bool {
    match trust {
        StoredObjectTrust::Trusted => true,
        StoredObjectTrust::Foreign => node.is_definition() || node.is_explicitly_restricted() || node.victim.is_some(),
        StoredObjectTrust::Previous => node.is_explicitly_restricted() && !is_marking_provisional(&node.marking),
    }
}

fn is_neither_tag_nor_reference(unit: &Unit) -> bool {
    unit.kind != UnitKind::Tag && unit.type_name != REFERENCE
}

/// Drops the warnings of repeats that involve a stored unit. If the document repeats one, adds a single general warning instead.
fn replace_warnings_about_stored_units(parsed: &mut ParsedObject) {
    let own_count = parsed.object.units.len();
    let is_own = |number: &u32| (*number as usize) < own_count;

    let mut repeats_stored = false;
    parsed.warnings.retain(|warning| {
        let Warning::Repeats { unit, source_unit, .. } = warning else { return true };
        repeats_stored |= is_own(unit) && !is_own(source_unit);
        is_own(unit) && is_own(source_unit)
    });

    if repeats_stored && !parsed.warnings.contains(&Warning::RestrictedByStored) {
        parsed.warnings.push(Warning::RestrictedByStored);
    }
}

/// Blanks the references to some ids. They keep their place, because granular markings select list members by position.
fn blank_references(mut unit: Unit, ids: &BTreeSet<ObjectUuid>) -> Unit {
    if ids.is_empty() {
        return unit;
    }

    for field in &mut unit.attributes {
        if text(field).is_some_and(|text| split_id(&text).is_some_and(|(_, id)| ids.contains(&id))) {
            field.value = crate::values::json::quote_json_string("");
        }
    }
    unit
}
