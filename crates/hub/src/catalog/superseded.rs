//! The views that this hub's versions supersede, and those whose end it has read in a log (`protocol-spec/13-withdrawal.md`, 13.8).

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, LogId, NodeHash, ObjectUuid, ObjectVersion};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::views::ReleasedView;
use crate::tables::{RowChange, Table};

/// Whether this hub has read in the log that a view is superseded or, for an own view, withdrawn.
pub(crate) fn is_superseded_or_withdrawn(store: &Store, view: &NodeHash) -> Result<bool, StoreError> {
    Table::EndedViews.open(store).contains(view)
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
    /// Versions that a restriction ends while some of their holders get nothing in their place.
    #[n(5)]
    pub(crate) unreplaced: Option<ObjectVersion>,
}

impl SupersededScope {
    /// The scope that ends versions at this hub alone.
    pub(crate) const fn local(uuid: ObjectUuid, here: ObjectVersion) -> Self {
        Self { uuid, here, hubs: BTreeMap::new(), unshared: None, direct: BTreeMap::new(), unreplaced: None }
    }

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
        self.unreplaced = self.unreplaced.or(earlier.unreplaced.min(Some(self.here)));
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
