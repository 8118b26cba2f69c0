//! MISP events (core format, as MISP 2.5 and PyMISP write it).
//!
//! Accepted: `{"Event": {..}}`, a bare event, `{"response": [..]}` and a list of either. Units are the event's own
//! fields, each attribute, object, tag, galaxy and cluster, report, reference, proposal, sighting and analyst note.

mod correct;
mod element_labels;
pub mod freetext;
mod generalised;
mod group_ids;
pub mod intake;
pub mod labels;
pub mod portions;
mod roles;
mod schema;
pub mod served;
pub mod suricata;
mod types;
mod units;
pub mod warninglist;
pub mod wrapper;

use std::collections::BTreeMap;

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{MispSchema, Schema};
use cresset_protocol::object::view::VerifiedView;

use super::format::{
    Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope, Warning, check_media_type,
    new_intelligence_object,
};
use super::intake::{Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument};
use crate::values::json::{self, Kind, Value};
use crate::values::labelling::{MarkedDocument, MarkedElement};
use generalised::GeneralisedValues;
use portions::PortionPlan;
use wrapper::{
    EVENT_FIELDS, WRAPPER, build_event_document, has_event_wrapper, not_misp_error, require_single_event,
    strip_event_wrapper,
};

pub use self::element_labels::{COPIES, embedded_uuids};
pub use self::labels::{Distribution, MispLabels, MispReceiver, SAYABLE, write_labels};
pub use self::roles::object_references_attack_target;
pub use super::correction::{CorrectedDocument, Correction, CorrectionError};
pub use crate::values::labelling::states_pap_amber;
pub use correct::correct;
pub use group_ids::resolve_groups;
pub(crate) use labels::non_tlp_marking_tags;
pub(crate) use roles::UNKNOWN_ROLE_TAG;
pub use types::default_category;
pub(crate) use types::find_known_type_name;
pub(crate) use wrapper::FOREIGN_JSON;

/// Media type of MISP events.
pub const MISP_MEDIA_TYPE: &str = "application/vnd.misp.event+json";

#[derive(Clone, Copy, Debug, Default)]
pub struct MispFormat;

impl Format for MispFormat {
    fn media_type(&self) -> &'static str {
        MISP_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        // STIX objects have a `type`, and custom properties of any name.
        let is_bare_event = !sample.has("type") && EVENT_FIELDS.iter().any(|field| sample.has(field));
        sample.has(WRAPPER) || sample.has("response") || is_bare_event
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        if native.trim_ascii_start().starts_with(b"<") {
            return Err(not_misp_error("it is XML"));
        }
        parse_document(&json::parse_large(native)?)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        require_misp_media_type(view)?;
        let document = build_event_document(view, has_event_wrapper(view.units()), view.units().iter())?;
        Ok(document.finish_or_empty())
    }

    fn handles_unknown_fields(&self) -> bool {
        true
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        view.units()
            .iter()
            .flat_map(|unit| GeneralisedValues::from_unit(&unit).list_losses(&unit).collect::<Vec<_>>())
            .collect()
    }

    fn schema(&self) -> &dyn Schema {
        &MispSchema
    }

    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        require_misp_media_type(view)?;
        let plan = PortionPlan::from_view(view)?;
        (0..plan.portion_count()).try_for_each(|portion| plan.build_document(view, portion).map(drop))
    }

    fn normalise(&self, mut text: Vec<u8>, hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        resolve_groups(&mut text, hub.groups);
        intake::normalise(text, Some(hub.secret))
    }

    fn summarise(&self, document: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        intake::summarise(document)
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        intake::amend(document, amendments)
    }

    fn correct(&self, native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        correct(native, correction)
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        Ok(texts_of(native)?.into_iter().map(|(digest, text)| (digest, text.as_bytes())).collect())
    }

    fn superseded(&self, uuid: ObjectUuid, version: ObjectVersion, marking: &Marking) -> Result<CtiObject, ParseError> {
        superseded(uuid, version, marking)
    }
}

/// Title of the version that [`superseded`] makes.
pub const SUPERSEDED: &str = "Superseded by a version that is not shared with this hub";

/// An empty version of an event, for hubs that hold an earlier one and get nothing of the newest.
///
/// # Errors
/// As [`Format::parse`].
pub fn superseded(uuid: ObjectUuid, version: ObjectVersion, marking: &Marking) -> Result<CtiObject, ParseError> {
    let uuid = uuid.hyphenated();
    let event =
        format!(r#"{{"Event":{{"uuid":"{uuid}","timestamp":"{version}","info":"{SUPERSEDED}","published":true}}}}"#);
    let mut object = MispFormat.parse(event.as_bytes())?;
    object.units.change(|unit| unit.marking = marking.clone());
    Ok(CtiObject { marking: marking.clone(), ..object })
}

pub fn require_misp_media_type(view: &VerifiedView) -> Result<(), RebuildError> {
    check_media_type(view, MISP_MEDIA_TYPE)
}

/// Reads the labels of each event in a document.
pub(crate) fn read_labels(document: &Value<'_>) -> Result<Vec<MarkedDocument>, ParseError> {
    Ok(parse_document(document)?.into_iter().map(to_marked_document).collect())
}

fn parse_document(document: &Value<'_>) -> Result<Vec<ParsedObject>, ParseError> {
    let mut events = Vec::new();
    for_each_event(document, &mut |event| parse_event(event).map(|parsed| events.push(parsed)))?;
    Ok(events)
}

fn to_marked_document(ParsedObject { object, warnings }: ParsedObject) -> MarkedDocument {
    let inside = object.units.into_iter().filter(|unit| !matches!(unit.kind, UnitKind::Container | UnitKind::Tag));
    let elements = inside.map(|unit| MarkedElement { name: describe_unit(&unit), marking: unit.marking });
    MarkedDocument {
        format: "MISP",
        name: format!("event {}", object.uuid.hyphenated()),
        marking: Some(object.marking),
        elements: elements.collect(),
        warnings,
    }
}

fn describe_unit(unit: &Unit) -> String {
    let kind = match unit.kind {
        UnitKind::Attribute => "attribute ",
        UnitKind::Object => "object ",
        _ => "",
    };
    let uuid = unit.uuid.map(|uuid| format!(" {}", uuid.hyphenated())).unwrap_or_default();
    format!("{kind}{}{uuid}", unit.type_name)
}

fn for_each_event<'a>(
    document: &Value<'a>,
    visit: &mut dyn FnMut(&Value<'a>) -> Result<(), ParseError>,
) -> Result<(), ParseError> {
    match &document.kind {
        Kind::Scalar => Err(not_misp_error("it is a single value")),
        Kind::Array(members) if members.is_empty() => Err(not_misp_error("the list is empty")),
        Kind::Array(_) | Kind::Long(_) => {
            document.members().try_for_each(|member| visit(require_single_event(&member)?))
        }
        Kind::Object(members) => match (document.get("response"), members.len()) {
            (Some(Value { kind: Kind::Scalar, .. }), 1) => {
                Err(not_misp_error("`response` is neither a list nor an event"))
            }
            (Some(response), 1) => for_each_event(response, visit),
            _ => visit(require_single_event(document)?),
        },
    }
}

fn parse_event(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let event = strip_event_wrapper(document);
    let uuid = labels::uuid_at(event, "uuid").ok_or(ParseError::NoUuid("event"))?;
    let identity = element_labels::EventIdentity::from_event(event, served::number_of(&uuid).to_string());

    let mut splitter = units::EventSplitter::default();
    let marking = splitter.split_document(document, event, uuid, identity)?;
    let (units, mut warnings) = splitter.finish();

    let version = event.get("timestamp").and_then(Value::text_or_number).and_then(|text| text.parse().ok());
    if version.is_none() {
        warnings.push(Warning::NoVersion);
    }
    let version = ObjectVersion(version.unwrap_or(0));

    let mut object = new_intelligence_object(MISP_MEDIA_TYPE, uuid, version, marking, units, document.raw.as_bytes());
    object.source = event.get("Orgc").and_then(|org| org.text_at("uuid")).map(Into::into);
    Ok(ParsedObject { object, warnings })
}

/// The text of each event in a document, by its [`CtiObject::native_digest`].
///
/// # Errors
/// Fails if the document contains anything other than events.
pub fn texts_of(native: &[u8]) -> Result<BTreeMap<[u8; 32], &str>, ParseError> {
    let mut texts = BTreeMap::new();
    for_each_event(&json::parse_large(native)?, &mut |event| {
        texts.insert(NATIVE.digest(&[event.raw.as_bytes()]), event.raw);
        Ok(())
    })?;
    Ok(texts)
}
