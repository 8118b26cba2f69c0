//! Destroys the outdated editions of feeds. Their values are neither withdrawn nor suppressed.

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::public::EraseCause;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use super::{WithdrawalCase, Withdrawals};
use crate::catalog::ownership::load_own_versions;
use crate::catalog::superseded;
use crate::error::ServiceError;

/// The current edition, and the one that notifications compare it with.
const NEWEST_KEPT: usize = 2;
/// Each destruction flushes and compacts the database, so editions go in batches.
const BATCH_MIN: usize = 4;

impl Withdrawals {
    /// The current edition of each feed, with the hub that publishes it.
    pub fn list_current_feed_editions(&self) -> Result<Vec<(ObjectRef, HubId)>, StoreError> {
        Ok(self
            .publisher
            .catalog()
            .list_feed_candidates()?
            .into_iter()
            .map(|record| (record.object, record.origin))
            .collect())
    }

    /// The local editions before a version that were destroyed here as outdated. Other hubs may still hold them.
    pub(super) fn list_pruned_editions(
        &self,
        feed: &ObjectUuid,
        before: ObjectVersion,
    ) -> Result<Vec<ObjectRecord>, StoreError> {
        let catalog = self.publisher.catalog();
        let Some(last) = catalog.last_pruned_version(feed)? else { return Ok(Vec::new()) };

        let mut pruned = Vec::new();
        for record in load_own_versions(catalog, feed)? {
            let ObjectRef { version, log, index, .. } = record.object;
            if version <= last
                && version < before
                && record.standing == ObjectStatus::Withdrawn
                && WithdrawalCase::get(&self.store, &log, index)?.is_none()
            {
                pruned.push(record);
            }
        }
        Ok(pruned)
    }

    /// Destroys a feed's outdated editions, unless it is under a legal hold or its hub may be compromised.
    /// `select_needed` gets the times at which the editions were
    /// stored, oldest edition first, and returns the positions of those that must stay.
    pub fn prune_editions(
        &self,
        feed: &ObjectUuid,
        select_needed: impl FnOnce(&[UnixSeconds]) -> Vec<usize>,
    ) -> Result<(), ServiceError> {
        if self.find_legal_hold(feed)?.is_some() {
            return Ok(());
        }

        // An intruder's editions must not displace the last genuine one.
        let copies = self.load_edition_copies(feed)?;
        let snapshot = self.log.membership.snapshot();
        if copies.iter().any(|copy| copy.origin != self.log.me && snapshot.may_be_compromised(&copy.origin)) {
            return Ok(());
        }

        let outdated = select_outdated(&copies, select_needed);

        // Each destruction compacts the database, so it waits for a batch.
        if outdated.len() >= BATCH_MIN
            && let Some(last) = outdated.last()
        {
            self.publisher.catalog().record_pruned_version(feed, last.object.version)?;
            self.destroy_unless_held(&outdated, EraseCause::Retention)?;
        }
        Ok(())
    }

    /// The copies of a feed's editions that are neither lost nor withdrawn, oldest first.
    fn load_edition_copies(&self, feed: &ObjectUuid) -> Result<Vec<ObjectRecord>, ServiceError> {
        let catalog = self.publisher.catalog();
        let mut copies = Vec::new();
        for record in self.store.catalog.object_records(feed)? {
            if record.is_content_lost() {
                continue;
            }

            let is_kept = matches!(record.standing, ObjectStatus::Own | ObjectStatus::Admitted)
                || superseded::is_hidden(&self.store, &record)?;
            // Each version must have the tag itself, or a stolen key could destroy any object by adding tagged versions to it.
            if is_kept && catalog.is_feed_edition(&record)? {
                copies.push(record);
            }
        }
        Ok(copies)
    }
}

/// The copies of all editions but the newest ones and those that `select_needed` picks.
fn select_outdated(
    copies: &[ObjectRecord],
    select_needed: impl FnOnce(&[UnixSeconds]) -> Vec<usize>,
) -> Vec<ObjectRecord> {
    // The origin has one copy of an edition for each release of it.
    let editions = Vec::from_iter(copies.chunk_by(|one, other| one.object.version == other.object.version));
    let stored_at: Vec<_> = editions.iter().filter_map(|edition| edition.last()).map(|copy| copy.stored).collect();
    let needed = select_needed(&stored_at);

    let older_count = editions.len().saturating_sub(NEWEST_KEPT);
    let mut outdated = Vec::new();
    for (position, edition) in editions.iter().enumerate().take(older_count) {
        if !needed.contains(&position) {
            outdated.extend_from_slice(edition);
        }
    }
    outdated
}
