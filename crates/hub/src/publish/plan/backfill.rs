//! Plans stored versions as history for new members. [`execute`](crate::publish::execute_plans) releases these plans like any other.

use std::collections::BTreeSet;

use cresset_policy::ReleaseAudit;
use cresset_policy::history::HistoryRecord;
use cresset_protocol::ids::HubId;
use cresset_provenance::objects::ObjectRecord;

use super::planner::Planner;
use super::suppressed;
use crate::catalog::history;
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::versions::history::rebuild_stored_object;
use crate::publish::{PlannedPublish, PublishError, Publisher, derived};

/// A local version that some hubs lack because they joined after its release.
pub(crate) struct HistoryCandidate {
    pub(crate) copy: ObjectRecord,
    /// The decision table of the earlier release.
    pub(crate) earlier: ReleaseAudit,
    pub(crate) record: HistoryRecord,
    pub(crate) hubs: BTreeSet<HubId>,
}

/// Plans each candidate under the policy in force. Leaves out those that can never be planned, such as damaged copies.
pub(crate) fn plan_history(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    candidates: Vec<&HistoryCandidate>,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let engine = service.policy.engine_for_release(snapshot)?;
    let planner = Planner::new(service, snapshot, &engine, &PublishParameters::default())?;

    let mut plans = Vec::with_capacity(candidates.len());
    for planned in parallel::PUBLISH.map(candidates, |candidate| plan_history_candidate(&planner, candidate)) {
        match planned {
            Ok(planned) => plans.extend(planned),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => tracing::warn!(%error, "cannot plan an object as history"),
        }
    }

    derived::attach_inputs(service, &mut plans, None)?;
    suppressed::flag_suppressed_plans(service, &mut plans, None)?;
    Ok(plans)
}

fn plan_history_candidate(
    planner: &Planner<'_>,
    candidate: &HistoryCandidate,
) -> Result<Option<PlannedPublish>, PublishError> {
    let HistoryCandidate { copy, earlier, record, hubs } = candidate;
    let service = planner.service;
    let view = service.catalog.open_if_readable(&copy.object)?;
    let Some(view) = view.filter(|view| view.share().origin_proof.is_none()) else { return Ok(None) };
    let Some(object) = rebuild_stored_object(service, &view, earlier) else { return Ok(None) };

    let mut planned = planner.plan_like_release(object, earlier)?;
    planned.plan = planned.plan.into_history(planner.engine, earlier, &record.scope, hubs)?;
    planned.seed = view.seed().cloned();

    let key = history::history_release_idempotency_key(
        &copy.object,
        history::load_history_releases(&service.store, copy)?.len(),
    );
    planned.history = Some(Box::new((*record, key)));
    Ok(Some(planned))
}
