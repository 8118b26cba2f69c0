//! Rebuilds from this hub's log the rows that its publishes wrote and a restore lost (`protocol-spec/08-storage.md`, 8.15).
//!
//! Other hubs give back views, which ingest stores at their own leaves. Once the opening of their RELEASE is back too, they become the
//! one record that the publish stored. A view stays where it is only while its recipients are
//! [unknown](crate::catalog::ownership::Recipients::Unknown). Every step can be repeated.

mod copy;
pub(crate) mod pending;
mod rows;

use std::ops::Range;

use cresset_policy::history::HistoryRecord;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::limits::HUBS_MAX;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;

use self::copy::LoggedRelease;
use super::Publisher;
use crate::catalog::history;

/// The most leaves after a RELEASE that belong to it: one view and one key grant for each hub.
const RELEASE_LEAVES_MAX: u64 = 2 * HUBS_MAX as u64;

/// A leaf from which rows follow.
pub(crate) enum PublishLeaf {
    Release(ObjectRef),
    View(ObjectRef),
}

impl PublishLeaf {
    /// The releases and views with an opening in a range, in order. Includes a release that begins before the range and reaches it.
    pub(crate) fn find_in_range(service: &Publisher, log: &LogId, range: Range<u64>) -> Result<Vec<Self>, StoreError> {
        let first = range.start.saturating_sub(RELEASE_LEAVES_MAX);
        let count = usize::try_from(range.end - first).unwrap_or(usize::MAX);

        let mut leaves = Vec::new();
        for (index, opening) in service.store.logs.openings(log, LeafIndex(first), count)? {
            if index.0 >= range.end {
                break;
            }
            leaves.extend(Self::decode_unless_ending_before_index(log, index, &opening.share, range.start));
        }
        Ok(leaves)
    }

    /// Decodes a leaf's share, if it is a release or a view that reaches the index `start` or comes after it.
    fn decode_unless_ending_before_index(log: &LogId, index: LeafIndex, share: &[u8], start: u64) -> Option<Self> {
        if let Ok(release) = ReleaseShare::decode(share) {
            // Each view adds at most two leaves after the RELEASE: its own, and a key grant.
            let last = index.0 + 2 * u64::from(release.views);
            let object = ObjectRef { uuid: release.uuid, version: release.version, log: *log, index };
            return (last >= start).then_some(Self::Release(object));
        }

        if index.0 < start {
            return None;
        }
        let view = PublishShare::from_bytes(share).ok()?;
        Some(Self::View(ObjectRef { uuid: view.uuid, version: view.version, log: *log, index }))
    }

    pub(crate) fn object(&self) -> &ObjectRef {
        match self {
            Self::Release(object) | Self::View(object) => object,
        }
    }

    /// Whether the rows of this leaf are evidently those of a publish. It is cheap, because an upgrade asks it of the whole log.
    pub(crate) fn is_intact(&self, service: &Publisher) -> Result<bool, StoreError> {
        let object = self.object();
        let copies = service.store.version_records(&object.uuid, object.version)?;
        let stored = copies.iter().find(|copy| copy.object == *object);

        Ok(match self {
            Self::View(_) => stored.is_none(),
            Self::Release(_) => {
                stored.is_some_and(|copy| !copy.is_content_lost())
                    && copies.iter().all(|copy| copy.header.is_none())
                    && !pending::is_rebuild_started(&service.store, object)?
            }
        })
    }

    /// Writes the rows. The caller keeps publishes and withdrawals of the object out meanwhile.
    pub(crate) fn rebuild_rows(&self, service: &Publisher) -> Result<(), StoreError> {
        match self {
            Self::Release(object) => match LoggedRelease::read(service, object)? {
                Some(release) => rebuild_release(service, &release),
                None => Ok(()),
            },
            Self::View(object) => rows::restore_rows_from_view(service, object),
        }
    }
}

fn rebuild_release(service: &Publisher, release: &LoggedRelease) -> Result<(), StoreError> {
    if let Some(record) = HistoryRecord::of_table(&release.audit) {
        return rebuild_history(service, release, &record);
    }
    if release.is_supersession_notice(service)? {
        rows::restore_notice_idempotency_keys(service, release)?;
        return copy::remove_recovered_views(service, release);
    }

    pending::mark_rebuild_started(&service.store, &release.object)?;
    copy::restore_local_copy(service, release)?;
    rows::restore_release_rows(service, release)?;
    pending::mark_finished(&service.store, &release.object)
}

/// A history release has no copy of its own. Its key ties it to the copy of the earlier release.
fn rebuild_history(service: &Publisher, release: &LoggedRelease, record: &HistoryRecord) -> Result<(), StoreError> {
    let ObjectRef { uuid, version, log, index } = release.object;
    let mut copies = service.store.version_records(&uuid, version)?;
    copies.retain(|copy| copy.object.log == record.parent.log && copy.object.index <= record.parent.index);
    let Some(earlier) = copies.iter().rfind(|copy| copy.header.is_none()) else { return Ok(()) };

    let known = history::load_history_releases(&service.store, earlier)?;
    if known.iter().all(|other| other.object != release.object) {
        pending::mark_rebuild_started(&service.store, &earlier.object)?;
        service.store.restore_publish_key(
            &history::history_release_idempotency_key(&earlier.object, known.len()),
            &log,
            index,
        )?;
    }

    copy::keep_most_complete_copy(service, release, &earlier.object)?;
    pending::mark_finished(&service.store, &earlier.object)
}
