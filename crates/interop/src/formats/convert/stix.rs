//! Any object as STIX objects.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;
use serde_json::Value;

use super::misp::{ConversionTarget, EventUnits, build_event_view, strictest_marking};
use crate::formats::format::{Loss, RebuildError};
use crate::formats::misp::MISP_MEDIA_TYPE;
use crate::formats::misp::served::{EventPortions, Organisation, ServerContext, is_annotation_event};
use crate::formats::registry::Formats;
use crate::formats::stix::{
    DefaultTlpMode, EventConverter, STIX_MEDIA_TYPE, TlpVersion, is_observable, rebuild_and_visit_valid_objects,
    render_tlp_definition, tlp_for_definition_id, write_labels,
};
use crate::values::json;
use crate::values::timestamps::in_seconds;

/// The default creator: UUIDv5 of `cresset/unnamed-source` in the URL namespace.
const UNNAMED_SOURCE: u128 = 0xa7d9_27c7_15f7_549c_87d9_109d_5d68_ac19;

/// The result of converting a view to STIX. The conversion is deterministic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StixObjects {
    /// The objects, including referenced marking definitions and the creator, which other conversions may repeat.
    pub objects: Vec<StixObject>,
    /// What the conversion dropped. If the source is not STIX, a `note` object also lists this.
    pub losses: Vec<Loss>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StixObject {
    /// Its `id`.
    pub id: String,
    /// Its `type`.
    pub type_name: String,
    /// `2.0` or `2.1`.
    pub spec_version: &'static str,
    /// Its `modified`, else its `created`. Observables have neither.
    pub version: Option<String>,
    /// The TLP of `marking`.
    pub tlp: Tlp,
    /// The strictest marking of the object's content.
    pub marking: Marking,
    /// The JSON text. It always states the TLP, even a default one.
    pub json: String,
}

/// Converts a view to STIX. STIX input changes only as redaction requires. Formats other than STIX and MISP yield nothing unless
/// they have indicators.
///
/// # Errors
/// Fails for an unknown format, or a view that cannot be rebuilt.
pub fn to_stix(formats: &Formats, view: &VerifiedView) -> Result<StixObjects, RebuildError> {
    match view.share().media_type.as_str() {
        STIX_MEDIA_TYPE => rebuild_stix_objects(view),
        // These carry notes on other events between hubs, and are not intelligence themselves.
        MISP_MEDIA_TYPE if is_annotation_event(&view.share().uuid) => Ok(StixObjects::default()),
        MISP_MEDIA_TYPE => convert_misp_event(view.clone(), Vec::new()),
        _ => match EventUnits::from_view(formats, view, ConversionTarget::Reading)? {
            Some(EventUnits { units, losses }) => convert_misp_event(build_event_view(view, units)?, losses),
            None => Ok(StixObjects::default()),
        },
    }
}

/// Rebuilds the objects of a view that is already STIX, and adds the TLP marking definitions that they refer to.
fn rebuild_stix_objects(view: &VerifiedView) -> Result<StixObjects, RebuildError> {
    let mut objects = Vec::new();
    let mut tlp_definitions = BTreeMap::<String, Marking>::new();
    let mut losses = rebuild_and_visit_valid_objects(view, DefaultTlpMode::Written, |source, marking| {
        let object = StixObject::new(|key| source.text_at(key).map(String::from), marking, source.raw.to_owned());
        if object.spec_version == "2.1" {
            collect_tlp_definitions(source, &object.marking, &mut tlp_definitions);
        }
        objects.push(object);
    })?;
    losses.extend(json::generalised_losses(view.units()));

    // TLP definitions are predefined, but many consumers expect them in the bundle.
    for object in &objects {
        tlp_definitions.remove(&object.id);
    }
    objects.extend(tlp_definitions.into_iter().filter_map(|(id, marking)| {
        Some(StixObject::from_value(&serde_json::from_str(&render_tlp_definition(&id)?).ok()?, marking))
    }));
    Ok(StixObjects { objects, losses })
}

/// Records the TLP definitions that an object refers to. Each gets the marking of the object with the lowest TLP that uses it.
fn collect_tlp_definitions(object: &json::Value<'_>, marking: &Marking, definitions: &mut BTreeMap<String, Marking>) {
    let Some(references) = object.get("object_marking_refs") else { return };
    for id in references.members().filter_map(|id| id.text()) {
        if tlp_for_definition_id(&id).is_some() && definitions.get(&*id).is_none_or(|known| known.tlp > marking.tlp) {
            definitions.insert(id.into_owned(), marking.clone());
        }
    }
}

fn convert_misp_event(view: VerifiedView, losses: Vec<Loss>) -> Result<StixObjects, RebuildError> {
    let markings = MarkingsByDefinition::from_view(&view);
    let unnamed = Organisation { uuid: ObjectUuid(UNNAMED_SOURCE.to_be_bytes()), name: "Unnamed source".to_owned() };
    let published = UnixSeconds(in_seconds(view.share().version.0));
    let portions = EventPortions::new(view, ServerContext { host: &unnamed, creator: &unnamed, published })?;

    let mut converter = EventConverter::default();
    let mut objects = Vec::new();
    let mut last_portion = None;
    converter.losses.extend(losses.into_iter().map(|loss| loss.what));
    let to_stix_object = |object: &Value| StixObject::from_value(object, markings.find_marking(object));
    for portion in portions.iter() {
        let portion = last_portion.insert(portion?);
        objects.extend(converter.add(portion).iter().map(to_stix_object));
    }

    let losses = converter.losses.iter().map(|what| Loss { what: what.clone() }).collect();
    let end = last_portion.map_or_default(|portion| converter.finish(&portion));
    objects.extend(end.results.iter().flatten().chain(&end.shared).map(to_stix_object));
    Ok(StixObjects { objects, losses })
}

/// Recovers a converted object's full marking from its STIX marking references, which carry less information.
struct MarkingsByDefinition {
    by_definitions: HashMap<BTreeSet<String>, Marking>,
    container: Marking,
    strictest: Marking,
}

impl MarkingsByDefinition {
    fn from_view(view: &VerifiedView) -> Self {
        let mut by_definitions = HashMap::<_, Marking>::new();
        for marking in BTreeSet::from_iter(view.units().markings()) {
            let ids = BTreeSet::from_iter(write_labels(marking, TlpVersion::Two).labels.object_marking_refs);
            by_definitions.entry(ids).and_modify(|all| *all = all.merge(marking)).or_insert_with(|| marking.clone());
        }
        let strictest = strictest_marking(view.units());
        let container = view.units().of_kind(UnitKind::Container).next().map(|unit| unit.marking.clone());
        Self { by_definitions, container: container.unwrap_or_else(|| strictest.clone()), strictest }
    }

    fn find_marking(&self, object: &Value) -> Marking {
        let Some(ids) = object.get("object_marking_refs").and_then(Value::as_array) else {
            return self.container.clone();
        };
        if object.get("granular_markings").is_some() {
            return self.strictest.clone();
        }

        let ids = BTreeSet::from_iter(ids.iter().filter_map(Value::as_str).map(str::to_owned));
        self.by_definitions.get(&ids).unwrap_or(&self.strictest).clone()
    }
}

impl StixObject {
    fn new(text: impl Fn(&'static str) -> Option<String>, marking: Marking, json: String) -> Self {
        let type_name = text("type").unwrap_or_default();
        // Only STIX 2.1 has observables outside an observation.
        let is_2_1 = text("spec_version").map_or_else(|| is_observable(&type_name), |version| version == "2.1");
        Self {
            id: text("id").unwrap_or_default(),
            spec_version: if is_2_1 { "2.1" } else { "2.0" },
            version: if is_observable(&type_name) { None } else { text("modified").or_else(|| text("created")) },
            type_name,
            tlp: marking.tlp,
            marking,
            json,
        }
    }

    fn from_value(object: &Value, marking: Marking) -> Self {
        Self::new(|key| object.get(key)?.as_str().map(str::to_owned), marking, object.to_string())
    }
}
