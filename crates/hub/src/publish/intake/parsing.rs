//! Parses a submitted document and marks its objects. A resubmitted version is recognised even if its formatting differs.

use cresset_interop::{Format, ParseError, ParsedObject};
use cresset_policy::Engine;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::{marking, normalise, related};
use crate::catalog::ownership::load_own_versions;
use crate::parallel;
use crate::publish::{PublishError, Publisher};
use crate::review::RememberedAnswers;

/// Parses a document (`native`) into objects, and gives each of their parts (units) a marking: the rules for who
/// may see it. Markings come from labels, source defaults, hints in text such as "do not share", and detectors of
/// sensitive data. Detectors split units, so unit numbers always refer to the result of this function.
pub(in crate::publish) fn parse_and_mark(
    service: &Publisher,
    engine: &Engine,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<Vec<ParsedObject>, PublishError> {
    // STIX documents also inherit markings from each other.
    if related::format_has_cross_document_dependencies(format) {
        return related::parse_and_mark_stix(service, engine, native, &[]);
    }

    // Mark the objects in parallel, with the answers that reviewers gave about them earlier.
    let objects = format.parse_all(native).map_err(PublishError::Parse)?;
    let with_answers = RememberedAnswers::load_and_assign_versions(&service.store, objects)?;
    let results = parallel::PUBLISH.map(with_answers, |(mut parsed, answers)| -> Result<_, PublishError> {
        let files = marking::apply_labels(engine, format, &answers, &mut parsed)?;
        marking::apply_detectors(service, format, &answers, &mut parsed, &files)?;
        Ok(parsed)
    });

    // Pass each restriction on to the units that depend on the restricted one.
    let mut marked = Vec::with_capacity(results.len());
    for result in results {
        let mut parsed = result?;
        format.restrict_dependents(&mut parsed.object).map_err(PublishError::Parse)?;
        marked.push(parsed);
    }
    Ok(marked)
}

/// Parses a single-object document and gives it the markings that it would get if published now.
pub fn parse_and_mark_single_object(
    service: &Publisher,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<CtiObject, PublishError> {
    Ok(parse_single_object_with_warnings(service, format, native)?.object)
}

/// Like [`parse_and_mark_single_object`], and also returns the warnings.
pub fn parse_single_object_with_warnings(
    service: &Publisher,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<ParsedObject, PublishError> {
    let mut objects = parse_and_mark(service, &service.policy.current_engine(), format, native)?;
    match (objects.pop(), objects.len()) {
        (Some(one), 0) => Ok(one),
        (one, others) => Err(PublishError::Parse(ParseError::Several(others + usize::from(one.is_some())))),
    }
}

/// Maximum units for rebuilding a stored copy for comparison, which takes many times its size in memory.
const REBUILT_UNITS_MAX: usize = 20_000;

/// Reuses the stored copy's digest if the object differs only in formatting or normalisation, so that it is not rejected as
/// different content. Returns whether the digest changed.
pub(in crate::publish) fn adopt_stored_digest(
    service: &Publisher,
    object: &mut CtiObject,
) -> Result<bool, PublishError> {
    let stored = load_own_versions(&service.catalog, &object.uuid)?
        .into_iter()
        .rfind(|record| record.object.version == object.version);
    // A copy that cannot be read is reported when its seed is needed.
    let Some(Ok(Some(view))) = stored.map(|record| service.catalog.open(&record.object)) else {
        return Ok(false);
    };
    let Some(digest) = view.native_digest().filter(|digest| **digest != object.native_digest) else { return Ok(false) };

    let is_same = has_units_of(service, object, &view);
    if is_same {
        object.native_digest = *digest;
    }
    Ok(is_same)
}

/// Whether an object has the content and markings of a stored copy, apart from formatting.
pub(in crate::publish) fn has_units_of(service: &Publisher, object: &CtiObject, copy: &VerifiedView) -> bool {
    are_units_equal(copy.units(), &object.units)
        || reparse_stored_units(service, copy, &object.media_type)
            .is_some_and(|units| are_units_equal(&units, &object.units))
}

/// The units that a stored copy would have if it were submitted now. `None` if it is too large, or that fails.
fn reparse_stored_units(service: &Publisher, view: &VerifiedView, media_type: &str) -> Option<Units> {
    if view.units().len() > REBUILT_UNITS_MAX {
        return None;
    }
    let format = service.catalog.formats.get(media_type).ok()?;
    let document = normalise::normalise(service, format, format.rebuild(view).ok()?).ok()?;
    Some(parse_and_mark_single_object(service, format, &document).ok()?.units)
}

fn are_units_equal(one: &Units, other: &Units) -> bool {
    one.len() == other.len() && one.iter().zip(other.iter()).all(|(one, other)| *one == *other)
}
