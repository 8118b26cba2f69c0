//! Tells an edition that is sent again from one that replaces the last. Feeds are polled, so repeats are common.
//!
//! An edition replaces the last one even if only its options are stricter.

use crate::publish::release::decide::add_entry_to_report;
use crate::review::Numbered;
use std::collections::BTreeSet;

use cresset_policy::{Engine, HubPrincipal, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectRecord;

use super::sender::FeedPublisher;
use crate::catalog::ownership::{Recipients, load_own_versions, load_recipients, load_release_tables};
use crate::error::ServiceError;
use crate::order::{PublishParameters, find_destruction_deadline};
use crate::policy::to_hub_principal;
use crate::publish::Publisher;
use crate::publish::commit::prepare;
use crate::publish::intake::{destroy_by, numbering};
use crate::publish::release::report::describe_held_publish;
use crate::publish::response::{PublishResponse, PublishedObject};
use crate::publish::supersede::outdated_hubs::{collect_classes_given_to_hub, find_permitted_classes};

/// Recognises a feed's list (an edition) that is submitted a second time, for the same recipients and under the
/// same policy. Returns the response to give if it is already published, or on hold (waiting to be published).
/// `None` means that it must be published.
pub(super) fn answer_or_redeliver_repeated_edition(
    service: &Publisher,
    sender: FeedPublisher,
    (uuid, version): (ObjectUuid, ObjectVersion),
    last: Option<&ObjectRecord>,
    parameters: &PublishParameters,
    hold_s: Option<u64>,
) -> Result<Option<PublishResponse>, ServiceError> {
    let engine = service.policy.current_engine();
    let object = PublishedObject { uuid: uuid.hyphenated(), version: version.0, ..PublishedObject::default() };
    let mut response = PublishResponse { objects: vec![object], plan: None, hold: None };

    // It is the `last` published edition. If an operator repeats it, its direct deliveries are also queued again.
    if let Some(record) = last.filter(|record| record.object.version == version) {
        let is_repeat = try_reuse_earlier_release(service, &engine, sender, record, parameters)?;
        return Ok(is_repeat.then_some(response));
    }

    // The waiting publish of this edition to the same recipients. None counts if the request wants no wait (`hold_s` of 0).
    let is_same = |(_, waiting): &Numbered| {
        waiting.version == version && waiting.order == parameters.without_amendments() && waiting.leaves_at().is_some()
    };
    let Some(entry) = service.review.find_unsent(&uuid)?.filter(is_same) else { return Ok(None) };
    if hold_s == Some(0) {
        return Ok(None);
    }

    response.objects.iter_mut().for_each(|object| add_entry_to_report(object, Some(entry.0), Some(&entry.1)));
    Ok(Some(PublishResponse { hold: describe_held_publish(service, &[entry]), ..response }))
}

/// Whether a release has recipients, and was decided under the current policy with the requested addressing.
fn release_matches_policy_and_addressing(
    table: &ReleaseAudit,
    engine: &Engine,
    parameters: &PublishParameters,
) -> bool {
    !table.groups_of_recipients().is_empty()
        && table.bundles == engine.bundles()
        && PublishParameters::from_release_audit(table, None).addressing == parameters.addressing
}

/// Serves a request from the earlier release of `record`. Returns `false` if it needs a new release.
fn try_reuse_earlier_release(
    service: &Publisher,
    engine: &Engine,
    sender: FeedPublisher,
    record: &ObjectRecord,
    parameters: &PublishParameters,
) -> Result<bool, ServiceError> {
    let tables = load_release_tables(&service.catalog, record)?;
    if !tables.first().is_some_and(|table| release_matches_policy_and_addressing(table, engine, parameters)) {
        return Ok(false);
    }
    let Some(entitled) = find_entitled_hubs(service, engine, &tables) else { return Ok(false) };

    // Programs submit the same list at every poll, so only an operator's repeat asks for another delivery.
    let wants_delivery = matches!(sender, FeedPublisher::Operator(_));
    Ok(!wants_delivery || prepare::requeue_stored_views(service, record, &entitled)?)
}

/// Checks whether the earlier releases of a version still match what policy would decide today. `tables` record
/// which hub was given which classes of equally marked parts. Returns the hubs that would get exactly what they
/// have, or `None` if some hub would now get more, so that a new release is needed.
fn find_entitled_hubs(service: &Publisher, engine: &Engine, tables: &[ReleaseAudit]) -> Option<BTreeSet<HubId>> {
    let first = tables.first()?;
    let snapshot = service.membership.snapshot();

    let mut entitled = BTreeSet::new();
    for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != service.me && snapshot.may_receive(&hub.id)) {
        // Ask policy about the hub with its present sharing groups, but the recipients named in the first release.
        let principal = HubPrincipal {
            named: first.named.contains(&hub.id),
            groups: snapshot.groups_of(hub),
            refused_by: snapshot.groups_rejecting_hub_key_storage(hub),
            ..to_hub_principal(hub)
        };
        let permitted = BTreeSet::from_iter(find_permitted_classes(engine, first, &principal));
        let given = collect_classes_given_to_hub(tables, &hub.id);

        // A hub that may now have more needs a new release. One that may have less is no longer entitled.
        if !permitted.is_subset(&given) {
            return None;
        }
        if permitted == given {
            entitled.insert(hub.id);
        }
    }
    Some(entitled)
}

/// Makes the next edition a new version if the last one is released or on hold under wider options than `parameters`.
/// Returns whether it is.
pub(super) fn force_new_version_if_stricter(
    service: &Publisher,
    feed: ObjectUuid,
    parameters: &PublishParameters,
) -> Result<bool, ServiceError> {
    let Some((version, _)) = numbering::load_assigned_version(service, &feed)? else { return Ok(false) };
    let version = ObjectVersion(version);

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

    if is_stricter {
        numbering::forget_content_digest(service, &feed, version)?;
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
