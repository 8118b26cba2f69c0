//! The log leaves through which a local version was released, and their recipients.

use std::collections::BTreeSet;
use std::ops::Not;

use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, ObjectVersion};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use minicbor::{Decode, Encode};

use super::ownership::{find_other_key_holders, load_release_table_at};
use super::{Catalog, history};

/// A per-recipient view of a released object, identified by the log leaf that WITHDRAW and ERASE entries refer to.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ReleasedView {
    #[n(0)]
    pub(crate) leaf: LeafRef,
    #[n(1)]
    pub(crate) version: ObjectVersion,
    /// Whether it was delivered directly, under a PRIVATE leaf.
    #[n(2)]
    pub(crate) is_direct: bool,
    /// Its recipients, as far as they are known.
    #[n(3)]
    pub(crate) hubs: BTreeSet<HubId>,
    /// `None` for the RELEASE leaf of a version without recipients.
    #[n(4)]
    pub(crate) envelope: Option<HeaderDigest>,
    /// The record of its release is lost, so the version may have had further views and recipients.
    #[cbor(n(5), skip_if = "Not::not")]
    pub(crate) is_release_lost: bool,
}

impl ReleasedView {
    /// The view at one leaf of a release whose record is intact.
    fn from_leaf(release: &ObjectRef, index: LeafIndex, leaf: &Leaf, hubs: Vec<HubId>) -> Self {
        Self {
            leaf: LeafRef { log: release.log, index, leaf: leaf.hash() },
            version: release.version,
            is_direct: leaf.kind != LeafKind::Publish,
            hubs: hubs.into_iter().collect(),

            // The entry of a view holds the digest of its encrypted envelope. The RELEASE entry has no envelope.
            envelope: (index != release.index).then_some(HeaderDigest(leaf.binding.0)),
            is_release_lost: false,
        }
    }
}

/// Orders a local copy's units as in its decision table, with the top-level unit first. An imported view may have it elsewhere.
pub(crate) fn reorder_container_first(units: &Units) -> Units {
    let container = units.iter().position(|unit| unit.kind == UnitKind::Container).unwrap_or(0);
    if container == 0 {
        return units.clone();
    }
    let others = units.iter().enumerate().filter(|(number, _)| *number != container).map(|(_, unit)| unit);
    units.get(container).into_iter().chain(others).map(|unit| unit.into_owned()).collect()
}

impl Catalog {
    pub(crate) fn load_views_of_copies(&self, records: &[ObjectRecord]) -> Result<Vec<ReleasedView>, StoreError> {
        let mut views = Vec::new();
        let mut seen = BTreeSet::new();

        // Releases first: they know more about a view than a copy that is left at the view's leaf.
        let mut records = Vec::from_iter(records);
        records.sort_by_key(|record| (record.object.version, record.header.is_some()));
        for record in records {
            views.extend(self.load_views_of_copy(record)?.into_iter().filter(|view| seen.insert(view.leaf)));
        }
        Ok(views)
    }

    /// The views of a local copy, including those that new members got as history.
    pub(crate) fn load_views_of_copy(&self, record: &ObjectRecord) -> Result<Vec<ReleasedView>, StoreError> {
        let mut views = match record.header {
            None => self.load_views_of_release(&record.object)?,
            Some(_) => vec![self.load_recovered_view(record)?],
        };
        views.extend(self.load_history_views(record)?);
        Ok(views)
    }

    pub(crate) fn load_history_views(&self, record: &ObjectRecord) -> Result<Vec<ReleasedView>, StoreError> {
        let mut views = Vec::new();
        for release in history::load_history_releases(&self.store, record)? {
            views.extend(self.load_views_of_release(&release.object)?);
        }
        Ok(views)
    }

    /// The view that a peer gave back, which is all that is known of a release whose record is lost.
    fn load_recovered_view(&self, copy: &ObjectRecord) -> Result<ReleasedView, StoreError> {
        let ObjectRef { version, log, index, .. } = copy.object;
        let leaf = self.store.logs.entry(&log, index)?.leaf;

        Ok(ReleasedView {
            leaf: LeafRef { log, index, leaf: leaf.hash() },
            version,
            is_direct: false,
            hubs: find_other_key_holders(self, copy)?,
            envelope: copy.header,
            // History has no direct views that could be missing.
            is_release_lost: !history::is_recovered_history_view(&self.store, copy)?,
        })
    }

    /// Reads from the log who was sent what of a version, for example in order to withdraw it. Publishing logs a
    /// RELEASE entry (a leaf) with the decision, and then one entry for each view: the version as redacted for one
    /// group of hubs. Returns those views with their recipients, or the RELEASE entry itself if there are none.
    pub(crate) fn load_views_of_release(&self, object: &ObjectRef) -> Result<Vec<ReleasedView>, StoreError> {
        // The decision's record says how many views there are. It may have been lost.
        let opening = self.store.logs.opening(&object.log, object.index)?;
        let release = opening.and_then(|opening| ReleaseShare::decode(&opening.share).ok());
        let count = release.as_ref().map_or(0, |release| u64::from(release.views));
        if count > 0 {
            // Views and sorted recipient groups are in the same order. If the decision table is lost, the views name nobody.
            let table = load_release_table_at(self, object)?;
            let mut groups = Vec::from_iter(table.iter().flat_map(|table| table.groups_of_recipients().into_values()));
            groups.sort();

            let mut recipients = groups.into_iter();
            let mut views = Vec::new();
            for (index, leaf) in self.load_view_leaves(object, count)? {
                views.push(ReleasedView::from_leaf(object, index, &leaf, recipients.next().unwrap_or_default()));
            }
            return Ok(views);
        }

        // Without any known view, the RELEASE leaf stands for the version.
        let leaf = self.store.logs.entry(&object.log, object.index)?.leaf;
        let view = ReleasedView::from_leaf(object, object.index, &leaf, Vec::new());
        Ok(vec![ReleasedView { is_release_lost: release.is_none(), ..view }])
    }

    /// The leaves of the `count` views that follow a RELEASE entry. A key grant may precede each, and is skipped.
    pub(crate) fn load_view_leaves(
        &self,
        release: &ObjectRef,
        count: u64,
    ) -> Result<Vec<(LeafIndex, Leaf)>, StoreError> {
        let first = release.index.0 + 1;
        let entries = self.store.logs.entries(&release.log, first..first + 2 * count)?;
        let leaves = (first..).map(LeafIndex).zip(entries.into_iter().map(|entry| entry.leaf));
        Ok(leaves.filter(|(_, leaf)| leaf.kind != LeafKind::KeyGrant).take(count as usize).collect())
    }
}
