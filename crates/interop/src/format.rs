//! What every format offers.

use std::collections::BTreeMap;

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{NoRoles, Schema};
use cresset_protocol::object::view::VerifiedView;

use crate::correction::{CorrectError, Corrected, Correction};
pub use crate::error::{Loss, ParseError, RebuildError};
use crate::intake::{Amendment, Context, IntakeError, Normalised, Sample, StatedLabel, Summary};
pub use crate::warning::Warning;

/// Media type of a batch of IntelMQ events.
pub const INTELMQ_MEDIA_TYPE: &str = "application/vnd.cresset.intelmq+json";

/// Which transfers may carry the objects of a format out of their consortium.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransferScope {
    /// None: they hold keys, or mean something only between members.
    Nowhere,
    /// Only those to an isolated network of the hub's own organisation.
    AirGaps,
    /// Bridges too.
    Anywhere,
}

/// What the objects of a format are to those who read the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Category {
    /// They are listed, searched, counted and exported.
    Content,
    /// They only refer to another object, as receipts and sightings do, and are shown with that object.
    Reference,
    /// Hubs exchange them for a service of their own. Only a reader that asks for their format sees them.
    Internal,
}

/// A native format. Register it with [`Formats::with`](crate::Formats::with).
pub trait Format {
    /// Media type of its documents, as a PUBLISH names it.
    fn media_type(&self) -> &'static str;

    /// The name that `--format` takes. By default the [`short_name`] of its media type.
    fn name(&self) -> &'static str {
        short_name(self.media_type())
    }

    /// What its objects are to readers. By default they are content.
    fn category(&self) -> Category {
        Category::Content
    }

    /// Whether a file is meant to be of this format. Judge by shape, not validity: an invalid file then gets this format's error.
    fn recognises(&self, _sample: &Sample<'_>) -> bool {
        false
    }

    /// Whether [`Format::normalise`] takes several documents that follow each other, so that many files fit in one request.
    fn takes_sequence(&self) -> bool {
        false
    }

    /// Puts a file that has no identity of its own into a document with this title, and says whether it did. By default a file is
    /// the document.
    ///
    /// # Errors
    /// A file that the format cannot hold.
    fn wrap(&self, file: Vec<u8>, _title: &str) -> Result<(Vec<u8>, bool), IntakeError> {
        Ok((file, false))
    }

    /// The file in a rebuilt document of a format that [wraps](Format::wrap) files: empty if it is withheld. `None` in other formats.
    fn file_in(&self, _document: &serde_json::Value) -> Option<Vec<u8>> {
        None
    }

    /// Whether a hub keeps an object that is under embargo, and releases it when that ends. By default it must be published again.
    fn waits_for_embargo(&self) -> bool {
        false
    }

    /// Whether a changed object gets a later version. By default it does; else its version says nothing about its content.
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
    /// The first fault of the document, with its place.
    fn parse_all(&self, native: &[u8]) -> Result<Vec<Parsed>, ParseError>;

    /// Passes on what the detectors have restricted in a parsed object to the units that depend on it, such as relationships. It only
    /// tightens markings.
    ///
    /// # Errors
    /// Markings that grow beyond their limits.
    fn restrict_dependents(&self, _object: &mut CtiObject) -> Result<(), ParseError> {
        Ok(())
    }

    /// Whether the parser has decided who gets the fields that have no role in the [schema](Format::schema). By default it has not,
    /// and they stay with the own organisation.
    fn handles_unknown_fields(&self) -> bool {
        false
    }

    /// The positions of the fields of a unit that stay with the own organisation, because the format does not know what they mean.
    fn unknown_fields(&self, unit: &Unit) -> Vec<usize> {
        if self.handles_unknown_fields() {
            return Vec::new();
        }
        let fields = unit.attributes.iter().enumerate();
        fields.filter(|(_, field)| self.schema().roles(unit, field).is_empty()).map(|(at, _)| at).collect()
    }

    /// Whether the [signs](crate::signs) in a unit are about the whole document, as those in a header or a disclaimer are.
    fn speaks_for_document(&self, _unit: &Unit) -> bool {
        false
    }

    /// Rebuilds the native document from a view: the whole one from a full copy, else what was disclosed.
    ///
    /// # Errors
    /// A view that makes no document of this format.
    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError>;

    /// What [`Format::rebuild`] cannot carry over from this view.
    fn losses(&self, view: &VerifiedView) -> Vec<Loss>;

    /// What its fields mean. By default none has a role: nothing is indexed, and an obligation leaves nothing.
    fn schema(&self) -> &dyn Schema {
        &NoRoles
    }

    /// Makes sure that [`Format::rebuild`] gives a document back. A format with large objects does so in little memory.
    ///
    /// # Errors
    /// As [`Format::rebuild`].
    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        self.rebuild(view).map(drop)
    }

    /// Turns a decoded file into the document that is parsed. By default it is left as it is.
    ///
    /// # Errors
    /// A file that is not of this format.
    fn normalise(&self, text: Vec<u8>, _hub: &Context<'_>) -> Result<Normalised, IntakeError> {
        Ok(Normalised { document: text, lacks_timestamp: false })
    }

    /// Identity, version and label of each object of a normalised document, in order.
    ///
    /// # Errors
    /// As [`Format::normalise`].
    fn summarise(&self, document: &[u8]) -> Result<Vec<Summary>, IntakeError> {
        let objects = self.parse_all(document).map_err(|error| IntakeError::new(error.to_string(), AT_THE_SOURCE))?;
        let summary = |Parsed { object, .. }| Summary {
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

    /// Writes what the operator or the hub adds into the objects of a document, in the order of [`Format::summarise`].
    ///
    /// # Errors
    /// By default any label or distribution.
    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        if amendments.iter().any(|amendment| amendment.label.is_some() || amendment.distribution.is_some()) {
            return Err(IntakeError::new("documents of this format cannot be labelled here", AT_THE_SOURCE));
        }
        Ok(document)
    }

    /// Writes a reviewer's answer into a document of one object, as its next version.
    ///
    /// # Errors
    /// Anything that has to be decided at the source. By default [`CorrectError::Unsupported`]: the hub then keeps the answer itself.
    fn correct(&self, _native: &[u8], _correction: &Correction) -> Result<Corrected, CorrectError> {
        Err(CorrectError::Unsupported)
    }

    /// A document that holds the object, for each object in this one, by its [`CtiObject::native_digest`]. A format whose documents
    /// can hold several objects cuts them apart: the review queue keeps each by itself.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        Ok(BTreeMap::from([(self.parse(native)?.native_digest, native)]))
    }

    /// An empty version of an object, for hubs that hold an earlier one and get nothing of the newest. By default it is a
    /// container without fields, which every obligation leaves as it is.
    ///
    /// # Errors
    /// As [`Format::parse`].
    fn superseded(&self, uuid: ObjectUuid, version: ObjectVersion, marking: &Marking) -> Result<CtiObject, ParseError> {
        let container = Unit {
            kind: UnitKind::Container,
            type_name: "superseded".to_owned(),
            uuid: Some(uuid),
            marking: marking.clone(),
            attributes: Vec::new(),
        };
        Ok(CtiObject {
            uuid,
            version,
            media_type: self.media_type().to_owned(),
            kind: ObjectKind::Intelligence,
            source: None,
            marking: marking.clone(),
            units: vec![container].into(),
            native_digest: NATIVE.digest(&[b"superseded", &uuid.0, &version.0.to_be_bytes()]),
        })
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
    fn parse_one(&self, native: &[u8]) -> Result<Parsed, ParseError> {
        let [one] = <[Parsed; 1]>::try_from(self.parse_all(native)?).map_err(|all| ParseError::Several(all.len()))?;
        Ok(one)
    }
}

/// `misp` for `application/vnd.misp.event+json`, `stix` for `application/stix+json`.
pub fn short_name(media_type: &str) -> &str {
    let subtype = media_type.split_once('/').map_or(media_type, |(_, subtype)| subtype);
    subtype.split(['.', '+', ';']).find(|word| !["vnd", "cresset"].contains(word)).unwrap_or(subtype)
}

/// Refuses a view of another format.
pub(crate) fn check_media_type(view: &VerifiedView, expected: &str) -> Result<(), RebuildError> {
    let found = &view.share().media_type;
    if found == expected { Ok(()) } else { Err(RebuildError::MediaType(found.clone())) }
}

const AT_THE_SOURCE: &str = "correct it at the source and export it again";

/// An object with what its owner should look at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parsed {
    /// The object.
    pub object: CtiObject,
    /// In document order.
    pub warnings: Vec<Warning>,
}
