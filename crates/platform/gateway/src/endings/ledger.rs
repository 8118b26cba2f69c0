//! The records of all clients' copies.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cresset_hub::access::Reader;
use cresset_hub::startup::HubServices;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_provenance::StoreError;
use parking_lot::Mutex;

use super::budget::RowBudget;
use super::client_copy::{ClientCopy, CopyProgress};
use super::rows::{CopyRows, HEADS, ROWS_PAGE};
use crate::accounts::Accounts;
use crate::hub_info::HubInfo;
use crate::storage::GatewayStorage;

/// A copy is forgotten after this long without a request. It does not grow meanwhile.
const IDLE_DAYS_MAX: u64 = 365;

/// Records what each account was served, to tell it later what has ended.
pub struct EndingLedger {
    hub: HubInfo,
    accounts: Arc<Accounts>,
    budget: Arc<RowBudget>,
    table: TableRows,
    progress: Mutex<HashMap<String, Arc<Mutex<CopyProgress>>>>,
}

impl EndingLedger {
    /// Opens the ledger. A process must have only one, because it holds the locks.
    pub(crate) fn new(hub: &HubServices, accounts: Arc<Accounts>) -> Self {
        Self {
            hub: HubInfo::new(&hub.log),
            accounts,
            budget: Arc::new(RowBudget::new(hub.log.disk.clone())),
            table: GatewayStorage::from_hub(hub).open(Table::ClientCopies),
            progress: Mutex::default(),
        }
    }

    /// The copy of the reader's account on a channel, such as one TAXII collection. The channel's name has no slash, and all its
    /// readers must have the same output and options.
    pub fn open_copy<'a>(&self, reader: &'a Reader<'a>, channel: &str) -> ClientCopy<'a> {
        let name = format!("{}/{channel}", reader.principal().account);
        let rows = CopyRows::new(&self.table, &self.budget, &name);
        ClientCopy { reader, rows, progress: self.find_progress(name), today: self.today() }
    }

    /// Counts rows that a read is about to write. Fails with `DiskFull` once reads have used their share of the disk reserve.
    pub fn check_room_for_rows(&self, count: usize) -> Result<(), StoreError> {
        self.budget.charge(count)
    }

    /// Deletes the records of removed accounts, and of clients that no longer call.
    pub fn remove_idle_copies(&self) -> Result<(), StoreError> {
        let copies = self.table.list_names(HEADS)?;
        let accounts: HashSet<_> = self.accounts.snapshot().all().map(|account| account.id.to_string()).collect();

        for name in copies {
            let has_account = name.split_once('/').is_some_and(|(account, _)| accounts.contains(account));
            let rows = CopyRows::new(&self.table, &self.budget, &name);
            let progress = self.find_progress(name);
            let mut progress = progress.lock();
            if has_account
                && rows.load_head()?.is_some_and(|head| self.today().saturating_sub(head.last_day) <= IDLE_DAYS_MAX)
            {
                continue;
            }

            *progress = CopyProgress::default();
            for names in self.table.list_names(&rows.prefix)?.chunks(ROWS_PAGE) {
                rows.commit(names.iter().map(|name| (format!("{}{name}", rows.prefix), None)).collect())?;
            }
            self.table.commit(rows.head_key, None)?;
        }
        Ok(())
    }

    fn find_progress(&self, name: String) -> Arc<Mutex<CopyProgress>> {
        self.progress.lock().entry(name).or_default().clone()
    }

    fn today(&self) -> u64 {
        self.hub.confirmed_now().0 / SECONDS_PER_DAY
    }
}
