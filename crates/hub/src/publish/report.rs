//! Builds the response to a publish from its plans and outcomes.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_policy::plan::HubPlan;
use cresset_policy::plan::file::PlannedObject;
use cresset_policy::{DeliveryMode, Engine, ReleaseAudit};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::AppendResponse;
use cresset_provenance::objects::ObjectStatus;
use cresset_provenance::queues::QueueNumber;
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use super::Publisher;
use super::affected::countries;
use crate::error::ServiceError;
use crate::publish::hold::HeldPublish;
use crate::publish::queued::QueueReason;
use crate::publish::response::{
    DeliveryMethod, EarlierVersion, HeldObject, HeldUnit, HoldResponse, HubRelease, LeafPosition, LeafState,
    NotReleasedReason, PublishedObject, PublishedView, RuleDescription, UnclearUnits, UnitLabel,
};
use crate::publish::{ExecutionOutcome, PlannedPublish, SubmittedPublish};
use crate::review;

pub(crate) fn planned_answer(service: &Publisher, planned: &PlannedPublish) -> PublishedObject {
    let mut answer = plan_answer(&service.policy.current(), planned);
    if answer.refused.is_none() {
        answer.queued = service.queued(planned);
    }
    if planned.has_unjournaled_openings {
        answer.warnings.push(
            "the journal does NOT record this release, so its TLP:RED parts may be impossible to withdraw after a lost disk; \
             make a backup now, and check the disks and the connections to other hubs"
                .to_owned(),
        );
    }
    if service.unjournaled.lock().contains_key(&planned.plan.object) {
        answer.warnings.push(
            "the journal does NOT record yet that its earlier versions are superseded, so a restore could bring them back; \
             check the disks of the database and of `fence_dir`, and keep the hub running, since it retries"
                .to_owned(),
        );
    }

    let command = answer.not_released.as_mut().and_then(|why| why.command.as_mut());
    if let Some(command) = command.filter(|command| command.contains(" ID "))
        && let Ok(Some(number)) = review::open_number(&service.review, &planned.plan.object)
    {
        *command = command.replace(" ID ", &format!(" {} ", number.0));
    }
    answer
}

/// The response for a plan made with the given policy engine.
pub fn plan_answer(engine: &Engine, planned: &PlannedPublish) -> PublishedObject {
    let plan = &planned.plan;
    let label = |index: u32| {
        let unit = plan.units.get(index as usize);
        unit.map_or_else(|| unknown(index), |unit| label(index, unit.kind, &unit.type_name, unit.marking.tlp))
    };
    let carriage = |hub: &HubPlan| hub.view.and_then(|view| plan.views.get(view)).map(|view| view.carriage);
    let unclear = plan.unclear().into_iter().map(|open| UnclearUnits {
        rule: open.rule.id.clone(),
        words: open.rule.words.clone(),
        units: open.units,
    });
    let earlier = planned.earlier.iter().map(|holders| {
        let hubs = plan.hubs.iter().filter(|hub| holders.hubs.contains(&hub.hub));
        EarlierVersion {
            version: holders.version.0,
            tlp: holders.tlp.to_string(),
            hubs: hubs.map(|hub| hub.country.to_string()).collect(),
            notified: holders.notified,
        }
    });
    let not_released = planned.obstacle.clone().map(|why| NotReleasedReason {
        reason: why.reason,
        command: why.command,
        kept_here: planned.is_kept_here,
    });
    PublishedObject {
        uuid: plan.object.hyphenated(),
        version: plan.version.0,
        units: plan.units.len(),
        hubs: hub_releases(&plan.hubs, &carriage, &label),
        queued: Vec::new(),
        views: Vec::new(),
        release: None,
        refused: super::returning::check(planned).err().map(|error| error.to_string()),
        unclear: unclear.collect(),
        second_person: second_person(&plan.audit, engine),
        quality: planned.quality.clone(),
        warnings: warnings(planned),
        overridden: planned.interventions().map(|interventions| interventions.to_string()),
        not_released,
        earlier: earlier.collect(),
        superseded_at: superseded_at(planned),
        affected: Vec::new(),
        inputs: planned.derivation.sources().map(|sources| sources.len()).filter(|count| *count > 0),
        feed: None,
    }
}

fn superseded_at(planned: &PlannedPublish) -> Vec<String> {
    let Some(superseded) = &planned.superseded else { return Vec::new() };
    let hubs = planned.plan.hubs.iter().filter(|hub| superseded.was_given_to(&hub.hub));
    hubs.map(|hub| hub.country.to_string()).collect()
}

fn warnings(planned: &PlannedPublish) -> Vec<String> {
    let mut warnings = Vec::from_iter(planned.parsed.warnings.iter().map(ToString::to_string));
    if planned.has_unknown_holders {
        warnings.push(
            "the record of its earlier recipients was lost in a restore, so a restriction may miss hubs that got TLP:RED parts; \
             run `cresset recover` if you have not, or else tell those hubs yourself"
                .to_owned(),
        );
    }

    let holders = planned.plan.hubs.iter().filter(|hub| planned.remaining_holders.contains(&hub.hub));
    let holders = Vec::from_iter(holders.map(|hub| hub.country.to_string()));
    if !holders.is_empty() {
        warnings.push(format!(
            "these hubs still have this version, or parts of it, although it is no longer addressed to them: {}; \
             to take it away, change the object and publish that newer version without them",
            holders.join(", ")
        ));
    }
    warnings
}

/// The response for a saved plan, with the current names of rules and hubs.
pub fn saved_plan_response(service: &Publisher, object: &PlannedObject) -> PublishedObject {
    let engine = service.policy.current();
    let snapshot = service.membership.snapshot();
    let table = &object.table;
    let classes = table.unit_classes().map(|class| table.classes.get(class as usize));
    let tlps: Vec<Tlp> = classes.map(|class| class.map_or(Tlp::Red, |class| class.tlp)).collect();
    let names: Vec<_> = object.unit_names().collect();
    let label = |index: u32| match (names.get(index as usize), tlps.get(index as usize)) {
        (Some(name), Some(tlp)) => label(index, name.kind, &name.type_name, *tlp),
        _ => unknown(index),
    };
    let carriage = |hub: &HubPlan| {
        let mut released = hub.released.iter().filter_map(|unit| tlps.get(*unit as usize)).peekable();
        released.peek()?;
        Some(if released.any(|tlp| *tlp == Tlp::Red) { DeliveryMode::Direct } else { DeliveryMode::Audience })
    };
    let domain = |hub: &HubId| snapshot.roster.hub(hub).map(|hub| hub.domain.clone()).unwrap_or_default();
    PublishedObject {
        uuid: table.object.hyphenated(),
        version: table.version.0,
        units: names.len(),
        hubs: hub_releases(&table.hub_plans(&engine, &domain), &carriage, &label),
        second_person: second_person(table, &engine),
        overridden: object.overrides.map(|overrides| overrides.to_string()),
        ..PublishedObject::default()
    }
}

fn second_person(table: &ReleaseAudit, engine: &Engine) -> Vec<RuleDescription> {
    let rules = table.second_person_rules(engine);
    rules.iter().map(|rule| RuleDescription { rule: rule.id.clone(), words: rule.words.clone() }).collect()
}

/// Reuses unit lists between hubs with identical plans, because an event can have 200,000 units.
fn hub_releases(
    hubs: &[HubPlan],
    carriage: &dyn Fn(&HubPlan) -> Option<DeliveryMode>,
    label: &dyn Fn(u32) -> UnitLabel,
) -> Vec<HubRelease> {
    let mut releases: Vec<HubRelease> = Vec::new();
    for hub in hubs {
        let is_alike =
            |other: &HubPlan| Arc::ptr_eq(&other.released, &hub.released) && Arc::ptr_eq(&other.held, &hub.held);
        let (released, held) = match hubs.iter().zip(&releases).find(|(other, _)| is_alike(other)) {
            Some((_, alike)) => (alike.released.clone(), alike.held.clone()),
            None => (hub.released.iter().map(|unit| label(*unit)).collect(), held_units(hub, label)),
        };
        let carrier = match carriage(hub) {
            Some(DeliveryMode::Audience) => DeliveryMethod::Audience,
            Some(DeliveryMode::Direct) => DeliveryMethod::Direct,
            None => DeliveryMethod::Nothing,
        };
        let country = hub.country.to_string();
        let domain = hub.domain.clone();
        releases.push(HubRelease { country, domain, released, held, carrier });
    }
    releases
}

fn held_units(hub: &HubPlan, label: &dyn Fn(u32) -> UnitLabel) -> Arc<[HeldUnit]> {
    let mut texts = BTreeMap::new();
    let held = hub.held.iter().map(|held| {
        let shared = held.rules.first().map(|rule| {
            texts.entry(&rule.id).or_insert_with(|| (SmolStr::new(&rule.id), SmolStr::new(&rule.words))).clone()
        });
        let (rule, words) = shared.unwrap_or_default();
        HeldUnit { unit: label(held.unit), rule, words }
    });
    held.collect()
}

fn label(index: u32, kind: UnitKind, type_name: &str, tlp: Tlp) -> UnitLabel {
    let kind = cresset_policy::render::kind_name(kind);
    UnitLabel { position: index as usize, label: format_smolstr!("{kind} {type_name}"), tlp: tlp.to_smolstr() }
}

fn unknown(index: u32) -> UnitLabel {
    UnitLabel { position: index as usize, label: SmolStr::default(), tlp: SmolStr::default() }
}

pub(crate) fn outcome_answer(
    service: &Publisher,
    outcome: ExecutionOutcome,
) -> Result<PublishedObject, (Box<PublishedObject>, ServiceError)> {
    let (planned, error) = match outcome {
        ExecutionOutcome::Unreleased(planned) => return Ok(planned_answer(service, &planned)),
        ExecutionOutcome::Refused(planned, error) => (planned, error.into()),
        ExecutionOutcome::Published(published) => match published_answer(service, &published) {
            Ok(answer) => return Ok(answer),
            Err(error) => (Box::new(published.planned), error),
        },
    };
    Err((Box::new(PublishedObject { queued: Vec::new(), ..planned_answer(service, &planned) }), error))
}

fn published_answer(service: &Publisher, published: &SubmittedPublish) -> Result<PublishedObject, ServiceError> {
    let (first, size, state) = match published.answer {
        AppendResponse::Signed { first, size } => (Some(first), Some(size), LeafState::Signed),
        AppendResponse::Pending { first } => (Some(first), None, LeafState::Pending),
        AppendResponse::Queued => (None, None, LeafState::Pending),
        AppendResponse::Repeated { first } => (first, None, LeafState::Repeated),
        AppendResponse::Busy => return Err(ServiceError::busy()),
        AppendResponse::TooLarge => {
            return Err(ServiceError::usage("the document needs more log entries than fit in one write")
                .hint("publish it in parts"));
        }
        AppendResponse::Unavailable => {
            let unknown = || {
                ServiceError::internal("the log is not accepting entries")
                    .hint("check the disk; the hub's log file has the cause")
            };
            // The writer timed out; the disk may show why.
            return Err(service.store.try_writing().err().map_or_else(unknown, ServiceError::from));
        }
        AppendResponse::Refused(ref error) => return Err(ServiceError::from(&**error)),
    };
    let repeated = state == LeafState::Repeated;
    let position = |offset: usize| LeafPosition {
        state,
        origin: service.log.origin.to_string(),
        index: first.filter(|_| !repeated || offset == 0).map(|first| first.0 + offset as u64),
        size: size.map(|size| size.0),
        leaf_hash: published.leaf_hashes.get(offset).filter(|_| !repeated).cloned(),
    };
    let snapshot = service.membership.snapshot();
    let views = published.views.iter().filter_map(|leaf| Some((leaf, published.planned.plan.views.get(leaf.view)?)));
    let views = views.map(|(leaf, view)| PublishedView {
        recipients: countries(&snapshot, &view.hubs),
        units: view.units.len(),
        bytes: leaf.bytes,
        direct: view.carriage == DeliveryMode::Direct,
        leaf: position(leaf.position),
    });
    let release = Some(position(published.release));
    let mut answer = PublishedObject { views: views.collect(), release, ..planned_answer(service, &published.planned) };
    if repeated {
        // A hub that is away now may have fetched an announced view the first time.
        let is_direct = answer.views.iter().any(|view| view.direct);
        answer.queued = if is_direct { service.still_queued(&published.planned.plan.object)? } else { Vec::new() };
        // Direct views have just been queued again. As in a first publish, that is no news for a connected hub.
        answer.queued.retain(|hub| hub.reason != QueueReason::Sending);
    }
    Ok(answer)
}

/// The response for a publish on hold.
pub fn hold_answer(service: &Publisher, number: QueueNumber, held: &HeldPublish) -> HoldResponse {
    let snapshot = service.membership.snapshot();
    // Nothing is released before the due time.
    let is_tried = held.refused.is_some() || held.due <= service.log.now();
    let objects = held.objects.iter().map(|(uuid, version)| {
        let versions =
            if is_tried { service.store.catalog.object_records(uuid).unwrap_or_default() } else { Vec::new() };
        let out = versions.iter().any(|r| r.object.version == *version && r.standing == ObjectStatus::Own);
        HeldObject { uuid: uuid.hyphenated(), version: version.0, out }
    });
    HoldResponse {
        id: number.0,
        since: held.since.0,
        due: held.due.0,
        by: held.publisher,
        objects: objects.collect(),
        recipients: countries(&snapshot, &held.hubs),
        refused: held.refused.clone(),
    }
}
