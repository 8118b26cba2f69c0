//! The two steps that mark a parsed object of any format.

use cresset_interop::{Format, ParsedObject, Warning};
use cresset_policy::Engine;
use cresset_policy::detectors::RepeatedValue;

use super::{PublishError, Publisher};
use crate::review::RememberedAnswers;

/// Applies the source's default label, and any restrictions that the object's text indicates.
pub(super) fn apply_labels(
    engine: &Engine,
    format: &dyn Format,
    answers: &RememberedAnswers,
    parsed: &mut ParsedObject,
) -> Result<(), PublishError> {
    engine.label(&mut parsed.object);
    answers.apply_signs(format, parsed).map_err(PublishError::Parse)
}

/// Runs the detectors, which split units.
pub(super) fn apply_detectors(
    service: &Publisher,
    format: &dyn Format,
    answers: &RememberedAnswers,
    parsed: &mut ParsedObject,
) -> Result<(), PublishError> {
    let repeats = service.detectors.examine_in(format.schema(), &mut parsed.object)?;
    answers.apply_roles(format, &mut parsed.object);
    parsed.warnings.extend(repeats.listed.into_iter().map(|RepeatedValue { unit, type_name, source, restriction }| {
        Warning::Repeats { unit, type_name, source_unit: source, restriction }
    }));
    parsed.warnings.extend((repeats.further > 0).then_some(Warning::MoreRepeats(repeats.further)));
    Ok(())
}
