//! Keeps erased values and withdrawn content from being published again, whatever their format and whoever sends them.

use std::collections::HashMap;

use cresset_interop::FormatCategory;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use cresset_provenance::StoreError;

use crate::publish::intake::identity;
use crate::publish::{PlannedPublish, PublishError, Publisher};
use crate::suppression::{ScreeningContext, SuppressionMatch};
use crate::tables::Table;

/// Notes in each plan whether its object is on the suppression list. `user` is the operator who publishes, if any.
pub(in crate::publish) fn flag_suppressed_plans(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    user: Option<u32>,
) -> Result<(), PublishError> {
    flag_suppressed_unless_exempt(service, plans, user, &|_, _| Ok(false))
}

/// Says whether the content of a withdrawn version may be published again.
pub(crate) type SuppressionExemption<'a> = &'a dyn Fn(&ObjectUuid, ObjectVersion) -> Result<bool, StoreError>;

/// Checks whether objects about to be published (`plans`) would bring back erased personal data or withdrawn
/// content. A match is only recorded, in the plan's `suppressed` field; a later step refuses it. An object imported
/// from a partner may repeat the withdrawn versions that `is_exempt` accepts.
pub(super) fn flag_suppressed_unless_exempt(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    user: Option<u32>,
    is_exempt: SuppressionExemption<'_>,
) -> Result<(), PublishError> {
    // Without anything erased or withdrawn, there is nothing to check.
    let Some(mut screening) = service.suppressions.create_screener_unless_list_empty()? else { return Ok(()) };

    for planned in plans {
        let object = &planned.parsed.object;
        // Skip the hub's internal formats: megabytes of pseudorandom bytes would have a short erased value by
        // chance.
        if service.catalog.formats.category(&object.media_type) == FormatCategory::Internal {
            continue;
        }

        // The check may ask whether the version number comes from the source rather than this hub, and whether a
        // withdrawn version may return. Both read the store, so they are closures that run only when needed.
        let has_versions = service.catalog.formats.get(&object.media_type).map_or(true, |format| format.has_versions());
        let version = planned.overrides.and_then(|overrides| overrides.stated_version).unwrap_or(object.version);
        let has_stated_version =
            || Ok(has_versions && !identity::was_version_assigned_locally(service, &object.uuid, version)?);
        let is_imported = planned.foreign.is_some();
        let may_return = |uuid: &ObjectUuid, version: ObjectVersion| {
            Ok(is_imported && (is_exempt(uuid, version)? || service.catalog.may_import_again(uuid, version)?))
        };

        let by_operator = user.is_some();
        let context =
            ScreeningContext { by_operator, has_stated_version: &has_stated_version, may_return: &may_return };
        planned.suppressed = screening.find_suppression_match(object, context)?;
    }
    Ok(())
}

/// [`flag_suppressed_plans`] for a release. If a rejected version has a stricter label, the served version is withdrawn to honour it.
pub(in crate::publish) fn screen_and_schedule_withdrawals(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    user: Option<u32>,
) -> Result<(), PublishError> {
    flag_suppressed_plans(service, plans, user)?;
    schedule_outdated_withdrawals(service, plans)
}

/// Schedules the withdrawal of served versions that are less restricted than a rejected newer one.
pub(super) fn schedule_outdated_withdrawals(service: &Publisher, plans: &[PlannedPublish]) -> Result<(), PublishError> {
    for object in plans.iter().filter(|planned| planned.suppressed.is_some()).map(|planned| &planned.parsed.object) {
        if let Some(served) = find_less_restricted_version(service, object)? {
            schedule_outdated_withdrawal(service, &object.uuid, served)?;
        }
    }
    Ok(())
}

/// Schedules the withdrawal of the version `served` of an object.
pub(in crate::publish) fn schedule_outdated_withdrawal(
    service: &Publisher,
    uuid: &ObjectUuid,
    served: u64,
) -> Result<(), StoreError> {
    Table::OutdatedObjects.open(&service.store).commit(uuid.hyphenated(), Some(served.to_be_bytes().to_vec()))?;
    service.suppressions.outdated.notify_one();
    Ok(())
}

/// Fails if [`flag_suppressed_plans`] found suppressed content, or an input is invalid.
pub(in crate::publish) fn check_content_and_inputs(planned: &PlannedPublish) -> Result<(), PublishError> {
    planned.derivation.check_not_refused()?;
    let Some(SuppressionMatch { cause, unit }) = &planned.suppressed else { return Ok(()) };
    let place = unit.as_ref().map(|(position, type_name)| format!(" (unit #{position}, {type_name})"));
    Err(PublishError::Suppressed { cause: *cause, place: place.unwrap_or_default() })
}

/// The served version of a local object, if `later` states a stricter TLP for any of its elements.
fn find_less_restricted_version(service: &Publisher, later: &CtiObject) -> Result<Option<u64>, StoreError> {
    let Some(served) = service.catalog.current_version(&later.uuid)?.live() else { return Ok(None) };
    if served.origin != service.me || served.object.version >= later.version {
        return Ok(None);
    }
    let Some(view) = service.catalog.open_if_readable(&served.object)? else { return Ok(None) };

    // The strictest TLP of each element, by UUID and type.
    let mut labels = HashMap::new();
    for unit in view.units().iter() {
        let Some(uuid) = unit.uuid else { continue };
        let strictest = labels.entry((uuid, unit.type_name.clone())).or_insert(unit.marking.tlp);
        *strictest = unit.marking.tlp.max(*strictest);
    }

    let erased = service.suppressions.suppressed_values();
    for unit in later.units.iter() {
        let Some(uuid) = unit.uuid else { continue };
        let Some(served_tlp) = labels.get(&(uuid, unit.type_name.clone())) else { continue };
        let is_stated = !unit.marking.tlp_is_default && unit.marking.held.is_none();

        // Ignore units with an erased value: it may be the only reason for the restriction, and the served version lacks it.
        if is_stated && *served_tlp < unit.marking.tlp && !erased.is_in_unit(&unit) {
            return Ok(Some(served.object.version.0));
        }
    }
    Ok(None)
}
