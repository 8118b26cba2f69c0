//! Builds the block list for a request, reusing cached data that is still current.

use std::sync::{Once, Weak};

use axum::http::StatusCode;
use cresset_gateway::{GatewayContext, HttpError};
use cresset_hub::access::{OutputTarget, Principal, Reader};
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_interop::benign::Guard;
use cresset_interop::observable::Observable;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::cache::{BlockListCache, ListKey, ViewCacheKey};
use super::decisions::GrowthDecisionStore;
use super::filter::BlockListFilter;
use super::list::MergedBlockList;
use super::loader::ViewRefreshInputs;
use super::pap::PapExclusionCheck;
use super::registry::ValueTableRegistry;
use super::served::ServedBlockList;
use super::status::SourceStatus;
use super::view::{BlockListView, VALUES_MAX};

/// The block lists of a hub. Its methods block.
pub struct BlockLists {
    pub(super) context: GatewayContext,
    pub(super) cache: BlockListCache,
    pub(super) decisions: GrowthDecisionStore,
    /// The view for the hub's own organisation, on which operators base their decisions.
    pub(super) own_view: Mutex<BlockListView>,
    /// The sources that had waiting values when `own_view` was last refreshed.
    pub(super) waiting: Mutex<Vec<SourceStatus>>,
    tables: ValueTableRegistry,
    /// A pass over all objects records its progress after this many.
    pass_step: usize,
}

impl BlockLists {
    pub(crate) fn new(context: &GatewayContext, pass_step: usize) -> Self {
        Self {
            context: context.clone(),
            cache: BlockListCache::default(),
            decisions: GrowthDecisionStore::new(context.storage.key_value_store(Dataset::BlockListDecisions)),
            own_view: Mutex::default(),
            waiting: Mutex::default(),
            tables: ValueTableRegistry::default(),
            pass_step,
        }
    }

    /// Waits until the earlier requests with the same rights are served.
    pub(super) async fn acquire_view_request_lock(
        &self,
        principal: Principal,
        output: OutputTarget,
    ) -> OwnedMutexGuard<()> {
        let rights = ViewCacheKey::from_reader(
            &self.context.access.reader(principal, output, Weak::new()).with_normalised_principal(),
        );
        let queue = self.cache.get_or_create_view(&rights).queue.clone();
        queue.lock_owned().await
    }

    pub(super) fn build_list(
        &self,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<ServedBlockList, HttpError> {
        let mut reader = reader.clone();
        loop {
            let rights = ViewCacheKey::from_reader(&reader.with_normalised_principal());
            let shared = self.cache.get_or_create_view(&rights);
            let mut view = shared.view.lock();
            // After waiting for the lock, the reader could revert the view to an older policy. A newer one may need another view.
            reader = reader.with_current_policy();
            if ViewCacheKey::from_reader(&reader.with_normalised_principal()) == rights {
                return self.refresh_view_and_build_list(&mut view, &reader, filter);
            }
        }
    }

    /// Builds the list of addresses, domains and other values that the reader's organisation should block.
    /// Firewalls poll often, so two things are cached: `view` holds the objects that the reader may use for
    /// blocking, and is brought up to date first; `self.cache` holds the lists that were merged from it.
    fn refresh_view_and_build_list(
        &self,
        view: &mut BlockListView,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<ServedBlockList, HttpError> {
        // All accounts with the same rights share the view, so it must not depend on this account.
        let shared_reader = reader.with_normalised_principal();
        let client = &shared_reader.principal().client;
        let inputs = self.load_refresh_inputs(&shared_reader)?;
        let guard = inputs.guard.clone();

        self.refresh_view_and_drop_outdated_lists(view, &inputs)?;

        // A full view drops old objects. Refuse a request that reaches back to them, as its list would be
        // incomplete.
        let now = self.now();
        check_view_is_complete_since(view, filter.earliest_time(now))?;

        let key = ListKey { client: client.clone(), view_digest: view.digest, filter: filter.clone() };
        let mut grouper = shared_reader.source_grouper();
        let merge = || MergedBlockList::new(view.parts.values(), filter, &guard, &mut grouper, now);
        let shared_list = self.cache.get_or_build_list(key, now, merge);

        // Adjust it for the values that this organisation has reported as false positives.
        let list = ServedBlockList::new(shared_list, view, &reader.principal().organisation, &guard, &mut grouper, now);

        // Remember since when this hub's block lists have been in use.
        if list.len > 0 {
            self.record_first_use(now)?;
        }
        Ok(list)
    }

    /// Brings `view` up to date with the store. If that changes it, drops the cached lists that were built from it.
    fn refresh_view_and_drop_outdated_lists(
        &self,
        view: &mut BlockListView,
        inputs: &ViewRefreshInputs<'_>,
    ) -> Result<(), ServiceError> {
        let previous_digest = view.digest;
        view.refresh(inputs)?;
        if view.digest != previous_digest {
            self.cache.invalidate_lists_of_view(&inputs.reader.principal().client, previous_digest);
        }
        Ok(())
    }

    /// Whether PAP excludes a value that matches `filter` and that the reader may read.
    pub(super) fn is_withheld_by_pap(
        &self,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<bool, ServiceError> {
        let reader = reader.with_normalised_principal();
        let key = (ViewCacheKey::from_reader(&reader), filter.clone());
        let guard = self.context.publisher.benign().get_or_rebuild_guard();
        let check = PapExclusionCheck { guard: &guard, filter: Some(filter) };
        let finding = check.find_object_withheld_by_pap(
            &reader,
            filter.earliest_time(self.now()),
            self.cache.pap_findings.get(&key),
        )?;
        let is_withheld = finding.withheld.is_some();
        if !reader.is_cancelled() {
            self.cache.pap_findings.insert(key, finding);
        }
        Ok(is_withheld)
    }

    pub(super) fn load_refresh_inputs<'a>(
        &'a self,
        reader: &'a Reader<'a>,
    ) -> Result<ViewRefreshInputs<'a>, ServiceError> {
        let guard = self.context.publisher.benign().get_or_rebuild_guard();
        let decisions = self.decisions.read()?;
        let false_positives = self.context.sightings.load_false_positives()?;
        Ok(ViewRefreshInputs {
            context: &self.context,
            reader,
            tables: &self.tables,
            pass_step: self.pass_step,
            guard,
            decisions,
            false_positives,
        })
    }

    pub(super) fn now(&self) -> u64 {
        self.context.hub.now().0
    }

    /// Records when a block list was first served. A read-only gateway process defers to the writer; a full disk is ignored.
    fn record_first_use(&self, now: u64) -> Result<(), ServiceError> {
        if self.decisions.read()?.in_use_since.is_none()
            && let Err(error) =
                self.decisions.update(|decisions| decisions.in_use_since = decisions.in_use_since.or(Some(now)))
        {
            tracing::debug!(%error, "cannot record that block lists are in use");
        }
        Ok(())
    }
}

/// Has the guard index its built-in values on another core, while the first request loads its objects. The guard would
/// otherwise do so at its first check, and the request would wait for it.
pub(super) fn start_indexing_built_in_values() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        drop(cresset_tasks::spawn_blocking(|| Guard::default().check(&Observable::read("host.example"))));
    });
}

/// Refuses a list that reaches back to objects which a full view has dropped, and would silently lack them.
fn check_view_is_complete_since(view: &BlockListView, since: u64) -> Result<(), HttpError> {
    if since >= view.complete_since {
        return Ok(());
    }

    let message = format!(
        "The hub has more than {VALUES_MAX} values to block. Set `last` to a period that starts no earlier than {}.",
        format_utc_time(view.complete_since)
    );
    Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message))
}
