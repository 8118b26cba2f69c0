//! Keeps erased values and withdrawn content from being published again, whatever their format and whoever sends them.

use std::collections::HashMap;

use cresset_interop::FormatCategory;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use cresset_provenance::StoreError;

use super::{PlannedPublish, PublishError, Publisher, numbering};
use crate::order::PublishParameters;
use crate::review::{self, ReviewCandidate};
use crate::suppression::{ScreeningContext, SuppressionMatch};

/// Key prefix for local objects whose served version is less restricted than a rejected newer one.
pub(crate) const OUTDATED: &str = "suppression/outdated/";

/// Notes in each plan whether its object is on the suppression list. `user` is the operator who publishes, if any.
pub(super) fn screen(service: &Publisher, plans: &mut [PlannedPublish], user: Option<u32>) -> Result<(), PublishError> {
    screen_except(service, plans, user, &|_, _| Ok(false))
}

/// Says whether the content of a withdrawn version may be published again.
pub(crate) type SuppressionExemption<'a> = &'a dyn Fn(&ObjectUuid, ObjectVersion) -> Result<bool, StoreError>;

pub(super) fn screen_except(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    user: Option<u32>,
    is_exempt: SuppressionExemption<'_>,
) -> Result<(), PublishError> {
    let Some(mut screening) = service.suppressions.screening()? else { return Ok(()) };
    for planned in plans {
        let object = &planned.parsed.object;
        // Megabytes of pseudorandom bytes would have a short erased value by chance.
        if service.catalog.formats.category(&object.media_type) == FormatCategory::Internal {
            continue;
        }
        let has_versions = service.catalog.formats.get(&object.media_type).map_or(true, |format| format.has_versions());
        let has_stated_version =
            || Ok(has_versions && !numbering::is_numbered_here(service, &object.uuid, object.version)?);
        let is_imported = planned.foreign.is_some();
        let may_return = |uuid: &ObjectUuid, version: ObjectVersion| match is_imported {
            true => Ok(is_exempt(uuid, version)? || service.catalog.may_return(uuid, version)?),
            false => Ok(false),
        };
        let by_operator = user.is_some();
        let arrival =
            ScreeningContext { by_operator, has_stated_version: &has_stated_version, may_return: &may_return };
        planned.suppressed = screening.check(object, arrival)?;
    }
    Ok(())
}

/// [`screen`] for a release. If a rejected version has a stricter label, the served version is withdrawn to honour it.
pub(super) fn screen_release(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    user: Option<u32>,
) -> Result<(), PublishError> {
    screen(service, plans, user)?;
    note_outdated(service, plans)
}

/// Schedules the withdrawal of served versions that are less restricted than a rejected newer one.
pub(super) fn note_outdated(service: &Publisher, plans: &[PlannedPublish]) -> Result<(), PublishError> {
    for object in plans.iter().filter(|planned| planned.suppressed.is_some()).map(|planned| &planned.parsed.object) {
        if let Some(served) = wider_version(service, object)? {
            let name = format!("{OUTDATED}{}", object.uuid.hyphenated());
            service.store.cursors.change_cursors([(name, Some(served.to_be_bytes().to_vec()))])?;
            service.suppressions.outdated.notify_one();
        }
    }
    Ok(())
}

/// Fails if [`screen`] found suppressed content, or an input is invalid.
pub(super) fn check(planned: &PlannedPublish) -> Result<(), PublishError> {
    planned.derivation.check()?;
    let Some(SuppressionMatch { cause, unit }) = &planned.suppressed else { return Ok(()) };
    let place = unit.as_ref().map(|(position, type_name)| format!(" (unit #{position}, {type_name})"));
    Err(PublishError::Suppressed { cause: *cause, place: place.unwrap_or_default() })
}

/// The served version of a local object, if `later` states a stricter TLP for any of its elements.
fn wider_version(service: &Publisher, later: &CtiObject) -> Result<Option<u64>, StoreError> {
    let served = service.catalog.current(&later.uuid)?.live();
    let Some(served) = served.filter(|record| record.origin == service.me && record.object.version < later.version)
    else {
        return Ok(None);
    };
    let Some(view) = service.catalog.open_if_readable(&served.object)? else { return Ok(None) };
    let mut labels = HashMap::<(ObjectUuid, String), _>::new();
    for unit in view.units().iter() {
        if let Some(uuid) = unit.uuid {
            let strictest = labels.entry((uuid, unit.type_name.clone())).or_insert(unit.marking.tlp);
            *strictest = unit.marking.tlp.max(*strictest);
        }
    }
    let erased = service.suppressions.values();
    let is_stricter = later.units.iter().any(|unit| {
        let before = unit.uuid.and_then(|uuid| labels.get(&(uuid, unit.type_name.clone())));
        let is_stated = !unit.marking.tlp_is_default && unit.marking.held.is_none();
        // Ignore units with an erased value: it may be the only reason for the restriction, and the served version lacks it.
        is_stated && before.is_some_and(|before| *before < unit.marking.tlp) && !erased.is_in_unit(&unit)
    });
    Ok(is_stricter.then_some(served.object.version.0))
}

/// Opens review cases for the plans with open questions. Returns the cases to close once the publish has succeeded.
pub(super) fn open_review_cases(
    service: &Publisher,
    native: &[u8],
    plans: &[PlannedPublish],
    order: &PublishParameters,
    user: Option<u32>,
) -> Result<review::ResolvedCases, PublishError> {
    // The queue must not keep what was erased or withdrawn.
    let candidates = plans.iter().filter(|planned| check(planned).is_ok()).map(|planned| ReviewCandidate {
        format: service.format(Some(&planned.parsed.object.media_type)),
        object: &planned.parsed.object,
        plan: &planned.plan,
        overrides: planned.overrides,
        distribution: planned.obstacle.as_ref().and_then(|obstacle| obstacle.distribution),
    });
    Ok(review::note(&service.review, native, &Vec::from_iter(candidates), order, user)?)
}
