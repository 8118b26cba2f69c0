//! When a new version has a stricter marking, withdraws earlier versions from the hubs that it excludes.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::{Class, LocalWithdrawalRequest, Withdrawals, cascade};
use crate::catalog::lineage::LineageSource;
use crate::catalog::ownership::release_table;
use crate::catalog::views::in_planned_order;
use crate::catalog::{ChangeKind, Follower};
use crate::error::ServiceError;
use crate::publish::narrowing;
use crate::publish::unconfirmed::UnconfirmedWithdrawal;

/// The position in the change feed up to which new versions were examined.
const FEED: &str = "withdrawal/stricter-feed";
/// Lets changes gather, so that a bulk import is examined in pages.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);

/// Examines each local version as it is stored, for as long as the node runs.
pub async fn withdraw_too_wide(service: Arc<Withdrawals>) {
    let mut changes = service.publisher.catalog.subscribe();
    loop {
        match cresset_tasks::block_in_place(|| service.examine_new_versions()) {
            Ok(true) => tokio::task::yield_now().await,
            Ok(false) => {
                let _ = changes.changed().await;
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => {
                tracing::warn!(%error, "new versions cannot be compared with earlier ones yet");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

impl Withdrawals {
    /// Processes one page of the change feed, and returns whether more remain.
    pub(crate) fn examine_new_versions(&self) -> Result<bool, ServiceError> {
        let catalog = &self.publisher.catalog;
        let follower = Follower::with_key(catalog.clone(), FEED);
        // Versions published before the upgrade must not be withdrawn without the operator's knowledge.
        if follower.position()?.is_none() {
            follower.set_position(catalog.head()?)?;
            return Ok(false);
        }
        follower.advance(|changes| {
            let stored = changes.iter().filter(|change| change.kind == ChangeKind::Stored).map(|change| &change.record);
            let mut own = stored.filter(|record| record.standing == ObjectStatus::Own);
            let _prefetch = catalog.store.prefetch_records(own.clone().map(|record| record.object.uuid));
            own.try_for_each(|record| self.examine_version(record))
        })
    }

    /// Carries out the withdrawals that wait for a confirmation, and returns their objects.
    pub fn confirm_too_wide(&self) -> Result<Vec<ObjectUuid>, ServiceError> {
        let objects = self.publisher.unconfirmed_withdrawals()?;
        for uuid in &objects {
            self.publisher.catalog.current(uuid)?.live().map_or(Ok(()), |record| self.examine(&record, true))?;
        }
        Ok(objects)
    }

    /// See [`Publisher::unconfirmed_withdrawals`](crate::publish::Publisher::unconfirmed_withdrawals).
    pub fn unconfirmed(&self) -> Result<Vec<ObjectUuid>, ServiceError> {
        Ok(self.publisher.unconfirmed_withdrawals()?)
    }

    /// Withdraws the earlier views that a local version shows to be too wide, unless that waits for a confirmation.
    pub(super) fn examine_version(&self, new: &ObjectRecord) -> Result<(), ServiceError> {
        self.examine(new, false)
    }

    fn examine(&self, new: &ObjectRecord, is_confirmed: bool) -> Result<(), ServiceError> {
        let uuid = new.object.uuid;
        let version = new.object.version;
        let catalog = &self.publisher.catalog;
        let earlier = narrowing::versions_before(catalog, &uuid, version)?;
        if earlier.is_empty() {
            return Ok(());
        }

        let Some(table) = release_table(catalog, new)? else { return Ok(()) };
        let units = || Ok(catalog.open_if_readable(&new.object)?.map(|view| in_planned_order(view.units())));
        let mut hubs = narrowing::hubs(catalog, &earlier, &table, units)?;
        let unconfirmed =
            UnconfirmedWithdrawal::of(&self.publisher, &uuid)?.filter(|waiting| waiting.version <= version);
        // A later version resolves an unconfirmed withdrawal: it either releases the units again, or they are withdrawn now.
        if let Some(waiting) = unconfirmed.as_ref().filter(|waiting| waiting.version < version) {
            let before = Vec::from_iter(earlier.iter().filter(|old| old.object.version < waiting.version).cloned());
            hubs.extend(narrowing::hubs(catalog, &before, &table, units)?);
        }
        let waits = unconfirmed.as_ref().is_some_and(|waiting| waiting.version == version)
            && !is_confirmed
            && self.log.may_log_release().is_ok();
        let settle = || Ok(unconfirmed.map_or(Ok(()), |waiting| waiting.remove(&self.publisher))?);
        if hubs.is_empty() {
            return settle();
        }
        let mut views = self.publisher.catalog.views_of_all(&earlier)?;
        let pruned = catalog.views_of_all(&self.pruned_editions(&uuid, version)?)?;
        views.extend(pruned.into_iter().filter(|view| view.envelope.is_some()));
        // Also withdraw unreleased versions, because a restore that loses the new version would serve them again. Unknown
        // recipients may be any hub.
        views.retain(|view| !view.hubs.is_disjoint(&hubs) || view.hubs.is_empty());
        // The local copies are kept, but objects derived from them may also have been shared too widely.
        let mut update = WithdrawalBatch::default();
        for view in views.iter().filter(|view| view.envelope.is_some()) {
            let source = LineageSource { uuid, version: view.version, origin: self.log.me };
            cascade::queue(&source, Class::SourceProtection, &mut update);
        }
        self.store.update(update)?;
        self.cascading.notify_one();
        if waits {
            tracing::warn!(object = %uuid.hyphenated(), "a withdrawal waits for `cresset publish confirm`");
            return Ok(());
        }
        let reason = format!("version {version} has a stricter marking");
        let order = LocalWithdrawalRequest::new(uuid, Class::SourceProtection, &reason, "a stricter version");
        self.withdraw_views(&order, &views, &[])?;
        settle()
    }
}
