//! Plans imported objects (`protocol-spec/18-transfers.md`). They keep their UUID, version and root, so this hub can only redact
//! them and needs no seed.
//!
//! The entry point is `ImportService` in `src/imports/mod.rs`, which also documents the caller's duties.
//!
//! The object root commits to every marking, so content that would need a stricter marking is removed.

use std::borrow::Cow;
use std::cell::Cell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::sync::Arc;

use cresset_federation::{Partner, PartnerLinkKind, TransferDenial, TransferredObject, VerifiedOrigin};
use cresset_interop::{Format, ParsedObject, TransferScope, fields};
use cresset_policy::detectors::stated_kind_in;
use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::plan::PlanError;
use cresset_policy::{DecisionContext, DecisionInput, Engine, HubPrincipal, MarkingClass, ObjectFacts};
use cresset_protocol::domain;
use cresset_protocol::ids::{Country, GroupId, HubId};
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::redact::redact_attributes;
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::view::{VerifiedView, ViewError};
use cresset_provenance::StoreError;

use super::planner::Planner;
use super::suppressed;
use crate::catalog::UnitClassification;
use crate::catalog::stored_view::{self, StoredViewError};
use crate::catalog::views::reorder_container_first;
use crate::order::PublishParameters;
use crate::parallel;
use crate::policy::to_hub_principal;
use crate::publish::erasure::{RedactedView, contains_matching_value};
use crate::publish::{ForeignView, PlannedPublish, PublishError, Publisher};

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
    let filter = ImportFilter::new(service, source)?;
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

/// The sender of a transfer file.
#[derive(Clone, Copy)]
pub struct ImportSource<'a> {
    /// This hub's roster entry for the partner.
    pub partner: &'a Partner,
    /// The partner's roster chain, including updates from this file.
    pub chain: &'a RosterChain,
    /// The partner's hub that wrote the file.
    pub sender: HubId,
    /// The group that TLP:AMBER is addressed to. Without one it stays at this hub.
    pub amber_to: Option<GroupId>,
}

pub(crate) enum ImportRejection {
    /// This view cannot be used. Earlier views are unaffected.
    Unusable(String),
    /// This hub may not hold the object's current state, so it must also stop serving earlier versions.
    Forbidden(String),
}

fn unusable_error(cause: impl ToString) -> ImportRejection {
    ImportRejection::Unusable(cause.to_string())
}

fn forbidden_error(cause: impl ToString) -> ImportRejection {
    ImportRejection::Forbidden(cause.to_string())
}

/// A marking that the link does not carry makes an object forbidden. Any other denial makes it unusable.
fn denial_error(denial: TransferDenial) -> ImportRejection {
    match denial {
        TransferDenial::AboveCeiling { .. } | TransferDenial::NamesMembers => forbidden_error(denial),
        _ => unusable_error(denial),
    }
}

/// Decides on the objects of one file, under one state of the policy.
struct ImportFilter<'a> {
    service: &'a Publisher,
    source: &'a ImportSource<'a>,
    /// The partner's roster.
    roster: Arc<VerifiedRoster>,
    engine: Arc<Engine>,
    own_country: Country,
}

/// Fields of one object, by the hash of their paths.
#[derive(Default)]
struct FieldPathSet {
    hasher: RandomState,
    paths: HashSet<u64>,
}

impl FieldPathSet {
    fn contains(&self, field: &Attribute) -> bool {
        !self.paths.is_empty() && self.paths.contains(&self.hasher.hash_one(&field.path))
    }
}

impl<'a> ImportFilter<'a> {
    fn new(service: &'a Publisher, source: &'a ImportSource<'a>) -> Result<Self, PublishError> {
        let snapshot = service.membership.snapshot();
        let own_country = snapshot.roster.hub(&service.me).ok_or(PublishError::NotListed)?.country;
        let engine = service.policy.engine_for_release(&snapshot)?;
        Ok(Self { service, source, roster: source.chain.effective(), engine, own_country })
    }

    /// Verifies an object from a partner consortium, and returns the part of it that this hub accepts. Its handling
    /// rules (markings) are covered by the origin's proof and cannot be tightened here, so parts that would need
    /// stricter ones are removed instead.
    fn filter_object(&self, transferred: TransferredObject) -> Result<ForeignView, ImportRejection> {
        let service = self.service;
        let proof = transferred.origin_proof();
        let TransferredObject { share, view, origin, barred, .. } = transferred;

        // May such an object come from this partner at all? Its overall marking tells, because no part is stricter.
        if let Some(denial) = barred.or_else(|| self.source.partner.denial_reason(&share.marking, service.log.now())) {
            return Err(denial_error(denial));
        }

        // Verify the content against its origin's proof.
        let format = self.find_transferable_format(&share.media_type)?;
        let whole =
            ForeignView::read(service, &proof.attach(share).map_err(unusable_error)?, view).map_err(unusable_error)?;
        let object = whole.to_object(service).map_err(unusable_error)?;

        // A bridge, our link to another consortium's hub, carries only ordinary threat intelligence.
        if self.is_bridge() && object.kind != ObjectKind::Intelligence {
            return Err(forbidden_error("telemetry and notifications of victims never cross a bridge"));
        }

        // Remove what our policy rejects or our detectors find too sensitive. The rest must still be a valid
        // document.
        let admitted = self.decide_admission(format, &object, &origin)?;
        let detected = self.detect_stricter_fields(format, &object)?;
        let accepted = self.remove_rejected_parts(whole, &object, &admitted, &detected)?;
        format
            .check(&accepted.view)
            .map_err(|error| forbidden_error(format!("the accepted parts do not form a valid document: {error}")))?;
        Ok(accepted)
    }

    fn is_bridge(&self) -> bool {
        self.source.partner.link == PartnerLinkKind::Bridge
    }

    fn find_transferable_format(&self, media_type: &str) -> Result<&dyn Format, ImportRejection> {
        let name = media_type.escape_debug();
        let format = self.service.catalog.formats.get(media_type);
        let format = format.map_err(|_| unusable_error(format!("unsupported media type `{name}`")))?;
        match format.transfer_scope() {
            TransferScope::Anywhere => Ok(format),
            TransferScope::AirGaps if !self.is_bridge() => Ok(format),
            _ => Err(unusable_error(format!("`{name}` never crosses this {}", self.source.partner.link))),
        }
    }

    /// Asks our policy which parts (units) of a partner consortium's object may be imported. Returns one flag for
    /// each unit, in order. Fails if policy rejects the container, the top-level unit without which there is no
    /// object.
    fn decide_admission(
        &self,
        format: &dyn Format,
        object: &CtiObject,
        origin: &VerifiedOrigin,
    ) -> Result<Vec<bool>, ImportRejection> {
        // Policy judges the hub that first published it, as the partner's member list describes that hub.
        let Some(hub) = self.roster.hub(&origin.hub) else {
            return Err(unusable_error("the partner's roster does not list the origin hub"));
        };
        let principal = to_hub_principal(hub);

        // The facts for policy. Across an air gap, this hub stands in for the sender, which is in the same organisation.
        let situation = DecisionContext {
            owner: true,
            own_hub: Some(if self.is_bridge() { self.service.me } else { self.source.sender }),
            object: ObjectFacts {
                kind: object.kind,
                origin: Some(OriginHub { hub: hub.id, country: hub.country }),
                logged: Some(origin.time),
                anchoring: Some(Anchoring::Signed),
                source: None,
            },
            ..DecisionContext::new(self.service.log.now(), self.own_country)
        };

        // Equally marked units form a class, and share one decision. No objection means that it is admitted.
        let UnitClassification { classes, container, by_unit } =
            UnitClassification::classify_units(&object.units, format.schema())
                .ok_or_else(|| unusable_error("the object has no top-level unit"))?;
        let objections =
            Vec::from_iter(classes.into_iter().map(|class| self.find_rejection_reason(class, &principal, &situation)));
        if let Some(Some(objection)) = objections.get(container) {
            return Err(forbidden_error(objection));
        }

        let is_admitted = |class: usize| objections.get(class).is_some_and(Option::is_none);
        Ok(by_unit.into_iter().map(is_admitted).collect())
    }

    /// The reason to reject units of a class, if any. A rule that requires review also rejects, as there is no envelope to queue.
    fn find_rejection_reason(
        &self,
        mut class: MarkingClass,
        origin: &HubPrincipal,
        situation: &DecisionContext,
    ) -> Option<String> {
        let mut situation = situation.clone();
        if !self.is_bridge() {
            self.apply_sender_access_rights(&mut class, &mut situation, origin);
        } else if let Some(objection) = find_bridge_denial_reason(&class) {
            return Some(objection);
        }

        let decision = self.engine.decide(&DecisionInput::admit(class, origin.clone(), situation));
        if decision.is_permit() {
            return None;
        }

        match decision.rules.first() {
            Some(rule) => Some(format!("{}: {}", rule.id, rule.words)),
            None => Some("no rule admits it".to_owned()),
        }
    }

    /// Assumes the sender's memberships: it holds the unit, so it is in the unit's groups or owns it.
    fn apply_sender_access_rights(
        &self,
        class: &mut MarkingClass,
        situation: &mut DecisionContext,
        origin: &HubPrincipal,
    ) {
        class.groups.take_if(|groups| groups.is_empty());
        situation.own_groups = class.groups.clone().unwrap_or_default();
        if origin.hub == self.source.sender {
            // These restrict an owner's recipients, not the owner itself.
            class.releasable_to = None;
            class.releasable_to_hubs = None;
        }
    }

    /// The fields that this hub's detectors would mark more strictly.
    fn detect_stricter_fields(&self, format: &dyn Format, object: &CtiObject) -> Result<FieldPathSet, ImportRejection> {
        let mut examined = object.clone();
        self.service.detectors.examine_in(format.schema(), &mut examined).map_err(forbidden_error)?;
        if examined.units == object.units {
            return Ok(FieldPathSet::default());
        }

        let found = self.find_tightened_fields(object, &examined)?;
        if found.paths.is_empty() {
            return Ok(found);
        }

        format.restrict_dependents(&mut examined).map_err(forbidden_error)?;
        self.find_tightened_fields(object, &examined)
    }

    /// The fields of `object` whose marking the detectors have changed in `examined`.
    fn find_tightened_fields(&self, object: &CtiObject, examined: &CtiObject) -> Result<FieldPathSet, ImportRejection> {
        let hasher = RandomState::new();
        let mut stated_markings = HashMap::new();
        for unit in object.units.iter() {
            stated_markings
                .extend(unit.attributes.iter().map(|field| (hasher.hash_one(&field.path), unit.marking.clone())));
        }

        let unknown_role = build_unknown_role_marking()?;
        let mut paths = HashSet::new();
        for unit in examined.units.iter() {
            for field in &unit.attributes {
                let path = hasher.hash_one(&field.path);
                if let Some(stated) = stated_markings.get(&path)
                    && !self.is_marking_kept(stated, &unit.marking, &unknown_role)
                {
                    paths.insert(path);
                }
            }
        }
        Ok(FieldPathSet { hasher, paths })
    }

    /// Whether the detectors have left a field's marking as it was stated.
    fn is_marking_kept(&self, stated: &Marking, detected: &Marking, unknown_role: &Marking) -> bool {
        // Across an air gap, ignore an `Unknown` role: our organisation has reviewed it, even if the object does not say so.
        stated == detected || (!self.is_bridge() && stated.merge(unknown_role) == *detected)
    }

    /// The view without rejected units, detected fields, and anything nested in a removed element.
    fn remove_rejected_parts(
        &self,
        whole: ForeignView,
        object: &CtiObject,
        admitted: &[bool],
        detected: &FieldPathSet,
    ) -> Result<ForeignView, ImportRejection> {
        let selection = AcceptedParts::new(object, admitted, detected);
        let keep = |number: usize, unit: &Unit, field: Option<&Attribute>| match field {
            None => selection.has_unit(number, unit),
            Some(field) => selection.has_field(field),
        };
        let redacted =
            match whole.redact_payload(&keep).map_err(|_| forbidden_error("no content remains after filtering"))? {
                Cow::Owned(payload) => {
                    ForeignView::read(self.service, whole.view.share(), payload).map_err(unusable_error)?
                }
                // Nothing was removed, so the view need not be verified again.
                Cow::Borrowed(_) => whole,
            };

        let accepted = redacted.redact_erased_values(self.service).map_err(unusable_error)?;

        // Give a view's share the marking of the remaining units. Lists and retention use it, and it must not reveal a removed unit.
        let strictest = accepted.view.units().markings().cloned().reduce(|all, marking| all.merge(&marking));
        let share =
            accepted.build_share(strictest.ok_or_else(|| forbidden_error("no content remains after filtering"))?);
        if share == *accepted.view.share() {
            return Ok(accepted);
        }
        ForeignView::read(self.service, &share, accepted.payload).map_err(unusable_error)
    }
}

/// The marking that says only that the role of an identifier is unknown.
fn build_unknown_role_marking() -> Result<Marking, ImportRejection> {
    let identifier_role = Some(IdentifierRole::Unknown);
    let rules = HandlingRules { identifier_role, pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) };
    Marking::stated(rules).map_err(unusable_error)
}

/// Why units of a class may not cross a bridge, whatever policy says.
fn find_bridge_denial_reason(class: &MarkingClass) -> Option<String> {
    if class.identifier_role != IdentifierRole::Attacker || class.held.is_some() {
        return Some("only identifiers of attackers cross a bridge".to_owned());
    }
    if class.releasable_to_hubs.is_some() {
        return Some(TransferDenial::NamesMembers.to_string());
    }
    None
}

/// The units and fields of an import that policy and the detectors let through.
struct AcceptedParts<'a> {
    admitted: &'a [bool],
    detected: &'a FieldPathSet,
    /// Fields of other units may be nested in these.
    removed_elements: BTreeSet<[u8; 16]>,
}

impl<'a> AcceptedParts<'a> {
    fn new(object: &CtiObject, admitted: &'a [bool], detected: &'a FieldPathSet) -> Self {
        let mut parts = Self { admitted, detected, removed_elements: BTreeSet::new() };
        for (number, unit) in object.units.iter().enumerate() {
            if matches!(unit.kind, UnitKind::Attribute | UnitKind::Object) && !parts.has_unit(number, &unit) {
                parts.removed_elements.extend(unit.uuid.map(|uuid| uuid.0));
            }
        }
        parts
    }

    /// A unit stays if policy admits it, unless the detectors remove all its fields.
    fn has_unit(&self, number: usize, unit: &Unit) -> bool {
        self.admitted.get(number) == Some(&true)
            && (unit.attributes.is_empty() || unit.attributes.iter().any(|field| !self.detected.contains(field)))
    }

    /// A field stays unless it was detected, or is nested in a removed element.
    fn has_field(&self, field: &Attribute) -> bool {
        let is_removed = |step: &PathStep| matches!(step, PathStep::Uuid(uuid) if self.removed_elements.contains(uuid));
        !self.detected.contains(field) && !field.path.iter().any(is_removed)
    }
}
