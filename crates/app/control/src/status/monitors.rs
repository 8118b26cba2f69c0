//! What status and metrics report about block lists, transfers and the CSAF provider's key.

use std::sync::{Arc, Weak};

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_csaf::ProviderKey;
use cresset_feeds::control::{GROWTH_REMEDY, format_growth_warning};
use cresset_feeds::{BlockLists, SourceStatus};
use cresset_transfer::{TransferService, TransferStatus};
use parking_lot::Mutex;

/// The block lists of a running hub, for status and metrics. The reference is weak, because they keep the database open.
#[derive(Default)]
pub struct BlockListMonitor(Mutex<Weak<BlockLists>>);

impl BlockListMonitor {
    pub fn register(&self, lists: &Arc<BlockLists>) {
        *self.0.lock() = Arc::downgrade(lists);
    }

    pub fn waiting_sources(&self) -> Vec<SourceStatus> {
        self.0.lock().upgrade().map(|lists| lists.waiting_sources()).unwrap_or_default()
    }

    pub(crate) fn list_growth_warnings(&self) -> Vec<String> {
        self.waiting_sources()
            .iter()
            .map(|source| format!("{}; {GROWTH_REMEDY}", format_growth_warning(source)))
            .collect()
    }
}

/// The CSAF provider's key, for its deadline and for a renewal. The reference is weak, because it keeps the database open.
#[derive(Default)]
pub struct CsafKeyMonitor(Mutex<Weak<ProviderKey>>);

impl CsafKeyMonitor {
    /// Reports on this key for as long as it lives.
    pub fn register(&self, key: &Arc<ProviderKey>) {
        *self.0.lock() = Arc::downgrade(key);
    }

    pub(crate) fn key(&self) -> Option<Arc<ProviderKey>> {
        self.0.lock().upgrade()
    }

    /// When the key must be replaced, if the hub has one.
    pub(super) fn find_deadline(&self) -> Option<Deadline> {
        Deadline::from_key_start(DeadlineKind::CsafKey, "this hub", self.key()?.start()?)
    }
}

/// The running transfers, for the metrics and the console. The reference is weak, because they keep the database open.
#[derive(Default)]
pub struct TransferMonitor(Mutex<Weak<TransferService>>);

impl TransferMonitor {
    /// Reports on these transfers for as long as they live.
    pub fn register(&self, transfers: &Arc<TransferService>) {
        *self.0.lock() = Arc::downgrade(transfers);
    }

    /// The current status of the transfers.
    pub fn status(&self) -> TransferStatus {
        self.service().map(|transfers| transfers.collect_status()).unwrap_or_default()
    }

    pub(crate) fn service(&self) -> Option<Arc<TransferService>> {
        self.0.lock().upgrade()
    }

    /// When the key for transfers must be replaced, if the hub has one.
    pub(super) fn find_key_deadline(&self) -> Option<Deadline> {
        Deadline::from_key_start(DeadlineKind::TransferKey, "this hub", self.service()?.key_start()?)
    }
}
