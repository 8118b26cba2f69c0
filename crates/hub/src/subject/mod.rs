//! Requests of data subjects: finds a value in everything that the hub keeps, says who got it, and erases or corrects it.
//!
//! The value is held in memory for one request, and written nowhere: the suppression list has only its keyed digests.

mod enforce;
mod erase;
mod find;
mod ledger;
mod queues;
mod received;
mod report;
mod tables;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_protocol::ids::ObjectUuid;
use moka::policy::EvictionPolicy;
use moka::sync::Cache;

use crate::catalog::Cursor;
use crate::counted_lock::CountedLock;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::sites::SiteDeclarationService;
use crate::tables::Table;
use crate::withdrawal::Withdrawals;

pub use crate::suppression::SubjectValueMatcher;
pub use queues::{SubjectItemVisitor, redact_queued_document};
pub use report::{
    ErasedObject, ErasureReport, RemainderAction, SubjectAllowRequest, SubjectDataItem, SubjectDataRecipient,
    SubjectEraseRequest, SubjectFindRequest, SubjectObjectMatch, SubjectSearchResults,
};

pub(crate) use self::ledger::ErasureLedger;

/// Searches that are remembered for the erasure that may follow.
const SEARCHES_MAX: u64 = 1_024;

/// Searches and erases the data that a gateway stores besides objects. All calls block.
pub trait GatewayData: Send + Sync {
    /// The tables that [`Self::search_and_erase_selected`] covers.
    fn tables(&self) -> &'static [Table] {
        &[]
    }

    /// Visits every item that contains the value, and erases those for which `visit` returns `true`.
    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError>;

    /// The recorded recipients of an object through this gateway.
    fn recipients(&self, _object: &ObjectUuid) -> Result<Vec<SubjectDataRecipient>, ServiceError> {
        Ok(Vec::new())
    }
}

/// Answers requests of data subjects. All calls block.
#[derive(Clone)]
pub struct DataSubjectService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    sites: Arc<SiteDeclarationService>,
    ledger: Arc<ErasureLedger>,
    gateways: Vec<Arc<dyn GatewayData>>,
    /// The ingest lock. It ensures that an object screened before a value was suppressed is not stored afterwards.
    pub(crate) intake: Arc<CountedLock>,
    /// Where the change feed ended when a value was last searched for, by its keyed digest.
    searches: Cache<u64, Cursor>,
}

impl DataSubjectService {
    pub(crate) fn new(
        publisher: Arc<Publisher>,
        withdrawals: Arc<Withdrawals>,
        sites: Arc<SiteDeclarationService>,
        ledger: Arc<ErasureLedger>,
    ) -> Self {
        let searches = Cache::builder().max_capacity(SEARCHES_MAX).eviction_policy(EvictionPolicy::lru()).build();
        Self { publisher, withdrawals, sites, ledger, gateways: Vec::new(), intake: Arc::default(), searches }
    }

    /// Returns a copy of the service that also searches these gateways' data.
    pub fn with_gateways(&self, gateways: Vec<Arc<dyn GatewayData>>) -> Self {
        Self { gateways, ..self.clone() }
    }

    fn hash_searched_value(&self, value: &str) -> u64 {
        self.publisher.suppressions().key.digest("search", value.as_bytes())
    }

    /// Searches everything but stored objects, and erases the items for which `visit` returns `true`.
    fn search_and_erase_selected_items(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        queues::search_and_erase_selected(&self.publisher, needle, visit)?;
        self.search_and_erase_in_tables(needle, visit)
    }
}
