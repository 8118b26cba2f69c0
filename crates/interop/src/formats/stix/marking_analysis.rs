//! Computes the marking of each object in a document from its labels and from the objects that refer to it.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::units::Units;
use jiff::Timestamp;

use super::document::{DocumentShape, OutsideObjects, StixDocument};
use super::inheritance::{InheritanceGraph, InheritanceNode};
use super::links::ReferenceKind;
use super::marking_definitions;
use super::marking_definitions::{is_well_known, tlp_for_definition_id};
use super::object_analysis::{
    ObjectAnalyser, ObjectAnalysis, ObjectMentions, Placeholder, StatedMarkingCache, WARNINGS_MAX,
    add_identifier_role_to_marking,
};
use super::object_markings::{
    Step, add_limits, common_restrictions, keep_only_restrictions, merge_strictest, restricting_tlp,
    unrestricted_marking,
};
use crate::formats::format::{ParseError, Warning};
use crate::values::fields::text;
use crate::values::json::keys;
use crate::values::labelling::{Label, StatedHandling, escape_for_display};

/// The analysed objects of a document in order, followed by the outside objects that affect it.
pub(super) struct MarkingAnalysis<'a> {
    pub(super) objects: Vec<ObjectAnalysis<'a>>,
    /// The number of objects that belong to the document.
    own: usize,
    /// The positions of the versions of each id, ascending.
    pub(super) by_id: HashMap<Cow<'a, str>, Vec<usize>>,
    /// The `created_by_ref` ids in the document, each with the least restrictive marking of any such reference.
    pub(super) creators: BTreeMap<Cow<'a, str>, Marking>,
    /// The least restrictive marking. The bundle gets it, so that it accompanies every object.
    pub(super) widest: Marking,
    /// The strictest marking, used for data that belongs to no object.
    pub(super) strictest: Marking,
    /// The marking definitions that hold an object of the document for review.
    pub(super) unreadable: BTreeSet<String>,
    pub(super) warnings: Vec<Warning>,
}

impl<'a> MarkingAnalysis<'a> {
    /// Computes the marking (handling rules, such as the TLP level) of each object in a STIX document. Objects
    /// restrict each other through references, so the related objects `outside` the document, such as those stored
    /// earlier, are analysed too. `imposed` holds the markings that the document's objects received after parsing,
    /// in document order.
    pub(super) fn from_document(
        document: &StixDocument<'_, 'a>,
        outside: &OutsideObjects<'a>,
        imposed: &[Marking],
    ) -> Result<Self, ParseError> {
        // Read what each object states about itself: first the document's objects, then those outside it.
        let mut analyser = ObjectAnalyser::new(document, outside);
        let bundle_labels = analyser.read_bundle_labels(document);
        analyser.add_document_objects(document, &bundle_labels, imposed)?;

        // Set aside what concerns the document alone, before outside objects are added to the same lists.
        let own = analyser.objects.len();
        let unreadable = analyser.definitions.take_unreadable_definition_ids();
        let mut warnings = std::mem::take(&mut analyser.warnings);
        analyser.add_outside_objects(outside, &bundle_labels)?;

        // Of the warnings about outside objects, keep those that may explain why the document is held for review.
        warnings.extend(
            analyser.warnings.into_iter().filter(|warning| matches!(warning, Warning::MissingDefinition { .. })),
        );

        // Then work out what follows from the references between the objects.
        let mut by_id = HashMap::<_, Vec<_>>::new();
        for (position, object) in analyser.objects.iter().enumerate() {
            by_id.entry(object.id.clone()).or_default().push(position);
        }

        let mut analysis = Self {
            objects: analyser.objects,
            own,
            by_id,
            creators: BTreeMap::new(),
            widest: Marking::unlabelled(),
            strictest: Marking::unlabelled(),
            unreadable,
            warnings,
        };
        analysis.propagate_markings(outside, &mut analyser.markings)?;

        // A marking definition must reach everybody who gets an object that uses it. Likewise, record for each
        // creator the least restricted reference to it.
        analysis.record_creator_markings();
        analysis.record_widest_and_strictest_markings();
        analysis.derive_unlabelled_definition_markings(&analyser.mentions);

        // Finally, flag the objects that identify a victim or may describe a person.
        analysis.mark_victims_and_unexplained_persons(&analyser.mentions);
        Ok(analysis)
    }

    /// Passes markings along references, and between the versions of each object.
    fn propagate_markings(
        &mut self,
        outside: &OutsideObjects<'a>,
        markings: &mut StatedMarkingCache,
    ) -> Result<(), ParseError> {
        let versions = self.group_versions(&HashSet::new());
        if outside.objects.is_empty() {
            self.apply_inherited_markings(&versions, markings)?;
        } else {
            // A stored version's label must not keep the document's unlabelled copy from inheriting.
            let separated_versions = self.group_versions(&self.find_inheriting_ids());
            self.apply_inherited_markings(&separated_versions, markings)?;
        }

        self.apply_imposed_markings();
        self.relax_unlabelled_skipped_objects(outside);
        versions.propagate_markings(&mut self.objects);
        self.record_pap_amber_from_outside();
        Ok(())
    }

    /// Adds a term of use to the objects whose PAP:AMBER only another document states. Without it, a hub would take
    /// that PAP for the default, which its operator may replace.
    fn record_pap_amber_from_outside(&mut self) {
        let states_amber = |object: &ObjectAnalysis<'_>| object.stated.pap == Some(Pap::Amber);

        // Each id that has PAP:AMBER outside, with the time of the newest such version.
        let mut stating = HashMap::<Cow<'a, str>, Option<Timestamp>>::new();
        for object in self.outside_objects().iter().filter(|object| states_amber(object)) {
            let newest = stating.entry(object.id.clone()).or_default();
            *newest = (*newest).max(object.modified);
        }
        if stating.is_empty() {
            return;
        }

        let stating_here = self.own_objects().iter().filter(|object| object.has_own_label && states_amber(object));
        let stating_markings: BTreeSet<Marking> = stating_here.map(|object| object.marking.clone()).collect();
        let term =
            || HandlingRules { licences: [INHERITED_PAP_AMBER.to_owned()].into(), ..HandlingRules::new(Tlp::Clear) };
        for object in self.objects.iter_mut().take(self.own) {
            // The PAP comes from a report on the object, or from another version of it.
            let other_version = stating.get(&object.id);
            let inherits = match object.has_own_label {
                true => is_indicator_or_container(object) && other_version.is_some_and(|time| *time >= object.modified),
                false => states_amber(object) || other_version.is_some(),
            };

            // A statement in the document suffices if every recipient of the object gets it.
            if inherits && !stating_markings.iter().any(|marking| object.marking.at_least_as_strict_as(marking)) {
                object.marking = add_limits(&object.marking, term());
            }
        }
    }

    pub(super) fn own_objects(&self) -> &[ObjectAnalysis<'a>] {
        self.objects.get(..self.own).unwrap_or_default()
    }

    pub(super) fn outside_objects(&self) -> &[ObjectAnalysis<'a>] {
        self.objects.get(self.own..).unwrap_or_default()
    }

    /// Whether a recipient of `from` might not receive `id`. Always true within the document, as detectors have yet to run.
    pub(super) fn may_reference_target_be_withheld(&self, id: &str, from: &ObjectAnalysis<'_>) -> bool {
        let Some(versions) = self.by_id.get(id) else { return false };
        let is_stricter = |target: &ObjectAnalysis<'_>| {
            !from.marking.at_least_as_strict_as(&target.marking) || target.restriction > restricting_tlp(&from.marking)
        };
        let mut targets = versions.iter().take(VERSIONS_COMPARED).filter_map(|at| self.objects.get(*at));
        versions.first().is_some_and(|at| *at < self.own)
            || versions.len() > VERSIONS_COMPARED
            || targets.any(is_stricter)
    }

    /// The document's unlabelled members and creators. They inherit within it, whatever their stored versions state.
    fn find_inheriting_ids(&self) -> HashSet<&str> {
        let links = self.own_objects().iter().flat_map(|facts| &facts.links);
        let links = links.filter(|link| matches!(link.relation, ReferenceKind::Member | ReferenceKind::Creator));
        let named: HashSet<&str> = links.map(|link| &*link.target).collect();
        let open = self.own_objects().iter().filter(|facts| !facts.has_own_label);
        open.map(|facts| &*facts.id).filter(|id| named.contains(id)).collect()
    }

    /// Groups the versions of each id. For ids in `heirs`, stored versions with their own label form a separate group.
    fn group_versions(&self, heirs: &HashSet<&str>) -> VersionGroups {
        let version = |at: &usize| {
            self.objects.get(*at).map(|facts| (*at, facts.modified, facts.has_own_label && !facts.is_foreign))
        };
        let groups = self.by_id.iter().flat_map(|(id, all)| {
            let versions = all.iter().filter_map(version);
            let (apart, others): (Vec<_>, Vec<_>) =
                versions.partition(|(at, _, has_label)| *has_label && *at >= self.own && heirs.contains(&**id));
            [apart, others]
        });
        VersionGroups::new(self.objects.len(), groups)
    }

    /// Gives each STIX object that has no label of its own the restrictions of the objects that contain it or refer
    /// to it. An unlabelled indicator in a TLP:RED report, for example, becomes TLP:RED. A `floor` is the lowest
    /// TLP that an object may get. `markings` is a cache through which objects share equal sets of rules.
    fn apply_inherited_markings(
        &mut self,
        versions: &VersionGroups,
        markings: &mut StatedMarkingCache,
    ) -> Result<(), ParseError> {
        // Work out the inheritance on a graph of all references, then copy each outcome to its object.
        let graph = self.build_inheritance_graph(versions, markings)?;
        let outcomes = graph.compute_inheritance_results(&mut |stated| Ok(markings.intern(stated)?.0))?;

        for (position, object) in self.objects.iter_mut().enumerate() {
            let Some(outcome) = outcomes.get(versions.vertex_index(position)) else { continue };
            object.restriction = outcome.restriction;

            // The author's own label stands, and marking definitions are handled separately.
            if object.has_own_label || object.is_marking_or_extension_definition() {
                continue;
            }

            let mut stated = match &outcome.inherited {
                Some(inherited) => object.stated.merge(inherited),
                None => StatedHandling::clone(&object.stated),
            };
            let raised_floor = outcome.floor.filter(|_| outcome.floor > stated.tlp.max(stated.floor));
            stated.floor = stated.floor.max(outcome.floor);
            object.floor = stated.floor.max(stated.tlp);
            (object.stated, object.marking) = markings.intern(&stated)?;

            // Tell the publisher if an object of the document becomes stricter only because of what refers to it.
            let can_warn = position < self.own && self.warnings.len() < WARNINGS_MAX;
            if can_warn && let Some(floor) = raised_floor {
                self.warnings.push(Warning::NamedByRestricted { place: escape_for_display(&object.id), floor });
            }
        }
        Ok(())
    }

    /// Builds the graph of the references between all objects other than definitions.
    fn build_inheritance_graph(
        &self,
        versions: &VersionGroups,
        markings: &mut StatedMarkingCache,
    ) -> Result<InheritanceGraph, ParseError> {
        let find_vertex = |id: &str| self.by_id.get(id)?.first().map(|position| versions.current_position(*position));

        let mut graph = InheritanceGraph::new(self.objects.len());
        for (position, object) in self.objects.iter().enumerate() {
            if object.is_marking_or_extension_definition() {
                continue;
            }

            // Another owner's object can restrict ours, but never label them.
            let stated = if object.is_foreign {
                markings.intern(&keep_only_restrictions(&object.stated))?.0
            } else {
                object.stated.clone()
            };
            let node = InheritanceNode {
                type_name: object.type_name(),
                stated,
                is_foreign: object.is_foreign,
                has_own_label: object.has_own_label,
                is_personal: object.is_personal,
                imposed: object.imposed.as_ref().and_then(restricting_tlp),
            };

            // References to unknown ids are left out.
            let links = object.links.iter().filter_map(|link| Some((find_vertex(&link.target)?, link)));
            graph.add_version(versions.vertex_index(position), versions.current_position(position), node, links);
        }
        Ok(graph)
    }

    /// Applies imposed markings. Skips unlabelled definitions, and uses only the identifier role of a default marking.
    fn apply_imposed_markings(&mut self) {
        for facts in self.objects.iter_mut().filter(|facts| !facts.is_unlabelled_definition()) {
            let Some(imposed) = &facts.imposed else { continue };
            if !imposed.tlp_is_default {
                facts.marking = merge_strictest(&facts.marking, imposed);
            } else if let Some(role) = imposed.identifier_role {
                facts.marking = add_identifier_role_to_marking(&facts.marking, role);
            }
        }
    }

    /// A skipped object cannot get the publisher's label, so its missing label must not restrict objects that refer to it.
    fn relax_unlabelled_skipped_objects(&mut self, outside: &OutsideObjects<'_>) {
        for (facts, object) in self.objects.iter_mut().skip(self.own).zip(&outside.objects) {
            if object.is_skipped && facts.marking.tlp_is_default && restricting_tlp(&facts.marking).is_none() {
                facts.marking = unrestricted_marking();
            }
        }
    }

    fn record_creator_markings(&mut self) {
        let property = [Step::Key("created_by_ref".to_owned())];
        for facts in self.objects.iter().take(self.own) {
            if let Some(creator) = &facts.creator {
                let marking = facts.strictest_marking_at(&property);
                self.creators
                    .entry(creator.clone())
                    .and_modify(|all| *all = common_restrictions(all, &marking))
                    .or_insert(marking);
            }
        }
    }

    fn record_widest_and_strictest_markings(&mut self) {
        let content = self.own_objects().iter().filter(|facts| !facts.is_unlabelled_definition());
        let markings: BTreeSet<Marking> = content.map(|facts| facts.marking.clone()).collect();
        let all = |combine: fn(&Marking, &Marking) -> Marking| {
            markings.iter().cloned().reduce(|all, marking| combine(&all, &marking)).unwrap_or_else(Marking::unlabelled)
        };
        self.widest = all(common_restrictions);
        self.strictest = all(merge_strictest);
    }

    /// Gives each unlabelled definition the least restrictive marking of the objects that use it.
    fn derive_unlabelled_definition_markings(&mut self, mentions: &ObjectMentions<'_>) {
        let mut used = HashMap::<&str, Marking>::new();
        for (id, user, limits) in &mentions.used {
            let Some(user) = self.objects.get(*user) else { continue };
            let marking = limits.as_ref().map_or_else(|| user.marking.clone(), |it| merge_strictest(&user.marking, it));
            used.entry(id).and_modify(|all| *all = common_restrictions(all, &marking)).or_insert(marking);
        }

        for facts in self.objects.iter_mut().filter(|facts| facts.is_unlabelled_definition()) {
            let unused = if is_well_known(&facts.id) { &self.widest } else { &self.strictest };
            let own =
                Some(&facts.marking).filter(|own| !own.tlp_is_default && tlp_for_definition_id(&facts.id).is_none());
            facts.marking = used.get(&*facts.id).or(own).unwrap_or(unused).clone();
        }
    }

    fn mark_victims_and_unexplained_persons(&mut self, mentions: &ObjectMentions<'_>) {
        let creators: HashSet<_> = self.objects.iter().filter_map(|facts| facts.creator.clone()).collect();
        for facts in &mut self.objects {
            let is_explained = mentions.senders.contains(&facts.id) || creators.contains(&facts.id);
            let is_anonymous = match &facts.placeholder {
                Some(Placeholder::Generic) => true,
                Some(Placeholder::Campaign(name)) => mentions.campaigns.contains(name.as_str()),
                None => false,
            };

            if facts.is_identifying && !is_anonymous && mentions.targets.contains(&facts.id) {
                facts.marking = add_identifier_role_to_marking(&facts.marking, IdentifierRole::Victim);
            } else if facts.is_personal && !is_explained {
                facts.marking = add_identifier_role_to_marking(&facts.marking, IdentifierRole::Unknown);
            }
        }
    }
}

fn is_indicator_or_container(object: &ObjectAnalysis<'_>) -> bool {
    matches!(object.type_name(), "indicator" | "report" | "grouping")
}

/// Maximum number of stored versions compared for each reference.
const VERSIONS_COMPARED: usize = 8;

/// The position of a version, its `modified`, and whether it states its own TLP.
type Version = (usize, Option<Timestamp>, bool);

/// Which objects of a list are versions of each other.
///
/// A version that states its own TLP replaces the earlier ones; all others share the strictest marking.
struct VersionGroups {
    /// For each object, the position that represents the current versions of its id.
    current_positions: Vec<usize>,
    is_replaced: Vec<bool>,
    /// For each id with several versions: the current ones, then the replaced ones grouped by time, newest first.
    histories: Vec<Vec<Vec<usize>>>,
}

impl VersionGroups {
    /// `ids` has the versions of each id among `count` objects.
    pub(super) fn new(count: usize, ids: impl Iterator<Item = Vec<Version>>) -> Self {
        let mut versions =
            Self { current_positions: (0..count).collect(), is_replaced: vec![false; count], histories: Vec::new() };
        for all in ids.filter(|all| all.len() > 1) {
            versions.add_history(group_positions_by_age(all));
        }
        versions
    }

    /// Records the versions of one id. The first group has the current ones, and its first member represents them.
    fn add_history(&mut self, history: Vec<Vec<usize>>) {
        let current = history.first().and_then(|group| group.first()).copied().unwrap_or_default();
        for (age, group) in history.iter().enumerate() {
            for &position in group {
                if let Some(slot) = self.current_positions.get_mut(position) {
                    *slot = current;
                }
                if let Some(slot) = self.is_replaced.get_mut(position) {
                    *slot = age > 0;
                }
            }
        }
        self.histories.push(history);
    }

    /// The position that represents the current versions of an object's id.
    fn current_position(&self, at: usize) -> usize {
        self.current_positions.get(at).copied().unwrap_or(at)
    }

    /// The vertex of an object in the inheritance graph: that of its id's current versions, or its own if it is
    /// replaced.
    fn vertex_index(&self, at: usize) -> usize {
        if self.is_replaced.get(at) == Some(&true) { at } else { self.current_position(at) }
    }

    /// Makes each version as strict as all current versions, and as all versions that are not older.
    fn propagate_markings(&self, objects: &mut [ObjectAnalysis<'_>]) {
        for history in &self.histories {
            let mut all: Option<Marking> = None;
            for group in history {
                for own in group.iter().filter_map(|at| Some(objects.get(*at)?.marking.clone())) {
                    all = Some(all.map_or_else(|| own.clone(), |all| merge_strictest(&all, &own)));
                }
                for at in group {
                    if let Some((object, all)) = objects.get_mut(*at).zip(all.as_ref()) {
                        object.marking = all.clone();
                    }
                }
            }
        }
    }
}

/// Groups the versions of one id: first the current ones, then the replaced ones by time, newest first.
fn group_positions_by_age(all: Vec<Version>) -> Vec<Vec<usize>> {
    // The newest version with a label of its own replaces all older ones.
    let deciding = all.iter().filter(|(.., has_label)| *has_label).filter_map(|(_, time, _)| *time).max();
    let (mut replaced, current): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|(_, time, _)| time.is_some() && *time < deciding);
    replaced.sort_unstable_by_key(|(_, time, _)| Reverse(*time));

    let groups = std::iter::once(current.as_slice()).chain(replaced.chunk_by(|one, other| one.1 == other.1));
    groups.map(|group| group.iter().map(|(at, ..)| *at).collect()).collect()
}

const DEFINITION: &str = "marking-definition";
/// How the id of a definition begins as a JSON string.
const DEFINITION_ID_START: &str = "\"marking-definition--";

/// The term of use by which recipients learn of a PAP:AMBER that only another document states.
const INHERITED_PAP_AMBER: &str = "inherits PAP:AMBER from another STIX document";

/// Whether a STIX document states PAP:AMBER in a marking, inherits it from another document, or may state it because a
/// marking's definition was sent in another document. `false` for other formats.
pub fn markings_may_state_pap_amber(units: &Units) -> bool {
    let shapes = [DocumentShape::Bundle, DocumentShape::List, DocumentShape::Object].map(DocumentShape::name);
    if !units
        .of_kind(UnitKind::Container)
        .next()
        .is_some_and(|container| shapes.contains(&container.type_name.as_str()))
    {
        return false;
    }

    if units.markings().any(|marking| marking.licences.contains(INHERITED_PAP_AMBER)) {
        return true;
    }

    let mut referenced = BTreeSet::new();
    let mut defined = BTreeSet::new();
    for unit in units.iter() {
        if unit.type_name == DEFINITION && names_pap_amber(&unit) {
            return true;
        }

        for field in unit.attributes.iter().filter(|field| field.value.starts_with(DEFINITION_ID_START)) {
            let ids = if field.last_key() == "id" { &mut defined } else { &mut referenced };
            let id = field.value.trim_matches('"');
            if !ids.contains(id) {
                ids.insert(id.to_owned());
            }
        }
    }

    referenced.iter().any(|id| match marking_definitions::handling_for_id(id) {
        Some(meaning) => meaning.pap == Some(Pap::Amber),
        None => !defined.contains(id),
    })
}

/// Whether a unit has a PAP:AMBER that other STIX objects can inherit: from a definition, a well-known marking, a
/// label, or another document.
pub(super) fn unit_marks_pap_amber(unit: &Unit) -> bool {
    unit.marking.licences.contains(INHERITED_PAP_AMBER)
        || (unit.type_name == DEFINITION && names_pap_amber(unit))
        || unit.attributes.iter().any(field_marks_pap_amber)
}

fn field_marks_pap_amber(field: &Attribute) -> bool {
    let stated = if field.value.starts_with(DEFINITION_ID_START) {
        marking_definitions::handling_for_id(field.value.trim_matches('"'))
    } else if field.last_key() == "labels" {
        text(field).map(|label| StatedHandling::from_tag(&label))
    } else {
        None
    };
    stated.is_some_and(|stated| stated.pap == Some(Pap::Amber))
}

/// Whether a definition names PAP:AMBER in any form, or has the permitted actions of an IEP policy.
fn names_pap_amber(definition: &Unit) -> bool {
    // Whether a definition has `pap` as its type or as a key.
    let is_pap =
        |name: &str| name.trim_matches('"').rsplit('_').next().is_some_and(|word| word.eq_ignore_ascii_case("pap"));
    let is_about_pap = definition.attributes.iter().any(|field| is_pap(&field.value) || keys(field).any(is_pap));

    definition.attributes.iter().any(|field| {
        let key = field.last_key();
        let text = serde_json::from_str::<String>(&field.value).unwrap_or_default();
        (is_about_pap && text.eq_ignore_ascii_case("amber"))
            || key == "permitted_actions"
            || matches!(Label::from_tag(&text), Label::Iep { field: "permitted_actions", .. })
            || Label::find_non_tlp_tags(&text).contains(&Pap::Amber.label())
    })
}
