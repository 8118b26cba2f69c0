//! The manifest of an attachment (`protocol-spec/20-attachments.md`).
//!
//! A [`Manifest`] describes a large file that stays at its origin. Its object also holds the file's [`ContentKey`],
//! which is in no rebuilt document.
//!
//! A manifest is split into a container, which holds the key, and searchable units. All share one marking.

use std::fmt;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind, ValueType};
use cresset_protocol::object::view::VerifiedView;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::alert::{FieldErrors, Geometry, TIME_MAX, TITLE_CHARS_MAX, read_document, tlp_label};
use super::format::{Format, ParseError, ParsedObject, RebuildError, Warning, new_intelligence_object};
use super::intake::{FileSample, IntakeContext, IntakeError, NormalisedDocument};
use super::signs;
use crate::values::fields;
use crate::values::json::{self, DerivedUnit, Step, UnitSpec, keys};
use crate::values::vocabulary::vocabulary;

/// Media type of manifests.
pub const ATTACHMENT_MEDIA_TYPE: &str = "application/vnd.cresset.attachment+json";
/// Maximum size of an attachment's content.
pub const ATTACHMENT_BYTES_MAX: u64 = 64 << 30;
/// The endings that a withheld name keeps. Any other may be a part of the name.
const EXTENSIONS: &str = "7z bin csv docx eml evtx gz img iso jp2 jpeg jpg json log mp4 nc pcap pcapng pdf png raw tar tif tiff \
                          txt wav xlsx xz zip zst";
/// Maximum length of a file name or media type.
pub const NAME_BYTES_MAX: usize = 255;

vocabulary! {
    /// What an attachment holds.
    #[derive(Default)]
    AttachmentKind {
        /// Pictures or video, for example from a satellite.
        Imagery = "imagery",
        /// Captured network traffic.
        Capture = "capture",
        /// A sensor's recording.
        Sensor = "sensor",
        /// A sample of malware, or an image of a disk or of memory.
        Sample = "sample",
        /// Anything else.
        #[default]
        Other = "other",
    }
}

impl AttachmentKind {
    /// Whether policy treats it as raw telemetry, which goes only to named hubs.
    const fn is_telemetry(self) -> bool {
        matches!(self, Self::Capture | Self::Sensor)
    }
}

/// What a publisher says about a file. Policy may withhold its texts, which are then empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct AttachmentDescription {
    /// A one-line summary.
    #[serde(default)]
    pub title: String,
    /// The file name, without a directory. It is untrusted if it comes from another hub: check it before using it in a path.
    #[serde(default)]
    pub name: String,
    /// Such as `image/tiff`. It is only shown: content is served as `application/octet-stream`.
    pub media_type: String,
    /// The kind of content.
    pub kind: AttachmentKind,
    /// Hyphenated UUID of the object that it belongs to, such as an alert.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// When it was recorded, in POSIX seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recorded_at: Option<u64>,
    /// The terms under which it may be used.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub licence: Option<String>,
    /// The position or area that it shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub geometry: Option<Geometry>,
}

impl AttachmentDescription {
    /// The name that other hubs get in place of a file's own, which may name a victim. It keeps a label and a common ending.
    pub fn withhold_name(name: &str) -> String {
        let label = signs::in_text(name).tlp.map_or_default(|tlp| format!("{tlp} "));
        let ending = name.rsplit_once('.').map_or_default(|(_, ending)| ending.to_ascii_lowercase());
        let is_common = EXTENSIONS.split(' ').any(|common| common == ending);
        format!("{label}file.{}", if is_common { &ending } else { "bin" })
    }

    /// Validates a description before publishing.
    pub fn faults(&self) -> FieldErrors {
        let mut faults = self.validate_received();
        faults.add_error_unless("title", !self.title.trim().is_empty(), "must not be empty");
        faults.add_error_unless("name", !self.name.trim().is_empty(), "must not be empty");
        faults
    }

    /// Validates a received description. Its title and name may be empty, because policy can remove them.
    fn validate_received(&self) -> FieldErrors {
        let mut faults = FieldErrors::default();
        faults.check_single_line_text("title", &self.title, TITLE_CHARS_MAX);

        self.validate_name(&mut faults);

        faults.add_error_unless(
            "media_type",
            is_media_type(&self.media_type),
            "must be a media type without parameters, such as image/tiff",
        );

        faults.check_uuid("about", self.about.as_deref());
        faults.add_error_unless("recorded_at", self.recorded_at <= Some(TIME_MAX), "must be in POSIX seconds");
        faults.check_single_line_text("licence", self.licence.as_deref().unwrap_or_default(), TITLE_CHARS_MAX);
        if let Some(reason) = self.geometry.as_ref().and_then(Geometry::first_validation_error) {
            faults.add("geometry", reason);
        }
        faults
    }

    /// Checks that the name is a file name of limited length, and not a path.
    fn validate_name(&self, faults: &mut FieldErrors) {
        faults.check_single_line_text("name", &self.name, NAME_BYTES_MAX);
        if self.name.len() > NAME_BYTES_MAX {
            faults.add("name", format!("has {} bytes; at most {NAME_BYTES_MAX} are allowed", self.name.len()));
        }

        let is_path = self.name.contains(['/', '\\']) || matches!(self.name.as_str(), "." | "..");
        faults.add_error_unless("name", !is_path, "must be a file name without a directory");
    }
}

/// Whether a text has the form `type/subtype`, without parameters.
fn is_media_type(text: &str) -> bool {
    let Some((main_type, subtype)) = text.split_once('/') else { return false };
    is_media_type_token(main_type) && is_media_type_token(subtype) && text.len() <= NAME_BYTES_MAX
}

fn is_media_type_token(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$&^_.+-".contains(&byte))
}

/// An attachment, without its key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    #[serde(with = "hyphenated")]
    pub id: ObjectUuid,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// What its publisher says about it.
    #[serde(flatten)]
    pub description: AttachmentDescription,
    /// Content size in bytes.
    pub size: u64,
    /// SHA-256 of the content in lower-case hexadecimal; empty if policy withholds it.
    #[serde(default)]
    pub sha256: String,
    /// The root of the digests of its encrypted chunks.
    #[serde(with = "digest")]
    pub root: [u8; 32],
}

impl Manifest {
    /// Validates a manifest before publishing.
    pub fn faults(&self) -> FieldErrors {
        let mut faults = self.description.faults();
        faults.0.extend(self.validate_size_and_hash().0);
        faults.add_error_unless("sha256", !self.sha256.is_empty(), "is required");
        faults
    }

    /// Validates a received manifest. Its title, name and hash may be missing, because policy can remove them.
    fn is_valid_as_received(&self) -> bool {
        self.description.validate_received().0.is_empty() && self.validate_size_and_hash().0.is_empty()
    }

    fn validate_size_and_hash(&self) -> FieldErrors {
        let mut faults = FieldErrors::default();
        faults.add_error_unless("size", self.size > 0, "the file is empty");
        if self.size > ATTACHMENT_BYTES_MAX {
            let max = ATTACHMENT_BYTES_MAX >> 30;
            faults.add("size", format!("the file has {} bytes; at most {max} GiB are allowed", self.size));
        }
        let is_digest = self.sha256.is_empty() || digest::parse(&self.sha256).is_some();
        faults.add_error_unless("sha256", is_digest, "must be 64 lower-case hexadecimal digits");
        faults
    }

    /// The document to publish. No other form of the manifest contains the key.
    pub fn document(&self, key: &ContentKey) -> Value {
        let mut document = serde_json::to_value(self).unwrap_or_default();
        if let Some(members) = document.as_object_mut() {
            members.insert(KEY.to_owned(), data_encoding::HEXLOWER.encode(&key.0).into());
        }
        document
    }

    /// Reads the manifest in a view. The UUID and TLP come from the logged share, and override those in the document.
    ///
    /// `None` for another format, and for an invalid document or version.
    pub fn from_view(view: &VerifiedView) -> Option<Self> {
        if view.share().version != VERSION {
            return None;
        }

        let (stated, tlp, _) = read_document(view, ATTACHMENT_MEDIA_TYPE, DOCUMENT_BYTES_MAX)?;
        Some(Self { id: view.share().uuid, tlp, ..stated }).filter(Self::is_valid_as_received)
    }
}

mod digest {
    use data_encoding::HEXLOWER;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn parse(text: &str) -> Option<[u8; 32]> {
        HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
    }

    pub(super) fn serialize<S: Serializer>(bytes: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&HEXLOWER.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 32], D::Error> {
        let text = String::deserialize(deserializer)?;
        parse(&text).ok_or_else(|| D::Error::custom("expected 64 lower-case hexadecimal digits"))
    }
}

mod hyphenated {
    use cresset_protocol::ids::ObjectUuid;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(uuid: &ObjectUuid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&uuid.hyphenated())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectUuid, D::Error> {
        ObjectUuid::parse_hyphenated(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// The member of a manifest that holds the key.
const KEY: &str = "key";

/// An AES-256 key. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ContentKey(pub [u8; 32]);

impl ContentKey {
    /// The key in a view of a manifest; `None` if it was withheld or removed.
    pub fn from_view(view: &VerifiedView) -> Option<Self> {
        if view.share().media_type != ATTACHMENT_MEDIA_TYPE {
            return None;
        }
        view.units().iter().find_map(|unit| {
            let field = unit.attributes.iter().find(|field| field.path.len() == 1 && is_content_key_field(field))?;
            digest::parse(&fields::text(field)?).map(Self)
        })
    }
}

impl fmt::Debug for ContentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContentKey(..)")
    }
}

/// Removes the key from a manifest's view. Views of other formats are unchanged.
pub fn without_key(view: VerifiedView) -> VerifiedView {
    if view.share().media_type == ATTACHMENT_MEDIA_TYPE {
        view.only(|_, _, field| !is_content_key_field(field))
    } else {
        view
    }
}

fn is_content_key_field(field: &Attribute) -> bool {
    matches!(field.path.first(), Some(PathStep::Key(key)) if key == KEY)
}

/// Maximum document size. It exceeds the sum of all field limits.
const DOCUMENT_BYTES_MAX: usize = 128 << 10;
/// Content never changes, so neither does its manifest.
const VERSION: ObjectVersion = ObjectVersion(1);
/// Recipients can recognise telemetry only by this tag.
const TELEMETRY_TAG: &str = "cresset:information=\"telemetry\"";

/// The format of [`Manifest`]s.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttachmentFormat;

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
        let new_unit = |kind, type_name: &str| UnitSpec::new(kind, type_name, marking.clone());
        let units = json::cut(&json::parse(native)?, container, |place, _| {
            Ok(match place {
                [Step::Key("name")] => Some(new_unit(UnitKind::Attribute, FILE_NAME)),
                [Step::Key("sha256")] => Some(new_unit(UnitKind::Attribute, "sha256")),
                [Step::Key("about")] => about.map(|uuid| new_unit(UnitKind::Other, ABOUT).with_uuid(uuid)),
                _ => None,
            })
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

/// Reads exactly what [`Manifest::document`] writes.
fn parse_manifest(native: &[u8]) -> Option<Manifest> {
    if native.len() > DOCUMENT_BYTES_MAX {
        return None;
    }

    let stated: Value = serde_json::from_slice(native).ok()?;
    let manifest = Manifest::deserialize(&stated).ok()?;
    let key = ContentKey(digest::parse(stated.get(KEY)?.as_str()?)?);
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
