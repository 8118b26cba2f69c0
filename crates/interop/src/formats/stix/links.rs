//! Finds an object's references to other objects, at any depth.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cresset_protocol::object::marking::{Marking, Tlp};

use super::object_markings::{Selector, restricting_tlp};
use super::validate::{is_observable, split_id};
use crate::values::json::{Step, Value};

/// The role of a reference's target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReferenceKind {
    /// The target is part of a report, grouping, case, observation or observable.
    Member,
    /// The target created or modified the object.
    Creator,
    /// The target is the subject of a sighting.
    Sighted,
    Named,
}

pub(super) struct StixReference<'a> {
    pub(super) target: Cow<'a, str>,
    pub(super) relation: ReferenceKind,
    /// Whether the referring object must be at least as strict as the target.
    pub(super) is_required: bool,
    /// The restriction from granular markings on the reference.
    pub(super) restriction: Option<Tlp>,
}

/// An object's references, except those to definitions. `parts` are its granular markings.
pub(super) fn collect_references<'a>(
    object: &Value<'a>,
    type_name: &str,
    parts: &BTreeMap<Selector, Marking>,
) -> Vec<StixReference<'a>> {
    let mut links = Vec::new();
    for (key, value) in object.fields().filter(|(key, _)| *key != "id") {
        let is_reference = key.ends_with("_ref") || key.ends_with("_refs");
        let relation = match key {
            "sighting_of_ref" => ReferenceKind::Sighted,
            "object_refs" if !matches!(type_name, "note" | "opinion") => ReferenceKind::Member,
            _ if is_reference && is_observable(type_name) => ReferenceKind::Member,
            _ => ReferenceKind::Named,
        };

        let is_required = !is_optional_reference(type_name, key);
        let mut walk = ReferenceCollector { parts, path: Selector::new(), is_required, links: &mut links };
        walk.collect_from_value(Step::Key(key), value, reference_kind_for_key(key, relation), None);
    }
    links
}

fn reference_kind_for_key(key: &str, enclosing: ReferenceKind) -> ReferenceKind {
    if key.ends_with("created_by_ref") || key.ends_with("modified_by_ref") { ReferenceKind::Creator } else { enclosing }
}

struct ReferenceCollector<'w, 'a> {
    parts: &'w BTreeMap<Selector, Marking>,
    /// Stays empty in an object without granular markings.
    path: Selector,
    is_required: bool,
    links: &'w mut Vec<StixReference<'a>>,
}

impl<'a> ReferenceCollector<'_, 'a> {
    fn collect_from_value(
        &mut self,
        step: Step<'_>,
        value: &Value<'a>,
        relation: ReferenceKind,
        enclosing: Option<Tlp>,
    ) {
        if !self.parts.is_empty() {
            self.path.push(step.into());
        }
        let own = self.parts.get(&self.path).and_then(restricting_tlp);
        let restriction = enclosing.max(own);

        let is_id = |text: &Cow<'_, str>| split_id(text).is_some_and(|(name, _)| !name.ends_with("-definition"));
        if value.raw.len() <= ID_BYTES_MAX
            && let Some(target) = value.text().filter(is_id)
        {
            // A restricted property can be left out.
            let is_required = self.is_required && restriction.is_none();
            self.links.push(StixReference { target, relation, is_required, restriction });
        }

        for (key, member) in value.fields() {
            self.collect_from_value(Step::Key(key), member, reference_kind_for_key(key, relation), restriction);
        }
        for (index, member) in value.members().enumerate() {
            self.collect_from_value(Step::Index(index), &member, relation, restriction);
        }
        self.path.pop();
    }
}

/// The longest id, with every character escaped. Longer texts are not decoded.
const ID_BYTES_MAX: usize = 2048;

/// Whether a reference can be omitted from its object. Any other makes the object as strict as its target.
pub(super) fn is_optional_reference(type_name: &str, key: &str) -> bool {
    let is_custom = key.starts_with("x_") && (key.ends_with("_ref") || key.ends_with("_refs"));
    let is_about_its_targets = || {
        is_observable(type_name)
            || matches!(type_name, "sighting" | "note" | "opinion" | "observed-data" | "malware-analysis")
    };
    key == "created_by_ref"
        || is_custom
        || (key.ends_with("_refs") && key != "object_marking_refs" && !is_about_its_targets())
}
