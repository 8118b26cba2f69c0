//! How a version relates to the one before it: whether it is an edition of a feed, was destroyed as outdated, or adds
//! nothing.
//!
//! Streams use the last, so that they do not send a whole batch again when one indicator of it is revoked.

use cresset_interop::feed::FEED_TAG;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::{Catalog, SearchTerm};
use crate::tables::Table;

impl Catalog {
    /// Whether a version is an edition of a feed. A restore brings back pruned editions without their keys; they count too.
    pub(crate) fn is_feed_edition(&self, record: &ObjectRecord) -> Result<bool, StoreError> {
        match self.load_summary(record)? {
            Some(summary) => Ok(summary.is_feed_edition()),
            None => Ok(self.last_pruned_version(&record.object.uuid)?.is_some()),
        }
    }

    /// The live version of each object that may be a feed. Empty while the index is being built.
    pub(crate) fn list_feed_candidates(&self) -> Result<Vec<ObjectRecord>, StoreError> {
        let tagged = self.find_candidates_per_term(&[SearchTerm::Tag(FEED_TAG.to_owned())])?.pop().flatten();
        let mut feeds = Vec::new();
        for uuid in tagged.unwrap_or_default() {
            feeds.extend(self.current_version(&uuid)?.live());
        }
        Ok(feeds)
    }

    /// The newest edition that was destroyed as outdated. The records of such editions look withdrawn, but nobody withdrew them.
    pub(crate) fn last_pruned_version(&self, feed: &ObjectUuid) -> Result<Option<ObjectVersion>, StoreError> {
        Ok(Table::PrunedVersions.open(&self.store).get_number(feed.hyphenated())?.map(ObjectVersion))
    }

    pub(crate) fn record_pruned_version(&self, feed: &ObjectUuid, version: ObjectVersion) -> Result<(), StoreError> {
        let newest = self.last_pruned_version(feed)?.map_or(version, |last| last.max(version));
        Table::PrunedVersions.open(&self.store).set_number(feed.hyphenated(), newest.0)
    }

    /// The version that first contained all of this version's content. That is an earlier version if a STIX document has only had
    /// values removed since, with its objects and markings unchanged.
    pub fn find_first_version_with_content(&self, record: &ObjectRecord) -> Result<ObjectVersion, StoreError> {
        let mut later = record.object;
        if record.format != STIX_MEDIA_TYPE {
            return Ok(later.version);
        }

        for earlier in self
            .load_version_history(&later.uuid)?
            .iter()
            .rev()
            .skip_while(|other| other.object.version >= record.object.version)
        {
            if earlier.standing == ObjectStatus::Withdrawn
                || !self.later_version_only_removes_values(earlier.object, later)?
            {
                break;
            }
            later = earlier.object;
        }
        Ok(later.version)
    }

    fn later_version_only_removes_values(&self, earlier: ObjectRef, later: ObjectRef) -> Result<bool, StoreError> {
        if let Some(known) = self.only_removals.get(&(earlier, later)) {
            return Ok(known);
        }

        let Some((old, new)) = self.open_if_readable(&earlier)?.zip(self.open_if_readable(&later)?) else {
            return Ok(false);
        };
        let result = differs_only_by_removed_values(old.units(), new.units());
        self.only_removals.insert((earlier, later), result);
        Ok(result)
    }
}

fn differs_only_by_removed_values(old: &Units, new: &Units) -> bool {
    let mut new_units = new.iter().peekable();
    old.iter().all(|unit| new_units.next_if(|next| **next == *unit).is_some() || unit.kind == UnitKind::Attribute)
        && new_units.next().is_none()
}
