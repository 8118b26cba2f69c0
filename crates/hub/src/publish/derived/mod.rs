//! Derived objects: checks their inputs whenever they are planned, and records them before they are logged.
//!
//! A publish that waits for review, approval or its hold window is replanned before release, so withdrawn inputs are detected.
//!
//! A view discloses only those inputs (parents) that all its recipients received.

pub(crate) mod dependents;
mod marking;

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_policy::MarkingClass;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::limits::{PARENTS_MAX, SHARE_BYTES_MAX};
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use cresset_protocol::object::sector::Sectors;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::{Derivation, InputError, InputErrorKind, PlannedPublish, PublishError, Publisher, ValidatedSources};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::{Catalog, audiences};
use crate::inputs::{DerivationInput, DerivationInputs, INPUTS_MAX};
use crate::log::records::find_entry;
use crate::serving;

pub use marking::may_quote;
pub(crate) use marking::{
    ALL_VERSIONS, RaisedParts, decode_strictest_class, find_missing_restriction, load_container_class,
};

const PREFETCHED: usize = 1_024;

impl Derivation {
    /// The object's validated inputs; `None` if it is not derived, or was rejected.
    pub(super) fn sources(&self) -> Option<&BTreeSet<LineageSource>> {
        match self {
            Self::From(sources) => Some(sources.as_ref()),
            Self::None | Self::Refused(_) => None,
        }
    }

    pub(super) fn check_not_refused(&self) -> Result<(), PublishError> {
        match self {
            Self::Refused(error) => Err(PublishError::Input(error.clone())),
            Self::None | Self::From(_) => Ok(()),
        }
    }
}

impl ValidatedSources {
    /// Adds one input of a derived object, such as an event on which a report is based, and collects the handling
    /// rules (markings) that the report must inherit from it. `source` is the version that was used, and `versions`
    /// are all stored ones, oldest first. Fails if it is withdrawn.
    fn add_source(
        &mut self,
        service: &Publisher,
        source: LineageSource,
        versions: &[ObjectRecord],
    ) -> Result<(), PublishError> {
        let catalog = &service.catalog;
        if lineage::load_withdrawal_reason(&catalog.store, &source)?.is_some() {
            return Err(input_error(source.uuid, InputErrorKind::Withdrawn));
        }

        // Inherit from the version used and also from the newest, since the owner may have restricted it meanwhile.
        let newer = versions.last().filter(|record| record.object.version != source.version);
        let used = versions.iter().find(|record| record.object.version == source.version);
        for record in used.into_iter().chain(newer) {
            // Record the top-level marking of an input's version as a minimum, unless that version is withdrawn.
            if record.standing != ObjectStatus::Withdrawn
                && let Some(class) = load_container_class(&service.catalog, record)?
            {
                self.floors.entry(class).or_insert(source.uuid);
            }
        }

        // Later versions may also restrict single parts, which the derived object could quote.
        if newer.is_some() {
            let raised = RaisedParts::from_later_versions(catalog, &source, &ALL_VERSIONS, service.log.now())?;
            self.raised.push((source.uuid, raised));
        }

        self.sources.insert(source);
        Ok(())
    }

    fn sectors(&self) -> Sectors {
        self.floors.keys().flat_map(|class| &class.findings.victim_sectors).copied().collect()
    }

    /// Fails unless an object may be derived from these sources.
    fn check_derived_object(&self, planned: &PlannedPublish, now: UnixSeconds) -> Result<(), PublishError> {
        let uuid = planned.plan.object;
        if self.sources.iter().any(|source| source.uuid == uuid) {
            return Err(input_error(uuid, InputErrorKind::Itself));
        }

        let container = planned.plan.units.first().map_or(&planned.parsed.object.marking, |unit| &unit.marking);
        let own = MarkingClass::from(container);
        let raised = self
            .raised
            .iter()
            .flat_map(|(input, parts)| parts.inherited_markings(own.tlp).map(move |part| (part, input)));

        // The strictest TLP first, so that one correction is enough.
        for (floor, input) in self.floors.iter().rev().chain(raised) {
            if let Some(restriction) = find_missing_restriction(&own, floor, now) {
                return Err(input_error(*input, InputErrorKind::Stricter(restriction)));
            }
        }
        Ok(())
    }
}

fn input_error(input: ObjectUuid, fault: InputErrorKind) -> PublishError {
    PublishError::Input(InputError { input: Some(input), fault })
}

/// Pins each unversioned input to its current version, so that a delayed publish does not pick up a later one.
pub(super) fn pin_input_versions(catalog: &Catalog, inputs: &DerivationInputs) -> Result<DerivationInputs, StoreError> {
    let pinned = |input: &DerivationInput| -> Result<DerivationInput, StoreError> {
        let current = if input.version.is_none() { catalog.current_version(&input.uuid)?.live() } else { None };
        Ok(DerivationInput { uuid: input.uuid, version: current.map(|record| record.object.version).or(input.version) })
    };
    inputs.0.iter().map(pinned).collect()
}

/// Sets each plan's derivation: the named inputs or, if `named` is `None`, the inputs of the object's earlier version.
pub(super) fn attach_inputs(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    named: Option<&DerivationInputs>,
) -> Result<(), PublishError> {
    match named {
        Some(inputs) => attach_named_inputs(service, plans, inputs),
        None if lineage::has_no_derived_objects(&service.store)? => Ok(()),
        None => attach_inherited_inputs(service, plans),
    }
}

/// Records that the objects about to be published (`plans`) were made from `inputs`, as a report is made from
/// events, so that withdrawing an input later withdraws them too. Fails if an input is unknown or withdrawn, or is
/// marked more strictly than one of the objects.
fn attach_named_inputs(
    service: &Publisher,
    plans: &mut [PlannedPublish],
    inputs: &DerivationInputs,
) -> Result<(), PublishError> {
    // Every object is linked to every input, so the limit applies to the product.
    if inputs.0.len().saturating_mul(plans.len()) > INPUTS_MAX {
        return Err(PublishError::TooManyInputs { inputs: inputs.0.len(), objects: plans.len() });
    }

    // Resolve each input to a stored version, and collect the markings that must be inherited.
    let mut validated = ValidatedSources::default();
    for input in &inputs.0 {
        let versions = service.catalog.load_version_history(&input.uuid)?;
        let source = resolve_input(service, input, &versions)?;
        validated.add_source(service, source, &versions)?;
    }

    // Check all plans before changing any.
    for planned in plans.iter() {
        validated.check_derived_object(planned, service.log.now())?;
    }

    let sectors = validated.sectors();
    let sources = Arc::new(validated.sources);
    for planned in plans {
        planned.input_sectors = sectors;
        planned.derivation = Derivation::From(sources.clone());
    }
    Ok(())
}

/// Picks the named version of an input from its stored `versions`, or else the newest. Fails if it is withdrawn.
fn resolve_input(
    service: &Publisher,
    input: &DerivationInput,
    versions: &[ObjectRecord],
) -> Result<LineageSource, PublishError> {
    let used = versions.iter().rfind(|record| input.version.is_none_or(|named| named == record.object.version));
    let used = used.ok_or_else(|| input_error(input.uuid, InputErrorKind::Unknown))?;

    // A superseded version is stored as withdrawn too, but may still be an input.
    let is_withdrawn = |record: &ObjectRecord| record.standing == ObjectStatus::Withdrawn;
    if versions.last().is_some_and(is_withdrawn) || (is_withdrawn(used) && !serving::is_hidden(&service.store, used)?) {
        return Err(input_error(input.uuid, InputErrorKind::Withdrawn));
    }
    Ok(LineageSource::from_record(used))
}

fn attach_inherited_inputs(service: &Publisher, plans: &mut [PlannedPublish]) -> Result<(), PublishError> {
    for plans in plans.chunks_mut(PREFETCHED) {
        let _prefetch =
            lineage::prefetch_sources_and_dependents(&service.store, plans.iter().map(|planned| planned.plan.object));
        for planned in plans {
            let plan = &planned.plan;
            if let Some(sources) = lineage::load_inherited_sources(&service.store, &plan.object, plan.version)? {
                attach_unnamed_inputs(service, planned, sources)?;
            }
        }
    }
    Ok(())
}

/// Adds the objects that a plan's text quotes to its inputs.
pub(super) fn attach_quoted_inputs(
    service: &Publisher,
    planned: &mut PlannedPublish,
    mut quoted: BTreeSet<LineageSource>,
) -> Result<(), PublishError> {
    if quoted.is_empty() || planned.derivation.check_not_refused().is_err() {
        return Ok(());
    }

    quoted.extend(planned.derivation.sources().into_iter().flatten());
    attach_unnamed_inputs(service, planned, quoted)
}

/// Sets inputs that the publisher has not named, and may not be allowed to know. A fault refuses only this object.
fn attach_unnamed_inputs(
    service: &Publisher,
    planned: &mut PlannedPublish,
    sources: BTreeSet<LineageSource>,
) -> Result<(), PublishError> {
    planned.derivation = match validate_unnamed_inputs(service, planned, sources) {
        Err(PublishError::Input(error)) => Derivation::Refused(InputError { input: None, ..error }),
        derivation => derivation?,
    };
    Ok(())
}

/// Expired or locally erased inputs are allowed, since this version may be the one that removes their data.
fn validate_unnamed_inputs(
    service: &Publisher,
    planned: &mut PlannedPublish,
    sources: BTreeSet<LineageSource>,
) -> Result<Derivation, PublishError> {
    let mut checked = ValidatedSources::default();
    for source in sources {
        checked.add_source(service, source, &service.catalog.load_version_history(&source.uuid)?)?;
    }
    checked.check_derived_object(planned, service.log.now())?;
    planned.input_sectors = checked.sectors();
    Ok(Derivation::From(Arc::new(checked.sources)))
}

/// Records an object's sources before it is logged, then fails if one has been withdrawn since planning. This order ensures that a
/// concurrent withdrawal finds the record.
pub(super) fn record_and_recheck_inputs(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    let Some(sources) = planned.derivation.sources() else { return Ok(()) };
    lineage::store_sources(&service.catalog, planned.plan.object, planned.plan.version, sources.clone())?;
    for source in sources {
        if lineage::load_withdrawal_reason(&service.store, source)?.is_some() {
            return Err(PublishError::Input(InputError { input: None, fault: InputErrorKind::Withdrawn }));
        }
    }
    Ok(())
}

/// Records the sources of a version that waits, so that a later version released before it inherits them. The sources of earlier
/// versions are kept until its release, because it may be cancelled.
pub(super) fn record_inputs_while_waiting(service: &Publisher, planned: &PlannedPublish) -> Result<(), StoreError> {
    let Some(sources) = planned.derivation.sources().filter(|sources| !sources.is_empty()) else { return Ok(()) };
    let uuid = planned.plan.object;
    let version = planned.plan.version;
    let mut all = lineage::load_inherited_sources(&service.store, &uuid, version)?.unwrap_or_default();
    all.extend(sources.iter().copied());
    lineage::store_sources(&service.catalog, uuid, version, all)
}

/// An input's leaf, and the hubs known to have received it.
struct DeliveredLeaf {
    leaf: ParentRef,
    hubs: BTreeSet<HubId>,
}

impl Publisher {
    /// The other hubs that are known to hold what this hub received of an object: its publisher, and those that share the key of
    /// its envelope. Hubs that were given another view, or a direct delivery, are not known.
    pub fn find_other_holders(&self, id: &ObjectUuid) -> Result<BTreeSet<HubId>, StoreError> {
        let Some(record) = self.catalog.current_version(id)?.live() else { return Ok(BTreeSet::new()) };
        let mut hubs = find_received_leaf(self, &record)?.map_or_else(|| [record.origin].into(), |leaf| leaf.hubs);
        hubs.remove(&self.me);
        Ok(hubs)
    }
}

/// The parents of each view, in plan order; empty if the object is not derived. Omitted inputs do not count towards the limit.
pub(super) fn select_parents_per_view(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<Vec<BTreeSet<ParentRef>>, StoreError> {
    let Some(sources) = planned.derivation.sources() else { return Ok(Vec::new()) };

    let mut parents = vec![BTreeSet::<ParentRef>::new(); planned.plan.views.len()];
    for source in sources {
        if parents.iter().all(|view_parents| view_parents.len() >= PARENTS_MAX) {
            break;
        }

        // Naming an input reveals that it exists, so every recipient of the view must have received it.
        let leaves = find_delivered_leaves(service, source)?;
        for (view, view_parents) in planned.plan.views.iter().zip(&mut parents) {
            if view_parents.len() < PARENTS_MAX {
                view_parents.extend(find_leaf_known_to(&leaves, &view.hubs));
            }
        }
    }
    Ok(parents)
}

/// The first of the leaves that all these hubs have received.
fn find_leaf_known_to(leaves: &[DeliveredLeaf], hubs: &[HubId]) -> Option<ParentRef> {
    let shared = leaves.iter().find(|delivered| hubs.iter().all(|hub| delivered.hubs.contains(hub)))?;
    Some(shared.leaf)
}

/// Encodes the publication metadata with its parent references, or without them if a long marking leaves no room.
pub(super) fn encode_share_with_parents(mut share: PublishShare, parents: Option<&BTreeSet<ParentRef>>) -> Vec<u8> {
    let plain = share.to_bytes();
    let Some(parents) = parents.filter(|parents| !parents.is_empty()) else { return plain };
    share.parents = Some(parents.iter().copied().collect());
    let extended = share.to_bytes();
    if extended.len() <= SHARE_BYTES_MAX { extended } else { plain }
}

fn find_delivered_leaves(service: &Publisher, source: &LineageSource) -> Result<Vec<DeliveredLeaf>, StoreError> {
    let mut leaves = Vec::new();
    for record in service.store.catalog.object_records(&source.uuid)? {
        match record.standing {
            _ if LineageSource::from_record(&record) != *source => {}
            ObjectStatus::Own => {
                for view in service.catalog.load_views_of_copy(&record)? {
                    let leaf = ParentRef { log: view.leaf.log, leaf: view.leaf.leaf };
                    leaves.push(DeliveredLeaf { leaf, hubs: view.hubs });
                }
            }
            ObjectStatus::Admitted => leaves.extend(find_received_leaf(service, &record)?),
            ObjectStatus::Held | ObjectStatus::Withdrawn | ObjectStatus::Dropped => {}
        }
    }
    Ok(leaves)
}

/// The log entry of a received input, and the hubs known to have it: its publisher, and those that share its encryption key.
fn find_received_leaf(service: &Publisher, record: &ObjectRecord) -> Result<Option<DeliveredLeaf>, StoreError> {
    let log = record.object.log;
    // A direct delivery can arrive before its log entry is mirrored.
    let Some(entry) = find_entry(&service.store, &log, record.object.index)? else { return Ok(None) };

    let mut hubs = BTreeSet::from([record.origin]);
    if let Some(wire) = &entry.header
        && let Ok(header) = EnvelopeHeader::from_wire(wire, &service.log.consortium, &log)
        && let Addressing::Audience { audience } = &header.terms().addressing
    {
        hubs.extend(audiences::load_members(&service.store, &log, audience)?);
    }
    Ok(Some(DeliveredLeaf { leaf: ParentRef { log, leaf: entry.leaf.hash() }, hubs }))
}
