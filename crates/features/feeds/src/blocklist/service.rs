//! Builds the block list for a request, reusing cached data that is still current.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::{GatewayContext, HttpError};
use cresset_hub::access::{Query, Reader};
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_hub::text::time;
use cresset_interop::blocklist::BlockListForm;
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;

use super::cache::{BlockListCache, ListKey, ViewCacheKey};
use super::decisions::GrowthDecisionStore;
use super::list::{BlockListFilter, MergedBlockList};
use super::pap::PapExclusionCheck;
use super::status::SourceStatus;
use super::table::ValueTableRegistry;
use super::view::{BlockListView, VALUES_MAX, ViewRefreshInputs};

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
}

impl BlockLists {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self {
            context: context.clone(),
            cache: BlockListCache::default(),
            decisions: GrowthDecisionStore::new(context.storage.key_values(Dataset::BlockListDecisions)),
            own_view: Mutex::default(),
            waiting: Mutex::default(),
            tables: ValueTableRegistry::default(),
        }
    }

    pub(super) fn list(
        &self,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<Arc<MergedBlockList>, HttpError> {
        let client = &reader.principal().client;
        let organisation = reader.principal().organisation;
        let audience = ViewCacheKey { client: client.clone(), organisation, surface: reader.surface() };
        let shared = self.cache.view(&audience);
        let mut view = shared.lock();
        let earlier = view.digest;
        // Refresh the reader too: after waiting for the lock, it could otherwise revert the view to an older policy.
        let refreshed = self.refresh(&mut view, &reader.refreshed());
        self.cache.set_view_size(audience, view.parts.len());
        refreshed?;
        if view.digest != earlier {
            self.cache.drop_lists(client, earlier);
        }
        let now = self.now();
        if since(filter, now) < view.complete_since {
            let message = format!(
                "The hub has more than {VALUES_MAX} values to block. Set `last` to a period that starts no earlier than {}.",
                time(view.complete_since)
            );
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        let key = ListKey { client: client.clone(), view_digest: view.digest, filter: filter.clone() };
        let list = self.cache.list(key, now, || MergedBlockList::new(view.parts.values(), filter, now));
        if list.len() > 0 {
            self.mark_in_use(now)?;
        }
        Ok(list)
    }

    /// Whether PAP excludes a value that matches `filter` and that the reader may read.
    pub(super) fn is_withheld_by_pap(
        &self,
        reader: &Reader<'_>,
        filter: &BlockListFilter,
    ) -> Result<bool, ServiceError> {
        let wants = |form: BlockListForm, tlp: Tlp| {
            tlp <= filter.tlp && filter.has_kind(form.kind()) && form.variant(filter.syntax).is_some()
        };
        let guard = self.context.publisher.benign.guard();
        let probe = PapExclusionCheck { formats: self.context.access.formats(), guard: &guard, wants };
        for handle in reader.scan(&Query { stored: since(filter, self.now())..=u64::MAX, ..Query::default() }) {
            if probe.is_withheld(reader, &handle?)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(super) fn refresh(&self, view: &mut BlockListView, reader: &Reader<'_>) -> Result<(), ServiceError> {
        let guard = self.context.publisher.benign.guard();
        let decisions = self.decisions.read()?;
        view.refresh(&ViewRefreshInputs { context: &self.context, reader, tables: &self.tables, guard, decisions })
    }

    pub(super) fn now(&self) -> u64 {
        self.context.hub.now().0
    }

    /// Records when a block list was first served. A read-only gateway process defers to the writer; a full disk is ignored.
    fn mark_in_use(&self, now: u64) -> Result<(), ServiceError> {
        if self.decisions.read()?.in_use_since.is_none()
            && let Err(error) = self.decisions.change(|it| it.in_use_since = it.in_use_since.or(Some(now)))
        {
            tracing::debug!(%error, "cannot record that block lists are in use");
        }
        Ok(())
    }
}

fn since(filter: &BlockListFilter, now: u64) -> u64 {
    filter.span_s.map_or(0, |span| now.saturating_sub(span))
}
