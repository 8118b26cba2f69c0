//! Stops serving superseded versions: those that a leaf names, and those whose successor is not served here
//! (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! Unlike a withdrawal, this opens no case: nothing is destroyed or suppressed.
//!
//! This hub's own supersessions are completed if a restore has undone them, an earlier release has left them out, or
//! one append could not hold them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId, ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;

use super::order::LEAVES_PER_APPEND;
use super::{Class, Withdrawals, cascade};
use crate::catalog::lineage::{self, LineageSource};
use crate::catalog::superseded::{self, SupersededScope};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::erasures::find_version_at_leaf;
use crate::log::records::LeafMaker;
use crate::log::supersession::{self, Succession};
use crate::publish::supersede::restriction::{build_supersession_leaves, find_views_to_supersede, retry_journaling};
use crate::serving::{Cause, Update, find_exclusion};
use crate::tables::{self, Table};

/// The pause while the local log is being recovered, or cannot be signed.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

impl Withdrawals {
    /// `None` unless a withdrawal of `target`, found in `log`, only supersedes it. A hub that never opened the target cannot tell.
    pub(super) fn recognise_supersession(
        &self,
        log: &LogId,
        leaf: &Leaf,
        target: &LeafRef,
    ) -> Result<Option<Succession>, StoreError> {
        let maker = LeafMaker { log, time: leaf.time, ..self.log.leaf_maker(true) };
        for succession in [Succession::Follows, Succession::Withheld] {
            let expected = supersession::build_leaf(&self.store, &maker, target, succession)?;
            if expected.is_some_and(|expected| expected.entry.leaf == *leaf) {
                return Ok(Some(succession));
            }
        }
        Ok(None)
    }

    /// Stops serving and relaying the `views` that are declared replaced, each at this index of `log`. The caller holds the ingest lock.
    pub(super) fn apply_supersessions(
        &self,
        origin: &HubEntry,
        log: LogId,
        views: &[(LeafIndex, LeafRef, Succession)],
    ) -> Result<(), StoreError> {
        let mut update = Update::default();
        let mut envelopes = Vec::new();
        let mut newest_by_object = BTreeMap::new();

        for (index, view, succession) in views {
            // A log may be scanned twice, but each view is handled once.
            if superseded::is_superseded_or_withdrawn(&self.store, &view.leaf)? {
                continue;
            }

            update.rows.push(Table::EndedViews.empty_row(view.leaf));
            envelopes.push(HeaderDigest(self.store.logs.entry(&view.log, view.index)?.leaf.binding.0));
            let copy = self.find_copy_at_leaf(&view.log, view.index)?;
            self.acknowledge_and_dequeue(&view.log, view.index, copy.as_ref(), &mut update)?;

            if let Some((uuid, version)) = find_version_at_leaf(&self.store, &view.log, view.index)? {
                update.exclude_up_to(origin, ObjectRef { uuid, version, log, index: *index }, Cause::Superseded, None);
                let last = newest_by_object.entry(uuid).or_insert((version, *succession));
                *last = (version, *succession).max(*last);
            }
        }

        for (uuid, last) in newest_by_object {
            self.queue_dependents_check_or_hiding(origin.id, &uuid, Some(last), &mut update)?;
        }
        if !envelopes.is_empty() {
            self.store.envelopes.erase_envelopes(&envelopes)?;
        }
        self.apply_and_cascade(update)
    }

    /// Hides the predecessors of a received version that is held, refused or unreadable. The caller holds the ingest lock.
    pub(crate) fn hide_predecessors_and_queue_dependents(
        &self,
        successor: &ObjectRef,
        marking: &Marking,
    ) -> Result<(), StoreError> {
        let mut update = Update::default();
        self.exclude_predecessors(successor, Cause::SuccessorUnserved, marking, &mut update)?;
        self.serving.apply(update)?;
        self.queue_dependents_of_superseded(successor)
    }

    /// Excludes the versions before a received one, including those that arrive later.
    pub(crate) fn exclude_predecessors(
        &self,
        successor: &ObjectRef,
        cause: Cause,
        marking: &Marking,
        update: &mut Update,
    ) -> Result<(), StoreError> {
        let snapshot = self.log.membership.snapshot();
        let Some(origin) = snapshot.roster.hub_by_log(&successor.log) else { return Ok(()) };
        let Some(version) = successor.version.0.checked_sub(1).map(ObjectVersion) else { return Ok(()) };

        // The key of a blocked, suspended or forked origin may be stolen, and must not hide what the hub really sent.
        let is_trusted = origin.id != self.log.me && snapshot.may_receive(&origin.id);
        if is_trusted && !self.store.logs.is_behind_fork(&successor.log, successor.index)? {
            update.exclude_up_to(origin, ObjectRef { version, ..*successor }, cause, Some(marking));
        }
        Ok(())
    }

    /// A version that is held for review must be stored first, so that it can be compared.
    pub(crate) fn queue_dependents_of_superseded(&self, successor: &ObjectRef) -> Result<(), StoreError> {
        let snapshot = self.log.membership.snapshot();
        let Some(origin) = snapshot.roster.hub_by_log(&successor.log) else { return Ok(()) };

        let mut update = Update::default();
        self.queue_dependents_check_or_hiding(origin.id, &successor.uuid, None, &mut update)?;
        self.apply_and_cascade(update)
    }

    pub(super) fn apply_and_cascade(&self, update: Update) -> Result<(), StoreError> {
        let has_work = !update.rows.is_empty();
        self.serving.apply(update)?;
        if has_work {
            self.cascading.notify_one();
        }
        Ok(())
    }

    /// Protects an object whose next version is not served here, for example because we refused it. That version
    /// may restrict something that derived objects, such as reports, still quote. So this queues in `update` either
    /// a check of those objects or their removal. `superseded` is the newest version that `update` itself records as
    /// replaced.
    fn queue_dependents_check_or_hiding(
        &self,
        origin: HubId,
        uuid: &ObjectUuid,
        superseded: Option<(ObjectVersion, Succession)>,
        update: &mut Update,
    ) -> Result<(), StoreError> {
        let versions = self.store.catalog.unfiltered_version_history(uuid)?;
        let Some(newest) = versions.last().filter(|newest| newest.origin == origin) else { return Ok(()) };
        let successor =
            find_exclusion(&self.store, &newest.object, Cause::SuccessorUnserved)?.map(|found| found.successor());
        let succession =
            superseded.filter(|(last, _)| *last >= newest.object.version).map(|(_, succession)| succession);

        // Go on only if we know of such a version, or none will be opened: the owner withholds it, is blocked, or is in
        // quarantine.
        let snapshot = self.log.membership.snapshot();
        let is_cut_off =
            origin != self.log.me && (!snapshot.may_receive(&origin) || snapshot.quarantine_of(&origin).is_some());
        if successor.is_none() && !is_cut_off && succession != Some(Succession::Withheld) {
            return Ok(());
        }

        // The owner logs a version as superseded if the next one restricts something.
        let is_restricted =
            succession.is_some() || find_exclusion(&self.store, &newest.object, Cause::Superseded)?.is_some();

        // An ordinary check is enough if nothing was restricted, or if we can read the new version and compare the
        // two.
        let can_compare = self.has_readable_copy(origin, uuid, successor)? && !is_cut_off;
        if !is_restricted || can_compare {
            cascade::queue_dependents_check(uuid, update);
            return Ok(());
        }

        // Something was restricted and we cannot tell what, so all derived objects must go. This class hides them, and
        // does not destroy them.
        for source in versions.iter().map(LineageSource::from_record) {
            if lineage::load_withdrawal_reason(&self.store, &source)?.is_none() {
                cascade::queue_withdrawn_input(&source, Class::Error, update);
            }
        }
        Ok(())
    }

    /// Whether a version is given, and this hub can decrypt a copy of it from `origin`.
    fn has_readable_copy(
        &self,
        origin: HubId,
        uuid: &ObjectUuid,
        version: Option<ObjectVersion>,
    ) -> Result<bool, StoreError> {
        let copies = self.store.catalog.object_records(uuid)?;
        let mut readable = copies.iter().filter(|copy| copy.origin == origin && copy.data_key.is_some());
        Ok(readable.any(|copy| Some(copy.object.version) == version))
    }

    /// Returns whether every decision is in the log now.
    pub(crate) fn log_supersessions(&self) -> Result<bool, ServiceError> {
        retry_journaling(&self.publisher)?;

        let scopes = SupersededScope::find_unlogged(&self.store, &self.log.id)?;
        if !scopes.is_empty() && !self.has_scanned_own_log()? {
            self.arrived.notify_one();
            return Ok(false);
        }

        let mut is_finished = true;
        for scope in &scopes {
            is_finished &= self.log_superseded_views(scope)?;
        }
        Ok(is_finished)
    }

    /// Logs the missing supersessions of one object. Returns whether all are in the log.
    fn log_superseded_views(&self, scope: &SupersededScope) -> Result<bool, ServiceError> {
        let views = find_views_to_supersede(&self.publisher, scope)?;
        for views in views.chunks(LEAVES_PER_APPEND) {
            self.append_urgent_leaves(|| Ok(build_supersession_leaves(&self.publisher, scope, views)?))?;
        }

        // A queued leaf can still be taken back, together with its version.
        for view in &views {
            let state = self.store.publish_state(&supersession::idempotency_key(&view.leaf.leaf))?;
            if state.is_some_and(|state| state.index.is_none()) {
                return Ok(false);
            }
        }

        tables::commit(&self.store, [scope.build_logged_scope_row(&self.log.id)])?;
        Ok(true)
    }
}

/// Logs what is missing, for as long as the node runs.
pub(crate) async fn run_supersession_logging_loop(service: Arc<Withdrawals>, job: Job<'_>) {
    let retry = Next::After(RETRY_PERIOD);
    job.woken_by(&service.publisher.superseding)
        .run(retry, || Ok(if service.log_supersessions()? { Next::Notice } else { retry }))
        .await;
}
