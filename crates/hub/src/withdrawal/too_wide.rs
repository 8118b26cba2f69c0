//! When a new version has a stricter marking, withdraws earlier versions from the hubs that it excludes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::{Class, LocalWithdrawalRequest, Withdrawals, cascade};
use crate::catalog::lineage::LineageSource;
use crate::catalog::ownership::load_release_table;
use crate::catalog::views::{ReleasedView, reorder_container_first};
use crate::catalog::{Change, Follower};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::publish::release::forecast::UnconfirmedWithdrawal;
use crate::publish::versions::narrowing;
use crate::serving::Update;
use crate::tables::Table;

/// Lets changes gather, so that a bulk import is examined in pages.
const PAUSE: Duration = Duration::from_millis(200);
const RETRY: Duration = Duration::from_secs(10);

/// Whether a person has confirmed the withdrawals that wait for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Confirmation {
    Given,
    Absent,
}

/// Examines each local version as it is stored, for as long as the node runs.
pub async fn run_overshare_withdrawal_loop(service: Arc<Withdrawals>, job: Job<'_>) {
    let job = job.watching(service.publisher.catalog.subscribe()).gathering(PAUSE);
    job.run(Next::After(RETRY), || {
        let has_more = service.withdraw_overshared_in_next_page()?;
        Ok(if has_more { Next::Now } else { Next::Notice })
    })
    .await;
}

impl Withdrawals {
    /// Processes one page of the change feed, and returns whether more remain.
    pub(crate) fn withdraw_overshared_in_next_page(&self) -> Result<bool, ServiceError> {
        let catalog = &self.catalog;
        let follower = Follower::in_table(catalog.clone(), Table::StricterPosition, "");
        // Versions published before the upgrade must not be withdrawn without the operator's knowledge.
        if follower.load_position()?.is_none() {
            follower.save_position(catalog.feed_head()?)?;
            return Ok(false);
        }

        follower.process_next_page(|changes| {
            let stored = changes.iter().filter_map(Change::stored_record);
            let mut own = stored.filter(|record| record.standing == ObjectStatus::Own);
            let _prefetch = catalog.store.prefetch_records(own.clone().map(|record| record.object.uuid));
            own.try_for_each(|record| self.withdraw_overshared_earlier_views(record))
        })
    }

    /// Carries out the withdrawals that wait for a confirmation, and returns their objects.
    pub fn confirm_overshare_withdrawals(&self) -> Result<Vec<ObjectUuid>, ServiceError> {
        let objects = self.publisher.list_unconfirmed_withdrawals()?;
        for uuid in &objects {
            if let Some(record) = self.catalog.current_version(uuid)?.live() {
                self.withdraw_from_excluded_hubs(&record, Confirmation::Given)?;
            }
        }
        Ok(objects)
    }

    /// See [`Publisher::list_unconfirmed_withdrawals`](crate::publish::Publisher::list_unconfirmed_withdrawals).
    pub fn list_unconfirmed(&self) -> Result<Vec<ObjectUuid>, ServiceError> {
        Ok(self.publisher.list_unconfirmed_withdrawals()?)
    }

    /// Withdraws the earlier views that a local version shows to be too wide, unless that waits for a confirmation.
    pub(super) fn withdraw_overshared_earlier_views(&self, new: &ObjectRecord) -> Result<(), ServiceError> {
        self.withdraw_from_excluded_hubs(new, Confirmation::Absent)
    }

    /// Takes earlier versions back from the hubs that have something which the `new` version withholds from them,
    /// as when an address goes from TLP:GREEN to TLP:RED. If one publish causes many such withdrawals, they may be
    /// set to wait for an operator; `confirmation` says whether the operator has agreed.
    fn withdraw_from_excluded_hubs(&self, new: &ObjectRecord, confirmation: Confirmation) -> Result<(), ServiceError> {
        let uuid = new.object.uuid;
        let version = new.object.version;
        let catalog = &self.catalog;
        let earlier = narrowing::find_earlier_versions(catalog, &uuid, version)?;
        if earlier.is_empty() {
            return Ok(());
        }

        // Compare the recorded release decisions, to find the hubs that lose something.
        let Some(table) = load_release_table(catalog, new)? else { return Ok(()) };
        let load_units =
            || Ok(catalog.open_if_readable(&new.object)?.map(|view| reorder_container_first(view.units())));
        let mut excluded = narrowing::find_hubs_losing_units(catalog, &earlier, &table, load_units)?;

        // Usually nothing waits for an operator's confirmation, so withdraw at once.
        let unconfirmed = UnconfirmedWithdrawal::load(&self.publisher, &uuid)?;
        let Some(waiting) = unconfirmed.filter(|waiting| waiting.version <= version) else {
            return self.withdraw_from_hubs(new, &earlier, &excluded);
        };

        if waiting.version < version {
            // The wait was for an earlier version, and this one settles it. Compare with the versions before that
            // too: whatever is still withheld is withdrawn now.
            let before = Vec::from_iter(earlier.iter().filter(|old| old.object.version < waiting.version).cloned());
            excluded.extend(narrowing::find_hubs_losing_units(catalog, &before, &table, load_units)?);
        } else if confirmation == Confirmation::Absent
            && self.log.check_may_log_release().is_ok()
            && !excluded.is_empty()
        {
            // The wait is for this very version, and nobody has confirmed. It applies only while the hub can
            // publish. The derived objects do not wait.
            let views = self.find_overshared_views(new, &earlier, &excluded)?;
            self.queue_derived_objects_for_withdrawal(uuid, &views)?;
            tracing::warn!(object = %uuid.hyphenated(), "a withdrawal waits for `cresset publish confirm`");
            return Ok(());
        }

        self.withdraw_from_hubs(new, &earlier, &excluded)?;
        waiting.remove(&self.publisher)?;
        Ok(())
    }

    /// Withdraws the `earlier` versions from the `excluded` hubs, and queues the objects derived from them.
    fn withdraw_from_hubs(
        &self,
        new: &ObjectRecord,
        earlier: &[ObjectRecord],
        excluded: &BTreeSet<HubId>,
    ) -> Result<(), ServiceError> {
        if excluded.is_empty() {
            return Ok(());
        }
        let uuid = new.object.uuid;
        let version = new.object.version;
        let views = self.find_overshared_views(new, earlier, excluded)?;
        self.queue_derived_objects_for_withdrawal(uuid, &views)?;

        let reason = format!("version {version} has a stricter marking");
        let request = LocalWithdrawalRequest::new(uuid, Class::SourceProtection, &reason, "a stricter version");
        self.withdraw_views(&request, &views, &[])?;
        Ok(())
    }

    /// The views of the versions before `new` that one of the `excluded` hubs may hold.
    fn find_overshared_views(
        &self,
        new: &ObjectRecord,
        earlier: &[ObjectRecord],
        excluded: &BTreeSet<HubId>,
    ) -> Result<Vec<ReleasedView>, ServiceError> {
        let catalog = &self.catalog;
        let mut views = catalog.load_views_of_copies(earlier)?;
        let pruned = catalog.load_views_of_copies(&self.list_pruned_editions(&new.object.uuid, new.object.version)?)?;
        views.extend(pruned.into_iter().filter(|view| view.envelope.is_some()));

        // Also withdraw unreleased versions, because a restore that loses the new version would serve them again. Unknown
        // recipients may be any hub.
        views.retain(|view| !view.hubs.is_disjoint(excluded) || view.hubs.is_empty());
        Ok(views)
    }

    /// Queues the objects derived from these views for withdrawal, since they may also have been shared too widely.
    fn queue_derived_objects_for_withdrawal(
        &self,
        uuid: ObjectUuid,
        views: &[ReleasedView],
    ) -> Result<(), ServiceError> {
        let mut update = Update::default();
        for view in views.iter().filter(|view| view.envelope.is_some()) {
            let source = LineageSource { uuid, version: view.version, origin: self.log.me };
            cascade::queue_withdrawn_input(&source, Class::SourceProtection, &mut update);
        }

        Ok(self.apply_and_cascade(update)?)
    }
}
