//! Rebuilds the objects of a view so that each is valid STIX, even after redaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::object::cti::{PathStep, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};
use cresset_protocol::object::view::VerifiedView;

use super::document::{DocumentShape, OBJECTS, ObjectEditor, read_string_list};
use super::marking_definitions::{MarkingDefinitions, build_statement_marking, tlp_for_definition_id, tlp_marking_ref};
use super::object_markings::{self, Step, add_limits};
use super::units::{CREATOR, REFERENCE};
use super::validate::{InvalidStixObject, is_essential_property, is_observable, validate};
use crate::formats::format::{Loss, RebuildError};
use crate::formats::signs::FIELD;
use crate::values::json::{self, DocumentBuilder, Value, is_derived, keys, quote_json_string};
use crate::values::labelling::choose_tlp_to_write;

const WITHHELD: &str = "(withheld)";

/// Whether the default TLP is written into objects that state none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DefaultTlpMode {
    /// For the hub's own staff, who get the document as it was published.
    Implied,
    /// For other systems, which do not know the hub's default.
    Written,
}

/// Rebuilds the STIX objects in a reader's copy of a document (`view`), from which policy may have removed parts.
/// Each object that is valid, if need be after repair, is passed to `visit` with the strictest marking (handling
/// rules) of its disclosed parts. The others are left out, and returned as losses, counted by type.
pub(crate) fn rebuild_and_visit_valid_objects(
    view: &VerifiedView,
    defaults: DefaultTlpMode,
    mut visit: impl FnMut(&Value<'_>, Marking),
) -> Result<Vec<Loss>, RebuildError> {
    let object_markings = collect_object_markings(view);

    // Other systems do not know the hub's defaults, so labels are written out for them. That includes PAP:RED, the
    // strictest limit on what readers may do with an object.
    let mut labeller = match defaults {
        DefaultTlpMode::Written => RedPapLabeller::from_view(view)?,
        DefaultTlpMode::Implied => None,
    };

    let mut invalid_counts = BTreeMap::<String, usize>::new();
    json::each_member(view.units(), &[OBJECTS], |member| {
        let mut object = json::parse(member.json.as_bytes()).map_err(RebuildError::Value)?;
        let marking = object_markings.get(&member.step).unwrap_or(&member.marking);

        // Redaction may have removed required properties, and the marking may be stricter than the object says.
        let repaired = repair_and_relabel_object(&object, marking, view.is_full(), defaults);
        if let Some(text) = &repaired {
            object = json::parse(text.as_bytes()).map_err(RebuildError::Value)?;
        }

        // Add the PAP:RED label where it is needed. Each edit gives new text, which is parsed again.
        let labelled = match &mut labeller {
            Some(labeller) => labeller.add_red_pap_if_missing(&object, marking, &granular_marking_refs(&object)),
            None => None,
        };
        if let Some(text) = &labelled {
            object = json::parse(text.as_bytes()).map_err(RebuildError::Value)?;
        }

        if validate_or_count_loss(&object, &mut invalid_counts) {
            visit(&object, member.marking);
        }
        Ok(())
    })?;

    // If any object was labelled PAP:RED above, the definition of that label must go with it.
    if let Some((definition, marking)) = labeller.and_then(RedPapLabeller::into_definition) {
        visit(&json::parse(definition.as_bytes()).map_err(RebuildError::Value)?, marking);
    }

    let describe =
        |(type_name, count)| Loss { what: format!("`{type_name}` ({count}): a required property is withheld") };
    Ok(invalid_counts.into_iter().map(describe).collect())
}

/// Returns whether an object can be served. If not, it is counted under its type.
fn validate_or_count_loss(object: &Value<'_>, invalid_counts: &mut BTreeMap<String, usize>) -> bool {
    // Earlier releases accepted patterns of any size, so pass them through unparsed.
    if matches!(validate(object), Ok(()) | Err(InvalidStixObject::PatternTooLarge(_))) {
        return true;
    }

    // A withheld creator has no type. Reporting its loss would reveal its existence.
    if let Some(type_name) = object.text_at("type") {
        *invalid_counts.entry(crate::values::labelling::escape_for_display(&type_name)).or_default() += 1;
    }
    false
}

/// Rebuilds the document of a view. A complete copy is identical to what was published.
pub(super) fn rebuild(view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
    let mut objects = String::new();
    let mut count = 0_usize;
    let mut push = |object: &str| {
        objects.extend([if count == 0 { "" } else { "," }, object]);
        count += 1;
    };

    // Only a redacted copy needs its objects repaired and validated.
    if view.is_full() {
        json::each_member(view.units(), &[OBJECTS], |member| {
            push(&member.json);
            Ok(())
        })?;
    } else {
        rebuild_and_visit_valid_objects(view, DefaultTlpMode::Implied, |object, _| push(object.raw))?;
    }

    // Give the objects the shape in which their document was published, if their number allows it.
    let container = view.units().of_kind(UnitKind::Container).next();
    let has_shape = |shape: DocumentShape| container.as_ref().is_some_and(|unit| unit.type_name == shape.name());
    if count == 1 && has_shape(DocumentShape::Object) {
        return Ok(objects.into_bytes());
    }
    if count > 0 && has_shape(DocumentShape::List) {
        return Ok(format!("[{objects}]").into_bytes());
    }

    let empty_bundle_json = rebuild_empty_bundle(view)?;
    let empty_bundle = json::parse(&empty_bundle_json).map_err(RebuildError::Value)?;
    let mut bundle = ObjectEditor::from_object(&empty_bundle);
    // STIX has no empty lists.
    if count > 0 {
        bundle.set(OBJECTS, format!("[{objects}]"));
    }
    Ok(bundle.finish().into_bytes())
}

/// The bundle without its objects.
fn rebuild_empty_bundle(view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
    let mut header = DocumentBuilder::default();
    for unit in view.units().of_kind(UnitKind::Container).chain(view.units().of_kind(UnitKind::Other)) {
        let mut own = unit.attributes.iter().filter(|field| !matches!(keys(field).next(), Some(OBJECTS | CREATOR)));
        own.try_for_each(|field| header.insert(&field.path, &field.value))?;
    }
    for (key, value) in [("type", "bundle".to_owned()), ("id", format!("bundle--{}", view.share().uuid.hyphenated()))] {
        let path = [PathStep::Key(key.into())];
        if !header.contains(&path) {
            header.insert(&path, &quote_json_string(&value))?;
        }
    }
    header.finish().ok_or(RebuildError::Conflict)
}

/// The strictest marking of each object. Ignores optional references, whose targets have their own labels, and the restriction that
/// keeps unknown properties at this hub, so that local readers see the producer's marking.
fn collect_object_markings(view: &VerifiedView) -> HashMap<PathStep, Marking> {
    let mut markings = HashMap::<PathStep, Marking>::new();
    for unit in view.units().iter().filter(|unit| unit.type_name != REFERENCE) {
        if let Some(step) = unit.attributes.first().filter(|field| !is_derived(field)).and_then(|it| it.path.get(1)) {
            let known = markings.entry(step.clone()).or_insert_with(|| unit.marking.clone());
            let at_home =
                || add_limits(known, HandlingRules { groups: Some(BTreeSet::new()), ..HandlingRules::new(Tlp::Clear) });
            if unit.type_name != FIELD || !at_home().at_least_as_strict_as(&unit.marking) {
                *known = known.merge(&unit.marking);
            }
        }
    }
    markings
}

/// Makes a STIX object fit to hand to a reader, and returns its new JSON, or `None` if it is unchanged. Unless the
/// reader's copy `is_full`, policy has removed parts, and the gaps are repaired. The object's label is also
/// tightened to match `marking`, the handling rules that the hub has worked out for it.
fn repair_and_relabel_object(
    object: &Value<'_>,
    marking: &Marking,
    is_full: bool,
    defaults: DefaultTlpMode,
) -> Option<String> {
    let type_name = object.text_at("type")?;
    let mut changes = Vec::new();
    let mut granular = granular_marking_refs(object);

    // Put placeholders where required properties were removed, and fix the granular (per-property) markings that
    // point at removed ones.
    if !is_full {
        changes = list_placeholders(object, &type_name)?;
        if let Some(list) = object.get("granular_markings") {
            changes.push(("granular_markings", repair_granular_markings(object, list, &mut granular)));
        }
    }

    // Definitions get no label. A TLP that is only the hub's default is written only if `defaults` asks for it.
    let needs_label =
        type_name != "marking-definition" && (defaults == DefaultTlpMode::Written || !marking.tlp_is_default);
    if needs_label && let Some(references) = tighten_marking_refs(object, &type_name, marking, &granular) {
        changes.push(("object_marking_refs", Some(references)));
    }

    if changes.is_empty() {
        return None;
    }
    let mut editor = ObjectEditor::from_object(object);
    for (key, value) in changes {
        match value {
            Some(value) => editor.set(key, value),
            None => editor.remove(key),
        }
    }
    Some(editor.finish())
}

/// A key with its new JSON, or with `None` to remove it.
type PropertyChange = (&'static str, Option<String>);

/// Lists stand-ins for the required properties that are withheld. `None` for an empty report without an id.
fn list_placeholders(object: &Value<'_>, type_name: &str) -> Option<Vec<PropertyChange>> {
    let mut changes = Vec::new();
    for key in ["name", "content"] {
        if needs_placeholder(object, type_name, key) {
            changes.push((key, Some(quote_json_string(WITHHELD))));
        }
    }

    // STIX forbids an empty report, so one whose members are all withheld refers to itself.
    if matches!(type_name, "report" | "grouping") && object.get("object_refs").is_none() {
        changes.push(("object_refs", Some(format!("[{}]", object.get("id")?.raw))));
    }
    Some(changes)
}

/// Returns the list of the granular markings that still select something, and sets `granular` to their definitions.
fn repair_granular_markings(object: &Value<'_>, list: &Value<'_>, granular: &mut Vec<String>) -> Option<String> {
    granular.clear();
    let mut entries = Vec::new();
    for (definition_id, entry) in list.members().filter_map(|entry| adjust_selectors_after_redaction(object, &entry)) {
        granular.extend(definition_id);
        entries.push(entry);
    }
    if entries.is_empty() { None } else { Some(format!("[{}]", entries.join(","))) }
}

/// Whether an object lacks the property `key`, although STIX requires it. Malware needs a name only if it is a family.
fn needs_placeholder(object: &Value<'_>, type_name: &str, key: &str) -> bool {
    let is_family = type_name == "malware" && object.get("is_family").is_none_or(|flag| flag.raw == "true");
    object.get(key).is_none() && (is_essential_property(type_name, key) || (key == "name" && is_family))
}

fn granular_marking_refs(object: &Value<'_>) -> Vec<String> {
    let entries = object.members_at("granular_markings");
    entries.filter_map(|entry| entry.text_at("marking_ref").map(Into::into)).collect()
}

/// Adjusts a granular marking to a redacted object, returning its definition id and new JSON. List indices may have changed, so a
/// selector for a list member is widened to the whole list.
fn adjust_selectors_after_redaction(object: &Value<'_>, entry: &Value<'_>) -> Option<(Option<String>, String)> {
    let selectors =
        read_string_list(entry, "selectors").into_iter().filter_map(|text| object_markings::parse_selector(&text));
    let remaining = selectors.filter_map(|mut steps| {
        steps.truncate(steps.iter().take_while(|step| matches!(step, Step::Key(_))).count());
        (!steps.is_empty() && object_markings::has_target_in(object, &steps))
            .then(|| quote_json_string(&object_markings::format_selector(&steps)))
    });
    let remaining = Vec::from_iter(BTreeSet::from_iter(remaining));

    let mut edited = ObjectEditor::from_object(entry);
    edited.set("selectors", format!("[{}]", remaining.join(",")));
    (!remaining.is_empty()).then(|| (entry.text_at("marking_ref").map(Into::into), edited.finish()))
}

/// New `object_marking_refs` with the effective TLP, if the object's own markings are less strict.
fn tighten_marking_refs(object: &Value<'_>, type_name: &str, marking: &Marking, granular: &[String]) -> Option<String> {
    let tlp = choose_tlp_to_write(marking, &super::SAYABLE);
    let mut ids = read_string_list(object, "object_marking_refs");
    let whole = ids.iter().filter_map(|id| tlp_for_definition_id(id)).max();
    if whole.is_some() && whole.max(granular.iter().filter_map(|id| tlp_for_definition_id(id)).max()) >= Some(tlp) {
        return None;
    }

    let is_2_1 = object.get("spec_version").is_some_and(|it| it.raw == "\"2.1\"") || is_observable(type_name);
    ids.retain(|id| tlp_for_definition_id(id).is_none());
    ids.push(tlp_marking_ref(tlp, is_2_1).into());
    Some(serde_json::json!(ids).to_string())
}

/// Labels the objects of one view.
struct RedPapLabeller {
    known: MarkingDefinitions,
    ids: BTreeSet<String>,
    definition: serde_json::Value,
    /// The widest marking among the objects that were labelled.
    widest: Option<Marking>,
}

impl RedPapLabeller {
    /// `None` if nothing in the view is PAP:RED.
    fn from_view(view: &VerifiedView) -> Result<Option<Self>, RebuildError> {
        if view.units().markings().all(|marking| marking.pap != Pap::Red) {
            return Ok(None);
        }

        let mut known = MarkingDefinitions::default();
        let mut ids = BTreeSet::new();
        json::each_member(view.units(), &[OBJECTS], |member| {
            let object = json::parse(member.json.as_bytes()).map_err(RebuildError::Value)?;
            if object.has_text("type", "marking-definition") {
                known.add_if_marking_definition(&object, &mut Vec::new());
                ids.extend(object.text_at("id").map(String::from));
            }
            Ok(())
        })?;
        Ok(Some(Self { known, ids, definition: build_statement_marking(Pap::Red.label()), widest: None }))
    }

    /// The object with the label, or `None` if it needs none. `granular` are the definitions that mark its properties.
    fn add_red_pap_if_missing(&mut self, object: &Value<'_>, marking: &Marking, granular: &[String]) -> Option<String> {
        if marking.pap != Pap::Red || object.has_text("type", "marking-definition") {
            return None;
        }
        let mut references: Vec<String> =
            read_string_list(object, "object_marking_refs").into_iter().map(Into::into).collect();
        if references
            .iter()
            .chain(granular)
            .any(|id| self.known.resolve_and_track_unreadable(id, &mut Vec::new()).pap == Some(Pap::Red))
        {
            return None;
        }

        if self.widest.as_ref().is_none_or(|widest| marking.tlp < widest.tlp) {
            self.widest = Some(marking.clone());
        }
        references.push(self.definition_id()?.to_owned());

        let mut edited = ObjectEditor::from_object(object);
        edited.set("object_marking_refs", serde_json::json!(references).to_string());
        Some(edited.finish())
    }

    /// The label's definition and the marking to serve it under, if it was used and the view lacks it.
    fn into_definition(self) -> Option<(String, Marking)> {
        if self.ids.contains(self.definition_id()?) {
            return None;
        }
        Some((self.definition.to_string(), self.widest?))
    }

    fn definition_id(&self) -> Option<&str> {
        self.definition.get("id")?.as_str()
    }
}
