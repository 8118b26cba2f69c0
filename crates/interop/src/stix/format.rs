//! STIX 2.1 and 2.0 as a format. A bundle, a TAXII envelope, a list of objects or a single one is one object of the hub.

use std::collections::BTreeMap;

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::cti::{CtiObject, ObjectKind};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use super::document::{Document, OBJECTS};
use super::schema::StixSchema;
use super::shown::{self, Defaults};
use super::survey::Survey;
use super::{intake, references, units};
use crate::correction::{CorrectError, Corrected, Correction};
use crate::format::{Format, Loss, ParseError, Parsed, RebuildError};
use crate::intake::{Amendment, Context, IntakeError, Normalised, Sample, Summary};
use crate::json::{self, Value};

/// Media type of STIX documents of both versions.
pub const STIX_MEDIA_TYPE: &str = "application/stix+json";

/// The STIX format.
#[derive(Clone, Copy, Debug, Default)]
pub struct StixFormat;

impl Format for StixFormat {
    fn media_type(&self) -> &'static str {
        STIX_MEDIA_TYPE
    }

    fn recognises(&self, sample: &Sample<'_>) -> bool {
        let has_id = sample.text_of("id").is_some_and(|id| id.contains("--"));
        match sample.text_of("type") {
            Some(type_name) => type_name == "bundle" || has_id,
            None => sample.has(OBJECTS) || sample.has("x_cresset"),
        }
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<Parsed>, ParseError> {
        json::parse_sequence(native)?.map(|document| parse(&document?)).collect()
    }

    fn restrict_dependents(&self, object: &mut CtiObject) -> Result<(), ParseError> {
        references::restrict(&mut object.units)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        check_format(view).and_then(|()| shown::rebuild(view))
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        if view.is_full() {
            return Vec::new();
        }
        let invalid = shown::each_object(view, Defaults::Implied, |_, _| {}).unwrap_or_default();
        [invalid, json::generalised_losses(view.units())].concat()
    }

    fn schema(&self) -> &dyn Schema {
        &StixSchema
    }

    fn normalise(&self, text: Vec<u8>, hub: &Context<'_>) -> Result<Normalised, IntakeError> {
        intake::normalise(&text, hub.secret)
    }

    fn summarise(&self, document: &[u8]) -> Result<Vec<Summary>, IntakeError> {
        intake::summarise(document)
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        intake::amend(&document, amendments)
    }

    fn correct(&self, native: &[u8], correction: &Correction) -> Result<Corrected, CorrectError> {
        intake::correct(native, correction)
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        let texts = json::parse_sequence(native)?.map(|document| document.map(|document| document.raw.as_bytes()));
        texts.map(|text| Ok(text.map(|text| (NATIVE.digest(&[text]), text))?)).collect()
    }
}

fn parse(value: &Value<'_>) -> Result<Parsed, ParseError> {
    let document = Document::of(value)?;
    let (uuid, survey) = (document.uuid(intake::NO_SECRET), Survey::of(&document)?);
    let (mut units, source) = units::cut(&document, uuid, &survey)?;
    references::restrict(&mut units)?;
    let object = CtiObject {
        uuid,
        version: ObjectVersion(document.version().or_else(|| Some(document.modified()? / 1_000)).unwrap_or_default()),
        media_type: STIX_MEDIA_TYPE.to_owned(),
        kind: ObjectKind::Intelligence,
        source,
        marking: survey.widest,
        units,
        native_digest: NATIVE.digest(&[value.raw.as_bytes()]),
    };
    Ok(Parsed { object, warnings: survey.warnings })
}

fn check_format(view: &VerifiedView) -> Result<(), RebuildError> {
    match view.share().media_type.as_str() {
        STIX_MEDIA_TYPE => Ok(()),
        other => Err(RebuildError::MediaType(other.to_owned())),
    }
}

#[cfg(test)]
pub(crate) mod tests;
