//! Alerts, and the messages that hubs exchange about objects (`protocol-spec/17-alerts.md`).
//!
//! Both are JSON documents. An [`Alert`] warns; its updates and its all-clear are later versions. A [`Message`] acknowledges an alert,
//! asks, answers or reports a false positive. Neither holds indicators, so neither reaches block lists or detection rules.
//!
//! Both are split into separately marked units. A sensor's asset and imagery get their own, which may be stricter.

mod document;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueType};
use cresset_protocol::object::view::VerifiedView;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::format::{
    Format, FormatCategory, ParseError, ParsedObject, RebuildError, TransferScope, check_media_type,
    new_intelligence_object,
};
use super::intake::{FileSample, IntakeContext, IntakeError, NormalisedDocument};
use crate::values::json::{self, Step, UnitSpec, keys};

pub(crate) use self::document::TIME_MAX;
pub use self::document::{
    Alert, AlertKind, FieldError, FieldErrors, Geometry, LIST_MAX, Message, MessageKind, POSITIONS_MAX, SensorReport,
    Severity, TEXT_CHARS_MAX, TITLE_CHARS_MAX, tlp_label,
};
pub use cresset_protocol::object::sector::SECTORS;

pub const ALERT_MEDIA_TYPE: &str = "application/vnd.cresset.alert+json";
pub const MESSAGE_MEDIA_TYPE: &str = "application/vnd.cresset.message+json";

/// Maximum document size. It exceeds the sum of all field limits.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The format of [`Alert`]s.
#[derive(Clone, Copy, Debug, Default)]
pub struct AlertFormat;

/// The format of [`Message`]s.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageFormat;

impl Alert {
    /// Reads the alert in a per-recipient view. The UUID, version and TLP of the log entry override those in the document.
    ///
    /// Returns `None` for another format, an invalid document, or the empty version that only supersedes an earlier one.
    pub fn from_view(view: &VerifiedView) -> Option<Self> {
        let (alert, tlp, exercise) = read_document(view, ALERT_MEDIA_TYPE, DOCUMENT_BYTES_MAX)?;
        let share = view.share();
        let alert = Self { id: share.uuid.hyphenated(), version: share.version.0, tlp, exercise, ..alert };
        alert.validate_received().0.is_empty().then_some(alert)
    }
}

impl Message {
    /// Reads the message in a view; see [`Alert::from_view`].
    pub fn from_view(view: &VerifiedView) -> Option<Self> {
        let (message, tlp, exercise) = read_document(view, MESSAGE_MEDIA_TYPE, DOCUMENT_BYTES_MAX)?;
        let message = Self { id: view.share().uuid.hyphenated(), tlp, exercise, ..message };
        message.validate_received().0.is_empty().then_some(message)
    }
}

impl Format for AlertFormat {
    fn media_type(&self) -> &'static str {
        ALERT_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        ["severity", "aware_at", "tlp"].iter().all(|key| sample.has(key))
    }

    fn normalise(&self, text: Vec<u8>, _: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        let hint = "`cresset alert send` writes a valid alert";
        let alert = parse_and_validate_document(&text, Alert::faults)
            .map_err(|faults| IntakeError::new(format!("invalid alert: {faults}"), hint))?;
        // Publishing from a file would skip the checks that an early warning needs before it goes to external addresses.
        if alert.warns_of.is_some() {
            let hint = "`cresset alert early-warning` prepares one";
            return Err(IntakeError::new("early warnings are not published from files", hint));
        }
        Ok(NormalisedDocument { document: text, ..Default::default() })
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        let alert = parse_and_validate_document(native, Alert::faults).map_err(|_| invalid_document_error("alert"))?;
        let handling = HandlingRules { exercise: alert.exercise, ..HandlingRules::new(alert.tlp) };
        split_into_units(native, ALERT_MEDIA_TYPE, (&alert.id, alert.version), handling)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        rebuild_if_valid(view, Alert::from_view(view).is_some())
    }

    fn schema(&self) -> &dyn Schema {
        &AlertSchema
    }
}

impl Format for MessageFormat {
    fn media_type(&self) -> &'static str {
        MESSAGE_MEDIA_TYPE
    }

    fn category(&self) -> FormatCategory {
        FormatCategory::Reference
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::AirGaps
    }

    /// Always fails: a message read from a file could bypass the marking and audience of the object that it refers to.
    fn normalise(&self, _: Vec<u8>, _: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        Err(IntakeError::new("messages are not published from files", "`cresset alert ask` sends one"))
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        let message =
            parse_and_validate_document(native, Message::faults).map_err(|_| invalid_document_error("message"))?;
        let handling = HandlingRules { exercise: message.exercise, ..HandlingRules::new(message.tlp) };
        split_into_units(native, MESSAGE_MEDIA_TYPE, (&message.id, 1), handling)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        rebuild_if_valid(view, Message::from_view(view).is_some())
    }

    fn schema(&self) -> &dyn Schema {
        &AlertSchema
    }
}

fn invalid_document_error(format: &'static str) -> ParseError {
    ParseError::NotThisFormat { format, reason: "a field is missing, unknown or invalid" }
}

/// Parses a locally written document. Unknown fields are rejected, because they would be shared unchecked.
fn parse_and_validate_document<T: Serialize + DeserializeOwned>(
    native: &[u8],
    faults: fn(&T) -> FieldErrors,
) -> Result<T, FieldErrors> {
    if native.len() > DOCUMENT_BYTES_MAX {
        return Err(FieldErrors::of("document", format!("has more than {DOCUMENT_BYTES_MAX} bytes")));
    }

    let unreadable = |error: serde_json::Error| FieldErrors::of("document", error.to_string());
    let document: T = serde_json::from_slice(native).map_err(unreadable)?;
    let stated: Value = serde_json::from_slice(native).map_err(unreadable)?;

    let mut faults = faults(&document);
    if let Some(key) = find_unknown_key(&stated, &serde_json::to_value(&document).map_err(unreadable)?) {
        faults.add("document", format!("unknown field `{}`", key.escape_debug().take(40).collect::<String>()));
    }
    faults.into_result().map(|()| document)
}

/// Finds a non-empty field of `stated` that deserialisation dropped.
fn find_unknown_key<'v>(stated: &'v Value, known: &Value) -> Option<&'v str> {
    stated.as_object()?.iter().find_map(|(key, value)| match known.get(key) {
        Some(known) => find_unknown_key(value, known),
        None if value.is_null() || *value == false || *value == "" => None,
        None => value.as_array().is_none_or(|list| !list.is_empty()).then_some(key.as_str()),
    })
}

/// Splits a valid alert or message into the units of one object, all marked with `handling`.
fn split_into_units(
    native: &[u8],
    media_type: &'static str,
    (id, version): (&str, u64),
    handling: HandlingRules,
) -> Result<Vec<ParsedObject>, ParseError> {
    let name = crate::formats::format::short_name(media_type);
    let uuid = ObjectUuid::parse_hyphenated(id).map_err(|_| ParseError::NoUuid(name))?;
    let marking = Marking::stated(handling)?;
    let container = UnitSpec::new(UnitKind::Container, name, marking.clone()).with_uuid(uuid);

    // Make `asset` and `imagery` separate units, so that an internal host name in them does not hold back the position.
    let units = json::cut(&json::parse(native)?, container, |place, _| {
        Ok(match place {
            [Step::Key("sensor"), Step::Key(key @ ("asset" | "imagery"))] => {
                Some(UnitSpec::new(UnitKind::Other, *key, marking.clone()))
            }
            _ => None,
        })
    })?;

    let object = new_intelligence_object(media_type, uuid, ObjectVersion(version), marking, units, native);
    Ok(vec![ParsedObject { object, warnings: Vec::new() }])
}

/// An invalid document from another hub fails here, and so waits for review instead of being stored unseen.
fn rebuild_if_valid(view: &VerifiedView, is_valid: bool) -> Result<Vec<u8>, RebuildError> {
    match json::rebuild(view.units())?.finish() {
        None => Ok(b"{}".to_vec()),
        Some(document) if is_valid => Ok(document),
        Some(_) => Err(RebuildError::MediaType(view.share().media_type.clone())),
    }
}

/// The document in a view of this media type, the strictest TLP of the view, and whether it is part of an exercise.
pub(super) fn read_document<T: DeserializeOwned>(
    view: &VerifiedView,
    media_type: &str,
    bytes_max: usize,
) -> Option<(T, Tlp, bool)> {
    check_media_type(view, media_type).ok()?;
    let document = json::rebuild(view.units()).ok()?.finish().filter(|text| text.len() <= bytes_max)?;
    let markings = || view.units().markings();
    let tlp = markings().map(|marking| marking.tlp).max()?;
    Some((serde_json::from_slice(&document).ok()?, tlp, markings().any(|marking| marking.exercise)))
}

/// No field has the `VALUE` role, so alerts and messages contain no indicators.
struct AlertSchema;

impl Schema for AlertSchema {
    fn roles(&self, _: &Unit, field: &Attribute) -> FieldRoles {
        let word = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;
        let mut keys = keys(field);
        match (keys.next().unwrap_or_default(), keys.next()) {
            ("id" | "about" | "unit" | "related" | "warns_of", None) => word | FieldRoles::REFERENCE,
            ("version" | "about_version" | "tlp" | "exercise" | "kind" | "severity" | "cleared", None)
            | ("sectors" | "countries" | "acknowledge_by" | "deadline" | "at", None) => word,
            ("title", None) => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            ("description" | "note" | "text", None) => FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::COMMENT,
            ("aware_at", None) => FieldRoles::TIME | FieldRoles::FIRST_SEEN,
            ("sensor", Some("kind" | "geometry")) => FieldRoles::PLAIN,
            ("sensor", Some("asset" | "imagery")) => FieldRoles::FREE_TEXT | FieldRoles::DESCRIPTION,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}
