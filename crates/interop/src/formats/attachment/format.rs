//! Splits a manifest into a container, which holds the key, and searchable units. All share one marking.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use serde::Deserialize;
use serde_json::Value;

use super::manifest::{ATTACHMENT_MEDIA_TYPE, ContentKey, Manifest, is_content_key_field, without_key};
use crate::formats::format::{
    Format, ParseError, ParsedObject, RebuildError, Warning, check_media_type, new_intelligence_object,
};
use crate::formats::intake::{FileSample, IntakeContext, IntakeError, NormalisedDocument};
use crate::values::json::{self, DerivedUnit, Step, UnitSpec, keys};

/// Maximum document size. It exceeds the sum of all field limits.
const DOCUMENT_BYTES_MAX: usize = 128 << 10;
/// Content never changes, so neither does its manifest.
const VERSION: ObjectVersion = ObjectVersion(1);
/// Recipients can recognise telemetry only by this tag.
const TELEMETRY_TAG: &str = "cresset:information=\"telemetry\"";

/// The format of [`Manifest`]s.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttachmentFormat;

impl Manifest {
    /// Reads the manifest in a view. The UUID and TLP come from the logged share, and override those in the document.
    ///
    /// `None` for another format, and for an invalid document or version.
    pub fn from_view(view: &VerifiedView) -> Option<Self> {
        check_media_type(view, ATTACHMENT_MEDIA_TYPE).ok()?;
        if view.share().version != VERSION {
            return None;
        }

        let document = json::rebuild(view.units()).ok()?.finish().filter(|text| text.len() <= DOCUMENT_BYTES_MAX)?;
        let stated: Self = serde_json::from_slice(&document).ok()?;
        let tlp = view.units().markings().map(|marking| marking.tlp).max()?;
        Some(Self { id: view.share().uuid, tlp, ..stated }).filter(Self::is_valid_as_received)
    }
}

impl Format for AttachmentFormat {
    fn media_type(&self) -> &'static str {
        ATTACHMENT_MEDIA_TYPE
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        ["root", "sha256", "size", "kind", "tlp"].iter().all(|key| sample.has(key))
    }

    /// Always fails: a manifest file could claim any root digest, including that of content shared with other hubs.
    fn normalise(&self, _: Vec<u8>, _: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        let hint = "`cresset object attachment add FILE` shares the content and makes its manifest";
        Err(IntakeError::new("manifests of attachments are not published from files", hint))
    }

    /// Splits a manifest into the units of one object, and warns that the attached content is not inspected.
    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        let reason = "a field is missing, unknown or invalid";
        let manifest = parse_manifest(native).ok_or(ParseError::NotThisFormat { format: "attachment", reason })?;
        let marking = Marking::stated(HandlingRules::new(manifest.tlp))?;

        let container = build_container(&manifest, &marking);

        // The file name, the hash and the related object become units of their own, so that search finds them.
        let about = manifest.description.about.as_deref().and_then(|text| ObjectUuid::parse_hyphenated(text).ok());
        let units = json::cut(&json::parse(native)?, container, |place, _| {
            Ok(unit_for_manifest_field(place, about, &marking))
        })?;

        let is_telemetry = manifest.description.kind.is_telemetry();
        let kind = if is_telemetry { ObjectKind::Telemetry } else { ObjectKind::Intelligence };
        let object = new_intelligence_object(ATTACHMENT_MEDIA_TYPE, manifest.id, VERSION, marking, units, native);
        Ok(vec![ParsedObject { object: CtiObject { kind, ..object }, warnings: vec![Warning::ContentNotInspected] }])
    }

    /// Applies the strictest marking to all units: a restriction on the title or name also restricts the content.
    fn restrict_dependents(&self, object: &mut CtiObject) -> Result<(), ParseError> {
        let strictest = object.units.markings().fold(object.marking.clone(), |all, one| all.merge(one));
        strictest.check_limits()?;
        object.units.change(|unit| unit.marking = strictest.clone());
        object.marking = strictest;
        Ok(())
    }

    fn has_versions(&self) -> bool {
        false
    }

    /// The parser rejects unknown fields, so the content key is the only field without a schema role.
    fn handles_unknown_fields(&self) -> bool {
        true
    }

    /// An invalid manifest from another hub fails here, and so waits for review instead of being stored unseen.
    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let invalid = || RebuildError::MediaType(view.share().media_type.clone());
        Manifest::from_view(view).ok_or_else(invalid)?;
        json::rebuild(without_key(view.clone()).units())?.finish().ok_or_else(invalid)
    }

    fn schema(&self) -> &dyn Schema {
        &AttachmentSchema
    }
}

/// Builds the container unit. That of telemetry gets a tag, the only thing by which recipients can recognise it.
fn build_container(manifest: &Manifest, marking: &Marking) -> UnitSpec {
    let mut container = UnitSpec::new(UnitKind::Container, "attachment", marking.clone()).with_uuid(manifest.id);
    if manifest.description.kind.is_telemetry() {
        container.derived.push(DerivedUnit {
            kind: UnitKind::Tag,
            type_name: "tag".to_owned(),
            uuid: None,
            marking: marking.clone(),
            fields: vec![("tag", Value::from(TELEMETRY_TAG).to_string())],
        });
    }
    container
}

/// Returns the unit that a field of the manifest becomes, or `None` if it stays in the container.
fn unit_for_manifest_field(place: &[Step<'_>], about: Option<ObjectUuid>, marking: &Marking) -> Option<UnitSpec> {
    let new_unit = |kind, type_name: &str| UnitSpec::new(kind, type_name, marking.clone());
    match place {
        [Step::Key("name")] => Some(new_unit(UnitKind::Attribute, FILE_NAME)),
        [Step::Key("sha256")] => Some(new_unit(UnitKind::Attribute, "sha256")),
        [Step::Key("about")] => about.map(|uuid| new_unit(UnitKind::Other, ABOUT).with_uuid(uuid)),
        _ => None,
    }
}

/// Reads exactly what [`Manifest::document`] writes.
fn parse_manifest(native: &[u8]) -> Option<Manifest> {
    if native.len() > DOCUMENT_BYTES_MAX {
        return None;
    }

    let stated: Value = serde_json::from_slice(native).ok()?;
    let manifest = Manifest::deserialize(&stated).ok()?;
    let key = ContentKey::from_document(&stated)?;
    (manifest.faults().0.is_empty() && manifest.document(&key) == stated).then_some(manifest)
}

/// Type of the unit with the file's name.
const FILE_NAME: &str = "filename";
/// Type of the unit that links the attachment to another object, such as an alert.
const ABOUT: &str = "about";

/// The decryption key has no role, so it is withheld whenever policy demands any redaction: the file itself cannot be redacted.
struct AttachmentSchema;

impl Schema for AttachmentSchema {
    fn roles(&self, _: &Unit, field: &Attribute) -> FieldRoles {
        let word = FieldRoles::STRUCTURE | FieldRoles::VOCABULARY | FieldRoles::PUBLIC;
        match keys(field).next().unwrap_or_default() {
            "id" | "about" | "root" => word | FieldRoles::REFERENCE,
            "tlp" | "kind" | "size" => word,
            "media_type" => FieldRoles::STRUCTURE | FieldRoles::VOCABULARY,
            "tag" => word | FieldRoles::LABEL | FieldRoles::OBJECT_LABEL,
            "title" => FieldRoles::TITLE | FieldRoles::FREE_TEXT,
            "name" => FieldRoles::VALUE | FieldRoles::NAME | FieldRoles::FREE_TEXT,
            "sha256" => FieldRoles::VALUE,
            "licence" => FieldRoles::FREE_TEXT | FieldRoles::DESCRIPTION,
            "recorded_at" => FieldRoles::TIME | FieldRoles::FIRST_SEEN,
            "geometry" => FieldRoles::PLAIN,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, unit: &Unit) -> Option<ValueType> {
        let kind = if unit.type_name == FILE_NAME { ValueKind::FileName } else { ValueKind::Other };
        (unit.kind == UnitKind::Attribute).then_some(ValueType::of(kind))
    }

    fn unit_role(&self, unit: &Unit) -> UnitRole {
        match unit.kind {
            UnitKind::Attribute => UnitRole::Indicator,
            UnitKind::Other if unit.type_name == ABOUT => UnitRole::Derived,
            _ => UnitRole::Content,
        }
    }

    /// The same file gets another key each time that it is attached.
    fn is_random(&self, field: &Attribute) -> bool {
        is_content_key_field(field)
    }

    /// The name and digest are only for search; the file is not necessarily malicious.
    fn is_for_detection(&self, _: &Unit) -> bool {
        false
    }
}
