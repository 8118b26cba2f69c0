//! Rebuilds the objects of a view so that each is valid STIX, even after redaction.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::object::cti::{PathStep, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};
use cresset_protocol::object::view::VerifiedView;

use super::document::{DocumentShape, OBJECTS, ObjectEditor, read_string_list, replace_member};
use super::marking_definitions::{MarkingDefinitions, build_statement_marking, tlp_for_definition_id, tlp_marking_ref};
use super::object_markings::{self, Step, add_limits};
use super::units::{CREATOR, REFERENCE};
use super::validate::{InvalidStixObject, is_essential_property, is_observable, validate};
use crate::formats::format::{Loss, RebuildError};
use crate::formats::signs::FIELD;
use crate::values::json::{self, DocumentBuilder, Value, is_derived, keys, quote_json_string};
use crate::values::labelling::{choose_tlp_to_write, escape_for_display};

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
        let mut object = json::parse(member.json.as_bytes())?;
        let marking = object_markings.get(&member.step).unwrap_or(&member.marking);

        // Redaction may have removed required properties, and the marking may be stricter than the object says.
        let repaired = repair_and_relabel_object(&object, marking, view.is_full(), defaults);
        if let Some(text) = &repaired {
            object = json::parse(text.as_bytes())?;
        }

        // Add the PAP:RED label where it is needed. Each edit gives new text, which is parsed again.
        let labelled = labeller.as_mut().and_then(|labeller| labeller.add_red_pap_if_missing(&object, marking));
        if let Some(text) = &labelled {
            object = json::parse(text.as_bytes())?;
        }

        // Earlier releases accepted patterns of any size, so pass them through unparsed.
        if matches!(validate(&object), Ok(()) | Err(InvalidStixObject::PatternTooLarge(_))) {
            visit(&object, member.marking);
        } else if let Some(type_name) = object.text_at("type") {
            // A withheld creator has no type. Reporting its loss would reveal its existence.
            *invalid_counts.entry(escape_for_display(&type_name)).or_default() += 1;
        }
        Ok(())
    })?;

    // If any object was labelled PAP:RED above, the definition of that label must go with it.
    if let Some((definition, marking)) = labeller.and_then(RedPapLabeller::into_definition) {
        visit(&json::parse(definition.as_bytes())?, marking);
    }

    let describe =
        |(type_name, count)| Loss { what: format!("`{type_name}` ({count}): a required property is withheld") };
    Ok(invalid_counts.into_iter().map(describe).collect())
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

    // STIX has no empty lists.
    let bundle = rebuild_empty_bundle(view)?;
    if count == 0 {
        return Ok(bundle);
    }
    Ok(replace_member(&json::parse(&bundle)?, OBJECTS, format!("[{objects}]")).into_bytes())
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
    let mut editor = ObjectEditor::from_object(object);
    let mut granular = granular_marking_refs(object);

    // Put placeholders where required properties were removed, and fix the granular (per-property) markings that
    // point at removed ones.
    if !is_full {
        for key in ["name", "content"].into_iter().filter(|key| needs_placeholder(object, &type_name, key)) {
            editor.set(key, quote_json_string(WITHHELD));
        }

        // STIX forbids an empty report, so one whose members are all withheld refers to itself.
        if matches!(&*type_name, "report" | "grouping") && object.get("object_refs").is_none() {
            editor.set("object_refs", format!("[{}]", object.get("id")?.raw));
        }

        let entries = object.members_at("granular_markings");
        let (ids, entries): (Vec<_>, Vec<_>) =
            entries.filter_map(|entry| adjust_selectors_after_redaction(object, &entry)).unzip();
        granular = ids.into_iter().flatten().collect();
        if entries.is_empty() {
            editor.remove("granular_markings");
        } else {
            editor.set("granular_markings", format!("[{}]", entries.join(",")));
        }
    }

    // Definitions get no label. A TLP that is only the hub's default is written only if `defaults` asks for it.
    let needs_label =
        type_name != "marking-definition" && (defaults == DefaultTlpMode::Written || !marking.tlp_is_default);
    if needs_label && let Some(references) = tighten_marking_refs(object, &type_name, marking, &granular) {
        editor.set("object_marking_refs", references);
    }
    Some(editor.finish()).filter(|text| text != object.raw)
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

    let edited = replace_member(entry, "selectors", format!("[{}]", remaining.join(",")));
    (!remaining.is_empty()).then(|| (entry.text_at("marking_ref").map(Into::into), edited))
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
            let object = json::parse(member.json.as_bytes())?;
            if object.has_text("type", "marking-definition") {
                known.add_if_marking_definition(&object, &mut Vec::new());
                ids.extend(object.text_at("id").map(String::from));
            }
            Ok(())
        })?;
        Ok(Some(Self { known, ids, definition: build_statement_marking(Pap::Red.label()), widest: None }))
    }

    /// The object with the label, or `None` if it needs none.
    fn add_red_pap_if_missing(&mut self, object: &Value<'_>, marking: &Marking) -> Option<String> {
        if marking.pap != Pap::Red || object.has_text("type", "marking-definition") {
            return None;
        }
        let mut references: Vec<String> =
            read_string_list(object, "object_marking_refs").into_iter().map(Into::into).collect();
        if references
            .iter()
            .chain(&granular_marking_refs(object))
            .any(|id| self.known.resolve_and_track_unreadable(id, &mut Vec::new()).pap == Some(Pap::Red))
        {
            return None;
        }

        if self.widest.as_ref().is_none_or(|widest| marking.tlp < widest.tlp) {
            self.widest = Some(marking.clone());
        }
        references.push(self.definition_id()?.to_owned());

        Some(replace_member(object, "object_marking_refs", serde_json::json!(references).to_string()))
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
