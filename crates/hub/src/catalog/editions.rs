//! Which versions are editions of a feed, and which of those this hub has destroyed as outdated.

use cresset_interop::feed::FEED_TAG;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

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
}
