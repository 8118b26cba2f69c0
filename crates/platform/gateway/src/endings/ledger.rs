//! The records of all clients' copies.

use std::collections::HashMap;
use std::sync::Arc;

use cresset_hub::access::Reader;
use cresset_hub::datasets::Dataset;
use cresset_hub::startup::HubServices;
use cresset_hub::state::disk_reserve::DiskReserve;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_provenance::StoreError;
use parking_lot::Mutex;

use super::client_copy::{ClientCopy, CopyProgress};
use super::rows::{CopyRows, HEADS, ROWS_PAGE};
use crate::hub_info::HubInfo;
use crate::storage::{GatewayStorage, KeyValueStore};

/// A copy is forgotten after this long without a request. It does not grow meanwhile.
const IDLE_DAYS_MAX: u64 = 365;

/// Records what each account was served, to tell it later what has ended.
pub struct EndingLedger {
    hub: HubInfo,
    disk: Arc<DiskReserve>,
    store: KeyValueStore,
    progress: Mutex<HashMap<String, Arc<Mutex<CopyProgress>>>>,
}

impl EndingLedger {
    /// Opens the ledger. A process must have only one, because it holds the locks.
    pub(crate) fn new(hub: &HubServices) -> Self {
        Self {
            hub: HubInfo::new(&hub.log),
            disk: hub.log.disk.clone(),
            store: GatewayStorage::from_hub(hub).key_value_store(Dataset::ClientCopies).to_encrypted(),
            progress: Mutex::default(),
        }
    }

    /// The copy of the reader's account on a channel, such as one TAXII collection. The channel's name has no slash, and all its
    /// readers must have the same output and options.
    pub fn open_copy<'a>(&self, reader: &'a Reader<'a>, channel: &str) -> ClientCopy<'a> {
        let name = format!("{}/{channel}", reader.principal().account);
        let rows = CopyRows::new(&self.store, &name);
        ClientCopy { reader, rows, disk: self.disk.clone(), progress: self.find_progress(name), today: self.today() }
    }

    /// Deletes the records of clients that no longer call, such as those of removed accounts.
    pub fn remove_idle_copies(&self) -> Result<(), StoreError> {
        for name in self.store.list_names(HEADS)? {
            let rows = CopyRows::new(&self.store, &name);
            let progress = self.find_progress(name);
            let Some(_writing) = progress.try_lock() else { continue };
            if rows.load_head()?.is_some_and(|head| self.today().saturating_sub(head.last_day) <= IDLE_DAYS_MAX) {
                continue;
            }

            for names in self.store.list_names(&rows.prefix)?.chunks(ROWS_PAGE) {
                self.store.commit_changes(names.iter().map(|name| (format!("{}{name}", rows.prefix), None)))?;
            }
            self.store.commit_changes([(rows.head_key, None)])?;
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
