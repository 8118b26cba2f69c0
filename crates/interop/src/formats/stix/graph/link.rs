//! The keys of the index of STIX ids, and the ones to look up for a document.
//!
//! A key includes a coarse class of the marking. Most related objects are marked alike and cannot affect each other, so they are
//! never loaded. Markings within a restricted class can still differ, so the index also stores each [`LinkVariant`].

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};

use super::node::{IndexedMarkingClass, is_marking_provisional};
use super::{Graph, Node};
use crate::formats::stix::object_markings::{add_limits, restricting_tlp, with_normalised_destroy_by};

/// How a document relates to a STIX id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Relation {
    /// The document has a version of the object, in this class.
    Has(IndexedMarkingClass),
    /// The document refers to the object from a unit of this class.
    Names(IndexedMarkingClass),
    /// An object of this class contains the object or identifies it as a victim.
    Governs(IndexedMarkingClass),
    /// The document identifies the object as a victim. A separate key keeps this from being lost among containing reports.
    Targets,
    /// The document is from another hub, and has a restricted version of the object.
    Received,
}

impl Relation {
    /// The relation's number in the index. These numbers are stored and must not change.
    pub fn number(self) -> u8 {
        match self {
            Self::Targets => 0,
            Self::Received => 1,
            Self::Has(class) => 16 + class.number(),
            Self::Names(class) => 32 + class.number(),
            Self::Governs(class) => 48 + class.number(),
        }
    }
}

/// A key in the index of STIX ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link {
    /// The UUID in a STIX id.
    pub id: ObjectUuid,
    /// How the document relates to the id.
    pub relation: Relation,
}

/// The markings behind a link: the object's own, and that of the part containing the id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkVariant([Marking; 2]);

impl LinkVariant {
    /// Equal variants have equal bytes. The index stores a keyed hash of them.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(codec::encode).collect()
    }
}

impl Link {
    /// Whether objects under this index key can differ in their restrictions, so that checking one is not enough.
    pub fn has_variants(self) -> bool {
        match self.relation {
            Relation::Has(class) | Relation::Names(class) | Relation::Governs(class) => class.is_restricted(),
            Relation::Received => true,
            Relation::Targets => false,
        }
    }

    pub fn to_versions(id: ObjectUuid) -> impl Iterator<Item = Self> {
        IndexedMarkingClass::all().map(move |class| Self { id, relation: Relation::Has(class) })
    }

    /// The links to all objects that refer to an object.
    pub fn to_namers(id: ObjectUuid) -> impl Iterator<Item = Self> {
        IndexedMarkingClass::all().map(move |class| Self { id, relation: Relation::Names(class) })
    }

    /// The links to the versions of an object that may tighten a reference of this class, received ones included.
    fn list_possibly_stricter_versions(id: ObjectUuid, reference: IndexedMarkingClass) -> impl Iterator<Item = Self> {
        let stricter = IndexedMarkingClass::all().filter(move |class| class.may_be_stricter_than(reference));
        stricter.map(Relation::Has).chain([Relation::Received]).map(move |relation| Self { id, relation })
    }
}

impl Graph {
    /// The index links for a document published by this hub.
    pub fn links(&self) -> BTreeSet<Link> {
        let mut links = BTreeSet::new();
        for node in self.nodes() {
            let mut add = |id: &ObjectUuid, relation| links.insert(Link { id: *id, relation });
            add(&node.uuid, Relation::Has(node.marking_class()));
            for (id, marking) in &node.references {
                add(id, Relation::Names(IndexedMarkingClass::of(marking)));
            }
            for id in &node.definitions {
                add(id, Relation::Names(node.marking_class()));
            }
            for id in &node.governed_ids {
                add(id, Relation::Governs(node.marking_class()));
            }
            if let Some(id) = &node.victim {
                add(id, Relation::Targets);
            }
        }
        links
    }

    /// The index links for another hub's document, whose objects can only restrict local ones that refer to them.
    pub fn received_links(&self) -> BTreeSet<Link> {
        let restricted = self.nodes().filter(|node| node.is_explicitly_restricted() && !node.is_shared());
        restricted.map(|node| Link { id: node.uuid, relation: Relation::Received }).collect()
    }

    /// The distinct markings that the document has under the index key `link`.
    pub fn variants(&self, link: Link) -> BTreeSet<LinkVariant> {
        if !link.has_variants() {
            return BTreeSet::new();
        }
        self.linked(link).map(|node| node.variant(link)).collect()
    }

    /// Whether the stored objects with a link may be stricter than this document's copy of the id, or its references to it.
    pub fn may_be_tightened_by(&self, link: Link) -> bool {
        match link.relation {
            Relation::Has(class) | Relation::Names(class) | Relation::Governs(class) => {
                let own = self.versions(&link.id).map(|node| IndexedMarkingClass::of(&node.marking)).min();
                class.may_be_stricter_than(own.unwrap_or(IndexedMarkingClass::Plain(Tlp::Clear)))
            }
            Relation::Received => true,
            Relation::Targets => false,
        }
    }

    /// The links to stored objects that may affect this document's markings, excluding marking definitions.
    pub fn dependencies(&self) -> BTreeSet<Link> {
        let mut links = BTreeSet::new();
        for node in self.nodes() {
            links.extend(Link::to_versions(node.uuid));
            if node.is_definition() {
                continue;
            }

            let governors = IndexedMarkingClass::all().map(Relation::Governs).chain([Relation::Targets]);
            links.extend(governors.map(|relation| Link { id: node.uuid, relation }));
            if node.can_inherit_marking() {
                links.extend(Link::to_namers(node.uuid));
            }

            for (id, marking) in node.references.iter().filter(|(id, _)| !self.versions.contains_key(*id)) {
                links.extend(Link::list_possibly_stricter_versions(*id, IndexedMarkingClass::of(marking)));
            }
        }
        links
    }
}

impl Node {
    /// This object's markings under the index key `link`.
    pub fn variant(&self, link: Link) -> LinkVariant {
        LinkVariant(
            [&self.marking, self.references.get(&link.id).unwrap_or(&self.strictest)].map(with_normalised_destroy_by),
        )
    }

    /// Lists the index keys (links) under which to find stored STIX objects whose handling rules may depend on this
    /// one. If an object becomes TLP:RED, for example, a relationship that names it must follow. `Names` finds what
    /// refers to an id, and `Has` finds the object with that id. Unless this is a marking definition, referring
    /// objects are omitted if `is_marking_known`, that is, if the hub already has this object under the same rules.
    pub fn dependents(&self, is_marking_known: bool) -> Vec<Link> {
        // A marking definition affects everything that uses it.
        if self.is_definition() {
            return Link::to_namers(self.uuid).collect();
        }

        // Start with the object's other versions. The index groups objects into classes by how restricted they are.
        let class = IndexedMarkingClass::of(&self.marking);
        let mut links = self.list_version_links(class);

        // The objects that refer to it, if their markings may be weaker.
        if !is_marking_known {
            links.extend(
                list_affected_classes(class).map(|other| Link { id: self.uuid, relation: Relation::Names(other) }),
            );
        }

        // The objects that it refers to: weaker ones if it can restrict them. Its victim, and the members that may
        // inherit its PAP:AMBER, can change under any marking.
        for id in self.references.keys() {
            if self.victim == Some(*id) || self.pap_amber_heirs.contains(id) {
                links.extend(Link::to_versions(*id));
            } else if self.can_restrict_target(id) {
                links
                    .extend(list_affected_classes(class).map(|other| Link { id: *id, relation: Relation::Has(other) }));
            }
        }
        links
    }

    /// An object can restrict its members and, if it is explicitly restricted, all that it refers to but its creator.
    fn can_restrict_target(&self, id: &ObjectUuid) -> bool {
        self.governed_ids.contains(id) || (self.is_explicitly_restricted() && self.creator != Some(*id))
    }

    /// Whether a stated PAP:AMBER may pass to this object's other versions. That decides whether values may be blocked,
    /// so it matters for indicators and for what contains them.
    fn may_pass_pap_amber_to_versions(&self) -> bool {
        self.may_state_pap_amber && (self.is_indicator() || self.is_report_like_container())
    }

    /// The links to this object's other versions. One under the same plain TLP cannot be affected, except by a
    /// corrected indicator, a stricter property or a stated PAP:AMBER.
    fn list_version_links(&self, class: IndexedMarkingClass) -> Vec<Link> {
        let mut links = Vec::from_iter(Link::to_versions(self.uuid));
        let is_plain = self.strictest == self.marking && class < IndexedMarkingClass::Limited;
        if is_plain && !self.is_indicator() && !self.may_pass_pap_amber_to_versions() {
            links.retain(|link| link.relation != Relation::Has(class));
        }
        links
    }

    /// Whether this object may restrict referenced objects that have `link`, beyond adding terms of use.
    pub fn may_restrict(&self, link: Link) -> bool {
        restricting_tlp(&self.marking).is_some()
            || self.pap_amber_heirs.contains(&link.id)
            || matches!(link.relation, Relation::Has(IndexedMarkingClass::Plain(tlp)) if tlp < self.marking.tlp)
    }

    /// Whether this object may change the marking or the values of one that [`Node::dependents`] found.
    pub fn may_change(&self, other: &Self) -> bool {
        if self.is_definition() {
            return other.definitions.contains(&self.uuid);
        }

        // Another version of the same object.
        if self.uuid == other.uuid {
            let has_stricter_part = self.strictest != self.marking && self.digest != other.digest;
            let adds_pap_amber = self.may_pass_pap_amber_to_versions()
                && !other.may_state_pap_amber
                && (other.can_inherit_marking() || self.modified >= other.modified);
            return is_stricter_or_finalises_target(&self.marking, &other.marking)
                || has_stricter_part
                || adds_pap_amber
                || (self.is_correction_of(other) && other.has_values);
        }

        // An object that refers to this one, or that this one reveals as a victim.
        let changes_reference = other
            .references
            .get(&self.uuid)
            .is_some_and(|reference| is_stricter_or_finalises_target(&self.marking, reference));
        let is_new_victim =
            self.victim == Some(other.uuid) && other.marking.identifier_role != Some(IdentifierRole::Victim);
        changes_reference || is_new_victim || self.may_pass_marking_to(other)
    }

    /// Whether `other` can inherit a marking from this object that would change its own.
    fn may_pass_marking_to(&self, other: &Self) -> bool {
        if !self.references.contains_key(&other.uuid) || !other.can_inherit_marking() {
            return false;
        }
        if is_marking_provisional(&other.marking) {
            return true;
        }
        if self.governed_ids.contains(&other.uuid) {
            return is_stricter_or_finalises_target(&self.marking, &other.marking)
                || (self.pap_amber_heirs.contains(&other.uuid) && !other.may_state_pap_amber);
        }

        // Only containers propagate terms of use. Otherwise each relationship to ATT&CK would affect the other end's documents.
        let own_licences = HandlingRules { licences: self.marking.licences.clone(), ..HandlingRules::new(Tlp::Clear) };
        is_stricter_or_finalises_target(&self.marking, &add_limits(&other.marking, own_licences))
    }
}

/// The classes whose markings one of `class` may change: provisional ones, and those that may be weaker.
fn list_affected_classes(class: IndexedMarkingClass) -> impl Iterator<Item = IndexedMarkingClass> {
    IndexedMarkingClass::all()
        .filter(move |other| *other == IndexedMarkingClass::Open || class.may_be_stricter_than(*other))
}

/// Whether `source` is stricter than `target` in some respect, or is final while `target` is provisional.
fn is_stricter_or_finalises_target(source: &Marking, target: &Marking) -> bool {
    !target.at_least_as_strict_as(source) || (is_marking_provisional(target) && !is_marking_provisional(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_of_use_reach_members_and_a_colour_reaches_all_that_is_named() {
        let mut named = Node::new(Marking::new(Tlp::Green));
        named.uuid = ObjectUuid([1; 16]);
        let namer = |tlp, is_container: bool| {
            let terms =
                HandlingRules { licences: ["Copyright Ferry Labs".to_owned()].into(), ..HandlingRules::new(tlp) };
            let mut node = Node::new(Marking::stated(terms).unwrap());
            node.references.insert(named.uuid, node.marking.clone());
            node.governed_ids.extend(is_container.then_some(named.uuid));
            node
        };
        assert!(!namer(Tlp::Green, false).may_change(&named));
        assert!(namer(Tlp::Green, true).may_change(&named));
        assert!(namer(Tlp::Amber, false).may_change(&named));
    }
}
