//! Runs the detectors over an object.

use std::mem::take;

use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::Schema;

use super::answers::RoleTags;
use super::cut::{MarkedUnit, UnitSplitter};
use super::known::KnownRoles;
use super::look::RoleDetector;
use super::repeats::RestrictedValues;
use super::{DetectorError, Detectors, RepeatedValue, RepeatedValueReport, coarser, information, refuse_classified};

impl Detectors {
    /// Marks the units of a newly parsed object, splits off fields that need a stricter marking, and adds coarser forms of
    /// non-attacker identifiers. Returns the units that were restricted because they repeat a restricted value.
    ///
    /// # Errors
    /// The object contains a classification mark, or too many restricted values.
    pub fn examine_in(
        &self,
        schema: &dyn Schema,
        object: &mut CtiObject,
    ) -> Result<RepeatedValueReport, DetectorError> {
        refuse_classified(&object.units)?;
        object.kind = information::kind_of(schema, object, &self.sources);
        let known = KnownRoles::of(schema, &object.units);
        let restricted = RestrictedValues::of(schema, object, &known).map_err(|_| DetectorError::TooManyIdentifiers)?;
        let answers = RoleTags::of(schema, &object.units);
        let reader =
            UnitSplitter::new(RoleDetector { schema, internal: &self.internal, known: &known }, &restricted, &answers);
        let is_unchanged = |unit: &Unit| !needs_coarser_forms(unit) && reader.leaves_unchanged(unit);
        let unchanged = object.units.iter().take_while(|unit| is_unchanged(unit)).count();
        if unchanged == object.units.len() {
            return Ok(RepeatedValueReport::default());
        }
        let known = known.detached();
        let mut cutter =
            UnitSplitter::new(RoleDetector { schema, internal: &self.internal, known: &known }, &restricted, &answers);
        let mut report = RepeatedValueReport::default();
        let mut positions = Vec::from_iter(0..unchanged as u32);
        let mut units = take(&mut object.units).into_iter();
        object.units.extend(units.by_ref().take(unchanged));
        for unit in units {
            positions.push(object.units.len() as u32);
            for MarkedUnit { mut unit, repeats } in cutter.cut(unit) {
                match repeats {
                    Some((source, restriction)) if report.listed.len() < REPEATS_LISTED_MAX => {
                        let position = object.units.len() as u32;
                        let type_name = unit.type_name.clone();
                        let restriction = restriction.describe();
                        report.listed.push(RepeatedValue { unit: position, type_name, source, restriction });
                    }
                    repeats => report.further += usize::from(repeats.is_some()),
                }
                if needs_coarser_forms(&unit) {
                    coarser::add(schema, &mut unit, &object.uuid, self);
                }
                object.units.push(unit);
            }
        }
        for repeat in &mut report.listed {
            repeat.source = positions.get(repeat.source as usize).copied().unwrap_or_default();
        }
        Ok(report)
    }
}

fn needs_coarser_forms(unit: &Unit) -> bool {
    unit.marking.identifier_role > Some(IdentifierRole::Attacker)
}

const REPEATS_LISTED_MAX: usize = 20;
