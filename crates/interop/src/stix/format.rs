//! STIX 2.1 and 2.0 as a format. A bundle, a TAXII envelope, a list of objects or a single one is one object of the hub.

use std::collections::BTreeMap;

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::cti::{CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::document::{OBJECTS, StixDocument};
use super::lattice::{restriction, strictest, widest, with};
use super::schema::StixSchema;
use super::shown::{self, DefaultTlpMode};
use super::stored::{OutsideObjects, StoredDependencies};
use super::survey::MarkingAnalysis;
use super::{custom, intake, references, skipped, units};
use crate::correction::{CorrectedDocument, Correction, CorrectionError};
use crate::format::{
    Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope, Warning, check_media_type, new_object,
};
use crate::intake::{Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument};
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

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        let has_id = sample.text_of("id").is_some_and(|id| id.contains("--"));
        match sample.text_of("type") {
            Some(type_name) => type_name == "bundle" || has_id,
            None => sample.has(OBJECTS) || sample.has("x_cresset"),
        }
    }

    /// Extensions and well-known custom properties have no role, and travel with their object.
    fn handles_unknown_fields(&self) -> bool {
        true
    }

    fn unknown_fields(&self, unit: &Unit) -> Vec<usize> {
        custom::unknown_fields(unit)
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        self.parse_with(native, &StoredDependencies::default())
    }

    fn restrict_dependents(&self, object: &mut CtiObject) -> Result<(), ParseError> {
        references::restrict(&mut object.units)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        check_media_type(view, STIX_MEDIA_TYPE).and_then(|()| shown::rebuild(view))
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        if view.is_full() {
            return Vec::new();
        }
        let invalid = shown::each_object(view, DefaultTlpMode::Implied, |_, _| {}).unwrap_or_default();
        [invalid, json::generalised_losses(view.units())].concat()
    }

    fn schema(&self) -> &dyn Schema {
        &StixSchema
    }

    fn normalise(&self, text: Vec<u8>, hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        intake::normalise(&text, hub.secret)
    }

    fn summarise(&self, document: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        intake::summarise(document)
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        intake::amend(&document, amendments)
    }

    fn correct(&self, native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        intake::correct(native, correction)
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        let texts = json::parse_sequence(native)?.map(|document| document.map(|document| document.raw.as_bytes()));
        texts.map(|text| Ok(text.map(|text| (NATIVE.digest(&[text]), text))?)).collect()
    }
}

impl StixFormat {
    /// As [`Format::parse_all`], for documents whose objects are related to stored ones. The result does not depend on the order of those.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    pub fn parse_with(&self, native: &[u8], stored: &StoredDependencies) -> Result<Vec<ParsedObject>, ParseError> {
        json::parse_sequence(native)?.map(|document| parse(&document?, stored)).collect()
    }

    /// Like [`Format::restrict_dependents`], for the results of [`StixFormat::parse_with`]. Restrictions added since parsing also
    /// propagate to referenced unlabelled objects, and through stored objects.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    pub fn restrict_with(
        &self,
        native: &[u8],
        stored: &StoredDependencies,
        parsed: &mut [ParsedObject],
    ) -> Result<(), ParseError> {
        for (value, ParsedObject { object, warnings }) in json::parse_sequence(native)?.zip(parsed) {
            let value = value?;
            let document = StixDocument::of(&value)?;
            let outside = OutsideObjects::of(&document, stored)?;
            if outside.objects.is_empty() && object.units.markings().all(|marking| restriction(marking).is_none()) {
                references::restrict(&mut object.units)?;
                continue;
            }
            let main_units = object.units.iter().filter(|unit| references::own_id(unit).is_some());
            let survey =
                MarkingAnalysis::of(&document, &outside, &Vec::from_iter(main_units.map(|unit| unit.marking.clone())))?;
            let mut objects = survey.own().iter();
            object.units.change(|unit| {
                let facts = references::own_id(unit).and_then(|_| objects.next());
                if let Some(facts) = facts.filter(|facts| facts.floor >= Some(Tlp::Amber)) {
                    unit.marking = with(&unit.marking, HandlingRules::new(facts.marking.tlp));
                }
            });
            let is_new = |it: &&Warning| matches!(it, Warning::NamedByRestricted { .. }) && !warnings.contains(it);
            let new = Vec::from_iter(survey.warnings.iter().filter(is_new).cloned());
            warnings.extend(new);
            restrict_through(&mut object.units, outside, &survey)?;
        }
        Ok(())
    }
}

fn parse(value: &Value<'_>, stored: &StoredDependencies) -> Result<ParsedObject, ParseError> {
    let document = StixDocument::of(value)?;
    let outside = OutsideObjects::of(&document, stored)?;
    let uuid = document.uuid(intake::NO_SECRET);
    let survey = MarkingAnalysis::of(&document, &outside, &[])?;
    let (mut units, source) = units::cut(&document, uuid, &survey)?;
    restrict_through(&mut units, outside, &survey)?;
    let marking =
        if survey.outside().is_empty() { survey.widest } else { restrict_container(&mut units, survey.widest) };
    let version = ObjectVersion(document.version().or_else(|| Some(document.modified()? / 1_000)).unwrap_or_default());
    let mut object = new_object(STIX_MEDIA_TYPE, uuid, version, marking, units, value.raw.as_bytes());
    object.source = source;
    Ok(ParsedObject { object, warnings: [skipped::warnings(&document), survey.warnings].concat() })
}

/// Passes restrictions along the references of a document's units, and of the objects outside it.
fn restrict_through(
    units: &mut Units,
    outside: OutsideObjects<'_>,
    survey: &MarkingAnalysis<'_>,
) -> Result<(), ParseError> {
    if outside.objects.is_empty() {
        return references::restrict(units);
    }
    let own = units.len();
    units.extend(units::cut_outside(outside.objects.into_iter().map(|object| object.value).collect(), survey)?);
    references::restrict(units)?;
    *units = std::mem::take(units).into_iter().take(own).collect();
    Ok(())
}

/// If outside objects restrict all of a document's content, also restricts its container and definitions.
fn restrict_container(units: &mut Units, marking: Marking) -> Marking {
    let content = units.of_kind(UnitKind::Object).map(|unit| unit.marking.clone());
    let Some(common) = content.reduce(|all, marking| widest(&all, &marking)) else { return marking };
    if restriction(&common) <= restriction(&marking) {
        return marking;
    }
    units.change(|unit| unit.marking = strictest(&unit.marking, &common));
    strictest(&marking, &common)
}
