//! STIX 2.1 and 2.0 as a format. A bundle, a TAXII envelope, a list of objects or a single one is one object of the hub.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::cti::{CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::document::{OBJECTS, StixDocument};
use super::lattice::{add_limits, common_restrictions, merge_strictest, restricting_tlp};
use super::marking_analysis::MarkingAnalysis;
use super::rebuild::{self, DefaultTlpMode};
use super::schema::{self, StixSchema};
use super::stored::{OutsideObjects, StoredDependencies};
use super::{intake, references, skipped, units};
use crate::formats::correction::{CorrectedDocument, Correction, CorrectionError};
use crate::formats::format::{
    Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope, Warning, check_media_type,
    new_intelligence_object, split_json_sequence,
};
use crate::formats::intake::{Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument};
use crate::values::json::{self, Value};

/// Media type of STIX documents of both versions.
pub const STIX_MEDIA_TYPE: &str = "application/stix+json";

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
        schema::unknown_field_positions(unit)
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        self.parse_with(native, &StoredDependencies::default())
    }

    fn restrict_dependents(&self, object: &mut CtiObject) -> Result<(), ParseError> {
        references::restrict_dependent_units(&mut object.units)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        check_media_type(view, STIX_MEDIA_TYPE).and_then(|()| rebuild::rebuild(view))
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        if view.is_full() {
            return Vec::new();
        }
        let invalid =
            rebuild::rebuild_and_visit_valid_objects(view, DefaultTlpMode::Implied, |_, _| {}).unwrap_or_default();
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
        intake::apply_correction(native, correction)
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        split_json_sequence(native)
    }
}

impl StixFormat {
    /// As [`Format::parse_all`], for documents whose objects are related to stored ones. The result does not depend on the order of those.
    ///
    /// # Errors
    /// As [`Format::parse_all`].
    pub fn parse_with(&self, native: &[u8], stored: &StoredDependencies) -> Result<Vec<ParsedObject>, ParseError> {
        json::parse_sequence(native)?.map(|document| parse_document(&document?, stored)).collect()
    }

    /// Spreads restrictions that were added after parsing, for example to a detected victim, to related STIX objects.
    /// This is [`Format::restrict_dependents`] for the results of [`StixFormat::parse_with`], but it also reaches
    /// referenced objects without a label, and follows references through the hub's `stored` objects. `native` is the
    /// original JSON of the documents in `parsed`, whose markings (handling rules) are tightened in place.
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
            let document = StixDocument::from_json(&value)?;
            let outside = OutsideObjects::from_header_and_stored(&document, stored)?;

            // With nothing restricted and no related object, there is nothing to inherit, so skip the analysis.
            if outside.objects.is_empty() && object.units.markings().all(|marking| restricting_tlp(marking).is_none()) {
                references::restrict_dependent_units(&mut object.units)?;
                continue;
            }

            // Analyse the document again, now with the markings that its objects have gained since parsing.
            let main_units = object.units.iter().filter(|unit| references::read_own_id(unit).is_some());
            let current_markings: Vec<Marking> = main_units.map(|unit| unit.marking.clone()).collect();
            let analysis = MarkingAnalysis::from_document(&document, &outside, &current_markings)?;

            // Tighten the objects that inherit a TLP, tell the publisher, and then tighten whatever refers to them.
            apply_inherited_tlp(&mut object.units, &analysis);
            let is_new = |warning: &&Warning| {
                matches!(warning, Warning::NamedByRestricted { .. }) && !warnings.contains(warning)
            };
            let new_warnings: Vec<Warning> = analysis.warnings.iter().filter(is_new).cloned().collect();
            warnings.extend(new_warnings);
            propagate_restrictions(&mut object.units, outside, &analysis)?;
        }
        Ok(())
    }
}

/// Raises the TLP of each object that inherits AMBER or stricter from the objects that refer to it.
fn apply_inherited_tlp(units: &mut Units, analysis: &MarkingAnalysis<'_>) {
    // The units that hold an object's id are in the same order as the analysed objects.
    let mut objects = analysis.own_objects().iter();
    units.change(|unit| {
        if references::read_own_id(unit).is_some()
            && let Some(object) = objects.next()
            && object.floor >= Some(Tlp::Amber)
        {
            unit.marking = add_limits(&unit.marking, HandlingRules::new(object.marking.tlp));
        }
    });
}

fn parse_document(value: &Value<'_>, stored: &StoredDependencies) -> Result<ParsedObject, ParseError> {
    let document = StixDocument::from_json(value)?;
    let outside = OutsideObjects::from_header_and_stored(&document, stored)?;
    let uuid = document.read_or_derive_uuid(intake::NO_SECRET);

    let analysis = MarkingAnalysis::from_document(&document, &outside, &[])?;
    let (mut units, source) = units::split_document(&document, uuid, &analysis)?;
    propagate_restrictions(&mut units, outside, &analysis)?;
    let marking = if analysis.outside_objects().is_empty() {
        analysis.widest
    } else {
        apply_common_restrictions_to_units(&mut units, analysis.widest)
    };

    let version = ObjectVersion(
        document.read_or_derive_version().or_else(|| Some(document.latest_modified_ms()? / 1_000)).unwrap_or_default(),
    );
    let mut object = new_intelligence_object(STIX_MEDIA_TYPE, uuid, version, marking, units, value.raw.as_bytes());
    object.source = source;
    Ok(ParsedObject { object, warnings: [skipped::skipped_object_warnings(&document), analysis.warnings].concat() })
}

/// Passes restrictions along the references of a document's units, and of the objects outside it.
fn propagate_restrictions(
    units: &mut Units,
    outside: OutsideObjects<'_>,
    analysis: &MarkingAnalysis<'_>,
) -> Result<(), ParseError> {
    if outside.objects.is_empty() {
        return references::restrict_dependent_units(units);
    }
    let own_count = units.len();
    units.extend(units::split_outside_objects(
        outside.objects.into_iter().map(|object| object.value).collect(),
        analysis,
    )?);
    references::restrict_dependent_units(units)?;
    *units = std::mem::take(units).into_iter().take(own_count).collect();
    Ok(())
}

/// If outside objects restrict all of a document's content, also restricts its container and definitions.
fn apply_common_restrictions_to_units(units: &mut Units, marking: Marking) -> Marking {
    let content = units.of_kind(UnitKind::Object).map(|unit| unit.marking.clone());
    let Some(common) = content.reduce(|all, marking| common_restrictions(&all, &marking)) else { return marking };
    if restricting_tlp(&common) <= restricting_tlp(&marking) {
        return marking;
    }
    units.change(|unit| unit.marking = merge_strictest(&unit.marking, &common));
    merge_strictest(&marking, &common)
}
