//! Plans which hub receives which view of an object.

use std::collections::BTreeSet;

use cresset_interop::ParsedObject;
use cresset_policy::plan::ReleaseOrigin;
use cresset_policy::{Engine, Lane, Recipient, plan_release_in};
use cresset_protocol::ids::{HubId, RosterDigest};

use super::reading::read;
use super::{
    Derivation, PlannedPublish, PublishError, Publisher, ReleaseObstacle, derived, destroy_by, matchable, obstacle,
    related,
};
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::parallel;
use crate::review::quality::report::QualityFindings;

/// Parses a document and plans each object in it.
pub fn plan(
    service: &Publisher,
    native: &[u8],
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.for_release(&snapshot)?;
    plan_document(service, &snapshot, &engine, native, order)
}

/// Plans a document with the given policy engine. Only dry runs may pass an engine other than the active one.
pub(super) fn plan_document(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let objects = read(service, engine, service.format(order.media_type.as_deref()), native)?;
    plan_objects(service, snapshot, engine, native, objects, order)
}

pub(super) fn plan_objects(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    mut objects: Vec<ParsedObject>,
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let format = service.format(order.media_type.as_deref());
    objects.iter_mut().try_for_each(|parsed| destroy_by::apply(service, &mut parsed.object, order))?;
    for parsed in objects.iter_mut().filter(|parsed| matchable::is_asked(&parsed.object, order)) {
        matchable::mark(&mut parsed.object)?;
    }
    let mut plans = plan_under(service, snapshot, engine, objects, order)?;
    let schema = format.schema();
    let guard = service.benign.guard();
    parallel::PUBLISH.map(plans.iter_mut().collect(), |planned: &mut PlannedPublish| {
        planned.quality = service.checks.examine(&guard, schema, &planned.parsed.object, &planned.plan);
    });
    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        let events = plans.iter_mut().zip(format.summarise(native)?);
        for (planned, event) in events.filter(|(planned, _)| planned.plan.releases_nothing()) {
            let obstacle = obstacle::of(planned, &event, order);
            let is_matchable = matchable::is_asked(&planned.parsed.object, order);
            // A matchable object is meant to stay local, so do not ask a reviewer about its distribution.
            planned.obstacle =
                Some(ReleaseObstacle { distribution: obstacle.distribution.filter(|_| !is_matchable), ..obstacle });
            // Store unreleased STIX documents too: they may restrict other documents, or become releasable through them.
            planned.keep_at_home = is_matchable || related::applies_to(format);
        }
    }
    Ok(plans)
}

/// Plans an object that was marked before, as it is, under the roster and policy in force.
pub fn plan_as_marked(
    service: &Publisher,
    object: ParsedObject,
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.for_release(&snapshot)?;
    plan_under(service, &snapshot, &engine, vec![object], order)
}

fn plan_under(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    objects: Vec<ParsedObject>,
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let planner = Planner::new(service, snapshot, engine, order)?;
    let planned = parallel::PUBLISH.map(objects, |parsed| planner.plan(parsed, order));
    let mut plans = planned.into_iter().collect::<Result<Vec<PlannedPublish>, PublishError>>()?;
    derived::attach(service, &mut plans, order.derived_from.as_deref())?;
    Ok(plans)
}

pub(super) struct Planner<'a> {
    pub(super) service: &'a Publisher,
    pub(super) engine: &'a Engine,
    pub(super) roster: RosterDigest,
    pub(super) recipients: Vec<Recipient>,
    pub(super) origin: ReleaseOrigin,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        service: &'a Publisher,
        snapshot: &MembershipSnapshot,
        engine: &'a Engine,
        order: &PublishParameters,
    ) -> Result<Self, PublishError> {
        let own = snapshot.roster.hub(&service.me).ok_or(PublishError::NotListed)?;
        if order.urgent {
            service.log.urgency.note();
        }
        let lane = if order.urgent { Lane::Urgent } else { Lane::Normal };
        let origin = ReleaseOrigin { hub: service.me, country: own.country, now: service.log.now(), lane };
        let recipients = recipients(snapshot, &service.me);
        Ok(Self { service, engine, roster: snapshot.roster.digest(), recipients, origin })
    }

    pub(super) fn plan(
        &self,
        mut parsed: ParsedObject,
        order: &PublishParameters,
    ) -> Result<PlannedPublish, PublishError> {
        let Self { service, engine, roster, recipients, origin } = self;
        let schema = service.catalog.formats.schema(&parsed.object.media_type);
        let plan = plan_release_in(schema, engine, &parsed.object, recipients, &order.addressing, origin)?;
        let amended = order.amendments.get(&(plan.object, plan.version));
        parsed.warnings.extend(amended.and_then(|amended| amended.warning.clone()));
        Ok(PlannedPublish {
            roster: *roster,
            parsed,
            plan,
            overrides: amended.and_then(|amended| amended.overrides),
            quality: QualityFindings::default(),
            seed: None,
            foreign: None,
            obstacle: None,
            suppressed: None,
            derivation: Derivation::None,
            history: None,
            keep_at_home: false,
            earlier: Vec::new(),
            has_unknown_holders: false,
            remaining_holders: BTreeSet::new(),
            superseded: None,
            has_unjournaled_openings: false,
            is_kept_here: false,
        })
    }
}

/// Every hub that could be a recipient, as policy sees it.
pub fn recipients(snapshot: &MembershipSnapshot, me: &HubId) -> Vec<Recipient> {
    let others = snapshot.roster.hubs().iter().filter(|hub| hub.id != *me);
    others
        .map(|hub| Recipient {
            hub: hub.id,
            country: hub.country,
            jurisdiction: hub.jurisdiction,
            domain: hub.domain.clone(),
            status: snapshot.status(hub),
            roles: hub.roles.clone(),
            groups: snapshot.groups_of(hub),
            pq: hub.pq,
            refused_by: snapshot.groups_refusing(hub),
        })
        .collect()
}
