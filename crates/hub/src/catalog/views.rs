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
use cresset_provenance::objects::ObjectRecord;
use minicbor::{Decode, Encode};

use super::ownership::release_table;
use super::{Catalog, history, recovered};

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

/// Orders a local copy's units as in its decision table, with the top-level unit first. An imported view may have it elsewhere.
pub(crate) fn in_planned_order(units: &Units) -> Units {
    let container = units.iter().position(|unit| unit.kind == UnitKind::Container).unwrap_or(0);
    if container == 0 {
        return units.clone();
    }
    let others = units.iter().enumerate().filter(|(number, _)| *number != container).map(|(_, unit)| unit);
    units.get(container).into_iter().chain(others).map(|unit| unit.into_owned()).collect()
}

impl Catalog {
    pub(crate) fn views_of_all(&self, records: &[ObjectRecord]) -> Result<Vec<ReleasedView>, StoreError> {
        let mut views = Vec::new();
        let mut seen = BTreeSet::new();
        for record in records {
            let release = if record.header.is_some() { recovered::at_release(&self.store, record)? } else { None };
            let first = self.views_of_release(release.as_ref().unwrap_or(record))?;
            views.extend(first.into_iter().chain(self.history_views(record)?).filter(|view| seen.insert(view.leaf)));
        }
        Ok(views)
    }

    /// The views of a local copy, including those that new members got as history.
    pub(crate) fn views_of(&self, record: &ObjectRecord) -> Result<Vec<ReleasedView>, StoreError> {
        Ok([self.views_of_release(record)?, self.history_views(record)?].concat())
    }

    pub(crate) fn history_views(&self, record: &ObjectRecord) -> Result<Vec<ReleasedView>, StoreError> {
        let mut views = Vec::new();
        for release in history::releases(&self.store, record)? {
            views.extend(self.views_of_release(&release)?);
        }
        Ok(views)
    }

    /// The views of one release. A copy is stored at its RELEASE leaf or, if recovered from another hub, at its view's leaf.
    fn views_of_release(&self, record: &ObjectRecord) -> Result<Vec<ReleasedView>, StoreError> {
        let log = record.object.log;
        let at = record.object.index;
        // History has no direct views that could be missing.
        let is_release_lost = record.header.is_some() && !history::is_recovered_view(&self.store, record)?;
        let view = |index: LeafIndex, leaf: &Leaf, hubs: Vec<HubId>| ReleasedView {
            leaf: LeafRef { log, index, leaf: leaf.hash() },
            version: record.object.version,
            is_direct: leaf.kind != LeafKind::Publish,
            hubs: hubs.into_iter().collect(),
            envelope: (index != at || record.header.is_some()).then_some(HeaderDigest(leaf.binding.0)),
            is_release_lost,
        };
        let release = self.store.logs.opening(&log, at)?.and_then(|opening| ReleaseShare::decode(&opening.share).ok());
        let count = release.map_or(0, |release| u64::from(release.views));
        if count == 0 {
            let hubs = recovered::audience(&self.store, &record.object)?.into_iter().filter(|hub| *hub != self.me);
            return Ok(vec![view(at, &self.store.logs.entry(&log, at)?.leaf, hubs.collect())]);
        }
        // In the log, the per-recipient views follow the RELEASE entry, sorted by recipients. A key grant may precede each.
        let table = release_table(self, record)?;
        let mut recipients: Vec<_> =
            table.iter().flat_map(|table| table.groups_of_recipients().into_values()).collect();
        recipients.sort();
        let entries = self.store.logs.entries(&log, at.0 + 1..at.0 + 1 + 2 * count)?;
        let leaves =
            (at.0 + 1..).map(LeafIndex).zip(entries).filter(|(_, entry)| entry.leaf.kind != LeafKind::KeyGrant);
        let recipients = recipients.into_iter().chain(std::iter::repeat(Vec::new()));
        let views = leaves.zip(recipients).zip(0..count);
        Ok(views.map(|(((index, entry), hubs), _)| view(index, &entry.leaf, hubs)).collect())
    }
}
