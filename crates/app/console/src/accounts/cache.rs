//! An in-memory cache that carries one value per operator, such as an uploaded file, from one request to the next.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::access::AccountId;
use parking_lot::Mutex;
use uuid::Uuid;

const ENTRY_LIFETIME: Duration = Duration::from_secs(3_600);

pub(super) struct OperatorCache<T>(Arc<Mutex<HashMap<AccountId, (String, T)>>>);

impl<T> Default for OperatorCache<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Send + 'static> OperatorCache<T> {
    /// Replaces the operator's entry, and returns the ticket needed to retrieve it.
    pub(super) fn store_and_issue_ticket(&self, owner: AccountId, value: T) -> String {
        let ticket = Uuid::new_v4().to_string();
        self.0.lock().insert(owner, (ticket.clone(), value));

        let cache = Arc::downgrade(&self.0);
        let expiring = ticket.clone();
        cresset_tasks::spawn(async move {
            tokio::time::sleep(ENTRY_LIFETIME).await;
            drop(cache.upgrade().and_then(|cache| Self(cache).take(&owner, &expiring)));
        });
        ticket
    }

    pub(super) fn ticket(&self, owner: &AccountId) -> Option<String> {
        self.0.lock().get(owner).map(|(ticket, _)| ticket.clone())
    }

    /// Removes and returns the operator's entry if the ticket matches.
    pub(super) fn take(&self, owner: &AccountId, ticket: &str) -> Option<T> {
        let mut entries = self.0.lock();
        entries.get(owner).filter(|(known, _)| known == ticket)?;
        entries.remove(owner).map(|(_, value)| value)
    }
}
