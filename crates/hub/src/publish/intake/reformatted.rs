//! Recognises a resubmitted version whose file differs only in formatting.

use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::units::Units;

use super::normalise;
use crate::catalog::ownership::own_versions;
use crate::catalog::stored_view;
use crate::publish::{PublishError, Publisher, read_single_object};

/// Maximum units for rebuilding a stored copy for comparison, which takes many times its size in memory.
const REBUILT_UNITS_MAX: usize = 20_000;

/// Reuses the stored copy's digest if the object differs only in formatting or normalisation, so that it is not rejected as
/// different content. Returns whether the digest changed.
pub(in crate::publish) fn adopt_stored_digest(
    service: &Publisher,
    object: &mut CtiObject,
) -> Result<bool, PublishError> {
    let stored = own_versions(&service.catalog, &object.uuid)?
        .into_iter()
        .rfind(|record| record.object.version == object.version);
    // A copy that cannot be read is reported when its seed is needed.
    let Some(Ok(Some(view))) = stored.map(|record| stored_view::open(&service.catalog, &record.object)) else {
        return Ok(false);
    };
    let Some(digest) = view.native_digest().filter(|digest| **digest != object.native_digest) else { return Ok(false) };

    let is_same_when_normalised = || {
        let format = service.catalog.formats.get(&object.media_type).ok()?;
        let document = normalise::normalise(service, format, format.rebuild(&view).ok()?).ok()?;
        Some(are_equal(&read_single_object(service, format, &document).ok()?.units, &object.units))
    };

    let is_same = are_equal(view.units(), &object.units)
        || (view.units().len() <= REBUILT_UNITS_MAX && is_same_when_normalised() == Some(true));
    if is_same {
        object.native_digest = *digest;
    }
    Ok(is_same)
}

fn are_equal(one: &Units, other: &Units) -> bool {
    one.len() == other.len() && one.iter().zip(other.iter()).all(|(one, other)| *one == *other)
}
