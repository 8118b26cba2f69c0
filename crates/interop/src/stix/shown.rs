//! Rebuilds the objects of a view so that each is valid STIX, even after redaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::object::cti::{PathStep, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;

use super::definition::id_of_colour;
use super::document::{DocumentShape, OBJECTS, ObjectEditor, strings};
use super::lattice::with;
use super::pap::RedPapLabeller;
use super::selector::{self, Step};
use super::units::{CREATOR, REFERENCE};
use super::validate::{InvalidStixObject, is_essential, is_observable, text, validate};
use super::well_known::colour_of;
use crate::format::{Loss, RebuildError};
use crate::json::{self, DocumentBuilder, Value, is_derived, keys, quoted};
use crate::labelling::narrowest_tlp;
use crate::signs::FIELD;

const WITHHELD: &str = "(withheld)";

/// Whether the default TLP is written into objects that state none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DefaultTlpMode {
    /// For the hub's own staff, who get the document as it was published.
    Implied,
    /// For other systems, which do not know the hub's default.
    Written,
}

/// Visits each valid object with the strictest marking of its disclosed parts. Returns losses for the invalid ones.
pub(crate) fn each_object(
    view: &VerifiedView,
    defaults: DefaultTlpMode,
    mut visit: impl FnMut(&Value<'_>, Marking),
) -> Result<Vec<Loss>, RebuildError> {
    let own = own_markings(view);
    let mut labeller = match defaults {
        DefaultTlpMode::Written => RedPapLabeller::of(view)?,
        DefaultTlpMode::Implied => None,
    };

    let mut invalid = BTreeMap::<String, usize>::new();
    json::each_member(view.units(), &[OBJECTS], |member| {
        let object = json::parse(member.json.as_bytes()).map_err(RebuildError::Value)?;
        let marking = own.get(&member.step).unwrap_or(&member.marking);
        let repaired = repair(&object, marking, view.is_full(), defaults);
        let repaired = repaired.as_ref().map(|text| json::parse(text.as_bytes())).transpose();
        let object = repaired.map_err(RebuildError::Value)?.unwrap_or(object);

        let labelled = labeller.as_mut().and_then(|it| it.label(&object, marking, &granular_definitions(&object)));
        let labelled = labelled.as_ref().map(|text| json::parse(text.as_bytes())).transpose();
        let object = labelled.map_err(RebuildError::Value)?.unwrap_or(object);

        match (validate(&object), text(&object, "type")) {
            // Earlier releases accepted patterns of any size, so pass them through unparsed.
            (Ok(()) | Err(InvalidStixObject::PatternTooLarge(_)), _) => visit(&object, member.marking),
            (Err(_), Some(type_name)) => *invalid.entry(crate::labelling::printable(&type_name)).or_default() += 1,
            // Report no loss for a withheld creator, since that would reveal its existence.
            (Err(_), None) => {}
        }
        Ok(())
    })?;

    if let Some((definition, marking)) = labeller.and_then(RedPapLabeller::into_definition) {
        visit(&json::parse(definition.as_bytes()).map_err(RebuildError::Value)?, marking);
    }
    let loss = |(type_name, count)| Loss { what: format!("`{type_name}` ({count}): a required property is withheld") };
    Ok(invalid.into_iter().map(loss).collect())
}

/// Rebuilds the document of a view. A complete copy is identical to what was published.
pub(super) fn rebuild(view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
    let mut objects = String::new();
    let mut count = 0;
    let mut push = |object: &str| {
        objects.extend([if count == 0 { "" } else { "," }, object]);
        count += 1;
    };
    if view.is_full() {
        json::each_member(view.units(), &[OBJECTS], |member| {
            push(&member.json);
            Ok(())
        })?;
    } else {
        each_object(view, DefaultTlpMode::Implied, |object, _| push(object.raw))?;
    }
    let container = view.units().of_kind(UnitKind::Container).next();
    let has_shape = |shape: DocumentShape| container.as_ref().is_some_and(|unit| unit.type_name == shape.name());
    Ok(match count {
        1 if has_shape(DocumentShape::Object) => objects,
        1.. if has_shape(DocumentShape::List) => format!("[{objects}]"),
        _ => {
            let header = header(view)?;
            let header = json::parse(&header).map_err(RebuildError::Value)?;
            let mut bundle = ObjectEditor::of(&header);
            // STIX has no empty lists.
            if count > 0 {
                bundle.set(OBJECTS, format!("[{objects}]"));
            }
            bundle.finish()
        }
    }
    .into_bytes())
}

/// The bundle without its objects.
fn header(view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
    let mut header = DocumentBuilder::default();
    for unit in view.units().of_kind(UnitKind::Container).chain(view.units().of_kind(UnitKind::Other)) {
        let mut own = unit.attributes.iter().filter(|field| !matches!(keys(field).next(), Some(OBJECTS | CREATOR)));
        own.try_for_each(|field| header.insert(&field.path, &field.value))?;
    }
    for (key, value) in [("type", "bundle".to_owned()), ("id", format!("bundle--{}", view.share().uuid.hyphenated()))] {
        let path = [PathStep::Key(key.into())];
        if !header.contains(&path) {
            header.insert(&path, &quoted(&value))?;
        }
    }
    header.finish().ok_or(RebuildError::Conflict)
}

/// The strictest marking of each object. Ignores optional references, whose targets have their own labels, and the restriction that
/// keeps unknown properties at this hub, so that local readers see the producer's marking.
fn own_markings(view: &VerifiedView) -> HashMap<PathStep, Marking> {
    let mut markings = HashMap::<PathStep, Marking>::new();
    for unit in view.units().iter().filter(|unit| unit.type_name != REFERENCE) {
        if let Some(step) = unit.attributes.first().filter(|field| !is_derived(field)).and_then(|it| it.path.get(1)) {
            let known = markings.entry(step.clone()).or_insert_with(|| unit.marking.clone());
            let at_home =
                || with(known, HandlingRules { groups: Some(BTreeSet::new()), ..HandlingRules::new(Tlp::Clear) });
            if unit.type_name != FIELD || !at_home().at_least_as_strict_as(&unit.marking) {
                *known = known.merge(&unit.marking);
            }
        }
    }
    markings
}

/// Adds placeholders, fixes selectors and tightens the label as needed. `None` if the object is unchanged.
fn repair(object: &Value<'_>, marking: &Marking, is_full: bool, defaults: DefaultTlpMode) -> Option<String> {
    let type_name = text(object, "type")?;
    let mut changes = Vec::new();
    let mut granular = granular_definitions(object);
    if !is_full {
        let is_family = object.get("is_family").is_none_or(|flag| flag.raw == "true") && type_name == "malware";
        let needs = |key: &&str| is_essential(&type_name, key) || (*key == "name" && is_family);
        let missing = ["name", "content"].into_iter().filter(|key| object.get(key).is_none()).filter(needs);
        changes.extend(missing.map(|key| (key, Some(quoted(WITHHELD)))));
        if matches!(&*type_name, "report" | "grouping") && object.get("object_refs").is_none() {
            changes.push(("object_refs", Some(format!("[{}]", object.get("id")?.raw))));
        }
        if let Some(list) = object.get("granular_markings") {
            let entries: Vec<_> = list.members().filter_map(|entry| reselected(object, &entry)).collect();
            granular = entries.iter().filter_map(|(id, _)| id.clone()).collect();
            let entries: Vec<_> = entries.into_iter().map(|(_, entry)| entry).collect();
            changes.push(("granular_markings", (!entries.is_empty()).then(|| format!("[{}]", entries.join(",")))));
        }
    }
    let needs_label =
        type_name != "marking-definition" && (defaults == DefaultTlpMode::Written || !marking.tlp_is_default);
    if needs_label {
        changes
            .extend(relabelled(object, &type_name, marking, &granular).map(|ids| ("object_marking_refs", Some(ids))));
    }
    if changes.is_empty() {
        return None;
    }
    let mut edited = ObjectEditor::of(object);
    for (key, value) in changes {
        match value {
            Some(value) => edited.set(key, value),
            None => edited.remove(key),
        }
    }
    Some(edited.finish())
}

fn granular_definitions(object: &Value<'_>) -> Vec<String> {
    let entries = object.get("granular_markings").into_iter().flat_map(Value::members);
    entries.filter_map(|entry| text(&entry, "marking_ref").map(Into::into)).collect()
}

/// Adjusts a granular marking to a redacted object, returning its definition id and new JSON. List indices may have changed, so a
/// selector for a list member is widened to the whole list.
fn reselected(object: &Value<'_>, entry: &Value<'_>) -> Option<(Option<String>, String)> {
    let selectors = strings(entry, "selectors").into_iter().filter_map(|text| selector::parse(&text));
    let kept = selectors.filter_map(|mut steps| {
        steps.truncate(steps.iter().take_while(|step| matches!(step, Step::Key(_))).count());
        (!steps.is_empty() && selector::points_into(object, &steps)).then(|| quoted(&selector::text(&steps)))
    });
    let kept = Vec::from_iter(BTreeSet::from_iter(kept));
    let mut edited = ObjectEditor::of(entry);
    edited.set("selectors", format!("[{}]", kept.join(",")));
    (!kept.is_empty()).then(|| (text(entry, "marking_ref").map(Into::into), edited.finish()))
}

/// New `object_marking_refs` with the effective TLP, if the object's own markings are less strict.
fn relabelled(object: &Value<'_>, type_name: &str, marking: &Marking, granular: &[String]) -> Option<String> {
    let tlp = narrowest_tlp(marking, &super::SAYABLE);
    let mut ids = strings(object, "object_marking_refs");
    let whole = ids.iter().filter_map(|id| colour_of(id)).max();
    if whole.is_some() && whole.max(granular.iter().filter_map(|id| colour_of(id)).max()) >= Some(tlp) {
        return None;
    }
    let is_2_1 = object.get("spec_version").is_some_and(|it| it.raw == "\"2.1\"") || is_observable(type_name);
    ids.retain(|id| colour_of(id).is_none());
    ids.push(id_of_colour(tlp, is_2_1).into());
    Some(format!("[{}]", Vec::from_iter(ids.iter().map(|id| quoted(id))).join(",")))
}
