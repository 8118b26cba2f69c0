//! Runs the detectors over an object, and adds generalised forms of its sensitive identifiers.
//!
//! Generalised forms must be added before the attribute tree commits to the object.

use std::mem::take;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::{CoarserForm, address_of};
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{NoRoles, Schema, UnitRole};
use cresset_protocol::object::units::Units;

use super::field::{FileTexts, decode_text, find_indicator_or_proposal_value};
use super::known_roles::KnownRoles;
use super::object_kind::classify_object;
use super::repeats::{RestrictedValues, Restriction};
use super::role_detector::RoleDetector;
use super::split::{MarkedUnit, RoleTags, UnitSplitter};
use super::{DetectorError, Detectors, RepeatedValue, RepeatedValueReport, refuse_classified, refuse_classified_file};

impl Detectors {
    /// Scans a newly parsed object for sensitive content, and tightens the restrictions (markings) of its units, the
    /// parts that can be shared separately. For example, a comment that quotes a secret address becomes a unit of its
    /// own, as restricted as that address. Identifiers of anyone but attackers also get coarser forms, such as a network
    /// for an address. Returns the units that were restricted because they repeat a restricted value.
    ///
    /// # Errors
    /// The object contains a classification mark, or too many restricted values.
    pub fn examine_in(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
    ) -> Result<RepeatedValueReport, DetectorError> {
        self.examine_with_files(schema, object, &FileTexts::new())
    }

    /// Like [`Self::examine_in`], and judges each field that carries one of the `files` by the text in it too.
    ///
    /// # Errors
    /// As [`Self::examine_in`].
    pub fn examine_with_files(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
        files: &FileTexts,
    ) -> Result<RepeatedValueReport, DetectorError> {
        // Officially classified material must not be shared at all.
        refuse_classified(&object.units)?;
        files.values().try_for_each(|text| refuse_classified_file(text))?;
        object.kind = classify_object(schema, object, &self.sources);

        // A unit can depend on any other, so first gather what the whole object says about its values:
        // which are restricted, and whose they are (their role: an attacker's or a victim's, say).
        let known = KnownRoles::new(schema, &object.units, &self.assets);
        let restricted =
            RestrictedValues::from_object(schema, object, &known).map_err(|_| DetectorError::TooManyIdentifiers)?;
        let role_tags = RoleTags::from_units(schema, &object.units);

        // Rebuilding units is costly, so skip the leading ones that need no change.
        let detector = RoleDetector { schema, assets: &self.assets, known: &known, files };
        let dry_run = UnitSplitter::new(detector, &restricted, &role_tags);
        let unchanged = object
            .units
            .iter()
            .take_while(|unit| !needs_coarser_forms(unit) && dry_run.needs_no_marking_or_split(unit))
            .count();
        if unchanged == object.units.len() {
            return Ok(RepeatedValueReport::default());
        }

        // Now do it for real. `known` borrows the units, which are about to change, so it needs its own copy.
        let known = known.into_owned();
        let detector = RoleDetector { schema, assets: &self.assets, known: &known, files };
        let splitter = UnitSplitter::new(detector, &restricted, &role_tags);
        Ok(self.split_off_sensitive_fields(schema, object, unchanged, splitter))
    }

    /// The most protected role among the identifiers in the text of a file that no object carries.
    ///
    /// # Errors
    /// The text contains a classification mark.
    pub fn examine_file(&self, text: &str) -> Result<IdentifierRole, DetectorError> {
        refuse_classified_file(text)?;

        let units = Units::default();
        let known = KnownRoles::new(&NoRoles, &units, &self.assets);
        let detector = RoleDetector { schema: &NoRoles, assets: &self.assets, known: &known, files: &FileTexts::new() };
        Ok(detector.detect_role_in_lone_file(text))
    }

    /// Rebuilds the units of `object`, the parts that can be shared separately, so that each sensitive field gets a
    /// more restricted unit of its own. An indicator can then be shared even if its comment names a victim. The
    /// first `unchanged` units are known to need no change. Reports the units that repeat a value from a more
    /// restricted one.
    fn split_off_sensitive_fields(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
        unchanged: usize,
        mut splitter: UnitSplitter<'_>,
    ) -> RepeatedValueReport {
        let mut report = RepeatedValueReport::default();

        // Take all units out, and put the unchanged ones straight back. `new_positions` maps old indices to new
        // ones.
        let mut new_positions = Vec::from_iter(0..unchanged as u32);
        let mut old_units = take(&mut object.units).into_iter();
        object.units.extend(old_units.by_ref().take(unchanged));

        // One unit may become several, so remember where each old one now starts.
        for old_unit in old_units {
            new_positions.push(object.units.len() as u32);
            for marked in splitter.mark_and_split(old_unit) {
                self.append_and_report_unit(schema, object, marked, &mut report);
            }
        }

        // Splitting has shifted the units, and `source` still holds an old index.
        for repeat in &mut report.listed {
            repeat.source = new_positions.get(repeat.source as usize).copied().unwrap_or_default();
        }
        report
    }

    /// Appends a unit to `object`, with any coarser forms that it needs. Reports it if it repeats a restricted value.
    fn append_and_report_unit(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
        marked: MarkedUnit,
        report: &mut RepeatedValueReport,
    ) {
        let MarkedUnit { mut unit, repeats } = marked;
        if let Some((source, restriction)) = repeats {
            record_repeated_value(report, &unit, object.units.len() as u32, source, &restriction);
        }

        // Add less precise forms that can be shared instead, such as the network of a victim's address.
        if needs_coarser_forms(&unit) {
            add_coarser_forms(schema, &mut unit, &object.uuid, self);
        }
        object.units.push(unit);
    }
}

/// Reports that `unit`, at `position`, repeats a value of the unit at `source`. Only counts it if the list is full.
fn record_repeated_value(
    report: &mut RepeatedValueReport,
    unit: &Unit,
    position: u32,
    source: u32,
    restriction: &Restriction,
) {
    if report.listed.len() >= REPEATS_LISTED_MAX {
        report.further += 1;
        return;
    }

    let type_name = unit.type_name.clone();
    report.listed.push(RepeatedValue { unit: position, type_name, source, restriction: restriction.describe() });
}

fn needs_coarser_forms(unit: &Unit) -> bool {
    unit.marking.identifier_role > Some(IdentifierRole::Attacker)
}

const REPEATS_LISTED_MAX: usize = 20;

/// Adds generalised values to a unit: a network, mail domain or pseudonym for its main value, and the hour and day of each time.
fn add_coarser_forms(schema: &dyn Schema, unit: &mut Unit, object: &ObjectUuid, detectors: &Detectors) {
    let subject = find_indicator_or_proposal_value(schema, unit).map(|attribute| attribute.path.clone());
    let is_proposal = schema.unit_role(unit) == UnitRole::Proposal;

    for attribute in take(&mut unit.attributes) {
        let is_subject = subject.as_ref() == Some(&attribute.path);
        let mut forms = Vec::new();
        for form in CoarserForm::ALL {
            if is_form_suited_to_field(form, is_subject)
                // Proposals get no pseudonym: anyone could propose guesses and see which one matches the victim's.
                && !(form == CoarserForm::Pseudonym && is_proposal)
                && let Some(value) = generalise_value(form, &attribute, object, detectors)
            {
                forms.push(build_coarser_attribute(&attribute, form, value));
            }
        }

        unit.attributes.push(attribute);
        unit.attributes.extend(forms);
    }
}

/// Whether `form` suits a unit's main value (its subject), or one of its other fields.
fn is_form_suited_to_field(form: CoarserForm, is_subject: bool) -> bool {
    match form {
        // A date that is a unit's main value is a date of birth, which rounding to the hour or day would not hide.
        CoarserForm::Hour | CoarserForm::Day => !is_subject,
        _ => is_subject,
    }
}

fn generalise_value(
    form: CoarserForm,
    attribute: &Attribute,
    object: &ObjectUuid,
    detectors: &Detectors,
) -> Option<String> {
    let holder = || detectors.networks.holder(address_of(&attribute.value)?);
    match form {
        CoarserForm::AutonomousSystem => Some(format!("\"AS{}\"", holder()?.autonomous_system)),
        CoarserForm::Country => Some(format!("\"{}\"", holder()?.country)),
        CoarserForm::Pseudonym => {
            let identifier = decode_text(attribute).filter(|text| !text.is_empty())?;
            Some(format!("\"{}\"", detectors.pseudonyms.as_ref()?.derive_pseudonym(object, &identifier)))
        }
        _ => form.of(&attribute.value),
    }
}

fn build_coarser_attribute(attribute: &Attribute, form: CoarserForm, value: String) -> Attribute {
    Attribute { path: [attribute.path.as_slice(), &[PathStep::Coarser(form)]].concat(), value }
}
