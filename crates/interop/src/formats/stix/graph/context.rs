//! The stored objects related to a document, and their effect on its markings.
//!
//! The scope of inherited markings is limited. Producers repeat their identity and common techniques in every bundle,
//! and mark only the report. A marking inherited in one document must therefore not affect a copy that another document
//! marks independently.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem::take;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::{UnitRef, Units};

use super::node::{
    ExplicitMarking, ReferenceRoles, hash_field, is_extracted_value_unit, is_marking_provisional, original_fields,
    rebuild_object_json,
};
use super::{Graph, IndexedMarkingClass, Link, Node, Relation};
use crate::formats::format::{ParseError, ParsedObject, Warning, new_unit};
use crate::formats::stix::document::parse_header;
use crate::formats::stix::marking_definitions::tlp_marking_ref;
use crate::formats::stix::object_markings::{merge_strictest, restricting_tlp};
use crate::formats::stix::units::REFERENCE;
use crate::formats::stix::validate::split_id;
use crate::formats::stix::{StixFormat, StoredDependencies, StoredObject, intake, references};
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
            && parse_header(document).is_none_or(|header| header.get(intake::MEMBER).is_none())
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

impl ReferenceRoles {
    /// Finds the roles in which a document refers to each id, and from those the objects that it marks
    /// independently.
    fn from_graph(graph: &Graph) -> Self {
        let mut roles = Self::default();
        for node in graph.nodes() {
            roles.creators.extend(node.creator);
            if !node.is_report_like_container() && node.type_name() != "relationship" {
                roles.discussed.extend(node.references.keys());
            }
            if node.type_name() == "language-content" {
                roles.translated.extend(node.references.keys());
            }
        }

        // Walks from the reports to their members, and on to whatever those contain.
        let mut containers = Vec::from_iter(graph.nodes().filter(|node| node.is_report_like_container()));
        while let Some(container) = containers.pop() {
            for id in container.governed_ids.iter().filter(|id| container.victim != Some(**id)) {
                if roles.reported.insert(*id) {
                    containers.extend(graph.versions(id));
                }
            }
        }

        let mut independent = HashSet::new();
        for id in graph.versions.keys() {
            if graph.versions(id).all(|node| roles.is_marked_independently(graph, node)) {
                independent.insert(*id);
            }
        }
        Self { independent, ..roles }
    }

    fn is_marked_independently(&self, graph: &Graph, node: &Node) -> bool {
        let is_reusable = node.is_background_knowledge() || self.creators.contains(&node.uuid);
        if self.reported.contains(&node.uuid) {
            return is_reusable || node.is_labelled();
        }

        // A label alone does not show independence: polling a feed labels every object, even a restricted report's indicator.
        is_reusable && node.is_labelled() && (node.is_catalog_entry() || graph.referrers.contains_key(&node.uuid))
    }
}

impl Graph {
    /// The objects that this document marks independently of what their copies in other documents inherit.
    pub fn independent_ids(&self) -> &HashSet<ObjectUuid> {
        &self.roles().independent
    }

    /// Whether the document has the object, with a marking that applies to this copy only. `units` are the graph's source.
    pub fn marks_locally(&self, id: &ObjectUuid, units: &Units) -> bool {
        self.versions.contains_key(id) && self.versions(id).all(|node| self.has_only_inherited_marking(node, units))
    }

    /// All objects that it [marks locally](Self::marks_locally).
    pub fn local_ids(&self, units: &Units) -> HashSet<ObjectUuid> {
        self.versions.keys().filter(|id| self.marks_locally(id, units)).copied().collect()
    }

    /// The objects that are stored under a stricter TLP than they state.
    pub fn raised_ids(&self, units: &Units) -> HashSet<ObjectUuid> {
        self.nodes().filter(|node| self.is_raised(node, units)).map(|node| node.uuid).collect()
    }

    /// Whether an object is stored under a stricter TLP than it states.
    pub fn is_raised(&self, node: &Node, units: &Units) -> bool {
        node.last_colour.unwrap_or(Tlp::Clear) < node.marking.tlp
            && matches!(self.explicit_marking(node, units), ExplicitMarking::Tlp(stated) if stated < node.marking.tlp)
    }

    /// Whether unrelated documents are expected to repeat an object.
    pub(super) fn is_background_knowledge_or_creator(&self, node: &Node) -> bool {
        node.is_background_knowledge() || self.roles().creators.contains(&node.uuid)
    }

    fn roles(&self) -> &ReferenceRoles {
        self.roles.get_or_init(|| ReferenceRoles::from_graph(self))
    }
}

/// Decides which markings and references of stored objects apply to a document.
struct InheritanceScope<'g> {
    own: &'g Graph,
    /// For ids that the document does not mark independently, the least restrictive marking released by another document.
    widest: HashMap<ObjectUuid, Marking>,
    /// See [`MarkingContext::reassess`](super::MarkingContext::reassess).
    is_reassessing: bool,
}

#[derive(Default)]
struct IgnoredParts {
    /// Ignore its stored marking. The marking in its text still applies.
    marking: bool,
    /// Ignore its references to these ids.
    references: BTreeSet<ObjectUuid>,
}

impl<'g> InheritanceScope<'g> {
    fn new(own: &'g Graph) -> Self {
        Self { own, widest: HashMap::new(), is_reassessing: false }
    }

    /// Whether stored documents found under this index key are relevant to [`Self::record_least_restrictive_marking`].
    fn may_link_reveal_wider_release(&self, link: Link) -> bool {
        let roles = self.own.roles();
        match (link.relation, self.own.versions(&link.id).next()) {
            (Relation::Has(_), None) => !roles.translated.contains(&link.id),
            (Relation::Governs(_), Some(own)) => {
                !roles.reported.contains(&link.id) && (own.is_background_knowledge() || own.type_name() == "identity")
            }
            _ => false,
        }
    }

    /// Records copies of an object that the document only refers to, and reports that list one of its reusable objects.
    fn record_least_restrictive_marking(&mut self, graph: &Graph, link: Link) {
        let own = self.own.versions(&link.id).next();
        let releases = |node: &&Node| {
            own.is_none_or(|own| {
                node.is_report_like_container() && (own.is_background_knowledge() || node.creator == Some(link.id))
            }) && !is_marking_provisional(&node.marking)
                && node.marking.groups.is_none()
        };
        let rank = |marking: &Marking| (marking.tlp, IndexedMarkingClass::of(marking));
        for node in graph.linked(link).filter(releases) {
            if self.widest.get(&link.id).is_none_or(|widest| rank(&node.marking) < rank(widest)) {
                self.widest.insert(link.id, node.marking.clone());
            }
        }
    }

    /// The parts of a stored object to ignore; `None` to ignore the whole object.
    fn find_ignored_parts(&self, graph: &Graph, node: &Node, units: &Units) -> Option<IgnoredParts> {
        if self.should_ignore_stored_copy(graph, node, units) {
            return None;
        }

        if self.own.versions.contains_key(&node.uuid) {
            let marking = self.should_ignore_stored_marking(graph, node, units);
            return Some(IgnoredParts { marking, ..IgnoredParts::default() });
        }

        let references = BTreeSet::from_iter(
            node.references.keys().copied().filter(|id| self.should_ignore_reference(graph, node, id)),
        );
        let is_needed = references.is_empty() || self.is_linked_without_ignored_references(node, &references);
        is_needed.then_some(IgnoredParts { marking: false, references })
    }

    /// Whether another copy of one of the document's objects is stricter than it states, for reasons that do not apply here.
    fn should_ignore_stored_marking(&self, graph: &Graph, node: &Node, units: &Units) -> bool {
        // A stored relationship may be strict only because of its source or target, so it is treated like a reusable object.
        let is_reusable = graph.is_background_knowledge_or_creator(node) || node.type_name() == "relationship";
        let is_independent = is_reusable && self.own.independent_ids().contains(&node.uuid);
        let is_reassessed = self.is_reassessing && !graph.has_bundle_marking && !node.is_definition();
        (is_independent || is_reassessed) && graph.is_raised(node, units)
    }

    /// Whether a stored object still concerns the document without its references to the `ignored` ids.
    fn is_linked_without_ignored_references(&self, node: &Node, ignored: &BTreeSet<ObjectUuid>) -> bool {
        node.is_definition()
            || self.own.referrers.contains_key(&node.uuid)
            || node.references.keys().any(|id| self.own.versions.contains_key(id) && !ignored.contains(id))
    }

    /// Whether to ignore a stored copy: it only inherited its marking, and this or another document marks the object itself.
    fn should_ignore_stored_copy(&self, graph: &Graph, node: &Node, units: &Units) -> bool {
        let id = &node.uuid;
        let has_other_source = if self.own.versions.contains_key(id) {
            self.is_own_copy_marked_independently(node)
        } else if self.own.referrers.contains_key(id) {
            self.can_reference_without_inheriting(graph, node)
        } else {
            false
        };

        (has_other_source || self.is_released_more_widely(id, node)) && graph.has_only_inherited_marking(node, units)
    }

    /// Whether the document has a marking of its own for its copy of the stored object `node`.
    fn is_own_copy_marked_independently(&self, node: &Node) -> bool {
        if self.own.roles().independent.contains(&node.uuid) {
            return true;
        }

        let has_only_label = node.has_publisher_label && node.last_colour == Some(node.marking.tlp);
        let label_suffices = has_only_label || self.is_reassessing;
        self.own.versions(&node.uuid).all(|own| own.has_producer_tlp() || (label_suffices && own.is_labelled()))
    }

    /// Whether the document's references to the stored object `node` need not take on the marking of that copy.
    fn can_reference_without_inheriting(&self, graph: &Graph, node: &Node) -> bool {
        let roles = self.own.roles();
        let id = &node.uuid;

        // Without its report, the copy would look unlabelled and hold back the objects that refer to it.
        let mut referrers = self.own.nodes_at(self.own.referrers.get(id));
        let adds_nothing = !node.marking_class().is_restricted()
            && node.references.keys().all(|target| !self.own.versions.contains_key(target))
            && referrers.all(|referrer| referrer.marking.at_least_as_strict_as(&node.strictest));

        let is_listed = node.is_catalog_entry() || (node.is_background_knowledge() && roles.reported.contains(id));
        adds_nothing
            || (is_listed && !roles.discussed.contains(id))
            || (roles.creators.contains(id) && graph.roles().creators.contains(id))
    }

    fn should_ignore_reference(&self, graph: &Graph, node: &Node, id: &ObjectUuid) -> bool {
        let has_copy = graph.versions.contains_key(id);
        let Some(own) = self.own.versions(id).next() else {
            return has_copy && node.victim != Some(*id) && self.is_released_more_widely(id, node);
        };

        // Who was attacked is a fact about the object, and not a marking of one copy.
        if node.victim == Some(*id) && !own.is_background_knowledge() {
            return false;
        }

        let roles = self.own.roles();
        // A reference applies to the copy in its own document. If there is none, it applies to all copies except reusable ones.
        (has_copy && roles.independent.contains(id))
            || (roles.reported.contains(id) && own.is_labelled() && self.own.is_background_knowledge_or_creator(own))
            || self.is_released_more_widely(id, node)
    }

    fn is_released_more_widely(&self, id: &ObjectUuid, than: &Node) -> bool {
        self.widest.get(id).is_some_and(|widest| !widest.at_least_as_strict_as(&than.marking))
    }
}
