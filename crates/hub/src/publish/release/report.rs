//! Builds the response to a publish from its plans and outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_policy::plan::HubPlan;
use cresset_policy::plan::file::PlannedObject;
use cresset_policy::{DeliveryMode, Engine, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::AppendResponse;
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use crate::error::ServiceError;
use crate::publish::queued::{QueueReason, QueuedRecipient};
use crate::publish::response::{
    DeliveryMethod, EarlierVersion, HeldObject, HeldUnit, HoldResponse, HubRelease, LeafPosition, LeafState,
    NotReleasedReason, Outcome, PublishedObject, PublishedView, RuleDescription, UnclearUnits, UnitLabel,
};
use crate::publish::versions::narrowing::list_countries;
use crate::publish::{ExecutionOutcome, PlannedPublish, Publisher, SubmittedPublish};
use crate::review::Numbered;

/// Describes a plan for the publisher, with the recipients that are not connected and any trouble with the journal.
pub(crate) fn describe_planned_object(service: &Publisher, planned: &PlannedPublish) -> PublishedObject {
    let mut object = describe_plan_with_engine(&service.policy.current_engine(), planned);
    object.queued = service.find_disconnected_recipients(planned);

    // Warn of what the journal has failed to record about a release.
    if planned.has_unjournaled_openings {
        object.warnings.push(
            "the journal does NOT record this release, so its TLP:RED parts may be impossible to withdraw after a lost disk; \
             make a backup now, and check the disks and the connections to other hubs"
                .to_owned(),
        );
    }

    if service.unjournaled.lock().contains_key(&planned.plan.object) {
        object.warnings.push(
            "the journal does NOT record yet that its earlier versions are superseded, so a restore could bring them back; \
             check the disks of the database and of `fence_dir`, and keep the hub running, since it retries"
                .to_owned(),
        );
    }

    object
}

/// Turns a plan, policy's decision on which hub gets which parts (units) of an object, into the report that the
/// publisher sees. `engine` is the policy with which it was made, and supplies the descriptions of rules.
pub fn describe_plan_with_engine(engine: &Engine, planned: &PlannedPublish) -> PublishedObject {
    let plan = &planned.plan;

    // The plan refers to units, and to each hub's view of the object, by number. These closures look them up.
    let label_unit = |index: u32| match plan.units.get(index as usize) {
        Some(unit) => build_unit_label(index, unit.kind, &unit.type_name, unit.marking.tlp),
        None => empty_unit_label(index),
    };
    let delivery_mode = |hub: &HubPlan| Some(plan.views.get(hub.view?)?.carriage);

    let unclear = plan.unclear().into_iter().map(|question| UnclearUnits {
        rule: question.rule.id.clone(),
        words: question.rule.words.clone(),
        units: question.units,
    });

    PublishedObject {
        uuid: plan.object.hyphenated(),
        version: plan.version.0,
        outcome: if plan.releases_nothing() { Outcome::Kept } else { Outcome::Shared },
        units: plan.units.len(),
        hubs: describe_hub_releases(&plan.hubs, &delivery_mode, &label_unit),

        // What needs a person: parts for review, and rules that demand a second approval.
        unclear: unclear.collect(),
        second_person: describe_second_person_rules(&plan.audit, engine),
        quality: planned.quality.clone(),
        warnings: collect_warnings(planned),
        overridden: planned.collect_interventions().map(|interventions| interventions.to_string()),
        not_released: planned.obstacle.clone().map(|obstacle| NotReleasedReason {
            reason: obstacle.reason,
            command: obstacle.command,
            kept_here: planned.is_kept_here,
        }),

        // What becomes of earlier versions at other hubs.
        earlier: describe_earlier_versions(planned),
        superseded_at: list_countries_with_superseded_views(planned),
        inputs: planned.derivation.sources().map(BTreeSet::len).filter(|count| *count > 0),
        ..PublishedObject::default()
    }
}

fn describe_earlier_versions(planned: &PlannedPublish) -> Vec<EarlierVersion> {
    let mut versions = Vec::new();
    for holders in &planned.earlier_holders {
        let hubs = planned.plan.hubs.iter().filter(|hub| holders.hubs.contains(&hub.hub));
        versions.push(EarlierVersion {
            version: holders.version.0,
            tlp: holders.tlp.to_string(),
            hubs: hubs.map(|hub| hub.country.to_string()).collect(),
            notified: holders.notified,
        });
    }
    versions
}

fn list_countries_with_superseded_views(planned: &PlannedPublish) -> Vec<String> {
    let Some(superseded) = &planned.superseded else { return Vec::new() };
    let hubs = planned.plan.hubs.iter().filter(|hub| superseded.was_given_to(&hub.hub));
    hubs.map(|hub| hub.country.to_string()).collect()
}

fn collect_warnings(planned: &PlannedPublish) -> Vec<String> {
    let mut warnings = Vec::from_iter(planned.parsed.warnings.iter().map(ToString::to_string));
    if planned.has_unknown_holders {
        warnings.push(
            "the record of its earlier recipients was lost in a restore, so a restriction may miss hubs that got TLP:RED parts; \
             run `cresset hub recover` if you have not, or else tell those hubs yourself"
                .to_owned(),
        );
    }
    warnings
}

/// Describes one object of a saved plan, the file in which a dry run has recorded which hub gets which parts
/// (units). This lets a person check it before it is published. The decisions come from the file, while the names
/// of rules and hubs are today's.
pub fn describe_saved_plan(service: &Publisher, object: &PlannedObject) -> PublishedObject {
    let engine = service.policy.current_engine();
    let snapshot = service.membership.snapshot();
    let table = &object.table;

    // A saved plan has no content, so each unit is described only by its type and its TLP label.
    let classes = table.unit_classes().map(|class| table.classes.get(class as usize));
    // One whose class is missing counts as TLP:RED.
    let tlps: Vec<Tlp> = classes.map(|class| class.map_or(Tlp::Red, |class| class.tlp)).collect();
    let names: Vec<_> = object.unit_names().collect();
    let label_unit = |index: u32| match (names.get(index as usize), tlps.get(index as usize)) {
        (Some(name), Some(tlp)) => build_unit_label(index, name.kind, &name.type_name, *tlp),
        _ => empty_unit_label(index),
    };
    let delivery_mode = |hub: &HubPlan| infer_delivery_mode(hub, &tlps);
    let domain = |hub: &HubId| snapshot.roster.hub(hub).map_or_default(|hub| hub.domain.clone());

    PublishedObject {
        uuid: table.object.hyphenated(),
        version: table.version.0,
        units: names.len(),
        hubs: describe_hub_releases(&table.hub_plans(&engine, &domain), &delivery_mode, &label_unit),
        second_person: describe_second_person_rules(table, &engine),
        overridden: object.overrides.map(|overrides| overrides.to_string()),
        ..PublishedObject::default()
    }
}

/// A view with TLP:RED in it is delivered directly. `None` if the hub gets nothing.
fn infer_delivery_mode(hub: &HubPlan, unit_tlps: &[Tlp]) -> Option<DeliveryMode> {
    let strictest = hub.released.iter().filter_map(|unit| unit_tlps.get(*unit as usize)).max()?;
    Some(if *strictest == Tlp::Red { DeliveryMode::Direct } else { DeliveryMode::Audience })
}

fn describe_second_person_rules(table: &ReleaseAudit, engine: &Engine) -> Vec<RuleDescription> {
    let rules = table.second_person_rules(engine);
    rules.iter().map(|rule| RuleDescription { rule: rule.id.clone(), words: rule.words.clone() }).collect()
}

/// Lists the released and withheld units for each hub, and how they are delivered.
fn describe_hub_releases(
    hubs: &[HubPlan],
    delivery_mode: &dyn Fn(&HubPlan) -> Option<DeliveryMode>,
    label_unit: &dyn Fn(u32) -> UnitLabel,
) -> Vec<HubRelease> {
    let mut releases: Vec<HubRelease> = Vec::new();
    for hub in hubs {
        // Hubs with identical plans share their lists, because an event can have 200,000 units.
        let is_alike =
            |other: &HubPlan| Arc::ptr_eq(&other.released, &hub.released) && Arc::ptr_eq(&other.held, &hub.held);
        let (released, held) = match hubs.iter().zip(&releases).find(|(other, _)| is_alike(other)) {
            Some((_, alike)) => (alike.released.clone(), alike.held.clone()),
            None => (hub.released.iter().map(|unit| label_unit(*unit)).collect(), describe_held_units(hub, label_unit)),
        };

        let carrier = match delivery_mode(hub) {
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

fn describe_held_units(hub: &HubPlan, label: &dyn Fn(u32) -> UnitLabel) -> Arc<[HeldUnit]> {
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

fn build_unit_label(index: u32, kind: UnitKind, type_name: &str, tlp: Tlp) -> UnitLabel {
    let kind = cresset_policy::render::kind_name(kind);
    UnitLabel { position: index as usize, label: format_smolstr!("{kind} {type_name}"), tlp: tlp.to_smolstr() }
}

fn empty_unit_label(index: u32) -> UnitLabel {
    UnitLabel { position: index as usize, label: SmolStr::default(), tlp: SmolStr::default() }
}

/// Describes an executed plan, and returns its error if it was refused.
pub(crate) fn describe_outcome(
    service: &Publisher,
    outcome: ExecutionOutcome,
) -> (PublishedObject, Option<ServiceError>) {
    let (planned, error) = match outcome {
        ExecutionOutcome::Unreleased(planned) => return (describe_planned_object(service, &planned), None),
        ExecutionOutcome::Refused(planned, error) => (*planned, error.into()),
        ExecutionOutcome::Published(published) => match describe_published_object(service, &published) {
            Ok(object) => return (object, None),
            Err(error) => (published.planned, error),
        },
    };
    (describe_planned_object(service, &planned).into_refused(&error), Some(error))
}

/// Where the log writer has put an append, as far as that is known.
struct AppendPosition {
    state: LeafState,
    first_index: Option<u64>,
    tree_size: Option<u64>,
}

/// Reads the log writer's response, and fails if the append was not accepted.
fn extract_append_position(service: &Publisher, response: &AppendResponse) -> Result<AppendPosition, ServiceError> {
    let (state, first, tree_size) = match *response {
        AppendResponse::Signed { first, size } => (LeafState::Signed, Some(first), Some(size.0)),
        AppendResponse::Pending { first } => (LeafState::Pending, Some(first), None),
        AppendResponse::Queued => (LeafState::Pending, None, None),
        AppendResponse::Repeated { first } => (LeafState::Repeated, first, None),

        AppendResponse::Busy => return Err(ServiceError::busy()),
        AppendResponse::TooLarge => {
            return Err(ServiceError::usage_error("the document needs more log entries than fit in one write")
                .with_hint("publish it in parts"));
        }
        AppendResponse::Unavailable => {
            // The writer timed out; the disk may show why.
            service.store.try_writing()?;
            return Err(ServiceError::internal("the log is not accepting entries")
                .with_hint("check the disk; the hub's log file has the cause"));
        }
        AppendResponse::Refused(ref error) => return Err(ServiceError::from(&**error)),
    };
    Ok(AppendPosition { state, first_index: first.map(|index| index.0), tree_size })
}

/// Describes the leaf at `offset` in an append. Of a repeated publish, only the first index is known.
fn describe_leaf(
    service: &Publisher,
    published: &SubmittedPublish,
    append: &AppendPosition,
    offset: usize,
) -> LeafPosition {
    let is_repeat = append.state == LeafState::Repeated;
    LeafPosition {
        state: append.state,
        origin: service.log.origin.to_string(),
        index: if is_repeat && offset > 0 { None } else { append.first_index.map(|first| first + offset as u64) },
        size: append.tree_size,
        leaf_hash: if is_repeat { None } else { published.leaf_hashes.get(offset).cloned() },
    }
}

/// Describes an object that went to the log writer, with the position of each leaf. Fails if the writer did not accept it.
fn describe_published_object(
    service: &Publisher,
    published: &SubmittedPublish,
) -> Result<PublishedObject, ServiceError> {
    let append = extract_append_position(service, &published.answer)?;

    // The recipients, size and log position of each view.
    let snapshot = service.membership.snapshot();
    let mut views = Vec::new();
    for leaf in &published.views {
        let Some(view) = published.planned.plan.views.get(leaf.view) else { continue };
        views.push(PublishedView {
            recipients: list_countries(&snapshot, &view.hubs),
            units: view.units.len(),
            bytes: leaf.bytes,
            direct: view.carriage == DeliveryMode::Direct,
            leaf: describe_leaf(service, published, &append, leaf.position),
        });
    }

    let release = Some(describe_leaf(service, published, &append, published.release));
    let mut object = PublishedObject { views, release, ..describe_planned_object(service, &published.planned) };

    if append.state == LeafState::Repeated {
        object.outcome = Outcome::Unchanged;
        object.queued =
            find_recipients_lacking_republished_object(service, &published.planned.plan.object, &object.views)?;
    }
    Ok(object)
}

/// The recipients that are known to lack an object that was published again.
fn find_recipients_lacking_republished_object(
    service: &Publisher,
    uuid: &ObjectUuid,
    views: &[PublishedView],
) -> Result<Vec<QueuedRecipient>, ServiceError> {
    // A hub that is away now may have fetched an announced view the first time.
    if !views.iter().any(|view| view.direct) {
        return Ok(Vec::new());
    }

    // Direct views have just been queued again. As in a first publish, that is no news for a connected hub.
    let mut queued = service.find_unacknowledged_recipients(uuid)?;
    queued.retain(|hub| hub.reason != QueueReason::Sending);
    Ok(queued)
}

/// Describes the entries of one publish as a hold. `None` if none of them is on hold or stopped.
pub fn describe_held_publish(service: &Publisher, entries: &[Numbered]) -> Option<HoldResponse> {
    let (number, first) =
        entries.iter().find(|(_, waiting)| waiting.held_until().is_some() || waiting.stop_reason().is_some())?;
    let objects = entries.iter().map(|(_, waiting)| HeldObject {
        uuid: waiting.uuid.hyphenated(),
        version: waiting.version.0,
        out: false,
    });
    let hubs = BTreeSet::from_iter(entries.iter().flat_map(|(_, waiting)| &waiting.hubs).copied());

    Some(HoldResponse {
        id: first.publish_id(*number),
        since: first.since.0,
        due: first.held_until().unwrap_or(first.since).0,
        by: first.publisher,
        objects: objects.collect(),
        recipients: list_countries(&service.membership.snapshot(), &hubs),
        refused: entries.iter().find_map(|(_, waiting)| waiting.stop_reason()).map(str::to_owned),
    })
}
