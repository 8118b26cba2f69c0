//! Recognises a resubmitted version whose file differs only in formatting.

use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::normalise;
use crate::catalog::ownership::load_own_versions;
use crate::publish::{PublishError, Publisher, parse_and_mark_single_object};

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

    let is_same = are_units_equal(view.units(), &object.units)
        || reparse_stored_units(service, &view, &object.media_type)
            .is_some_and(|units| are_units_equal(&units, &object.units));
    if is_same {
        object.native_digest = *digest;
    }
    Ok(is_same)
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
