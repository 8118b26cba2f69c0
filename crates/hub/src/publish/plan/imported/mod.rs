//! Plans imported objects (`protocol-spec/18-transfers.md`). They keep their UUID, version and root, so this hub can only redact
//! them and needs no seed.
//!
//! The entry point is `ImportService` in `src/imports/mod.rs`, which also documents the caller's duties.

mod filter;
mod foreign;

use std::sync::Arc;

use cresset_federation::TransferredObject;
use cresset_interop::ParsedObject;

use super::planner::Planner;
use super::suppressed;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::{PlannedPublish, PublishError, Publisher};

pub(crate) use crate::publish::ForeignView;
pub(crate) use filter::ImportRejection;
pub use filter::ImportSource;
pub(crate) use foreign::has_all_fields_of;

/// The result of importing an object. The messages contain none of its content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImportOutcome {
    /// Stored and released to other hubs.
    Published,
    /// Stored, but policy permits no other recipient.
    StaysHere,
    /// This view was imported before.
    Unchanged,
    /// A later version is already stored.
    Older,
    /// Its UUID belongs to somebody else, so it is skipped.
    OtherOwner,
    /// Rejected by the `admit` policy or the transfer rules, or damaged.
    Refused(String),
    /// Permanently withdrawn, or contains content that was erased or withdrawn here.
    Suppressed(String),
    /// A transient error occurred; try again later.
    RetryLater(String),
}

impl From<PublishError> for ImportOutcome {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::ForeignObject { .. } | PublishError::Imported { .. } => Self::OtherOwner,
            PublishError::OldVersion { .. } => Self::Older,
            PublishError::Suppressed { .. } | PublishError::Withdrawn { .. } => Self::Suppressed(error.to_string()),
            _ if error.is_transient() => Self::RetryLater(error.to_string()),
            _ => Self::Refused(error.to_string()),
        }
    }
}

/// Filters each object down to the parts that this hub accepts, preserving order.
pub(crate) fn filter_objects(
    service: &Publisher,
    source: &ImportSource<'_>,
    objects: Vec<TransferredObject>,
) -> Result<Vec<Result<ForeignView, ImportRejection>>, PublishError> {
    let filter = filter::ImportFilter::new(service, source)?;
    Ok(parallel::PUBLISH.map(objects, |object| filter.filter_object(object)))
}

/// Plans views in order, under the current roster and policy. Each is stored locally even if it has no recipient.
pub(crate) fn plan_imports(
    service: &Publisher,
    views: Vec<ForeignView>,
    parameters: &PublishParameters,
) -> Result<Vec<Result<PlannedPublish, PublishError>>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot)?;
    let planner = Planner::new(service, &snapshot, &engine, parameters)?;
    let to_nobody = parameters.without_recipients();

    let plan = |foreign: ForeignView| -> Result<PlannedPublish, PublishError> {
        let parsed = ParsedObject { object: foreign.to_object(service)?, warnings: Vec::new() };
        let mut planned = planner.plan_object(parsed, parameters)?;
        // Imports run unattended, so an object that needs approval stays at this hub.
        if planned.plan.audit.needs_second_person() {
            planned = planner.plan_object(planned.parsed, &to_nobody)?;
        }
        Ok(PlannedPublish { foreign: Some(Arc::new(foreign)), store_unreleased: true, ..planned })
    };
    Ok(parallel::PUBLISH.map(views, plan))
}

/// Notes in each plan whether its object is on the suppression list, apart from the exempt withdrawals.
pub(crate) fn flag_suppressed_and_schedule_withdrawals(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    is_exempt: suppressed::SuppressionExemption<'_>,
) -> Result<(), PublishError> {
    suppressed::flag_suppressed_unless_exempt(service, plans, None, is_exempt)?;
    suppressed::schedule_outdated_withdrawals(service, plans)
}
