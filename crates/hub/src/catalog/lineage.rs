//! Which versions an object is derived from (`protocol-spec/13-withdrawal.md`, 13.7).
//!
//! For local objects, all inputs are stored and indexed in both directions. For others, only the parents in the share are known.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_provenance::{Prefetch, Store, StoreError};
use minicbor::{Decode, Encode};

use super::Catalog;
use super::ownership::load_own_versions;
use crate::log::erasures::find_version_at_leaf;

/// Key prefix for the sources of each version of a local derived object.
const SOURCES: &str = "lineage/sources/";
/// For each source: a [`DerivedVersion`] for each version that is derived from it.
pub(crate) const DEPENDENTS: &str = "lineage/dependents/";
/// Key prefix for fully or partly withdrawn versions. The value is the withdrawal class to apply to derived objects.
const WITHDRAWN: &str = "lineage/withdrawn/";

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
    fn row_key(&self) -> String {
        let Self { uuid, version, source } = self;
        format!("{DEPENDENTS}{}/{uuid}/{:020}", source.row_key(), version.0)
    }
}

impl LineageSource {
    pub(crate) fn from_record(record: &ObjectRecord) -> Self {
        Self { uuid: record.object.uuid, version: record.object.version, origin: record.origin }
    }

    fn row_key(&self) -> String {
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
        self.load_disclosed_inputs(object)
    }

    /// The versions that an object's log entry names as its parents.
    fn load_disclosed_inputs(&self, object: &ObjectRef) -> Result<BTreeSet<(ObjectUuid, ObjectVersion)>, StoreError> {
        let opening = self.store.logs.opening(&object.log, object.index)?;
        let share = opening.and_then(|opening| PublishShare::from_bytes(&opening.share).ok());
        // An imported object's parent is only its own entry in the partner's log, which does not count as an input.
        let parents = share.filter(|share| share.origin_proof.is_none()).and_then(|share| share.parents);

        // A parent is a leaf of some log. Leaves that are not mirrored here are skipped.
        let mut inputs = BTreeSet::new();
        for parent in parents.unwrap_or_default() {
            match self.store.logs.index_of(&parent.log, &parent.leaf) {
                Ok(Some(index)) => inputs.extend(find_version_at_leaf(&self.store, &parent.log, index)?),
                Ok(None) | Err(StoreError::UnknownLog { .. }) => {}
                Err(error) => return Err(error),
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
    Ok(store.cursors.cursors_from(DEPENDENTS, "", 1)?.is_empty())
}

pub(crate) fn prefetch_sources_and_dependents(store: &Store, uuids: impl Iterator<Item = ObjectUuid>) -> Prefetch {
    store.prefetch_cursors(uuids.flat_map(|uuid| [format!("{SOURCES}{uuid}/"), format!("{DEPENDENTS}{uuid}/")]))
}

/// The sources of a local version; `None` if it is not derived.
pub(crate) fn load_sources(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<Option<BTreeSet<LineageSource>>, StoreError> {
    load_decoded_row(store, &lineage_sources_row_key(uuid, version))
}

/// The default sources of a version: those already recorded for it, or else those of the latest earlier derived version.
pub(crate) fn load_inherited_sources(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<Option<BTreeSet<LineageSource>>, StoreError> {
    let names = store.cursors.cursor_names(&format!("{SOURCES}{uuid}/"))?;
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

    let mut rows = vec![(lineage_sources_row_key(&uuid, version), Some(codec::encode(&all)))];
    for &source in before.unwrap_or_default().difference(&all) {
        rows.push((DerivedVersion { uuid, version, source }.row_key(), None));
    }
    for source in all {
        let dependent = DerivedVersion { uuid, version, source };
        rows.push((dependent.row_key(), Some(codec::encode(&dependent))));
    }
    catalog.store.cursors.change_cursors(rows)
}

/// The versions derived from any version of an object. May include versions whose publish is pending or has failed.
pub(crate) fn load_dependents(store: &Store, uuid: &ObjectUuid) -> Result<Vec<DerivedVersion>, StoreError> {
    let rows = store.cursors.cursors_from(&format!("{DEPENDENTS}{uuid}/"), "", usize::MAX)?;
    rows.iter().map(|(_, bytes)| decode(bytes)).collect()
}

pub(crate) fn build_withdrawal_row(source: &LineageSource, class: WithdrawReason) -> (String, Option<Vec<u8>>) {
    (format!("{WITHDRAWN}{}", source.row_key()), Some(codec::encode(&WithdrawCode(class))))
}

/// If a source's owner has withdrawn it, the reason with which the objects derived from it must be withdrawn.
pub(crate) fn load_withdrawal_reason(
    store: &Store,
    source: &LineageSource,
) -> Result<Option<WithdrawReason>, StoreError> {
    Ok(load_decoded_row::<WithdrawCode>(store, &format!("{WITHDRAWN}{}", source.row_key()))?.map(|class| class.0))
}

/// Key prefix of the withdrawal case of each withdrawn leaf.
pub(crate) const CASE: &str = "withdrawal/case/";

/// Whether the owner has withdrawn a copy. Releases before 0.3.0 recorded that only in its case.
pub(crate) fn was_withdrawn(store: &Store, record: &ObjectRecord) -> Result<bool, StoreError> {
    let case = format!("{CASE}{}/{:016x}", record.object.log, record.object.index.0);
    Ok(load_withdrawal_reason(store, &LineageSource::from_record(record))?.is_some()
        || store.cursors.cursor(&case)?.is_some())
}

fn lineage_sources_row_key(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("{SOURCES}{uuid}/{:020}", version.0)
}

fn load_decoded_row<T: for<'b> Decode<'b, ()>>(store: &Store, name: &str) -> Result<Option<T>, StoreError> {
    store.cursors.cursor(name)?.map(|bytes| decode(&bytes)).transpose()
}

fn decode<T: for<'b> Decode<'b, ()>>(bytes: &[u8]) -> Result<T, StoreError> {
    minicbor::decode(bytes).map_err(|_| StoreError::Inconsistent { what: "lineage" })
}
