//! Requests of data subjects: finds a value in everything that the hub keeps, says who got it, and erases or corrects it.
//!
//! The value is held in memory for one request, and written nowhere: the suppression list has only its keyed digests.

mod datasets;
mod enforce;
mod erase;
mod find;
mod ledger;
mod queues;
mod received;
mod report;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_protocol::ids::ObjectUuid;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;

pub(crate) use ledger::Ledger;
pub use queues::rest_of;
pub use report::{
    AllowRequest, EraseRequest, ErasedObject, Erasure, FindRequest, Findings, FoundObject, Item, Recipient, Rest,
};

use crate::catalog::Cursor;
use crate::counted_lock::CountedLock;
use crate::datasets::Dataset;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::sites::Sites;
pub use crate::suppression::Needle;
use crate::withdrawal::Withdrawals;

/// Searches that are remembered for the erasure that may follow.
const SEARCHES_MAX: u64 = 1_024;

/// A callback that receives each item containing the value, and returns whether to erase it.
pub type Visit<'a> = &'a mut dyn FnMut(Item) -> Result<bool, ServiceError>;

/// Searches the data that a gateway stores besides objects. All calls block.
pub trait GatewayData: Send + Sync {
    /// The datasets that [`Self::search`] covers.
    fn datasets(&self) -> &'static [Dataset] {
        &[]
    }

    /// Visits every item that contains the value.
    fn search(&self, needle: &Needle, visit: Visit<'_>) -> Result<(), ServiceError>;

    /// The recorded recipients of an object through this gateway.
    fn recipients(&self, _object: &ObjectUuid) -> Result<Vec<Recipient>, ServiceError> {
        Ok(Vec::new())
    }
}

/// Answers requests of data subjects. All calls block.
#[derive(Clone)]
pub struct Subjects {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    sites: Arc<Sites>,
    ledger: Arc<Ledger>,
    gateways: Vec<Arc<dyn GatewayData>>,
    /// The ingest lock. It ensures that an object screened before a value was suppressed is not stored afterwards.
    pub(crate) intake: Arc<CountedLock>,
    /// Where the change feed ended when a value was last searched for, by its keyed digest.
    searches: Cache<u64, Cursor>,
}

impl Subjects {
    pub(crate) fn new(
        publisher: Arc<Publisher>,
        withdrawals: Arc<Withdrawals>,
        sites: Arc<Sites>,
        ledger: Arc<Ledger>,
    ) -> Self {
        let searches = Cache::builder().max_capacity(SEARCHES_MAX).eviction_policy(EvictionPolicy::lru()).build();
        Self { publisher, withdrawals, sites, ledger, gateways: Vec::new(), intake: Arc::default(), searches }
    }

    /// Returns a copy of the service that also searches these gateways' data.
    pub fn with_gateways(&self, gateways: Vec<Arc<dyn GatewayData>>) -> Self {
        Self { gateways, ..self.clone() }
    }

    fn search_key(&self, value: &str) -> u64 {
        self.publisher.suppressions.key.digest("search", value.as_bytes())
    }

    /// Visits everything but stored objects.
    fn search_items(&self, needle: &Needle, visit: Visit<'_>) -> Result<(), ServiceError> {
        queues::search(&self.publisher, needle, visit)?;
        self.search_datasets(needle, visit)
    }
}
