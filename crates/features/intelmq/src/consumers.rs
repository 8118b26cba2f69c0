//! Server-side cursors, needed because IntelMQ's HTTP collector requests the same URL every time.

use std::collections::BTreeSet;

use cresset_gateway::HttpError;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::AccountId;
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};

use crate::page::DeferredIndicator;

const NAME_BYTES_MAX: usize = 64;
const PER_ACCOUNT_MAX: usize = 32;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConsumerProgress {
    /// The start cursor and event count of the last page sent.
    pub(crate) previous: (String, usize),
    /// The cursor after the last page.
    pub(crate) next: String,
    /// The indicators deferred as not yet valid, before and after the last page was sent.
    #[serde(default)]
    pub(crate) deferred: (BTreeSet<DeferredIndicator>, BTreeSet<DeferredIndicator>),
}

/// A named server-side cursor of one account.
pub(crate) struct Consumer {
    stored: TableRows,
    name: String,
}

impl Consumer {
    pub(crate) fn new(storage: &GatewayStorage, account: AccountId, name: &str) -> Result<Self, HttpError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(HttpError::bad_request(
                "`consumer` must consist of 1 to 64 letters, digits, `-`, `_` and `.`.",
            ));
        }
        let stored = storage.open(Table::IntelMqConsumers).with_prefix(format!("{account}/"));
        Ok(Self { stored, name: name.to_owned() })
    }

    /// Loads the stored progress, or returns `None` for a new consumer.
    pub(crate) fn load_progress(&self) -> Result<Option<ConsumerProgress>, HttpError> {
        let stored = self.stored.get(&self.name)?;
        if stored.is_none() && self.stored.list_names("")?.len() >= PER_ACCOUNT_MAX {
            let message = format!("This account has {PER_ACCOUNT_MAX} consumers: use one of their names again.");
            return Err(HttpError::bad_request(message));
        }
        Ok(stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Saves the progress without syncing. A crash can then repeat events, but not lose them.
    pub(crate) fn save_progress(&self, progress: &ConsumerProgress) -> Result<(), StoreError> {
        self.stored.set_json(&self.name, progress)
    }
}
