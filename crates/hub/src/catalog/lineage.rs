//! Which versions an object is derived from (`protocol-spec/13-withdrawal.md`, 13.7).
//!
//! For local objects, all inputs are stored and indexed in both directions. For others, only the parents in the share are known.

use std::collections::BTreeSet;

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::private::WithdrawCode;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::{Prefetch, Store, StoreError};
use minicbor::{Decode, Encode};

use super::Catalog;
use super::ownership::load_own_versions;
use crate::log::erasures::find_version_at_leaf;
use crate::log::records::load_publish_share;
use crate::tables::{self, RowChange, Table, leaf_name};

/// Identifies an input of a derived object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct LineageSource {
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    #[n(1)]
    pub(crate) version: ObjectVersion,
    /// Part of the identity, because another hub could send an object with the same UUID and then withdraw it.
    #[n(2)]
    pub(crate) origin: HubId,
}

#[derive(Clone, Copy, Debug, Encode, Decode)]
pub(crate) struct DerivedVersion {
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    #[n(1)]
    pub(crate) version: ObjectVersion,
    #[n(2)]
    pub(crate) source: LineageSource,
}

impl DerivedVersion {
    /// The name of the row that lists it among the dependents of its source.
    fn row_name(&self) -> String {
        let Self { uuid, version, source } = self;
        format!("{}/{uuid}/{:020}", source.row_name(), version.0)
    }
}

impl LineageSource {
    pub(crate) fn from_record(record: &ObjectRecord) -> Self {
        Self { uuid: record.object.uuid, version: record.object.version, origin: record.origin }
    }

    fn row_name(&self) -> String {
        format!("{}/{:020}/{}", self.uuid, self.version.0, self.origin)
    }
}

impl Catalog {
    /// The inputs of a stored version: all inputs of a local object, or those that another hub disclosed to this one.
    pub fn load_inputs(
        &self,
        origin: HubId,
        object: &ObjectRef,
    ) -> Result<BTreeSet<(ObjectUuid, ObjectVersion)>, StoreError> {
        if origin == self.me
            && let Some(sources) = load_sources(&self.store, &object.uuid, object.version)?
        {
            return Ok(sources.iter().map(|source| (source.uuid, source.version)).collect());
        }

        let share = load_publish_share(&self.store, &object.log, object.index)?;
        // An imported object's parent is only its own entry in the partner's log, which does not count as an input.
        let parents = share.filter(|share| share.origin_proof.is_none()).and_then(|share| share.parents);

        // A parent is a leaf of some log. Leaves that are not mirrored here are skipped.
        let mut inputs = BTreeSet::new();
        for parent in parents.unwrap_or_default() {
            let index =
                self.store.logs.index_of(&parent.log, &parent.leaf).or_else(StoreError::empty_if_unknown_log)?;
            if let Some(index) = index {
                inputs.extend(find_version_at_leaf(&self.store, &parent.log, index)?);
            }
        }

        // The parent of history is an earlier release of the same object.
        inputs.remove(&(object.uuid, object.version));
        Ok(inputs)
    }
}

/// Whether this hub has published no derived object.
pub(crate) fn has_no_derived_objects(store: &Store) -> Result<bool, StoreError> {
    // Check `DEPENDENTS`, because `SOURCES` rows may be large.
    Table::Dependents.open(store).is_empty()
}

pub(crate) fn prefetch_sources_and_dependents(store: &Store, uuids: impl Iterator<Item = ObjectUuid>) -> Prefetch {
    let prefixes = |uuid| [Table::Sources, Table::Dependents].map(|table| table.key(format!("{uuid}/")));
    store.prefetch_cursors(uuids.flat_map(prefixes))
}

/// The sources of a local version; `None` if it is not derived.
pub(crate) fn load_sources(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<Option<BTreeSet<LineageSource>>, StoreError> {
    Table::Sources.open(store).get_cbor(sources_row_name(uuid, version))
}

/// The default sources of a version: those already recorded for it, or else those of the latest earlier derived version.
pub(crate) fn load_inherited_sources(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<Option<BTreeSet<LineageSource>>, StoreError> {
    let names = Table::Sources.open(store).list_names(format!("{uuid}/"))?;
    let last = names.iter().filter_map(|name| name.parse::<u64>().ok()).filter(|last| *last <= version.0).max();
    last.map_or(Ok(None), |last| load_sources(store, uuid, ObjectVersion(last)))
}

/// Persists the sources of a local version. Once the version is stored, sources can only be added.
pub(crate) fn store_sources(
    catalog: &Catalog,
    uuid: ObjectUuid,
    version: ObjectVersion,
    mut all: BTreeSet<LineageSource>,
) -> Result<(), StoreError> {
    let before = load_sources(&catalog.store, &uuid, version)?;
    if load_own_versions(catalog, &uuid)?.iter().any(|record| record.object.version == version) {
        all.extend(before.iter().flatten());
    }
    if before.as_ref() == Some(&all) {
        return Ok(());
    }

    let mut rows = vec![Table::Sources.cbor_row(sources_row_name(&uuid, version), &all)];
    for &source in before.unwrap_or_default().difference(&all) {
        rows.push(Table::Dependents.removal(DerivedVersion { uuid, version, source }.row_name()));
    }
    for source in all {
        let dependent = DerivedVersion { uuid, version, source };
        rows.push(Table::Dependents.cbor_row(dependent.row_name(), &dependent));
    }
    tables::commit(&catalog.store, rows)
}

/// The versions derived from any version of an object. May include versions whose publish is pending or has failed.
pub(crate) fn load_dependents(store: &Store, uuid: &ObjectUuid) -> Result<Vec<DerivedVersion>, StoreError> {
    Table::Dependents.open(store).list_cbor(format!("{uuid}/"))
}

pub(crate) fn build_withdrawal_row(source: &LineageSource, class: WithdrawReason) -> RowChange {
    Table::WithdrawnSources.cbor_row(source.row_name(), &WithdrawCode(class))
}

/// If a source's owner has withdrawn it, the reason with which the objects derived from it must be withdrawn.
pub(crate) fn load_withdrawal_reason(
    store: &Store,
    source: &LineageSource,
) -> Result<Option<WithdrawReason>, StoreError> {
    Ok(Table::WithdrawnSources.open(store).get_cbor::<WithdrawCode>(source.row_name())?.map(|class| class.0))
}

/// Whether the owner has withdrawn a copy. Releases before 0.3.0 recorded that only in its case.
pub(crate) fn was_withdrawn(store: &Store, record: &ObjectRecord) -> Result<bool, StoreError> {
    Ok(load_withdrawal_reason(store, &LineageSource::from_record(record))?.is_some()
        || Table::WithdrawalCases.open(store).contains(leaf_name(&record.object.log, record.object.index))?)
}

fn sources_row_name(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("{uuid}/{:020}", version.0)
}
