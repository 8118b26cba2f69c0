//! Finds the stored objects that are derived from an input, whichever hub owns them.
//!
//! This hub records the inputs that its publishers name. Those of other hubs' objects, and of notes from a gateway, are discovered
//! when the object is stored.

use std::collections::BTreeSet;

use cresset_interop::annotation::{is_annotation, subject_of};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LeafIndex, LogId, NodeHash, ObjectUuid, ObjectVersion};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{Prefetch, Store, StoreError};
use minicbor::{Decode, Encode};

use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::ownership::load_own_versions;
use crate::log::erasures::find_version_at_leaf;
use crate::log::records::load_publish_share;
use crate::publish::Publisher;
use crate::tables::{self, Table};

/// A stored version, and one of its inputs.
pub(crate) struct Dependent {
    pub(crate) record: ObjectRecord,
    pub(crate) source: LineageSource,
    /// Whether a publisher of this hub named the input, so that its marking was enforced.
    pub(crate) is_declared: bool,
}

/// An input as the share of a derived object names it.
pub(crate) struct Parent {
    pub(crate) log: LogId,
    pub(crate) leaf: NodeHash,
    /// `None` until this hub has mirrored the leaf.
    pub(crate) index: Option<LeafIndex>,
    pub(crate) origin: HubId,
    /// `None` until this hub has opened the leaf.
    pub(crate) source: Option<LineageSource>,
}

#[derive(Encode, Decode)]
struct DiscoveredDependent {
    #[n(0)]
    object: ObjectRef,
    /// For an annotation that names no version of its subject: the one that was served when it was stored.
    #[n(1)]
    assumed: Option<LineageSource>,
}

impl Publisher {
    /// The served objects, of any hub, that go when the versions of an object up to `last` are withdrawn.
    pub fn find_dependents_to_withdraw(
        &self,
        uuid: &ObjectUuid,
        last: ObjectVersion,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        find_transitive_dependents(self, uuid, |dependent| Ok(dependent.source.version <= last))
    }
}

/// The served dependents of an input that `is_affected` selects, and all that are derived from those.
pub(crate) fn find_transitive_dependents(
    service: &Publisher,
    input: &ObjectUuid,
    mut is_affected: impl FnMut(&Dependent) -> Result<bool, StoreError>,
) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let mut found = BTreeSet::new();
    let mut inputs = vec![*input];
    while let Some(uuid) = inputs.pop() {
        for dependent in find_direct_dependents(service, &uuid)? {
            let object = dependent.record.object;
            if !is_version_served(service, &object)? {
                continue;
            }

            let is_indirect = uuid != *input;
            if (is_indirect || is_affected(&dependent)?) && found.insert(object.uuid) {
                inputs.push(object.uuid);
            }
        }
    }
    Ok(found)
}

/// The objects from which any stored version is derived, as their UUIDs appear in the names of rows.
pub(crate) fn list_known_inputs(store: &Store) -> Result<BTreeSet<String>, StoreError> {
    let mut inputs = BTreeSet::new();
    for table in [Table::Dependents, Table::DiscoveredDependents] {
        let names = table.open(store).list_names("")?;
        inputs.extend(names.iter().filter_map(|name| name.split('/').next()).map(str::to_owned));
    }
    Ok(inputs)
}

/// Whether this version is the live one of its object.
fn is_version_served(service: &Publisher, object: &ObjectRef) -> Result<bool, StoreError> {
    let served = service.catalog.current_version(&object.uuid)?.live();
    Ok(served.is_some_and(|served| served.object.version == object.version))
}

/// The stored versions that are derived from any version of an object, later ones first.
pub(crate) fn find_direct_dependents(service: &Publisher, input: &ObjectUuid) -> Result<Vec<Dependent>, StoreError> {
    // The versions whose publisher at this hub named the input.
    let mut dependents = Vec::new();
    for declared in lineage::load_dependents(&service.store, input)? {
        let versions = load_own_versions(&service.catalog, &declared.uuid)?;
        if let Some(record) = versions.into_iter().find(|record| record.object.version == declared.version) {
            dependents.push(Dependent { record, source: declared.source, is_declared: true });
        }
    }

    // The versions for which the input was discovered when they were stored.
    for row in Table::DiscoveredDependents.open(&service.store).list_cbor::<DiscoveredDependent>(format!("{input}/"))? {
        let copies = service.store.catalog.object_records(&row.object.uuid)?;
        let Some(record) = copies.into_iter().find(|copy| copy.object == row.object) else { continue };

        let named = load_parents(service, &record)?.into_iter().filter_map(|parent| parent.source);
        for source in named.chain(row.assumed).filter(|source| source.uuid == *input) {
            dependents.push(Dependent { record: record.clone(), source, is_declared: false });
        }
    }

    dependents.reverse();
    Ok(dependents)
}

/// Records the inputs of a version for which none were declared here, and returns those that are known so far.
pub(crate) fn record_discovered_inputs(
    service: &Publisher,
    record: &ObjectRecord,
    parents: &[Parent],
) -> Result<Vec<LineageSource>, StoreError> {
    let object = record.object;
    // The parent of history is an earlier release of the same object.
    let named = parents.iter().filter_map(|parent| parent.source).filter(|source| source.uuid != object.uuid);
    let mut sources = Vec::from_iter(named);
    let mut inputs = BTreeSet::from_iter(sources.iter().map(|source| source.uuid));

    // An annotation also depends on the object that it comments on, even if it names no version of that.
    let mut assumed = None;
    if is_annotation(&object.uuid)
        && let Some(subject) = service.catalog.open_if_readable(&object)?.as_ref().and_then(subject_of)
        && inputs.insert(subject)
    {
        assumed = infer_version_at_annotation_time(service, record, &subject, parents)?;
        sources.extend(assumed);
    }

    store_discovered_dependent(&service.store, &DiscoveredDependent { object, assumed }, &inputs)?;
    Ok(sources)
}

/// Writes one row for each input, so that a withdrawal of the input finds the dependent.
fn store_discovered_dependent(
    store: &Store,
    dependent: &DiscoveredDependent,
    inputs: &BTreeSet<ObjectUuid>,
) -> Result<(), StoreError> {
    if inputs.is_empty() {
        return Ok(());
    }

    let object = dependent.object;
    let value = codec::encode(dependent);
    let to_row = |input| {
        Table::DiscoveredDependents
            .change(format!("{input}/{}/{:020}", object.log, object.index.0), Some(value.clone()))
    };
    tables::commit(store, Vec::from_iter(inputs.iter().map(to_row)))
}

/// The version of `subject` that was served when an annotation was stored.
fn infer_version_at_annotation_time(
    service: &Publisher,
    annotation: &ObjectRecord,
    subject: &ObjectUuid,
    parents: &[Parent],
) -> Result<Option<LineageSource>, StoreError> {
    let versions = service.store.catalog.unfiltered_version_history(subject)?;
    let Some(served) = versions.iter().rfind(|version| version.stored <= annotation.stored) else { return Ok(None) };

    // A note can overtake the version that it names, and must then not be tied to the one before.
    let awaits_parent = parents.iter().any(|parent| parent.origin == served.origin && parent.source.is_none());
    if served.standing == ObjectStatus::Withdrawn || awaits_parent {
        return Ok(None);
    }
    Ok(Some(LineageSource::from_record(served)))
}

/// Reads the inputs that a stored version names, and resolves their log leaves as far as this hub has mirrored
/// them.
pub(crate) fn load_parents(service: &Publisher, record: &ObjectRecord) -> Result<Vec<Parent>, StoreError> {
    let store = &service.store;
    let share = load_publish_share(store, &record.object.log, record.object.index)?;
    let Some(named) = share.and_then(|share| share.parents) else { return Ok(Vec::new()) };

    let snapshot = service.membership.snapshot();
    let mut parents = Vec::new();
    for parent in named {
        // The parent of an imported object is its own entry in a partner's log.
        let Some(origin) = snapshot.roster.hub_by_log(&parent.log).map(|hub| hub.id) else { continue };

        // Look up the position and the version of a leaf, if this hub has mirrored it.
        let index = store.logs.index_of(&parent.log, &parent.leaf).or_else(StoreError::empty_if_unknown_log)?;

        let version = match index {
            Some(index) => find_version_at_leaf(store, &parent.log, index)?,
            None => None,
        };
        let source = version.map(|(uuid, version)| LineageSource { uuid, version, origin });
        parents.push(Parent { log: parent.log, leaf: parent.leaf, index, origin, source });
    }
    Ok(parents)
}

/// Whether no derived object is known.
pub(crate) fn has_no_derived_objects(store: &Store) -> Result<bool, StoreError> {
    Ok(lineage::has_no_derived_objects(store)? && Table::DiscoveredDependents.open(store).is_empty()?)
}

pub(crate) fn prefetch_discovered_dependents(store: &Store, inputs: impl Iterator<Item = ObjectUuid>) -> Prefetch {
    Table::DiscoveredDependents.open(store).prefetch(inputs.map(|input| format!("{input}/")))
}
