//! Sends hubs that are [behind](crate::publish::supersede::notices) the newest version, or else a "superseded" notice.
//!
//! Both are ordinary releases, so hubs and auditors of all software releases understand them.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::ParsedObject;
use cresset_policy::{Addressing, Engine, Overrides};
use cresset_protocol::ids::{HubId, LogId, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;

use crate::catalog::superseded::SupersededScope;
use crate::log::is_append_accepted;
use crate::membership::MembershipSnapshot;
use crate::order::{PublishParameters, add_recipients_of};
use crate::publish::commit::execute::log_supersession_notices;
use crate::publish::plan::suppressed;
use crate::publish::supersede::notices::{HubsBehind, SupersessionPlan, choose_notice_version};
use crate::publish::supersede::restriction::{Leaves, journal_superseded_scope};
use crate::publish::versions::history::{VersionHolders, rebuild_stored_object};
use crate::publish::{
    EarlierVersionHolders, ExecutionOutcome, PlannedPublish, PublishError, Publisher, execute_plans,
    plan_already_marked_object,
};
use crate::tables::Table;

/// Memory for versions that are released together. The one that exceeds it ends the batch.
const BATCH_BYTES: u64 = 4 << 20;

fn predates_upgrade(service: &Publisher, copy: &ObjectRef) -> Result<bool, StoreError> {
    let sizes: Option<BTreeMap<LogId, u64>> = Table::LogSizesAtUpgrade.open(&service.store).get_cbor_if_readable("")?;
    Ok(sizes.is_none_or(|sizes| sizes.get(&copy.log).is_some_and(|size| copy.index.0 < *size)))
}

/// Releases the newest version of each object again, if that reaches a hub that was left out. Fails only for passing causes.
pub(crate) fn resend_newest_versions(service: &Publisher, objects: &BTreeSet<ObjectUuid>) -> Result<(), PublishError> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for uuid in objects {
        match plan_resend_of_missed_version(service, uuid) {
            Ok(Some(planned)) => {
                bytes += planned.parsed.object.units.octets();
                batch.push(planned);
            }
            Ok(None) => {}
            Err(error) => log_permanent_or_return_transient(uuid, error)?,
        }

        if bytes >= BATCH_BYTES {
            release_batch(service, std::mem::take(&mut batch))?;
            bytes = 0;
        }
    }
    release_batch(service, batch)
}

fn release_batch(service: &Publisher, mut plans: Vec<PlannedPublish>) -> Result<(), PublishError> {
    suppressed::flag_suppressed_plans(service, &mut plans, None)?;
    collect_refused_objects(execute_plans(service, plans)).map(drop)
}

/// Plans the newest version of an object again, for the hubs that missed it because they were blocked or suspended.
/// `None` if no reachable hub is owed the version, or if releasing it needs a person.
fn plan_resend_of_missed_version(
    service: &Publisher,
    uuid: &ObjectUuid,
) -> Result<Option<PlannedPublish>, PublishError> {
    let Some(behind) = HubsBehind::find(service, uuid)? else { return Ok(None) };
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot)?;
    let left_out = behind.find_skipped_hubs(&engine);
    if !left_out.iter().any(|hub| snapshot.may_receive(hub)) {
        return Ok(None);
    }

    let Some(planned) = replan_newest_version(service, &behind, &snapshot, &engine)? else { return Ok(None) };

    // Nobody watches this release, so it must give no hub more than was meant for it.
    let audit = &planned.plan.audit;
    let is_useful = planned.plan.views.iter().flat_map(|view| &view.hubs).any(|hub| left_out.contains(hub));
    if !behind.may_resend(&engine, audit) || !is_useful || audit.needs_second_person() {
        return Ok(None);
    }
    Ok(Some(planned))
}

/// Plans the newest version from its stored copy, like its last release. `None` if that cannot be reproduced.
fn replan_newest_version(
    service: &Publisher,
    behind: &HubsBehind,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
) -> Result<Option<PlannedPublish>, PublishError> {
    // Only the policy of that time can say what a hub would have got.
    let Some(table) = behind.tables.iter().rfind(|table| !table.is_history()) else { return Ok(None) };
    let copy = behind.newest.object;
    if table.bundles != engine.bundles() || predates_upgrade(service, &copy)? {
        return Ok(None);
    }

    // Rebuild the object. If the default label of its source has changed, it no longer matches its root, and is refused.
    let Some(view) = service.catalog.open_if_readable(&copy)? else { return Ok(None) };
    let Some(mut object) = rebuild_stored_object(service, &view, table) else { return Ok(None) };
    engine.label(&mut object);

    // Plan it with the earlier options, and with the earlier seed so that its root stays the same.
    let record = service.store.logs.audit_part(&copy.log, copy.index)?;
    let overrides = record.and_then(|record| Overrides::of_record(&record.audit));

    let mut parameters = PublishParameters { urgent: false, ..PublishParameters::from_release_audit(table, overrides) };

    // Address it to everyone that any release of the version was addressed to.
    for other in &behind.tables {
        add_recipients_of(&mut parameters.addressing, other);
    }

    let parsed = ParsedObject { object, warnings: Vec::new() };
    let planned = plan_for_intended_hubs(service, behind, snapshot, engine, parsed, parameters)?;
    Ok(planned.map(|planned| PlannedPublish { seed: view.seed().cloned(), ..planned }))
}

/// Plans an object with its earlier addressing or, if that now reaches too far, for the hubs that were meant.
fn plan_for_intended_hubs(
    service: &Publisher,
    behind: &HubsBehind,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    parsed: ParsedObject,
    mut parameters: PublishParameters,
) -> Result<Option<PlannedPublish>, PublishError> {
    parameters.addressing.to.retain(|hub| snapshot.roster.hub(hub).is_some());
    let Some(planned) = plan_already_marked_object(service, parsed, &parameters)?.pop() else { return Ok(None) };
    if behind.may_resend(engine, &planned.plan.audit) {
        return Ok(Some(planned));
    }

    // Leave out hubs that have joined since. Earlier recipients stay, or the release would read as withheld from them.
    let hubs = snapshot.roster.hubs().iter().map(|hub| hub.id);
    let to = hubs.filter(|hub| !behind.find_classes_intended_for_hub(engine, hub).is_empty()).collect();
    parameters.addressing = Addressing { to, only: true, ..Addressing::default() };
    Ok(plan_already_marked_object(service, planned.parsed, &parameters)?.pop())
}

/// Tells the reachable hubs that are still behind that their version is superseded.
pub(crate) fn send_notices_or_schedule_supersession(
    service: &Publisher,
    objects: &BTreeSet<ObjectUuid>,
) -> Result<(), PublishError> {
    // A concurrent publish could otherwise give a hub a notice and a view under one version.
    let _locked = service.under_way.lock(objects.clone());

    let mut notices = Vec::new();
    let mut holders = Vec::new();
    for uuid in objects {
        let Some(behind) = HubsBehind::find(service, uuid)? else { continue };
        let plan = plan_supersession_notices(service, &behind)?;
        notices.extend(plan.notices);
        holders.extend(plan.holders.into_iter().map(|holders| (*uuid, holders)));
    }
    let refused = collect_refused_objects(log_supersession_notices(service, notices))?;

    // Hubs that got no notice learn it from this hub's log instead.
    let snapshot = service.membership.snapshot();
    for (uuid, mut holders) in holders {
        holders.hubs.retain(|hub| snapshot.may_receive(hub));
        if !holders.hubs.is_empty() && (!holders.notified || refused.contains(&uuid)) {
            schedule_supersession_leaves(service, uuid, &holders)?;
        }
    }
    Ok(())
}

/// Prepares "superseded" notices for hubs that have missed an object's newest version and still serve an older one
/// (the holders). A notice is an empty version that displaces the outdated copy, so it needs a version number of
/// its own. Hubs for which none can be made are recorded as not notified.
fn plan_supersession_notices(service: &Publisher, behind: &HubsBehind) -> Result<SupersessionPlan, PublishError> {
    let newest = behind.newest.object;
    let format = service.find_format(Some(&behind.newest.format));

    // Some hubs were left out of the newest version, and only an operator may send it to them now. Warn if one of
    // them could receive it.
    let left_out = behind.find_skipped_hubs(&service.policy.current_engine());
    if left_out.iter().any(|hub| service.membership.snapshot().may_receive(hub)) {
        tracing::warn!(object = %newest.uuid.hyphenated(), "a missed version is not sent unattended; publish it again");
    }

    let mut plan = SupersessionPlan::default();
    for holders in behind.holders.iter().filter(|holders| holders.is_served) {
        if would_notice_take_needed_version(behind, holders, &left_out) {
            plan.add_unnotified_holders(holders);
            continue;
        }

        // A notice that can never be sent must not hold up the others.
        let successor = (newest.uuid, newest.version);
        if let Err(error) = plan.add_notice_for_holders(service, format, successor, holders, false) {
            log_permanent_or_return_transient(&newest.uuid, error)?;
            plan.add_unnotified_holders(holders);
        }
    }
    Ok(plan)
}

/// Whether a notice would take the newest version's number, because no lower one is free, although these hubs may
/// have that version (its records are lost), or were `left_out` and may still get it from an operator.
fn would_notice_take_needed_version(behind: &HubsBehind, holders: &VersionHolders, left_out: &BTreeSet<HubId>) -> bool {
    let newest = behind.newest.object.version;
    let needs_number = behind.tables.is_empty() || !holders.hubs.is_disjoint(left_out);
    needs_number && choose_notice_version(holders.version, newest) == newest
}

/// Orders the leaves that supersede a version at hubs to which not even a notice may be released. Policy does not apply to them.
fn schedule_supersession_leaves(
    service: &Publisher,
    uuid: ObjectUuid,
    holders: &EarlierVersionHolders,
) -> Result<(), StoreError> {
    let empty = SupersededScope::local(uuid, holders.version);
    let mut scope = SupersededScope::load_decided(&service.store, &uuid)?.unwrap_or(empty);

    scope.here = scope.here.max(holders.version);
    scope.unreplaced = scope.unreplaced.max(Some(holders.version));
    for hub in &holders.hubs {
        let last = scope.hubs.entry(*hub).or_insert(holders.version);
        *last = holders.version.max(*last);
    }

    journal_superseded_scope(service, scope, Leaves::Outstanding)
}

/// The objects that were refused for good. Fails if any is worth another attempt.
pub(super) fn collect_refused_objects(outcomes: Vec<ExecutionOutcome>) -> Result<BTreeSet<ObjectUuid>, PublishError> {
    let mut refused = BTreeSet::new();
    for outcome in outcomes {
        match outcome {
            ExecutionOutcome::Published(published) if !is_append_accepted(&published.answer) => {
                return Err(PublishError::WriterStuck);
            }
            ExecutionOutcome::Published(_) | ExecutionOutcome::Unreleased(_) => {}
            ExecutionOutcome::Refused(planned, error) => {
                log_permanent_or_return_transient(&planned.plan.object, error)?;
                refused.insert(planned.plan.object);
            }
        }
    }
    Ok(refused)
}

fn log_permanent_or_return_transient(uuid: &ObjectUuid, error: PublishError) -> Result<(), PublishError> {
    if error.is_transient() {
        return Err(error);
    }
    tracing::warn!(object = %uuid.hyphenated(), %error, "cannot send a hub an update that it missed");
    Ok(())
}
