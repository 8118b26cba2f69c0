//! Reads and combines objects' explicit markings: object-level, granular, and those in nested or custom properties.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::{HandlingRules, Marking, MarkingError, Pap, Tlp};

use super::document::OBJECTS;
use super::marking_definitions::MarkingDefinitions;
use crate::formats::format::Warning;
use crate::values::json::{self, Kind, Value};
use crate::values::labelling::{LabelCollector, StatedHandling, escape_for_display, unrestricted_handling_rules};

/// The markings of one object and of its properties.
pub(super) struct ObjectMarkings {
    pub(super) whole: StatedHandling,
    pub(super) parts: BTreeMap<Selector, StatedHandling>,
}

impl ObjectMarkings {
    /// Reads all sharing restrictions that a STIX object states, for the object as a `whole` and for single
    /// properties (`parts`). STIX states them as references to marking `definitions`, such as that of TLP:AMBER. If
    /// one is malformed, the object is held until a person has reviewed it. `name` identifies the object in
    /// warnings.
    pub(super) fn from_object(
        object: &Value<'_>,
        name: &str,
        definitions: &mut MarkingDefinitions,
        warnings: &mut Vec<Warning>,
    ) -> Self {
        // Read the two standard lists: one for the whole object, and a "granular" one whose selectors name
        // properties. Each result is `None` if its list is malformed.
        let referenced = resolve_marking_refs(object, definitions, warnings);
        let granular = resolve_granular_markings(object, definitions, warnings);
        let mut parts = group_by_selector(granular.as_deref().unwrap_or_default(), object, name, warnings);

        // Some producers also put markings into extensions and custom properties.
        let mut nested_reader = NestedMarkingReader { definitions, warnings, name, found: BTreeMap::new() };
        nested_reader.collect_nested_markings(object);
        let nested_for_object = nested_reader.found.remove(&Selector::new()).unwrap_or_default();
        for (selector, stated) in nested_reader.found {
            let part = parts.entry(selector).or_default();
            *part = part.merge(&stated);
        }

        // The marking of the whole object comes from its marking references, and from tags in `labels`.
        let mut collector = LabelCollector::new(name, warnings);
        for stated in referenced.as_deref().unwrap_or_default() {
            collector.merge_handling(stated);
        }
        if let Some(list) = object.get("labels") {
            match parse_string_array(list) {
                Some(labels) => labels.iter().for_each(|label| collector.add_tag(label)),
                None => collector.hold_as_malformed("labels"),
            }
        }

        // A list that could not be read may hide any restriction.
        if referenced.is_none() {
            collector.hold_as_malformed("object_marking_refs");
        }
        if granular.is_none() {
            collector.hold_as_malformed("granular_markings");
        }
        Self { whole: collector.finish().merge(&nested_for_object), parts }
    }

    /// The effective marking at `path`: the object's, plus all granular markings along the path.
    pub(super) fn marking_at(&self, path: &[Step]) -> Result<Marking, MarkingError> {
        let on_the_way = (0..=path.len()).filter_map(|depth| self.parts.get(path.get(..depth)?));
        on_the_way.fold(self.whole.clone(), |stated, part| stated.merge(part)).to_marking()
    }
}

/// Merges the granular markings of each property. One whose selector matches nothing gets the empty selector, and so
/// applies to the whole object.
fn group_by_selector(
    granular: &[(StatedHandling, String)],
    object: &Value<'_>,
    name: &str,
    warnings: &mut Vec<Warning>,
) -> BTreeMap<Selector, StatedHandling> {
    let mut parts: BTreeMap<Selector, StatedHandling> = BTreeMap::new();
    for (stated, text) in granular {
        let selector = parse_selector(text).filter(|selector| has_target_in(object, selector));
        if selector.is_none() {
            warnings
                .push(Warning::SelectorWithoutTarget { selector: escape_for_display(text), place: name.to_owned() });
        }

        let part = parts.entry(selector.unwrap_or_default()).or_default();
        *part = part.merge(stated);
    }
    parts
}

/// Resolves `object_marking_refs`; `None` if it is not a list of ids.
fn resolve_marking_refs(
    object: &Value<'_>,
    definitions: &mut MarkingDefinitions,
    warnings: &mut Vec<Warning>,
) -> Option<Vec<StatedHandling>> {
    let Some(refs) = object.get("object_marking_refs") else { return Some(Vec::new()) };
    let ids: BTreeSet<String> = parse_string_array(refs)?.into_iter().collect();
    Some(ids.iter().map(|id| definitions.resolve_and_track_unreadable(id, warnings)).collect())
}

/// Resolves `granular_markings` per selector; `None` if it is malformed or has too many selectors.
fn resolve_granular_markings(
    object: &Value<'_>,
    definitions: &mut MarkingDefinitions,
    warnings: &mut Vec<Warning>,
) -> Option<Vec<(StatedHandling, String)>> {
    let mut selected = Vec::new();
    let Some(list) = object.get("granular_markings") else { return Some(selected) };
    if !list.is_array() {
        return None;
    }

    for marking in list.members() {
        let selectors = parse_string_array(marking.get("selectors")?)?;
        if selectors.is_empty() || selected.len() + selectors.len() > SELECTORS_MAX {
            return None;
        }

        let stated = match marking.get("marking_ref") {
            Some(id) => definitions.resolve_and_track_unreadable(&id.text()?, warnings),
            // An entry that only states a language restricts nothing.
            None if marking.get("lang").is_some() => StatedHandling::default(),
            None => return None,
        };
        selected.extend(selectors.into_iter().map(|selector| (stated.clone(), selector)));
    }
    Some(selected)
}

/// Maximum number of selectors per object. Each lookup scans the properties, so the cost could otherwise be quadratic.
pub(super) const SELECTORS_MAX: usize = 1024;

fn parse_string_array(list: &Value<'_>) -> Option<Vec<String>> {
    if !list.is_array() {
        return None;
    }
    list.members().map(|member| Some(member.text()?.into_owned())).collect()
}

/// Properties in which OpenCTI limits an object to some organisations or users, with or without the prefix `x_opencti_`.
const ACCESS_LISTS: [&str; 3] = ["granted_refs", "authorized_members", "restricted_members"];

/// Reads markings in non-standard places: STIX 2.0 observables, extensions and custom properties. They can only restrict.
struct NestedMarkingReader<'n> {
    definitions: &'n mut MarkingDefinitions,
    warnings: &'n mut Vec<Warning>,
    name: &'n str,
    /// Keyed by scope: the whole object, or one of its attached files.
    found: BTreeMap<Selector, StatedHandling>,
}

impl NestedMarkingReader<'_> {
    fn collect_nested_markings(&mut self, object: &Value<'_>) {
        let is_bundle = object.has_text("type", "bundle");
        for (key, value) in object.fields() {
            if !(matches!(key, "object_marking_refs" | "granular_markings") || is_bundle && key == OBJECTS) {
                self.collect_property_markings(key, value, &mut Vec::new(), &[]);
            }
        }
    }

    /// `path` leads to the property's owner. A member of a list has the empty key.
    fn collect_property_markings<'v>(
        &mut self,
        key: &'v str,
        value: &'v Value<'_>,
        path: &mut Vec<&'v str>,
        scope: &[Step],
    ) {
        if ACCESS_LISTS.iter().any(|list| key.ends_with(list)) && is_non_empty_value(value) {
            self.warnings
                .push(Warning::LimitedAtSource { field: escape_for_display(key), place: self.name.to_owned() });
            self.merge_handling_at_scope(scope, &StatedHandling::default().limit_to_own_organisation());
        } else if key.as_bytes().windows(7).any(|word| word.eq_ignore_ascii_case(b"marking")) {
            self.apply_marking_refs(value, scope);
        } else if value.kind != Kind::Scalar {
            path.push(key);
            for (key, value) in value.fields() {
                self.collect_property_markings(key, value, path, scope);
            }
            self.collect_list_markings(value, path, scope);
            path.pop();
        }
    }

    /// Searches the members of the list at `path`. A marking inside an attached file applies to that file alone.
    fn collect_list_markings(&mut self, list: &Value<'_>, path: &[&str], scope: &[Step]) {
        let is_files = path.last().is_some_and(|key| key.ends_with("files")) && scope.is_empty() && !path.contains(&"");

        for (index, member) in list.members().enumerate().filter(|(_, member)| member.kind != Kind::Scalar) {
            let has_own_scope = is_files && self.found.len() < SELECTORS_MAX;
            let own_scope = has_own_scope.then(|| build_member_selector(path, index));
            self.collect_property_markings("", &member, &mut Vec::new(), own_scope.as_deref().unwrap_or(scope));
        }
    }

    /// Applies every marking definition whose id occurs in `value`.
    fn apply_marking_refs(&mut self, value: &Value<'_>, scope: &[Step]) {
        if let Some(id) = value.text().filter(|text| text.starts_with("marking-definition--")) {
            let stated = self.definitions.resolve_and_track_unreadable(&id, self.warnings);
            self.merge_handling_at_scope(scope, &keep_only_restrictions(&stated));
        }
        value.fields().for_each(|(_, inside)| self.apply_marking_refs(inside, scope));
        value.members().for_each(|member| self.apply_marking_refs(&member, scope));
    }

    fn merge_handling_at_scope(&mut self, scope: &[Step], stated: &StatedHandling) {
        let known = self.found.entry(scope.to_vec()).or_default();
        *known = known.merge(stated);
    }
}

fn build_member_selector(list_path: &[&str], index: usize) -> Selector {
    list_path.iter().map(|key| Step::Key((*key).to_owned())).chain([Step::Index(index)]).collect()
}

fn is_non_empty_value(list: &Value<'_>) -> bool {
    if list.is_array() { list.members().next().is_some() } else { !matches!(list.raw, "null" | "\"\"") }
}

/// Keeps only the restricting effect of labels, so that an unlabelled object stays unlabelled.
pub(super) fn keep_only_restrictions(stated: &StatedHandling) -> StatedHandling {
    let pap = stated.pap.filter(|pap| *pap >= Pap::Amber);
    StatedHandling { tlp: None, floor: stated.floor.max(stated.tlp), pap, ..stated.clone() }
}

/// The path from an object to one of its properties. An empty path selects the object itself.
///
/// STIX 2.1 section 7.2.3 writes it as `aliases.[1]` or `extensions.pdf-ext.version`.
pub(super) type Selector = Vec<Step>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Key(String),
    /// A member of a list, from 0.
    Index(usize),
}

impl From<json::Step<'_>> for Step {
    fn from(step: json::Step<'_>) -> Self {
        match step {
            json::Step::Key(key) => Self::Key(key.to_owned()),
            json::Step::Index(index) => Self::Index(index),
        }
    }
}

pub(super) fn parse_selector(text: &str) -> Option<Selector> {
    let step = |part: &str| match part.strip_prefix('[') {
        Some(index) => index.strip_suffix(']')?.parse().ok().map(Step::Index),
        None => (!part.is_empty()).then(|| Step::Key(part.to_owned())),
    };
    text.split('.').take(STEPS_MAX + 1).map(step).collect::<Option<Selector>>().filter(|steps| steps.len() <= STEPS_MAX)
}

/// Maximum steps in a selector: the nesting limit of documents.
const STEPS_MAX: usize = cresset_protocol::limits::NESTING_DEPTH_MAX;

pub(super) fn format_selector(selector: &[Step]) -> String {
    let step = |step: &Step| match step {
        Step::Key(key) => key.clone(),
        Step::Index(index) => format!("[{index}]"),
    };
    selector.iter().map(step).collect::<Vec<_>>().join(".")
}

pub(super) fn has_target_in(object: &Value<'_>, selector: &[Step]) -> bool {
    selector.iter().try_fold(object, follow_step).is_some()
}

fn follow_step<'v, 'a>(value: &'v Value<'a>, step: &Step) -> Option<&'v Value<'a>> {
    match (step, &value.kind) {
        (Step::Key(key), _) => value.get(key),
        (Step::Index(index), Kind::Array(members)) => members.get(*index),
        _ => None,
    }
}

/// The strictest combination of two markings. A source's default label, applied later, cannot relax an explicit TLP:AMBER.
pub(super) fn merge_strictest(one: &Marking, other: &Marking) -> Marking {
    let both = one.merge(other);
    let is_amber = |marking: &Marking| marking.tlp == Tlp::Amber && !marking.tlp_is_default;
    if both.tlp_is_default && (is_amber(one) || is_amber(other)) {
        return add_limits(&both, HandlingRules::new(Tlp::AmberStrict));
    }
    both
}

/// Adds `limits` to a marking, ignoring their PAP.
pub(super) fn add_limits(marking: &Marking, limits: HandlingRules) -> Marking {
    Marking::stated(HandlingRules { pap: Pap::Clear, ..limits })
        .map_or_else(|_| marking.clone(), |it| marking.merge(&it))
}

/// For comparisons that ignore the destroy-by time, which a retention period makes different in every document.
pub(super) fn with_normalised_destroy_by(marking: &Marking) -> Marking {
    add_limits(marking, HandlingRules { destroy_by: Some(UnixSeconds(0)), ..HandlingRules::new(Tlp::Clear) })
}

/// The neutral marking, which restricts nothing when merged.
pub(super) fn unrestricted_marking() -> Marking {
    Marking::stated(unrestricted_handling_rules()).unwrap_or_else(|_| Marking::new(Tlp::Clear))
}

/// The marking's TLP if it is AMBER or stricter. The default for unlabelled objects does not count.
pub(super) fn restricting_tlp(marking: &Marking) -> Option<Tlp> {
    let tlp = (!marking.tlp_is_default).then_some(marking.tlp);
    tlp.max(marking.groups.as_ref().map(|_| Tlp::AmberStrict)).filter(|tlp| *tlp >= Tlp::Amber)
}

/// Returns the restrictions that two markings (sets of handling rules) have in common: TLP:GREEN and TLP:RED give
/// TLP:GREEN. This is for data that every recipient of either needs, such as the bundle around two STIX objects.
pub(super) fn common_restrictions(one: &Marking, other: &Marking) -> Marking {
    if one == other {
        return one.clone();
    }

    // Take the lower TLP. If they are equal, a default counts as less strict than a stated one.
    let lower = std::cmp::min_by_key(one, other, |marking| (marking.tlp, !marking.tlp_is_default));

    // Whoever either marking allows is allowed. A prohibition or condition remains only if both have it.
    let common = HandlingRules {
        pap: one.pap.min(other.pap),
        releasable_to: unite_recipients(&one.releasable_to, &other.releasable_to),
        not_releasable_to: &one.not_releasable_to & &other.not_releasable_to,
        releasable_to_hubs: unite_recipients(&one.releasable_to_hubs, &other.releasable_to_hubs),
        not_releasable_to_hubs: &one.not_releasable_to_hubs & &other.not_releasable_to_hubs,
        groups: unite_recipients(&one.groups, &other.groups),
        purposes: &one.purposes & &other.purposes,
        lawful_bases: &one.lawful_bases & &other.lawful_bases,
        licences: &one.licences & &other.licences,
        exercise: one.exercise && other.exercise,
        strip_attribution: one.strip_attribution && other.strip_attribution,

        // The earlier embargo and the later deadline apply, and only if both markings have one.
        not_before: one.not_before.min(other.not_before),
        destroy_by: one.destroy_by.zip(other.destroy_by).map(|(one, other)| one.max(other)),
        held: one.held.min(other.held),
        tlp_is_default: lower.tlp_is_default,
        ..HandlingRules::new(lower.tlp)
    };

    // If the result is not a valid marking, such as one with too many recipients, fall back to the strictest of the
    // two.
    Marking::stated(common).unwrap_or_else(|_| one.merge(other))
}

/// Joins two sets of allowed recipients, where `None` allows everybody.
fn unite_recipients<T: Ord + Clone>(one: &Option<BTreeSet<T>>, other: &Option<BTreeSet<T>>) -> Option<BTreeSet<T>> {
    Some(one.as_ref()? | other.as_ref()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_are_read_and_followed() {
        let object = json::parse(br#"{"a":[{"b-c":1},[2]],"d":{}}"#).unwrap();
        for there in ["a", "a.[0]", "a.[0].b-c", "a.[1].[0]", "d"] {
            let selector = parse_selector(there).unwrap();
            assert!(has_target_in(&object, &selector), "{there}");
            assert_eq!(format_selector(&selector), there);
        }
        for absent in ["b", "a.[2]", "a.0", "d.[0]", "a.[0].b-c.x"] {
            assert!(!has_target_in(&object, &parse_selector(absent).unwrap()), "{absent}");
        }
        for wrong in ["", "a.", ".a", "a.[", "a.[-1]", "a.[x]", "a.[99999999999999999999]", &"a.".repeat(100_000)] {
            assert_eq!(parse_selector(wrong), None);
        }
    }
}
