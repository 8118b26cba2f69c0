//! Replaces a document on hold or in review with its redacted version.

use std::collections::BTreeSet;

use cresset_policy::plan::file::PlanFile;
use cresset_provenance::queues::{Queue, QueueNumber};

use crate::error::ServiceError;
use crate::inputs::DerivationInputs;
use crate::order::{PublishParameters, find_destruction_deadline};
use crate::publish::hold::queue::HeldPublish;
use crate::publish::intake::normalise::{self, IntakeOptions};
use crate::publish::plan::suppressed;
use crate::publish::release::dispatch::{self, PublishMode, ReleaseRequest};
use crate::publish::{PublishError, Publisher, parse_and_plan};
use crate::review::LocalReviewCase;

/// Queues a redacted `document` in place of a held publish, one that is still waiting to go out. It gets the
/// recipients, options and due time of the original, which are recovered from `held` and from `plan`, the saved
/// decision on who gets what. This does not remove the original.
pub(crate) fn enqueue_replacement_for_held_document(
    service: &Publisher,
    held: &HeldPublish,
    plan: &PlanFile,
    document: Vec<u8>,
) -> Result<(), ServiceError> {
    // Each object's decision table records the request. Take the recipients from the first, and the earliest expiry
    // time of all.
    let tables = || plan.objects.iter().map(|object| &object.table);
    let parameters =
        tables().next().map(|table| PublishParameters::from_release_audit(table, None)).unwrap_or_default();
    let media_type = plan.media_type.clone();
    let destroy_by = tables().filter_map(find_destruction_deadline).min();

    // Normalise the new document as the original one was.
    let format = service.find_format(media_type.as_deref());
    let options = IntakeOptions::from_plan(plan);
    let (native, amendments) = normalise::prepare_document(service, format, document, options, held.publisher)?;

    // Carry over what it was derived from, and whether other hubs may query its values.
    let derived_from = DerivationInputs::from_plan(plan).map(Box::new);
    let matchable = options.matchable;
    let parameters = PublishParameters { media_type, destroy_by, derived_from, matchable, amendments, ..parameters };
    let mode = PublishMode::Order(parameters);

    // Keep the due time, but wait at least a second: zero would release the document at once.
    let hold_s = Some(held.due.0.saturating_sub(service.log.now().0).max(1));
    let request =
        ReleaseRequest { native: native.into(), mode, publisher: held.publisher, hold_s, store_unreleased: false };
    dispatch::publish_restriction(service, &request).map(drop)
}

/// Replaces a review case with one for `document`, keeping its options. Nothing is released.
pub(crate) fn replace_review_case(
    service: &Publisher,
    number: QueueNumber,
    case: &LocalReviewCase,
    document: Vec<u8>,
) -> Result<(), PublishError> {
    let format = service.find_format(case.order.media_type.as_deref());
    let overrides = case.overrides.unwrap_or_default();

    // The intake options with which the document of a review case was published.
    let options = IntakeOptions {
        label: overrides.label,
        distribution: overrides.distribution.map(|(_, to)| to),
        matchable: case.order.matchable,
        destroy_by: None,
    };

    let (native, amendments) = normalise::prepare_document(service, format, document, options, overrides.user)?;
    let parameters = PublishParameters { amendments, ..case.order.clone() };
    let plans = parse_and_plan(service, &native, &parameters)?;

    // Distribution questions are raised only for files from an operator; the user id is irrelevant.
    let operator = case.has_distribution_question().then(|| overrides.user.unwrap_or_default());

    // Remove the old case after all checks, but before the new one is opened, which would otherwise count as a duplicate.
    service.store.queues.remove(Queue::Review, &[number])?;
    let resolved_cases = suppressed::open_review_cases(service, &native, &plans, &parameters, operator)?;
    Ok(resolved_cases.close(&service.review, &BTreeSet::new())?)
}
