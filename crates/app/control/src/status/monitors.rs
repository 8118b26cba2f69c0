//! What status and metrics report about accounts, block lists, transfers and the CSAF provider's key.

use std::sync::{Arc, Weak};

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_csaf::ProviderKey;
use cresset_feeds::control::{GROWTH_REMEDY, format_growth_warning};
use cresset_feeds::{BlockLists, SourceStatus};
use cresset_gateway::accounts::Accounts;
use cresset_hub::text::escape_untrusted;
use cresset_transfer::{TransferService, TransferStatus};
use parking_lot::Mutex;

/// How many accounts a warning names.
const ACCOUNTS_NAMED_MAX: usize = 20;

/// The accounts of a running hub. The reference is weak, because they keep the database open.
#[derive(Default)]
pub struct AccountMonitor(Mutex<Weak<Accounts>>);

impl AccountMonitor {
    /// Reports on these accounts for as long as they live.
    pub fn register(&self, accounts: &Arc<Accounts>) {
        *self.0.lock() = Arc::downgrade(accounts);
    }

    /// Names the constituents that cannot see their own victims.
    pub(super) fn describe_missing_assets(&self) -> Option<String> {
        let accounts = self.0.lock().upgrade()?.snapshot();
        let mut lacking = accounts.all().filter(|account| account.needs_assets());
        let named = lacking.by_ref().take(ACCOUNTS_NAMED_MAX);
        let mut names = Vec::from_iter(named.map(|account| escape_untrusted(&account.name).to_string()));
        names.extend(lacking.next().map(|_| "and others".to_owned()));
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "accounts with a need to know and no assets see no victims: {}; register theirs with `cresset account assets`",
            names.join(", ")
        ))
    }
}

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
