//! Plans the next version of a stored STIX document: the same content, re-marked against the currently stored objects.

use std::sync::Arc;

use cresset_interop::stix::graph::{self, Graph, MarkingChange};
use cresset_policy::Overrides;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};

use crate::catalog::VERSION_STEP;
use crate::error::{ErrorKind, ServiceError};
use crate::order::{EventAmendment, PublishParameters};
use crate::publish::intake::related::cache::OpenedStixDocument;
use crate::publish::intake::related::lookup::{StixLookup, is_own_stix, open_stored_document};
use crate::publish::plan::planner::plan_objects;
use crate::publish::response::{AffectedObject, RepublishEffect};
use crate::publish::versions::history::{self, PublishedVersion};
use crate::publish::versions::narrowing;
use crate::publish::{
    PlannedPublish, PublishError, Publisher, attach_supersession_preview, plan_already_marked_object,
};
use crate::review;

/// A version that is planned, and not published.
pub(crate) struct NextVersion {
    pub(crate) native: Vec<u8>,
    pub(crate) parameters: PublishParameters,
    pub(crate) planned: PlannedPublish,
    pub(crate) change: MarkingChange,
    /// A reviewer has decided to keep the held parts of the stored version at this hub.
    pub(crate) is_kept: bool,
    stored: Arc<OpenedStixDocument>,
}

impl NextVersion {
    /// Prepares, without publishing it, the next version of a stored STIX document: the same content with
    /// recomputed handling rules (markings). If a change in another document (`cause`) triggered this, existing
    /// restrictions are kept; otherwise it is marked from scratch. `None` if it is withdrawn, imported or not this
    /// hub's STIX.
    pub(crate) fn plan(
        lookup: &mut StixLookup<'_>,
        uuid: &ObjectUuid,
        cause: Option<&ObjectUuid>,
    ) -> Result<Option<Self>, ServiceError> {
        let service = lookup.service;
        let Some(record) = service.catalog.current_version(uuid)?.live().filter(is_own_stix) else { return Ok(None) };
        if service.catalog.is_imported(uuid)? {
            return Ok(None);
        }

        // Load both its graph of objects and references, and its full content.
        let (Some(stored), Some((_, Some(view)))) =
            (open_stored_document(service, &record)?, service.open_local_version(uuid)?)
        else {
            return Err(ServiceError::integrity_error("cannot read the stored document"));
        };

        // Write the stored content as a document with the next version number.
        let current = record.object.version;
        let version = ObjectVersion(current.0.saturating_add(VERSION_STEP));
        let native = match cause {
            Some(cause) => graph::restated(&view, &stored.graph, version, cause),
            None => graph::reassessed(&view, &stored.graph, version),
        };
        let native = native.map_err(ServiceError::integrity_error)?;
        drop(view);

        // Mark and plan it like a new document, addressed like the stored one.
        let parameters = build_next_parameters(service, uuid, (current, version))?;
        let planned = apply_markings_and_plan_object(lookup, &native, &parameters)?;

        // Note whether it became stricter or wider, and whether a reviewer has decided to keep parts at this hub.
        let change = graph::compare(&stored.units, &planned.parsed.object.units);
        let is_kept = review::is_reviewed(&service.review, uuid, current)?;
        Ok(Some(Self { native, parameters, planned, change, is_kept, stored }))
    }

    /// Whether the hub should publish this version automatically.
    pub(crate) fn should_publish_automatically(&self) -> bool {
        self.change >= MarkingChange::Stricter || (self.change == MarkingChange::Wider && !self.is_kept)
    }

    /// What publishing this version now would do to the stored one.
    fn classify_effect(&self, service: &Publisher) -> RepublishEffect {
        let is_blocked = self.planned.plan.audit.needs_second_person() || service.log.check_may_log_release().is_err();
        match self.change {
            MarkingChange::None | MarkingChange::Wider => RepublishEffect::Released,
            _ if is_blocked => RepublishEffect::Recalled,
            MarkingChange::Stricter => RepublishEffect::Restricted,
            MarkingChange::Mixed => RepublishEffect::Changed,
        }
    }

    /// Describes what publishing this version would change and withdraw. A recalled one is planned for nobody.
    pub(crate) fn describe_effects(&mut self, service: &Publisher) -> Result<AffectedObject, ServiceError> {
        let effect = self.classify_effect(service);

        let mut recalled = match effect {
            RepublishEffect::Recalled => {
                plan_already_marked_object(service, self.planned.parsed.clone(), &self.parameters.without_recipients())?
                    .pop()
            }
            _ => None,
        };
        let planned = recalled.as_mut().unwrap_or(&mut self.planned);
        attach_supersession_preview(service, planned, &self.parameters)?;

        let objects = Graph::of(&planned.parsed.object.units).changed_ids(&self.stored.graph).into_iter().collect();
        Ok(AffectedObject { objects, ..narrowing::describe_withdrawals_caused_by_version(service, planned, effect)? })
    }
}

/// Marks one STIX document against what `lookup` finds, and plans its release.
fn apply_markings_and_plan_object(
    lookup: &mut StixLookup<'_>,
    native: &[u8],
    parameters: &PublishParameters,
) -> Result<PlannedPublish, ServiceError> {
    let service = lookup.service;
    let snapshot = service.membership.snapshot();
    let engine = service.policy.engine_for_release(&snapshot).map_err(PublishError::from)?;
    let objects = crate::publish::intake::related::parse_and_mark_with_lookup(lookup, &engine, native)?;
    let planned = plan_objects(service, &snapshot, &engine, native, objects, parameters)?.pop();
    planned.ok_or_else(|| ServiceError::integrity_error("planning the document produced no result"))
}

/// Whether an error is caused by the document itself, so that retrying would not help.
pub(crate) fn is_permanent(error: &ServiceError) -> bool {
    matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound | ErrorKind::Integrity)
}

fn build_next_parameters(
    service: &Publisher,
    uuid: &ObjectUuid,
    (current, next): (ObjectVersion, ObjectVersion),
) -> Result<PublishParameters, ServiceError> {
    let (_, mut parameters) = history::load_current_object_and_parameters(service, uuid)?;
    let before = PublishedVersion::load_newest(service, uuid)?.releases.iter().find_map(|release| release.overrides);
    let overrides =
        before.map(|before| Overrides { stated_version: before.stated_version.or(Some(current)), ..before });
    parameters.amendments.insert((*uuid, next), EventAmendment { overrides, ..EventAmendment::default() });
    Ok(parameters)
}
