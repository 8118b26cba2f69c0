//! Plans which hub receives which view of an object.

use std::collections::BTreeSet;

use cresset_interop::{Format, ParsedObject};
use cresset_policy::plan::ReleaseOrigin;
use cresset_policy::{Engine, Lane, Recipient, plan_release_in};
use cresset_protocol::ids::{HubId, RosterDigest};

use super::obstacle;
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::intake::parsing::parse_and_mark;
use crate::publish::intake::{destroy_by, matchable, related};
use crate::publish::{Derivation, PlannedPublish, PublishError, Publisher, derived};
use crate::review::quality::report::QualityFindings;

/// Parses a document and plans each object in it.
pub fn parse_and_plan(
    service: &Publisher,
    native: &[u8],
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot)?;
    plan_document(service, &snapshot, &engine, native, parameters)
}

/// Plans a document with the given policy engine. Only dry runs may pass an engine other than the active one.
pub(in crate::publish) fn plan_document(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let objects = parse_and_mark(service, engine, service.find_format(parameters.media_type.as_deref()), native)?;
    plan_objects(service, snapshot, engine, native, objects, parameters)
}

/// Plans the parsed objects of the document `native`, checks their quality, and explains those that go to no hub.
pub(in crate::publish) fn plan_objects(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    mut objects: Vec<ParsedObject>,
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let format = service.find_format(parameters.media_type.as_deref());

    // These options become part of the markings, so they must be applied before policy decides.
    apply_marking_options(service, &mut objects, parameters)?;
    let mut plans = plan_with_engine(service, snapshot, engine, objects, parameters)?;

    add_quality_findings(service, parameters, &mut plans);

    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        explain_and_flag_unreleased_plans(format, native, &mut plans, parameters)?;
    }
    Ok(plans)
}

/// Runs the quality checks on all plans in parallel, and records the findings in each.
fn add_quality_findings(service: &Publisher, parameters: &PublishParameters, plans: &mut [PlannedPublish]) {
    let schema = service.find_format(parameters.media_type.as_deref()).schema();
    let benign_values = service.benign.get_or_rebuild_guard();
    parallel::PUBLISH.map(plans.iter_mut().collect(), |planned: &mut PlannedPublish| {
        planned.quality = service.checks.check_object(&benign_values, schema, &planned.parsed.object, &planned.plan);
    });
}

/// Writes the destroy-by time and the consent to private matching into the objects' markings.
fn apply_marking_options(
    service: &Publisher,
    objects: &mut [ParsedObject],
    parameters: &PublishParameters,
) -> Result<(), PublishError> {
    for parsed in objects.iter_mut() {
        destroy_by::apply_earliest_destroy_by(service, &mut parsed.object, parameters)?;
    }
    for parsed in objects.iter_mut().filter(|parsed| matchable::is_requested(&parsed.object, parameters)) {
        matchable::add_purpose(&mut parsed.object)?;
    }
    Ok(())
}

/// Records in each plan without recipients why it has none, and whether its object is stored all the same.
fn explain_and_flag_unreleased_plans(
    format: &dyn Format,
    native: &[u8],
    plans: &mut [PlannedPublish],
    parameters: &PublishParameters,
) -> Result<(), PublishError> {
    for (planned, event) in plans.iter_mut().zip(format.summarise(native)?) {
        if !planned.plan.releases_nothing() {
            continue;
        }

        let mut obstacle = obstacle::explain_unreleased(planned, &event, parameters);
        let is_matchable = matchable::is_requested(&planned.parsed.object, parameters);
        if is_matchable {
            // A matchable object is meant to stay local, so do not ask a reviewer about its distribution.
            obstacle.distribution = None;
        }
        planned.obstacle = Some(obstacle);

        // Store unreleased STIX documents too: they may restrict other documents, or become releasable through them.
        planned.store_unreleased = is_matchable || related::format_has_cross_document_dependencies(format);
    }
    Ok(())
}

/// Plans an object that was marked before, as it is, under the roster and policy in force.
pub fn plan_already_marked_object(
    service: &Publisher,
    object: ParsedObject,
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot)?;
    plan_with_engine(service, &snapshot, &engine, vec![object], parameters)
}

fn plan_with_engine(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    objects: Vec<ParsedObject>,
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let planner = Planner::new(service, snapshot, engine, parameters)?;
    let planned = parallel::PUBLISH.map(objects, |parsed| planner.plan_object(parsed, parameters));
    let mut plans = planned.into_iter().collect::<Result<Vec<PlannedPublish>, PublishError>>()?;
    derived::attach_inputs(service, &mut plans, parameters.derived_from.as_deref())?;
    Ok(plans)
}

pub(in crate::publish) struct Planner<'a> {
    pub(in crate::publish) service: &'a Publisher,
    pub(in crate::publish) engine: &'a Engine,
    pub(in crate::publish) roster: RosterDigest,
    pub(in crate::publish) recipients: Vec<Recipient>,
    pub(in crate::publish) origin: ReleaseOrigin,
}

impl<'a> Planner<'a> {
    pub(in crate::publish) fn new(
        service: &'a Publisher,
        snapshot: &MembershipSnapshot,
        engine: &'a Engine,
        parameters: &PublishParameters,
    ) -> Result<Self, PublishError> {
        let own = snapshot.roster.hub(&service.me).ok_or(PublishError::NotListed)?;
        if parameters.urgent {
            service.log.urgency.record_urgent_work();
        }
        let lane = if parameters.urgent { Lane::Urgent } else { Lane::Normal };
        let origin = ReleaseOrigin { hub: service.me, country: own.country, now: service.log.now(), lane };
        let recipients = list_possible_recipients(snapshot, &service.me);
        Ok(Self { service, engine, roster: snapshot.roster.digest(), recipients, origin })
    }

    /// Lets policy decide which hub gets which parts of an object. The result, the plan, is returned together with
    /// the object and passes through the later steps of publishing. Nothing is sent or stored here.
    pub(in crate::publish) fn plan_object(
        &self,
        mut parsed: ParsedObject,
        parameters: &PublishParameters,
    ) -> Result<PlannedPublish, PublishError> {
        let Self { service, engine, roster, recipients, origin } = self;
        let schema = service.catalog.formats.schema(&parsed.object.media_type);
        let plan = plan_release_in(schema, engine, &parsed.object, recipients, &parameters.addressing, origin)?;

        // Carry over what the publisher's options changed, such as an added label, for the response and the audit
        // record.
        let amended = parameters.amendments.get(&(plan.object, plan.version));
        parsed.warnings.extend(amended.and_then(|amended| amended.warning.clone()));

        Ok(PlannedPublish {
            roster: *roster,
            parsed,
            plan,
            overrides: amended.and_then(|amended| amended.overrides),

            // Later steps fill in the rest.
            quality: QualityFindings::default(),
            seed: None,
            foreign: None,
            obstacle: None,
            suppressed: None,
            derivation: Derivation::None,
            history: None,
            store_unreleased: false,
            earlier_holders: Vec::new(),
            has_unknown_holders: false,
            remaining_holders: BTreeSet::new(),
            superseded: None,
            has_unjournaled_openings: false,
            is_kept_here: false,
        })
    }
}

/// Every hub that could be a recipient, as policy sees it.
pub fn list_possible_recipients(snapshot: &MembershipSnapshot, me: &HubId) -> Vec<Recipient> {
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
            refused_by: snapshot.groups_rejecting_hub_key_storage(hub),
        })
        .collect()
}
