//! The trait that every document format implements, and the corrections that a reviewer can ask of it.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::{NoRoles, Schema};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use thiserror::Error;

use super::intake::{
    Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument, StatedLabel,
};
use crate::values::json;
use crate::values::json::JsonError;

pub use crate::values::error::{Loss, ParseError, RebuildError};
pub use crate::values::warning::Warning;

/// Media type of a batch of IntelMQ events.
pub const INTELMQ_MEDIA_TYPE: &str = "application/vnd.cresset.intelmq+json";

/// Which transfers may carry the objects of a format out of their consortium.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferScope {
    /// No transfer: the objects hold keys, or are meaningful only within the consortium.
    Nowhere,
    /// Only transfers to an isolated network of the hub's own organisation.
    AirGaps,
    /// All transfers, including bridges to other consortia.
    Anywhere,
}

/// How the objects of a format are presented to readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormatCategory {
    /// Objects that are listed, searched, counted and exported.
    Content,
    /// Objects that refer to another object and are shown with it, such as receipts and sightings.
    Reference,
    /// Objects that hubs exchange internally. They are visible only to a reader that requests their format.
    Internal,
}

/// A native format. Register it with [`Formats::with`](crate::Formats::with).
pub trait Format {
    /// The media type of this format's documents, as stated in PUBLISH log entries.
    fn media_type(&self) -> &'static str;

    /// The name that `--format` takes. By default the [`short_name`] of its media type.
    fn name(&self) -> &'static str {
        short_name(self.media_type())
    }

    /// How this format's objects are presented to readers. The default is `Content`.
    fn category(&self) -> FormatCategory {
        FormatCategory::Content
    }

    /// Whether a file is meant to be of this format. Judge by shape, not validity: an invalid file then gets this format's error.
    fn recognises(&self, _sample: &FileSample<'_>) -> bool {
        false
    }

    /// Whether [`Format::normalise`] accepts concatenated documents, so that one request can carry many files.
    fn takes_sequence(&self) -> bool {
        false
    }

    /// Wraps a raw file in a document with this title, and returns whether it did. By default the file is returned unchanged.
    ///
    /// # Errors
    /// Fails if the format cannot wrap the file.
    fn wrap(&self, file: Vec<u8>, _title: &str) -> Result<(Vec<u8>, bool), IntakeError> {
        Ok((file, false))
    }

    /// Extracts the [wrapped](Format::wrap) file from a rebuilt document: empty if withheld, `None` if the format does not wrap.
    fn file_in(&self, _document: &serde_json::Value) -> Option<Vec<u8>> {
        None
    }

    /// Whether a hub keeps an object that is under embargo, and releases it when that ends. By default it must be published again.
    fn waits_for_embargo(&self) -> bool {
        false
    }

    /// Whether a changed object gets a higher version (the default). If not, the version says nothing about the content.
    fn has_versions(&self) -> bool {
        true
    }

    /// Which transfers may carry its objects. By default none does.
    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Nowhere
    }

    /// Parses a document that may hold several objects.
    ///
    /// # Errors
    /// The first error in the document, with its position.
    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError>;

    /// Propagates the detectors' restrictions to dependent units, such as relationships. It only tightens markings.
    ///
    /// # Errors
    /// Fails if a merged marking exceeds its size limits.
    fn restrict_dependents(&self, _object: &mut CtiObject) -> Result<(), ParseError> {
        Ok(())
    }

    /// Whether the parser itself marks fields that have no [schema](Format::schema) role. If not (the default), they are not
    /// shared.
    fn handles_unknown_fields(&self) -> bool {
        false
    }

    /// The indices of a unit's unknown fields, which are not shared outside the hub's own organisation.
    fn unknown_fields(&self, unit: &Unit) -> Vec<usize> {
        if self.handles_unknown_fields() {
            return Vec::new();
        }
        let fields = unit.attributes.iter().enumerate();
        fields.filter(|(_, field)| self.schema().roles(unit, field).is_empty()).map(|(at, _)| at).collect()
    }

    /// Whether a [restriction](crate::signs) written in this unit covers the whole document, as one in a disclaimer does.
    fn speaks_for_document(&self, _unit: &Unit) -> bool {
        false
    }

    /// Rebuilds the native document from a view: the whole one from a full copy, else what was disclosed.
    ///
    /// # Errors
    /// Fails if the view does not form a valid document of this format.
    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError>;

    /// What [`Format::rebuild`] cannot carry over from this view. By default nothing.
    fn losses(&self, _view: &VerifiedView) -> Vec<Loss> {
        Vec::new()
    }

    /// The roles of this format's fields. By default there are none: nothing is indexed, and any redaction removes all fields.
    fn schema(&self) -> &dyn Schema {
        &NoRoles
    }

    /// Checks that [`Format::rebuild`] would succeed. Formats with large objects override this to save memory.
    ///
    /// # Errors
    /// As [`Format::rebuild`].
    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        self.rebuild(view).map(drop)
    }

    /// Turns a decoded file into the document that is parsed. By default it is left as it is.
    ///
    /// # Errors
    /// Fails if the file is not of this format.
    fn normalise(&self, text: Vec<u8>, _hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        Ok(NormalisedDocument { document: text, ..Default::default() })
    }

    /// Identity, version and label of each object of a normalised document, in order.
    ///
    /// # Errors
    /// As [`Format::normalise`].
    fn summarise(&self, document: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        let objects = self.parse_all(document).map_err(|error| IntakeError::new(error.to_string(), AT_THE_SOURCE))?;
        let summary = |ParsedObject { object, .. }| IntakeSummary {
            uuid: Some(object.uuid),
            timestamp: Some(object.version.0),
            digest: None,
            label: match (object.marking.held, object.marking.tlp_is_default) {
                (Some(_), _) => StatedLabel::Unreadable,
                (None, true) => StatedLabel::Absent,
                (None, false) => StatedLabel::Tag(object.marking.tlp),
            },
            distribution: None,
        };
        Ok(objects.into_iter().map(summary).collect())
    }

    /// Applies one amendment to each object of a document, in the order of [`Format::summarise`].
    ///
    /// # Errors
    /// The default implementation fails if an amendment sets a label or distribution.
    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        if amendments.iter().any(|amendment| amendment.label.is_some() || amendment.distribution.is_some()) {
            return Err(IntakeError::new("documents of this format cannot be labelled here", AT_THE_SOURCE));
        }
        Ok(document)
    }

    /// Applies a reviewer's correction to a single-object document, producing its next version.
    ///
    /// # Errors
    /// Fails if the source must make the correction. On [`CorrectionError::Unsupported`] (the default), the hub stores it separately.
    fn correct(&self, _native: &[u8], _correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        Err(CorrectionError::Unsupported)
    }

    /// Splits a document into one per object, keyed by [`CtiObject::native_digest`], because the review queue stores each
    /// separately.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        Ok(BTreeMap::from([(self.parse(native)?.native_digest, native)]))
    }

    /// An empty version that supersedes an earlier one at hubs that may see nothing of the new version. By default it is a
    /// container without fields, which obligations do not change.
    ///
    /// # Errors
    /// As [`Format::parse`].
    fn superseded(&self, uuid: ObjectUuid, version: ObjectVersion, marking: &Marking) -> Result<CtiObject, ParseError> {
        let container = Unit { uuid: Some(uuid), ..new_unit(UnitKind::Container, "superseded", marking) };
        let object =
            new_intelligence_object(self.media_type(), uuid, version, marking.clone(), vec![container].into(), &[]);
        Ok(CtiObject { native_digest: NATIVE.digest(&[b"superseded", &uuid.0, &version.0.to_be_bytes()]), ..object })
    }

    /// Parses a document of exactly one object and drops the warnings.
    ///
    /// # Errors
    /// As [`Format::parse_all`]; [`ParseError::Several`] for more or fewer than one.
    fn parse(&self, native: &[u8]) -> Result<CtiObject, ParseError> {
        self.parse_one(native).map(|parsed| parsed.object)
    }

    /// Parses a document of exactly one object.
    ///
    /// # Errors
    /// As [`Format::parse`].
    fn parse_one(&self, native: &[u8]) -> Result<ParsedObject, ParseError> {
        let [one] =
            <[ParsedObject; 1]>::try_from(self.parse_all(native)?).map_err(|all| ParseError::Several(all.len()))?;
        Ok(one)
    }
}

/// `misp` for `application/vnd.misp.event+json`, `stix` for `application/stix+json`.
pub fn short_name(media_type: &str) -> &str {
    let subtype = media_type.split_once('/').map_or(media_type, |(_, subtype)| subtype);
    subtype.split(['.', '+', ';']).find(|word| !["vnd", "cresset"].contains(word)).unwrap_or(subtype)
}

/// An intelligence object without a named source, parsed from the document `native`.
pub(crate) fn new_intelligence_object(
    media_type: &str,
    uuid: ObjectUuid,
    version: ObjectVersion,
    marking: Marking,
    units: Units,
    native: &[u8],
) -> CtiObject {
    let media_type = media_type.to_owned();
    let native_digest = NATIVE.digest(&[native]);
    CtiObject { uuid, version, media_type, kind: ObjectKind::Intelligence, source: None, marking, units, native_digest }
}

/// A unit without a UUID or fields.
pub(crate) fn new_unit(kind: UnitKind, type_name: &str, marking: &Marking) -> Unit {
    Unit { kind, type_name: type_name.to_owned(), uuid: None, marking: marking.clone(), attributes: Vec::new() }
}

pub(crate) fn check_media_type(view: &VerifiedView, expected: &str) -> Result<(), RebuildError> {
    let found = &view.share().media_type;
    if found == expected { Ok(()) } else { Err(RebuildError::MediaType(found.clone())) }
}

const AT_THE_SOURCE: &str = "correct it at the source and export it again";

/// A parsed object, with warnings for its publisher.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedObject {
    pub object: CtiObject,
    /// The warnings, in document order.
    pub warnings: Vec<Warning>,
}

/// [`Format::split`] for a sequence of JSON documents.
pub(crate) fn split_json_sequence(native: &[u8]) -> Result<BTreeMap<[u8; 32], &[u8]>, ParseError> {
    let texts = json::parse_sequence(native)?.map(|document| document.map(|document| document.raw.as_bytes()));
    texts.map(|text| Ok(text.map(|text| (NATIVE.digest(&[text]), text))?)).collect()
}

/// A reviewer's correction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Correction {
    /// Sets the event's TLP if its label is missing or unreadable. Readable labels still apply.
    Label(Tlp),
    /// Sets the role of the identifiers in some elements, unless it is already stated.
    Role {
        /// UUIDs of attributes, objects, reports or other elements. The event's UUID selects its own texts.
        elements: BTreeSet<ObjectUuid>,
        /// The role to assign.
        role: IdentifierRole,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorrectedDocument {
    pub native: Vec<u8>,
    /// Instructions for making the same change at the source, so that later versions include it.
    pub at_the_source: String,
}

/// Why a correction has to be made at the source.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CorrectionError {
    /// The document does not parse.
    #[error("invalid JSON")]
    Json(#[from] JsonError),
    /// The event has a valid label, which cannot be overridden.
    #[error("the event already has a valid label; change it at the source")]
    Labelled,
    /// No label but TLP:RED can replace several unreadable ones.
    #[error("several labels cannot be read: `{0}`; replace each at the source")]
    SeveralLabels(String),
    /// The element is missing or its UUID is not unique.
    #[error("the event has no element with that uuid, or more than one")]
    NoElement,
    /// The element cannot have tags.
    #[error("no tag can be added there; add it at the source")]
    NoTags,
    /// The event has no timestamp from which to derive the next version.
    #[error("the event has no usable `timestamp`, so no later version can be created; correct it at the source")]
    NoVersion,
    /// The role `unknown` is not a valid correction.
    #[error("say whose identifier it is: the attacker's, a victim's or a bystander's")]
    NoRole,
    /// The format does not support corrections.
    #[error("documents of this format cannot be corrected here; correct it at the source")]
    Unsupported,
}

/// Continues the advice on replacing an unclear label. Without it, an author who follows that advice would drop these tags.
pub(crate) fn format_kept_tags_advice(kept: &BTreeSet<&str>) -> String {
    kept.iter().map(|tag| [", and add the tag `", tag, "`"].concat()).collect()
}
