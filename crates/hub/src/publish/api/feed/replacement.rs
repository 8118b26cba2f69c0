//! An edition replaces the last one even if only its options are stricter.

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};

use crate::catalog::ownership::{Recipients, load_own_versions, load_recipients};
use crate::error::ServiceError;
use crate::order::{PublishParameters, find_destruction_deadline};
use crate::publish::Publisher;
use crate::publish::hold::queue;
use crate::publish::intake::{destroy_by, numbering};

/// Makes the next edition a new version if the last one is released or on hold under wider options than `parameters`.
/// Returns whether it is.
pub(super) fn force_new_version_if_stricter(
    service: &Publisher,
    feed: ObjectUuid,
    parameters: &PublishParameters,
) -> Result<bool, ServiceError> {
    let Some((version, _)) = numbering::load_assigned_version(service, &feed)? else { return Ok(false) };
    let version = ObjectVersion(version);

    // Holds come first, so that one that is released meanwhile is found among the copies.
    let has_wider_hold = has_less_restricted_held_edition(service, feed, version, parameters)?;
    let has_wider_copy = has_less_restricted_released_edition(service, feed, version, parameters)?;
    if has_wider_hold || has_wider_copy {
        numbering::forget_content_digest(service, &feed, version)?;
    }
    Ok(has_wider_hold || has_wider_copy)
}

/// Whether an edition is on hold under wider options than `parameters`.
fn has_less_restricted_held_edition(
    service: &Publisher,
    feed: ObjectUuid,
    version: ObjectVersion,
    parameters: &PublishParameters,
) -> Result<bool, ServiceError> {
    let mut is_stricter = false;
    for (number, held) in queue::list(service)? {
        if held.refused.is_none()
            && held.objects == [(feed, version)]
            && let Some((plan, _)) = queue::load_plan_and_document(service, number)?
        {
            is_stricter |=
                plan.objects.iter().any(|object| is_stricter_than_release(service, parameters, &object.table));
        }
    }
    Ok(is_stricter)
}

/// Whether an edition was released under wider options than `parameters`.
fn has_less_restricted_released_edition(
    service: &Publisher,
    feed: ObjectUuid,
    version: ObjectVersion,
    parameters: &PublishParameters,
) -> Result<bool, ServiceError> {
    let mut is_stricter = false;
    for copy in load_own_versions(&service.catalog, &feed)?.iter().filter(|copy| copy.object.version == version) {
        is_stricter |= match load_recipients(&service.catalog, copy)? {
            Recipients::Recorded(tables) => {
                tables.iter().any(|table| is_stricter_than_release(service, parameters, table))
            }

            // A restore has lost the options of that release, so assume that they were wider.
            Recipients::Unknown(_) => true,
        };
    }
    Ok(is_stricter)
}

/// Whether `parameters` leaves out a hub or group of a release, or ends before it.
fn is_stricter_than_release(service: &Publisher, parameters: &PublishParameters, release: &ReleaseAudit) -> bool {
    // A release of history names the new member, which the publisher never did.
    if release.is_history() {
        return false;
    }

    let before = PublishParameters::from_release_audit(release, None).addressing;
    let now = &parameters.addressing;
    if !before.to.is_subset(&now.to) || !before.groups.is_subset(&now.groups) || (now.only && !before.only) {
        return true;
    }

    let Some(requested) = destroy_by::requested_destroy_by_time(parameters, service.log.now()) else { return false };
    find_destruction_deadline(release).is_none_or(|time| requested < time)
}
