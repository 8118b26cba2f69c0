//! Repeats publishes that were cut off when a log generation ended, or that a restored hub decided under an outdated policy.
//!
//! Their leaves are bound to the old log or policy. Each object is decided again under the current roster and policy,
//! with the same idempotency keys.

use std::sync::Arc;
use std::time::Duration;

use cresset_interop::ParsedObject;
use cresset_policy::Overrides;
use cresset_policy::release::ReleaseAudit;
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::restored::ClosedPublish;

use super::LifecycleService;
use crate::catalog::stored_view;
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::is_append_accepted;
use crate::order::PublishParameters;
use crate::publish::ForeignView;
use crate::publish::plan::imported;
use crate::publish::{self, ExecutionOutcome, InputError, InputErrorKind, PlannedPublish, PublishError};

const GATE_PERIOD: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(10);

/// Repeats such publishes whenever there are any.
pub async fn run_republish_loop(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    job.run(Next::After(RETRY), || {
        let is_open = lifecycle.log.writer.status().gate_open;
        let left = if is_open { republish_pending(&lifecycle)? } else { 0 };
        if left > 0 {
            return Err(ServiceError::retryable_error(format!("{left} objects are still waiting to be republished")));
        }
        Ok(Next::After(GATE_PERIOD))
    })
    .await;
}

enum RepublishError {
    /// A newer version was published, or the object is damaged.
    Permanent(String),
    /// The roster, the policy, a key or the writer may allow it later. It was acknowledged, so it is kept.
    Temporary(String),
}

/// Tries each pending publish once, and returns how many are left.
fn republish_pending(lifecycle: &LifecycleService) -> Result<usize, StoreError> {
    let mut left = 0;
    for number in lifecycle.store.closed_publishes()? {
        match load_and_republish(lifecycle, number) {
            Ok(()) => {}
            Err(RepublishError::Permanent(reason)) => tracing::error!(%reason, "giving up on republishing an object"),
            Err(RepublishError::Temporary(reason)) => {
                tracing::info!(%reason, "cannot republish an object yet");
                left += 1;
                continue;
            }
        }
        lifecycle.store.finish_closed_publish(number)?;
    }
    Ok(left)
}

/// Repeats the pending publish with this number. An inconsistent record is a permanent error.
fn load_and_republish(lifecycle: &LifecycleService, number: QueueNumber) -> Result<(), RepublishError> {
    match lifecycle.store.closed_publish(number) {
        Ok(closed) => republish_object(lifecycle, &closed),
        Err(error @ StoreError::Inconsistent { .. }) => Err(permanent_error(error)),
        Err(error) => Err(RepublishError::Temporary(error.to_string())),
    }
}

/// Plans a cut-off publish again with its original parameters, under the current roster and policy, and executes
/// it.
///
/// A publish is cut off if its log has ended, or a restored hub decided it under an outdated policy. Its audit
/// record still says how it was released.
fn republish_object(lifecycle: &LifecycleService, closed: &ClosedPublish) -> Result<(), RepublishError> {
    // Load the stored content, and recover the publisher's choices, such as the recipients, from the audit record.
    let view = stored_view::open_from_bytes(lifecycle.publisher.catalog(), &closed.object).map_err(permanent_error)?;
    let original = ReleaseAudit::from_bytes(&closed.audit.audit).map_err(permanent_error)?;
    let parameters = PublishParameters::from_release_audit(&original, Overrides::of_record(&closed.audit.audit));

    // An object imported from another consortium carries its origin's proof, and is sent as it is stored.
    if view.share().origin_proof.is_some() {
        return republish_import(lifecycle, closed, &parameters);
    }

    // Rebuild the object from what is stored.
    let object = publish::versions::history::rebuild_stored_object(&lifecycle.publisher, &view, &original);
    let mut object = object.ok_or_else(|| RepublishError::Permanent("the object is not complete".to_owned()))?;
    let was_kept_at_home = original.groups_of_recipients().is_empty();
    // The default TLP for unlabelled objects may have changed.
    lifecycle.publisher.policy().current_engine().label(&mut object);

    // Ask policy again which hub gets which part; the answer is a plan. Drop the plans that now reach no hub,
    // unless the original was also only stored here.
    let parsed = ParsedObject { object, warnings: Vec::new() };
    let mut plans = publish::plan_already_marked_object(&lifecycle.publisher, parsed, &parameters)
        .map_err(classify_publish_error)?;
    plans.retain(|planned| was_kept_at_home || !planned.plan.releases_nothing());

    // Reuse the original salt seed. Otherwise the root hash changes, and recipients see two contents for one version.
    for planned in &mut plans {
        planned.seed = view.seed().cloned();
        planned.store_unreleased = was_kept_at_home;

        // Keep the original approval, which is valid only if the same units go to the same hubs.
        planned.plan.audit.approval = original.approval.clone();
        if planned.plan.audit.check_approval().is_err() {
            planned.plan.audit.approval = None;
        }
    }

    // Log the new decision, and send the object.
    execute_plans(lifecycle, plans, &parameters)
}

/// Plans and executes the publish of an imported object again.
fn republish_import(
    lifecycle: &LifecycleService,
    closed: &ClosedPublish,
    parameters: &PublishParameters,
) -> Result<(), RepublishError> {
    let foreign = ForeignView::from_stored(&lifecycle.publisher, &closed.object).map_err(permanent_error)?;
    let results =
        imported::plan_imports(&lifecycle.publisher, vec![foreign], parameters).map_err(classify_publish_error)?;
    let plans = results.into_iter().collect::<Result<_, _>>().map_err(classify_publish_error)?;
    execute_plans(lifecycle, plans, parameters)
}

fn execute_plans(
    lifecycle: &LifecycleService,
    plans: Vec<PlannedPublish>,
    parameters: &PublishParameters,
) -> Result<(), RepublishError> {
    match publish::execute_plans(&lifecycle.publisher, plans, parameters).into_iter().next() {
        Some(ExecutionOutcome::Published(published)) if is_append_accepted(&published.answer) => Ok(()),
        Some(ExecutionOutcome::Published(_)) => {
            Err(RepublishError::Temporary("the log does not accept entries at the moment".to_owned()))
        }
        Some(ExecutionOutcome::Refused(_, error)) => Err(classify_publish_error(error)),
        Some(ExecutionOutcome::Unreleased(_)) | None => {
            Err(RepublishError::Temporary("the current roster and policy allow no recipient".to_owned()))
        }
    }
}

fn classify_publish_error(error: PublishError) -> RepublishError {
    match error {
        PublishError::OldVersion { .. }
        | PublishError::Withdrawn { .. }
        | PublishError::Input(InputError { fault: InputErrorKind::Withdrawn | InputErrorKind::Stricter(_), .. })
        | PublishError::ForeignObject { .. }
        | PublishError::Imported { .. }
        | PublishError::OtherContent { .. } => RepublishError::Permanent(error.to_string()),
        error => RepublishError::Temporary(error.to_string()),
    }
}

fn permanent_error(error: impl ToString) -> RepublishError {
    RepublishError::Permanent(error.to_string())
}
