//! Plans imported objects (`protocol-spec/18-transfers.md`). They keep their UUID, version and root, so this hub can only redact
//! them and needs no seed.
//!
//! The entry point is `ImportService` in `src/imports/mod.rs`, which also documents the caller's duties.

mod filter;

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::sync::Arc;

use cresset_federation::TransferredObject;
use cresset_interop::{ParsedObject, fields};
use cresset_policy::detectors::stated_kind_in;
use cresset_policy::plan::PlanError;
use cresset_protocol::domain;
use cresset_protocol::object::cti::{Attribute, CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::redact::redact_attributes;
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::view::{VerifiedView, ViewError};
use cresset_provenance::StoreError;

use super::planner::Planner;
use super::suppressed;
use crate::catalog::stored_view::{self, StoredViewError};
use crate::catalog::views::reorder_container_first;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::erasure::{RedactedView, contains_matching_value};
use crate::publish::{ForeignView, PlannedPublish, PublishError, Publisher};

pub(crate) use filter::ImportRejection;
pub use filter::ImportSource;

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

/// Decides whether a view keeps a unit (given with its index) or one of its fields.
type KeepPredicate<'k> = &'k dyn Fn(usize, &Unit, Option<&Attribute>) -> bool;

impl ForeignView {
    fn read(service: &Publisher, share: &PublishShare, payload: Vec<u8>) -> Result<Self, StoredViewError> {
        let (view, digest) = service.catalog.proven.read_new_digested(payload.as_slice(), share)?;
        Ok(Self { view, payload, digest, is_stored: false, withdrawn_copies: 0 })
    }

    pub(crate) fn from_stored(service: &Publisher, stored: &[u8]) -> Result<Self, StoredViewError> {
        let (share, mut rest) = stored_view::split_share_and_payload(stored)?;
        let mut payload = Vec::new();
        rest.read_to_end(&mut payload).map_err(StoreError::of_stream)?;
        let withdrawn_copies = service.catalog.load_withdrawn_copies(&share.uuid, share.version)?.len();
        Ok(Self { withdrawn_copies, ..Self::read(service, &share, payload)? })
    }

    /// Removes locally erased values. If nothing would remain, returns the view unchanged, and the suppression list rejects it.
    fn redact_erased_values(self, service: &Publisher) -> Result<Self, StoredViewError> {
        let matcher = service.suppressions.erased_values();
        let formats = &service.catalog.formats;
        if contains_matching_value(formats, &self.view, &matcher)
            && let Some(rest) = RedactedView::new(formats, &self.view, &self.payload, &matcher)
        {
            return Self::read(service, self.view.share(), rest.payload);
        }
        Ok(self)
    }

    /// The object for policy evaluation. Its digest identifies this view and is never recorded.
    fn to_object(&self, service: &Publisher) -> Result<CtiObject, PublishError> {
        let share = self.view.share();
        let units = reorder_container_first(self.view.units());
        let container = units.first().filter(|unit| unit.kind == UnitKind::Container);
        let marking = container.map(|unit| unit.marking.clone()).ok_or(PlanError::NoContainer)?;

        let schema = service.catalog.formats.schema(&share.media_type);
        let source = fields::of_object(schema, &units, FieldRoles::CREATOR_ID);
        let withdrawn = (self.withdrawn_copies as u64).to_be_bytes();
        Ok(CtiObject {
            uuid: share.uuid,
            version: share.version,
            media_type: share.media_type.clone(),
            kind: stated_kind_in(schema, &units).max(service.detectors.sources.kind_of(source.as_deref())),
            source,
            marking,
            units,
            native_digest: domain::NATIVE.digest(&[b"imported", &withdrawn, &self.payload]),
        })
    }

    /// Builds the publication metadata for a per-recipient view with this marking.
    pub(in crate::publish) fn build_share(&self, marking: Marking) -> PublishShare {
        let mut share = self.view.share().clone();
        share.retention = marking.destroy_by;
        share.marking = marking;
        share
    }

    /// The payload, redacted to what `keep` selects. Units are numbered as in [`Self::to_object`].
    pub(in crate::publish) fn redact_payload(&self, keep: KeepPredicate<'_>) -> Result<Cow<'_, [u8]>, ViewError> {
        let units = self.view.units();

        // A plan has the top-level unit first, wherever it is stored.
        let container = units.iter().position(|unit| unit.kind == UnitKind::Container).unwrap_or(0);
        let is_whole = units
            .iter()
            .enumerate()
            .all(|(stored, unit)| keeps_whole_unit(keep, to_plan_position(stored, container), &unit));
        if is_whole {
            return Ok(Cow::Borrowed(self.payload.as_slice()));
        }

        // The callback runs once per unit, in order and before the unit's fields.
        let seen = Cell::new(0_usize);
        let keep_by_position = |unit: &Unit, field: Option<&Attribute>| {
            seen.set(seen.get() + usize::from(field.is_none()));
            keep(to_plan_position(seen.get().saturating_sub(1), container), unit, field)
        };
        redact_attributes(&self.payload, self.view.share(), &keep_by_position).map(Cow::Owned)
    }
}

/// The position in a plan of the unit that is stored at `stored`, if the top-level unit is stored at `container`.
fn to_plan_position(stored: usize, container: usize) -> usize {
    if stored == container { 0 } else { stored + usize::from(stored < container) }
}

/// Whether `keep` selects a unit and all its fields.
fn keeps_whole_unit(keep: KeepPredicate<'_>, number: usize, unit: &Unit) -> bool {
    keep(number, unit, None) && unit.attributes.iter().all(|field| keep(number, unit, Some(field)))
}

/// Whether a view has every field of another view of the same root.
pub(crate) fn has_all_fields_of(view: &VerifiedView, other: &VerifiedView) -> bool {
    let hasher = RandomState::new();
    let mut paths = HashSet::new();
    for unit in view.units().iter() {
        paths.extend(unit.attributes.iter().map(|field| hasher.hash_one(&field.path)));
    }
    let is_included = |field: &Attribute| paths.contains(&hasher.hash_one(&field.path));
    other.units().iter().all(|unit| unit.attributes.iter().all(is_included))
}
