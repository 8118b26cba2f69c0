//! Keeps the meanings of a feed's columns from one edition to the next, and notices when its layout changes.

use cresset_interop::feed::{ColumnEffect, Edition, FEED_COLUMNS_MAX, FeedColumn, FeedHeader, FeedOptions};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::sender::FeedPublisher;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::intake::normalise::load_or_create_uuid_secret;
use crate::tables::Table;

impl Publisher {
    /// The columns with which the next edition of a feed is read. `owner` is `None` for the operators' feeds.
    pub fn load_feed_columns(
        &self,
        feed: &FeedOptions,
        owner: Option<ObjectUuid>,
    ) -> Result<Vec<FeedColumn>, ServiceError> {
        Ok(load(self, &feed.derive_uuid(&load_or_create_uuid_secret(self)?, owner))?)
    }
}

pub(super) fn load(service: &Publisher, feed: &ObjectUuid) -> Result<Vec<FeedColumn>, StoreError> {
    let Some(row) = Table::FeedColumns.open(&service.store).get(feed.hyphenated())? else { return Ok(Vec::new()) };
    serde_json::from_slice(&row).map_err(|_| StoreError::Inconsistent { what: "columns of a feed" })
}

/// Stores the columns of an accepted edition. An empty one says nothing about them.
pub(super) fn save(
    service: &Publisher,
    sender: FeedPublisher,
    earlier: &[FeedColumn],
    edition: &Edition,
) -> Result<(), ServiceError> {
    if edition.values.is_empty() {
        return Ok(());
    }

    // A section states its choices each time, and one that is deleted from it must end.
    let header = &edition.header;
    let mut columns = header.columns.clone();
    if matches!(sender, FeedPublisher::Connector) {
        for column in columns.iter_mut().filter(|column| column.is_chosen && !earlier.contains(column)) {
            column.is_chosen = false;
            column.is_configured = true;
        }
    }

    if header.has_optional_columns {
        let absent = earlier.iter().filter(|column| find(&header.columns, column).is_none());
        columns.extend(absent.filter(|column| column.effect != ColumnEffect::Restricts).cloned());
    }
    columns.truncate(FEED_COLUMNS_MAX);

    if columns != earlier {
        Table::FeedColumns.open(&service.store).set_json(edition.uuid.hyphenated(), &columns)?;
    }
    Ok(())
}

/// A column that kept rows back, and that the edition has under no name.
pub(super) fn find_lost_restriction<'c>(earlier: &'c [FeedColumn], header: &FeedHeader) -> Option<&'c FeedColumn> {
    earlier.iter().filter(|column| column.effect == ColumnEffect::Restricts).find(|column| {
        let is_overridden = find(&header.columns, column).is_some_and(|now| now.is_chosen);
        let count = |columns: &[FeedColumn]| columns.iter().filter(|other| other.meaning == column.meaning).count();
        !is_overridden && count(&header.columns) < count(earlier)
    })
}

/// A column from which values are read for the first time, without the publisher's word.
pub(super) fn find_new_values<'c>(earlier: &[FeedColumn], header: &'c FeedHeader) -> Option<&'c FeedColumn> {
    if earlier.is_empty() {
        return None;
    }
    let mut guessed = header.columns.iter().filter(|column| column.has_values() && !column.is_chosen);
    guessed.find(|column| !find(earlier, column).is_some_and(FeedColumn::has_values))
}

/// A column from which values are no longer read, without the publisher's word.
pub(super) fn find_lost_values<'c>(earlier: &'c [FeedColumn], header: &FeedHeader) -> Option<&'c FeedColumn> {
    earlier.iter().filter(|column| column.has_values()).find(|column| match find(&header.columns, column) {
        Some(now) => !now.has_values() && !now.is_chosen,
        None => !header.has_optional_columns,
    })
}

fn find<'c>(columns: &'c [FeedColumn], wanted: &FeedColumn) -> Option<&'c FeedColumn> {
    columns.iter().find(|column| column.name == wanted.name)
}
