//! What this hub knows about superseded versions (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! A stored successor replaces its predecessors by itself. These rows cover a successor that is held, refused, unreadable or lost.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, LeafIndex, LogId, NodeHash, ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::views::ReleasedView;
use crate::tables::{RowChange, Table, leaf_name};

/// Whether a copy is hidden because it is superseded. Its status is `Withdrawn`, but nobody has withdrawn or erased it.
pub(crate) fn is_hidden(store: &Store, record: &ObjectRecord) -> Result<bool, StoreError> {
    if record.standing != ObjectStatus::Withdrawn || record.data_key.is_none() {
        return Ok(false);
    }

    Table::HiddenCopies.open(store).contains(leaf_name(&record.object.log, record.object.index))
}

/// Whether this hub has read in the log that a view is superseded or, for an own view, withdrawn.
pub(crate) fn is_superseded_or_withdrawn(store: &Store, view: &NodeHash) -> Result<bool, StoreError> {
    Table::EndedViews.open(store).contains(view)
}

/// The newest version in a log that arrived here but was held, refused or unreadable.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct UnservedSuccessor {
    #[n(0)]
    pub(crate) version: ObjectVersion,
    #[n(1)]
    pub(crate) index: LeafIndex,
    /// The strictest marking in its view.
    #[n(2)]
    pub(crate) marking: Marking,
}

impl UnservedSuccessor {
    /// The successor of a copy. It must also come later in the log, so that one excessive version number cannot block an object.
    pub(crate) fn find_for_copy(store: &Store, copy: &ObjectRef) -> Result<Option<Self>, StoreError> {
        let newest: Option<Self> = Table::UnservedSuccessors.open(store).get_cbor(Self::row_name(copy))?;
        Ok(newest.filter(|newest| newest.version > copy.version && newest.index > copy.index))
    }

    /// The row's name includes the log, so that a hub which claims another's UUID affects only its own copies.
    pub(crate) fn row_name(copy: &ObjectRef) -> String {
        format!("{}/{}", copy.log, copy.uuid)
    }
}

/// The newest version that came by direct delivery and replaced another. No peer can give it back after a restore.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct DeliveredSuccessor {
    #[n(0)]
    pub(crate) object: ObjectRef,
    /// The strictest marking in its view.
    #[n(1)]
    pub(crate) marking: Marking,
}

impl DeliveredSuccessor {
    /// Journals it, unless it replaces nothing or has been overtaken.
    pub(crate) fn store_if_newer_version(&self, store: &Store) -> Result<(), StoreError> {
        let ObjectRef { uuid, version, log, .. } = self.object;
        // The earlier version may be hidden already, because its supersession in the log can arrive first.
        let versions = store.catalog.unfiltered_version_history(&uuid)?;
        if versions.last().is_none_or(|newest| newest.object.version >= version) {
            return Ok(());
        }

        Table::DeliveredSuccessors.open(store).set_cbor(format!("{log}/{uuid}"), self)
    }

    /// Those for which the store has neither that version nor a later one.
    pub(crate) fn find_lost(store: &Store) -> Result<Vec<Self>, StoreError> {
        let mut lost = Vec::new();
        for successor in Table::DeliveredSuccessors.open(store).list_cbor::<Self>("")? {
            let copies = store.catalog.object_records(&successor.object.uuid)?;
            if copies.iter().all(|copy| copy.object.version < successor.object.version) {
                lost.push(successor);
            }
        }
        Ok(lost)
    }
}

/// The versions of a local object that must not be served again, and where. Each number includes the versions before it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct SupersededScope {
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    /// At this hub.
    #[n(1)]
    pub(crate) here: ObjectVersion,
    /// At other hubs.
    #[n(2)]
    pub(crate) hubs: BTreeMap<HubId, ObjectVersion>,
    /// Versions that went to nobody, and need a leaf because no peer can give their successor back.
    #[n(3)]
    pub(crate) unshared: Option<ObjectVersion>,
    /// At other hubs, in direct views only, because a public leaf would show that the object has a TLP:RED part.
    #[n(4)]
    pub(crate) direct: BTreeMap<HubId, ObjectVersion>,
}

impl SupersededScope {
    /// Everything that was decided about an object.
    pub(crate) fn load_decided(store: &Store, uuid: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        Table::ScopesDecided.open(store).get_cbor(uuid)
    }

    /// The part of it that is known to be logged. A new log generation starts without, since it may have cut those leaves off.
    pub(crate) fn load_logged(store: &Store, log: &LogId, uuid: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        Table::ScopesLogged.open(store).get_cbor(format!("{log}/{uuid}"))
    }

    /// The decisions that are not known to be logged.
    pub(crate) fn find_unlogged(store: &Store, log: &LogId) -> Result<Vec<Self>, StoreError> {
        let logged =
            BTreeMap::from_iter(Table::ScopesLogged.open(store).read_range(format!("{log}/"), "", usize::MAX)?);
        let mut decided = Table::ScopesDecided.open(store).read_range("", "", usize::MAX)?;
        decided.retain(|(name, row)| logged.get(name) != Some(row));

        decided.iter().map(|(_, row)| Table::ScopesDecided.decode_cbor(row)).collect()
    }

    pub(crate) fn build_decided_scope_row(&self) -> RowChange {
        Table::ScopesDecided.cbor_row(self.uuid, self)
    }

    pub(crate) fn build_logged_scope_row(&self, log: &LogId) -> RowChange {
        Table::ScopesLogged.cbor_row(format!("{log}/{}", self.uuid), self)
    }

    /// Adds an earlier decision. Where both apply this one counts, since a restored hub may continue with lower versions.
    pub(crate) fn merge_earlier(&mut self, earlier: &Self) {
        for (hub, version) in &earlier.hubs {
            self.hubs.entry(*hub).or_insert(self.here.min(*version));
        }
        for (hub, version) in &earlier.direct {
            self.direct.entry(*hub).or_insert(self.here.min(*version));
        }
        self.unshared = self.unshared.or(earlier.unshared.min(Some(self.here)));
    }

    fn hubs_where_superseded(&self, version: ObjectVersion) -> BTreeSet<HubId> {
        self.hubs.iter().filter(|(_, last)| **last >= version).map(|(hub, _)| *hub).collect()
    }

    /// The hubs at which the direct views of a version are superseded.
    fn hubs_where_direct_superseded(&self, version: ObjectVersion) -> BTreeSet<HubId> {
        self.hubs.iter().chain(&self.direct).filter(|(_, last)| **last >= version).map(|(hub, _)| *hub).collect()
    }

    /// Whether a version may need leaves under this scope that it did not need under `other`.
    pub(crate) fn supersedes_version_more_widely(&self, other: &Self, version: ObjectVersion) -> bool {
        let adds_unshared = self.unshared >= Some(version) && other.unshared < Some(version);
        let adds_direct =
            !self.hubs_where_direct_superseded(version).is_subset(&other.hubs_where_direct_superseded(version));
        adds_unshared
            || adds_direct
            || !self.hubs_where_superseded(version).is_subset(&other.hubs_where_superseded(version))
    }

    /// Whether a view needs a leaf. Unknown recipients may be any hub.
    pub(crate) fn requires_leaf_for_view(&self, view: &ReleasedView) -> bool {
        if view.envelope.is_none() {
            return self.unshared >= Some(view.version);
        }

        let hubs = if view.is_direct {
            self.hubs_where_direct_superseded(view.version)
        } else {
            self.hubs_where_superseded(view.version)
        };
        if view.hubs.is_empty() { !hubs.is_empty() } else { !hubs.is_disjoint(&view.hubs) }
    }
}

/// What a planned version supersedes.
#[derive(Clone, Debug)]
pub(crate) struct SupersededViews {
    pub(crate) scope: SupersededScope,
    /// The views that need a leaf, newest first.
    pub(crate) views: Vec<ReleasedView>,
}

impl SupersededViews {
    pub(crate) fn was_given_to(&self, hub: &HubId) -> bool {
        self.views.iter().any(|view| view.hubs.contains(hub))
    }
}
